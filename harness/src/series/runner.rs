//! Decides which unit of work starts next, and when.
//!
//! The entry that is furthest behind its share of the processor time goes first. Its cases take turns, so that a change in
//! the load of the machine affects them equally. Runs wait most of their time, so many proceed at once: a run starts as
//! soon as the processors have had the time that the previous one is expected to use. This also spreads the peaks of booting
//! and judging.

use super::guided::TIMEOUTS_PER_RUN;
use crate::plan::RunConfig;
use crate::plan::consent::Admitted;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use checkers::text::count;
use parking_lot::{Mutex, MutexGuard};

use super::case::Prepared;
use super::history::Night;
use super::journal::{JournalLine, Record, SeriesEnd, SeriesJournal};
use super::suite::SuiteEntry;
use super::tally::{FailureGroup, Tally};
use super::{SeriesOptions, compare, examples};
use crate::error::{Error, Result};
use crate::os::pool::{cores, work_on};
use crate::report::ProgressView;
use crate::results::signature::Signature;
use crate::run::child::is_interrupted;

/// The part of the processor time that runs may use. They have peaks.
const CPU_SHARE: f64 = 0.75;
/// The processors that a run is assumed to use until one of its system has ended.
const CORES_ASSUMED: f64 = 0.4;
/// The maximum number of runs per processor, which limits their memory.
const JOBS_PER_CORE: usize = 5;
/// The time that a run needs to boot, recover and be judged, in seconds.
const OVERHEAD_S: f64 = 3.0;
/// The maximum number of simulated runs in a unit.
const BATCH_MAX: u64 = 50;
/// A case ends after this many successive units without a verdict.
const ERRORS_MAX: u32 = 3;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Unit {
    pub case: usize,
    /// `None` if the unit repeats a failure of the last night.
    pub number: Option<u64>,
    pub seeds: Range<u64>,
    /// The expected processor time, in seconds.
    cpu_s: f64,
}

pub(super) struct SeriesRunner<'a> {
    pub cases: &'a [Prepared],
    pub journal: &'a SeriesJournal,
    pub options: &'a SeriesOptions,
    pub budget: Option<Duration>,
    began: Instant,
    /// The time that earlier attempts have used, in seconds.
    used_s: f64,
    state: Mutex<RunnerState>,
}

#[derive(Default)]
pub(super) struct RunnerState {
    pub tallies: Vec<Tally>,
    /// The signatures that have an example.
    pub examples: BTreeSet<Signature>,
    cases: Vec<CaseProgress>,
    /// Failures of the last night, which are tried first: case and seed.
    retries: VecDeque<(usize, u64)>,
    running: Vec<Unit>,
    /// The entries that need no further round of runs.
    decided: BTreeSet<usize>,
    /// The time before which no further unit starts, in seconds.
    next_start_s: f64,
    has_changed: bool,
    error: Option<Error>,
}

#[derive(Clone, Default)]
struct CaseProgress {
    /// The units that have been started, and the lowest one of this shard that has not.
    started: BTreeSet<u64>,
    next: u64,
    longest_s: f64,
    successive_errors: u32,
}

/// The numbers of the runs of a unit. Batches of simulated runs grow, so that a search for a frequent failure ends soon.
fn runs_of(unit: u64, is_simulated: bool) -> Range<u64> {
    let start = |unit: u64| {
        let growing = unit.min(BATCH_MAX);
        growing * (growing + 1) / 2 + (unit - growing) * BATCH_MAX
    };
    if is_simulated { start(unit)..start(unit + 1) } else { unit..unit + 1 }
}

impl<'a> SeriesRunner<'a> {
    pub(super) fn new(
        cases: &'a [Prepared],
        journal: &'a SeriesJournal,
        done: Vec<Record>,
        last_night: Option<&Night>,
        budget: Option<Duration>,
        options: &'a SeriesOptions,
    ) -> Self {
        let failed = last_night.into_iter().flat_map(|night| &night.failures).flat_map(|group| &group.seeds);
        let failed = failed.filter_map(|(name, seed)| {
            Some((cases.iter().position(|known| known.case.name == *name)?, *seed))
        });
        let is_open = |&(case, seed): &(usize, u64)| {
            options.shard.has(case, seed % 10_000)
                && cases[case].planner.is_ok()
                && !done.iter().any(|record| (record.case, record.seed) == (case, seed))
        };
        let state = RunnerState {
            tallies: vec![Tally::default(); cases.len()],
            cases: vec![CaseProgress::default(); cases.len()],
            retries: failed.filter(is_open).collect::<BTreeSet<_>>().into_iter().collect(),
            ..RunnerState::default()
        };
        let used_s = done.iter().map(|record| record.ended_s).fold(0.0, f64::max);
        let runner =
            Self { cases, journal, options, budget, began: Instant::now(), used_s, state: Mutex::new(state) };
        let mut state = runner.state();
        done.iter().for_each(|record| state.cases[record.case].started.extend(record.unit));
        (0..cases.len()).for_each(|case| runner.advance(&mut state, case));
        done.into_iter().for_each(|record| runner.add(&mut state, record));
        (0..journal.header.entries.len()).for_each(|entry| runner.decide(&mut state, entry));
        drop(state);
        runner
    }

    pub(super) fn state(&self) -> MutexGuard<'_, RunnerState> {
        self.state.lock()
    }

    pub(super) fn elapsed_s(&self) -> f64 {
        self.used_s + self.began.elapsed().as_secs_f64()
    }

    pub(super) fn entry(&self, case: usize) -> &'a SuiteEntry {
        &self.journal.header.entries[self.cases[case].case.entry]
    }

    /// The positions of the cases of an entry.
    pub(super) fn cases_of(&self, entry: usize) -> Range<usize> {
        self.cases.partition_point(|known| known.case.entry < entry)
            ..self.cases.partition_point(|known| known.case.entry <= entry)
    }

    /// Performs units until none is left or fits. Returns `None` if a program under test has changed.
    pub(super) fn run(&self) -> Result<Option<SeriesEnd>> {
        let is_simulated = self.cases.iter().all(|known| known.case.spec.simulated);
        let is_paced = self.options.jobs.is_none() && !is_simulated;
        let most = cores() * if is_simulated { 1 } else { JOBS_PER_CORE };
        let jobs = self.options.jobs.map_or(most, |jobs| jobs as usize);
        let all_runs = (0..self.cases.len()).filter_map(|case| self.entry(case).runs).sum::<u64>()
            / self.options.shard.of;
        let parts = self.budget.map_or(all_runs, |budget| budget.as_secs());
        let progress = ProgressView::new(&self.journal.header.suite, parts);
        progress.line(&format!(
            "{}; the journal is in {}",
            count(self.cases.len(), "case"),
            self.journal.directory.display()
        ));
        let printed_s = Mutex::new(self.elapsed_s());
        work_on(std::iter::from_fn(|| self.next(is_paced)), jobs, |unit| {
            let record = self.perform(&unit);
            let has_changed = self.cases[unit.case].has_changed();
            let mut state = self.state();
            state.has_changed |= has_changed;
            if is_interrupted() || has_changed {
                // The unit will be repeated, but a failure on real processes may not recur.
                let is_real = !self.cases[unit.case].case.spec.simulated;
                for group in record
                    .tally
                    .failures
                    .into_iter()
                    .filter(|group| is_real && group.signature.problem.is_of_system())
                {
                    state.error =
                        state.error.take().or(self.journal.append(&JournalLine::Carried(group.into())).err());
                }
                return;
            }
            let (name, now_s) = (&self.cases[unit.case].case.name, record.ended_s);
            let mut printed_s = printed_s.lock();
            // Simulated runs are too many for a line each.
            if !self.cases[unit.case].case.spec.simulated || now_s - *printed_s > 10.0 {
                *printed_s = now_s;
                let (seed, result) = (record.seed, result(&record.tally));
                progress.line(&format!("after {now_s:.0} s · {name} · seed {seed} · {result}"));
            }
            let line = JournalLine::Work(record.into());
            state.error = state.error.take().or(self.journal.append(&line).err());
            state.running.retain(|other| *other != unit);
            if let JournalLine::Work(record) = line {
                self.add(&mut state, *record);
            }
            self.decide(&mut state, self.cases[unit.case].case.entry);
            let runs = state.tallies.iter().map(|tally| tally.runs).sum::<u64>();
            progress
                .at(if self.budget.is_some() { now_s as u64 } else { runs }, &count(runs as usize, "run"));
        });
        progress.clear();
        let mut state = self.state();
        state.error.take().map_or(Ok(()), Err)?;
        let mut end = SeriesEnd { is_interrupted: is_interrupted(), ..SeriesEnd::default() };
        for (case, prepared) in self.cases.iter().enumerate() {
            if let Err(error) = &prepared.planner {
                end.unfinished.insert(case, error.message.clone());
            } else if self.open_seeds(&state, case).is_some() && !end.is_interrupted {
                end.budget = self.budget;
                let reason = "the budget ended before its last run; a higher --budget continues it";
                let is_short = self.entry(case).runs.is_some() || state.tallies[case].runs == 0;
                end.unfinished.extend(is_short.then(|| (case, reason.to_owned())));
            }
        }
        Ok((!state.has_changed || end.is_interrupted).then_some(end))
    }

    /// Waits until the next unit may start. Returns `None` if none is left, or fits into the budget.
    fn next(&self, is_paced: bool) -> Option<Unit> {
        loop {
            let mut state = self.state();
            if is_interrupted() || state.has_changed || state.error.is_some() {
                return None;
            }
            if !is_paced || state.running.is_empty() || self.elapsed_s() >= state.next_start_s {
                if let Some(unit) = self.select(&mut state) {
                    state.next_start_s = self.elapsed_s() + unit.cpu_s / (CPU_SHARE * cores() as f64);
                    state.running.push(unit.clone());
                    return Some(unit);
                }
                // A pair that is still running may have to be replaced.
                if state.running.iter().all(|unit| !self.entry(unit.case).replaces_pairs()) {
                    return None;
                }
            }
            drop(state);
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn select(&self, state: &mut RunnerState) -> Option<Unit> {
        let has_failures =
            state.tallies.iter().any(|tally| tally.failures.iter().any(FailureGroup::is_violation));
        let share = if has_failures { 1.0 - examples::SHARE } else { 1.0 };
        let left_s =
            self.budget.map_or(f64::INFINITY, |budget| budget.as_secs_f64() * share) - self.elapsed_s();
        let fits = |state: &RunnerState, case: usize| {
            state.cases[case].longest_s.max(self.shortest_s(case)) <= left_s
        };
        let unit = |state: &RunnerState, case, number, seeds: Range<u64>| Unit {
            case,
            number,
            cpu_s: self.cpu_s(state, case) * (seeds.end - seeds.start) as f64,
            seeds,
        };
        while let Some((case, seed)) = state.retries.pop_front() {
            if fits(state, case) {
                return Some(unit(state, case, None, seed..seed.saturating_add(1)));
            }
        }
        let order = |&case: &usize| {
            let (cases, next) = (self.cases_of(self.cases[case].case.entry), state.cases[case].next);
            let running =
                state.running.iter().filter(|unit| cases.contains(&unit.case)).map(|unit| unit.cpu_s);
            let spent_s =
                state.tallies[cases.clone()].iter().map(|tally| tally.cpu_s).chain(running).sum::<f64>();
            // Pairs begin with either case in turn.
            let turn =
                if state.cases[case].started.len().is_multiple_of(2) { case } else { usize::MAX - case };
            let share_ms = (spent_s * 1000.0) as u64 / u64::from(self.entry(case).weight.unwrap_or(1));
            (share_ms, cases.start, next, turn)
        };
        let case = (0..self.cases.len())
            .filter(|&case| fits(state, case) && self.open_seeds(state, case).is_some())
            .min_by_key(order)?;
        let (number, seeds) = (state.cases[case].next, self.open_seeds(state, case)?);
        state.cases[case].started.insert(number);
        self.advance(state, case);
        Some(unit(state, case, Some(number), seeds))
    }

    /// The seeds of the next unit of a case, if it needs one.
    fn open_seeds(&self, state: &RunnerState, case: usize) -> Option<Range<u64>> {
        let (entry, known, progress) = (self.entry(case), &self.cases[case].case, &state.cases[case]);
        // A comparison has no batches, because its number of runs can still grow.
        let runs = runs_of(progress.next, known.spec.simulated && !entry.replaces_pairs());
        let first = entry.seed?;
        let replacements = compare::replacements(entry, &state.tallies[self.cases_of(known.entry)]);
        let end =
            runs.end.min(entry.runs.map_or(u64::MAX, |runs| runs + replacements * self.options.shard.of));
        // The last round is completed, so that each run has its control.
        let is_in_round = || {
            self.cases_of(known.entry).any(|other| state.cases[other].started.last() >= Some(&progress.next))
        };
        let is_decided =
            self.has_shown_flaw(state, case) || state.decided.contains(&known.entry) && !is_in_round();
        let is_broken = self.cases[case].planner.is_err() || progress.successive_errors >= ERRORS_MAX;
        (runs.start < end && !is_broken && (self.options.is_exhaustive || !is_decided))
            .then(|| first + runs.start..first + end)
    }

    fn has_shown_flaw(&self, state: &RunnerState, case: usize) -> bool {
        state.tallies[case].hits > 0 && self.entry(case).measures.is_empty()
    }

    fn advance(&self, state: &mut RunnerState, case: usize) {
        let progress = &mut state.cases[case];
        while progress.started.contains(&progress.next)
            || !self.options.shard.has(self.cases[case].case.entry, progress.next)
        {
            progress.next += 1;
        }
    }

    fn add(&self, state: &mut RunnerState, Record { case, tally, .. }: Record) {
        let progress = &mut state.cases[case];
        progress.longest_s = progress.longest_s.max(tally.seconds);
        progress.successive_errors = if tally.errors.is_empty() { 0 } else { progress.successive_errors + 1 };
        state.tallies[case].add(tally);
    }

    /// An entry is decided when its cases have shown their flaws, or differ significantly.
    fn decide(&self, state: &mut RunnerState, entry: usize) {
        let cases = self.cases_of(entry);
        let mut flawed = cases.clone().filter(|&case| self.cases[case].case.expect.is_flaw()).peekable();
        let is_found = flawed.peek().is_some() && flawed.all(|case| self.has_shown_flaw(state, case));
        // The test takes the pairs in the order of their seeds, because the order in which they end depends on them.
        let running = state.running.iter().filter(|unit| cases.contains(&unit.case));
        let end = running.map(|unit| unit.seeds.start).min().unwrap_or(u64::MAX);
        if is_found || compare::differs(&self.journal.header.entries[entry], &state.tallies[cases], end) {
            state.decided.insert(entry);
        }
    }

    fn shortest_s(&self, case: usize) -> f64 {
        let (known, config) = (&self.cases[case].case, self.cases[case].config());
        let length = |config: &Admitted<RunConfig>| match known.is_guided && known.spec.time_limit.is_none() {
            true => Duration::from_millis(TIMEOUTS_PER_RUN * config.settings.election_ms) / config.speed(),
            false => config.duration(),
        };
        config.map_or(0.0, |config| length(config).as_secs_f64() + OVERHEAD_S)
    }

    /// The expected processor time of a run: the mean of its case, or what the other cases of its system suggest.
    fn cpu_s(&self, state: &RunnerState, case: usize) -> f64 {
        let tally = &state.tallies[case];
        if tally.runs > 0 {
            return tally.cpu_s / tally.runs as f64;
        }
        let system = |case: usize| self.cases[case].config().map(|config| &config.system);
        let similar = (0..self.cases.len())
            .filter(|&other| system(other) == system(case))
            .map(|other| &state.tallies[other]);
        let (cpu_s, seconds) =
            similar.fold((0.0, 0.0), |sums, tally| (sums.0 + tally.cpu_s, sums.1 + tally.seconds));
        self.shortest_s(case).max(0.1) * if cpu_s > 0.0 { cpu_s / seconds } else { CORES_ASSUMED }
    }
}

fn result(tally: &Tally) -> String {
    if let Some(error) = tally.errors.first() {
        return error.lines().next().unwrap_or_default().to_owned();
    }
    let (groups, remark) =
        if tally.failures.is_empty() { (&tally.tolerated, ", tolerated") } else { (&tally.failures, "") };
    let Some(worst) = groups.iter().max_by_key(|group| group.verdict) else { return "valid".to_owned() };
    let more = if groups.len() > 1 { format!(", and {} more", groups.len() - 1) } else { String::new() };
    format!("{}{remark}: {}{more}", worst.verdict, worst.signature)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_units_of_a_simulation_contain_each_run_once() {
        let runs = (0..70).flat_map(|unit| runs_of(unit, true)).collect::<Vec<_>>();
        assert!(runs.iter().copied().eq(0..runs.len() as u64));
        assert_eq!((runs_of(0, true), runs_of(69, true).count() as u64), (0..1, BATCH_MAX));
    }
}
