//! Decides which unit of work starts next, and when.
//!
//! The entry that is furthest behind its share of the processor time goes first. Its cases take turns, so that a change in
//! the load of the machine affects them equally. Runs wait most of their time, so many proceed at once: a run starts as
//! soon as the processors have had the time that the previous one is expected to use. This also spreads the peaks of booting
//! and judging. Load makes runs longer, so they could pile up at this pace: those in progress must also fit on the processors.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use checkers::text::count;
use nemesis::clock::stepped::claimed_processors;
use parking_lot::{Mutex, MutexGuard};

use super::case::Prepared;
use super::history::Night;
use super::journal::{JournalLine, Record, SeriesEnd};
use super::tally::{FailureGroup, Tally};
use super::work::{Unit, Worker};
use super::{compare, print_progress};
use crate::error::{Error, Result};
use crate::os::pool::{cores, work_on};
use crate::plan::Dimension;
use crate::report::ProgressView;
use crate::run::child::is_interrupted;

/// The part of the processor time that runs in real time may use. They have peaks.
const CPU_SHARE: f64 = 0.75;
/// The processors that a run is assumed to use until one of its system has ended.
const CORES_ASSUMED: f64 = 0.4;
/// The maximum number of runs per processor, which limits their memory.
const JOBS_PER_CORE: usize = 5;

/// The time within which a stepped run has chosen its processor, in seconds.
const CLAIMED_WITHIN_S: f64 = 1.0;
/// The first stepped run of a search has the machine to itself for this time, in seconds. Runs in real time would slow it down
/// severalfold, and most of them are needless if it succeeds.
const TRIAL_ALONE_S: f64 = 12.0;
/// A search starts no run in less time than this, in seconds.
const RUN_MIN_S: f64 = 3.0;
/// A case ends after this many successive units without a verdict.
const ERRORS_MAX: u32 = 3;

pub(super) struct SeriesRunner<'a> {
    pub worker: &'a Worker<'a>,
    cases: &'a [Prepared],
    pub budget: Option<Duration>,
    began: Instant,
    /// The time that earlier attempts have used, in seconds.
    used_s: f64,
    state: Mutex<RunnerState>,
}

#[derive(Default)]
pub(super) struct RunnerState {
    pub tallies: Vec<Tally>,
    cases: Vec<CaseProgress>,
    /// Failures of the last night, which are tried first: case and seed.
    retries: VecDeque<(usize, u64)>,
    running: Vec<Unit>,
    /// The entries that need no further round of runs.
    decided: BTreeSet<usize>,
    /// The time before which no further unit starts, in seconds.
    next_start_s: f64,
    /// When the last unit started.
    started_s: f64,
    /// The part of the budget that is left unused if there are violations.
    reserved: f64,
    has_changed: bool,
    error: Option<Error>,
}

#[derive(Clone, Default)]
struct CaseProgress {
    /// The units that have been started, and the lowest one of this shard that has not.
    started: BTreeSet<u64>,
    next: u64,
    /// When its first unit began, in seconds.
    began_s: Option<f64>,
    longest_s: f64,
    /// The most processors that one of its runs in real time has kept busy on average. A mean would fall under overload.
    processors: f64,
    successive_errors: u32,
}

impl RunnerState {
    /// Whether this number of processors suffices for another run of a case in real time. One such run is always possible.
    fn has_room_for(&self, case: usize, processors: usize) -> bool {
        let in_real_time = self.running.iter().filter(|unit| !unit.is_stepped);
        let busy: f64 = in_real_time.map(|unit| self.cases[unit.case].processors).sum();
        busy == 0.0 || busy + self.cases[case].processors <= processors as f64
    }
}

impl<'a> SeriesRunner<'a> {
    pub(super) fn new(
        worker: &'a Worker<'a>,
        done: Vec<Record>,
        last_night: Option<&Night>,
        budget: Option<Duration>,
    ) -> Self {
        let Worker { cases, journal, options, .. } = *worker;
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
        let runner = Self { worker, cases, budget, began: Instant::now(), used_s, state: Mutex::new(state) };
        let mut state = runner.state();
        for record in &done {
            state.cases[record.case].started.extend(record.unit);
        }
        for case in 0..cases.len() {
            runner.advance(&mut state, case);
        }
        for record in done {
            runner.add(&mut state, record);
        }
        for entry in 0..journal.header.entries.len() {
            runner.decide(&mut state, entry);
        }
        drop(state);
        runner
    }

    pub(super) fn state(&self) -> MutexGuard<'_, RunnerState> {
        self.state.lock()
    }

    pub(super) fn elapsed_s(&self) -> f64 {
        self.used_s + self.began.elapsed().as_secs_f64()
    }

    /// Performs units until none is left or fits. Returns `None` if a program under test has changed. After a violation, this
    /// part of the budget is `reserved`.
    pub(super) fn run(&self, reserved: f64) -> Result<Option<SeriesEnd>> {
        self.state().reserved = reserved;
        // A run whose time is not real never waits, and load cannot harm it.
        let never_waits = self.cases.iter().all(|known| known.config().is_none_or(|plan| plan.stepped));
        let is_paced = self.worker.options.jobs.is_none() && !never_waits;
        let most = cores() * if never_waits { 1 } else { JOBS_PER_CORE };
        let jobs = self.worker.options.jobs.map_or(most, |jobs| jobs as usize);
        let all_runs = (0..self.cases.len()).filter_map(|case| self.worker.entry(case).runs).sum::<u64>()
            / self.worker.options.shard.of;
        let parts = self.budget.map_or(all_runs, |budget| budget.as_secs());
        let progress = ProgressView::new(&self.worker.journal.header.suite, parts);

        work_on(std::iter::from_fn(|| self.next(is_paced)), jobs, |unit| {
            let covered = self.state().tallies[unit.case].covered.clone();
            let mut record = self.worker.perform(&unit, covered, &|| self.is_over(unit.case));
            if self.is_over(unit.case)
                && record.tally.runs == 0
                && record.tally.failures.is_empty()
                && record.tally.errors.is_empty()
            {
                // A higher budget repeats the abandoned unit.
                return self.state().running.retain(|other| *other != unit);
            }
            record.ended_s = self.elapsed_s();
            if let Err(error) = self.finish(&unit, record, &progress) {
                self.state().error.get_or_insert(error);
            }
        });
        progress.clear();
        let mut state = self.state();
        match state.error.take() {
            Some(error) => Err(error),
            None if state.has_changed && !is_interrupted() => Ok(None),
            None => Ok(Some(self.end(&state))),
        }
    }

    /// Writes a unit into the journal, and counts it.
    fn finish(&self, unit: &Unit, record: Record, progress: &ProgressView) -> Result<()> {
        let case = &self.cases[unit.case].case;
        let has_changed = self.cases[unit.case].has_changed();
        let mut state = self.state();
        state.has_changed |= has_changed;
        if is_interrupted() || has_changed {
            // The unit will be repeated, but a failure may not recur.
            for group in record.tally.failures {
                if group.signature.problem.is_of_system() {
                    self.worker.journal.append(&JournalLine::Carried(group.into()))?;
                }
            }
            return Ok(());
        }
        let now_s = record.ended_s;
        print_progress(&format!(
            "after {now_s:.0} s · {} · seed {} · {}",
            case.name,
            record.seed,
            result(&record.tally)
        ));
        self.worker.journal.append(&JournalLine::Work(record.clone().into()))?;
        state.running.retain(|other| other != unit);
        self.add(&mut state, record);
        self.decide(&mut state, case.entry);
        let runs: u64 = state.tallies.iter().map(|tally| tally.runs).sum();
        progress.at(if self.budget.is_some() { now_s as u64 } else { runs }, &count(runs as usize, "run"));
        Ok(())
    }

    /// Returns how the series has ended, with the cases that have not got all their runs.
    fn end(&self, state: &RunnerState) -> SeriesEnd {
        let mut end = SeriesEnd { is_interrupted: is_interrupted(), ..SeriesEnd::default() };
        for (case, prepared) in self.cases.iter().enumerate() {
            if let Err(error) = &prepared.planner {
                end.unfinished.insert(case, error.message.clone());
            } else if self.next_seed(state, case).is_some() && !end.is_interrupted {
                end.budget = self.budget;
                if self.worker.entry(case).runs.is_some() || state.tallies[case].runs == 0 {
                    end.unfinished.insert(
                        case,
                        "the budget ended before its last run; a higher --budget continues it".to_owned(),
                    );
                }
            }
        }
        end
    }

    /// Waits until the next unit may start. Returns `None` if none is left, or fits into the budget.
    fn next(&self, is_paced: bool) -> Option<Unit> {
        loop {
            let mut state = self.state();
            if is_interrupted() || state.has_changed || state.error.is_some() {
                return None;
            }
            match self.select(&mut state) {
                Some(unit) if self.may_start(&state, &unit, is_paced) => {
                    self.start(&mut state, &unit);
                    return Some(unit);
                }
                // A pair that is still running may have to be replaced.
                None if state.running.iter().all(|unit| !self.worker.entry(unit.case).replaces_pairs()) => {
                    return None;
                }
                _ => {}
            }
            drop(state);
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// A stepped run keeps one processor busy, and runs in real time are paced.
    fn may_start(&self, state: &RunnerState, unit: &Unit, is_paced: bool) -> bool {
        let is_alone =
            |other: &Unit| other.case != unit.case && self.worker.entry(other.case).budget.is_some();
        let stepped = state.running.iter().filter(|other| other.is_stepped).count();
        // The runs of a search in real time need a processor of their own. Beside stepped ones, their nodes miss their timeouts.
        let reserved =
            usize::from(state.running.iter().any(|other| other.case == unit.case && !other.is_stepped));
        // A run that waits for the end of an outage leaves its processor to another one.
        let is_one_waiting = || {
            stepped < 2 * cores()
                && self.elapsed_s() > state.started_s + CLAIMED_WITHIN_S
                && claimed_processors() + reserved < cores()
        };
        let has_processor = match unit.is_stepped {
            true => stepped + reserved < cores() || is_one_waiting(),
            false if stepped >= cores() && !is_one_waiting() => false,
            // The pace leaves no time for stepped runs, which would starve.
            false if stepped > 0 && state.running.len() >= stepped + cores() => false,
            false if !state.has_room_for(unit.case, cores()) => false,
            false => state.running.is_empty() || self.elapsed_s() >= state.next_start_s,
        };
        ((has_processor && !self.awaits_cost(state, unit)) || !is_paced)
            && !state.running.iter().any(is_alone)
    }

    /// Whether the first runs of a search must still show what their mode costs. Too many heavy ones would all outlast the budget.
    fn awaits_cost(&self, state: &RunnerState, unit: &Unit) -> bool {
        let tally = &state.tallies[unit.case];
        let is_alike = |other: &&Unit| other.case == unit.case && other.is_stepped == unit.is_stepped;
        let alike = state.running.iter().filter(is_alike).count();
        let is_on_trial = tally.covered.is_stepping_futile().is_none()
            && state.running.iter().any(|other| other.case == unit.case && other.is_stepped);
        let began_s = state.cases[unit.case].began_s.unwrap_or(0.0);
        self.is_open_ended(unit.case)
            && match unit.is_stepped {
                true => is_on_trial,
                false if is_on_trial && self.elapsed_s() < began_s + TRIAL_ALONE_S => true,
                false => alike >= cores() && tally.runs == 0,
            }
    }

    fn start(&self, state: &mut RunnerState, unit: &Unit) {
        if !unit.is_stepped {
            state.next_start_s = self.elapsed_s() + unit.cpu_s / (CPU_SHARE * cores() as f64);
        }
        state.started_s = self.elapsed_s();
        if unit.number.is_none() {
            state.retries.pop_front();
        }
        state.cases[unit.case].began_s.get_or_insert(self.elapsed_s());
        state.cases[unit.case].started.extend(unit.number);
        self.advance(state, unit.case);
        state.running.push(unit.clone());
    }

    /// The time that the series and the case itself have left, in seconds.
    fn left_s(&self, state: &RunnerState, case: usize, reserved: f64) -> f64 {
        let has_failures =
            state.tallies.iter().any(|tally| tally.failures.iter().any(FailureGroup::is_violation));
        let share = if has_failures { 1.0 - reserved } else { 1.0 };
        let end_s = self.budget.map_or(f64::INFINITY, |budget| budget.as_secs_f64() * share);
        let own = self.worker.entry(case).budget.zip(state.cases[case].began_s);
        let own_end_s =
            own.map_or(f64::INFINITY, |(budget, began_s)| began_s + Duration::from(budget).as_secs_f64());
        end_s.min(own_end_s) - self.elapsed_s()
    }

    /// Whether a case uses all its time, and abandons the runs that have not ended by then.
    fn is_open_ended(&self, case: usize) -> bool {
        let entry = self.worker.entry(case);
        let known = &self.cases[case].case;
        (known.is_guided && known.spec.time_limit.is_none())
            || (entry.budget.is_some() && !entry.is_measured())
    }

    fn is_over(&self, case: usize) -> bool {
        let state = self.state();
        let is_found = self.has_shown_flaw(&state, case) && !self.worker.options.is_exhaustive;
        self.is_open_ended(case) && (is_found || self.left_s(&state, case, 0.0) <= 0.0)
    }

    fn select(&self, state: &mut RunnerState) -> Option<Unit> {
        let fits = |state: &RunnerState, case: usize| {
            let longest_s = state.cases[case].longest_s.max(self.cases[case].run_s);
            let needed_s = if self.is_open_ended(case) { longest_s.min(RUN_MIN_S) } else { longest_s };
            needed_s <= self.left_s(state, case, state.reserved)
        };
        let unit = |state: &RunnerState, case: usize, number, seed| Unit {
            case,
            number,
            cpu_s: self.cpu_s(state, case),
            is_stepped: self.cases[case]
                .planner
                .as_ref()
                .is_ok_and(|planner| planner.steps(seed, &state.tallies[case].covered)),
            seed,
        };
        while let Some(&(case, seed)) = state.retries.front() {
            if fits(state, case) {
                return Some(unit(state, case, None, seed));
            }
            state.retries.pop_front();
        }
        let is_alone = |case: usize| self.worker.entry(case).budget.is_some();
        let order = |&case: &usize| {
            let cases = self.worker.cases_of(self.cases[case].case.entry);
            let next = state.cases[case].next;
            let running =
                state.running.iter().filter(|unit| cases.contains(&unit.case)).map(|unit| unit.cpu_s);
            let spent_s =
                state.tallies[cases.clone()].iter().map(|tally| tally.cpu_s).chain(running).sum::<f64>();
            // Pairs begin with either case in turn.
            let turn =
                if state.cases[case].started.len().is_multiple_of(2) { case } else { usize::MAX - case };
            let share_ms = (spent_s * 1000.0) as u64 / u64::from(self.worker.entry(case).weight.unwrap_or(1));
            let place = if is_alone(case) { case } else { usize::MAX };
            (place, share_ms, cases.start, next, turn)
        };
        let case = (0..self.cases.len())
            .filter(|&case| fits(state, case) && self.next_seed(state, case).is_some())
            .min_by_key(order)?;
        Some(unit(state, case, Some(state.cases[case].next), self.next_seed(state, case)?))
    }

    /// The seed of the next unit of a case, if it needs one.
    fn next_seed(&self, state: &RunnerState, case: usize) -> Option<u64> {
        let entry = self.worker.entry(case);
        let known = &self.cases[case].case;
        let progress = &state.cases[case];
        let first = entry.seed?;
        let replacements = compare::replacements(entry, &state.tallies[self.worker.cases_of(known.entry)]);
        let end = entry.runs.map_or(u64::MAX, |runs| runs + replacements * self.worker.options.shard.of);
        // The last round is completed, so that each run has its control.
        let is_in_round = || {
            self.worker
                .cases_of(known.entry)
                .any(|other| state.cases[other].started.last() >= Some(&progress.next))
        };
        let is_decided =
            self.has_shown_flaw(state, case) || state.decided.contains(&known.entry) && !is_in_round();
        let is_broken = self.cases[case].planner.is_err() || progress.successive_errors >= ERRORS_MAX;
        (progress.next < end && !is_broken && (self.worker.options.is_exhaustive || !is_decided))
            .then(|| first + progress.next)
    }

    fn has_shown_flaw(&self, state: &RunnerState, case: usize) -> bool {
        let tally = &state.tallies[case];
        let finds = self.cases[case].case.expect.finds.as_deref().unwrap_or_default();
        let has_all_finds = !finds.is_empty()
            && finds.iter().all(|find| tally.covered.times(Dimension::Violations, find) > 0);
        (tally.hits > 0 || has_all_finds) && self.worker.entry(case).counters.is_empty()
    }

    fn advance(&self, state: &mut RunnerState, case: usize) {
        let progress = &mut state.cases[case];
        while progress.started.contains(&progress.next)
            || !self.worker.options.shard.has(self.cases[case].case.entry, progress.next)
        {
            progress.next += 1;
        }
    }

    fn add(&self, state: &mut RunnerState, Record { case, tally, ended_s, .. }: Record) {
        let progress = &mut state.cases[case];
        progress.began_s.get_or_insert(ended_s - tally.seconds);
        progress.longest_s = progress.longest_s.max(tally.seconds);
        if tally.covered.runs_in_real_time() > 0 {
            progress.processors = progress.processors.max(tally.cpu_s / tally.seconds);
        }
        progress.successive_errors = if tally.errors.is_empty() { 0 } else { progress.successive_errors + 1 };
        state.tallies[case].add(tally);
    }

    /// An entry is decided when its cases have shown their flaws, or differ significantly.
    fn decide(&self, state: &mut RunnerState, entry: usize) {
        let cases = self.worker.cases_of(entry);
        let mut flawed = cases.clone().filter(|&case| self.cases[case].case.expect.is_flaw()).peekable();
        let is_found = flawed.peek().is_some() && flawed.all(|case| self.has_shown_flaw(state, case));
        // The test takes the pairs in the order of their seeds, because the order in which they end depends on them.
        let running = state.running.iter().filter(|unit| cases.contains(&unit.case));
        let end = running.map(|unit| unit.seed).min().unwrap_or(u64::MAX);
        if is_found
            || compare::differs(&self.worker.journal.header.entries[entry], &state.tallies[cases], end)
        {
            state.decided.insert(entry);
        }
    }

    /// The expected processor time of a run: the mean of its case, or what the other cases of its system suggest.
    fn cpu_s(&self, state: &RunnerState, case: usize) -> f64 {
        let tally = &state.tallies[case];
        if tally.runs > 0 {
            return tally.cpu_s / tally.runs as f64;
        }
        let system = |case: usize| self.cases[case].config().map(|config| &config.system);
        let mut cpu_s = 0.0;
        let mut seconds = 0.0;
        for (other, tally) in state.tallies.iter().enumerate() {
            if system(other) == system(case) {
                cpu_s += tally.cpu_s;
                seconds += tally.seconds;
            }
        }
        self.cases[case].run_s.max(0.1) * if cpu_s > 0.0 { cpu_s / seconds } else { CORES_ASSUMED }
    }
}

fn result(tally: &Tally) -> String {
    if let Some(error) = tally.errors.first() {
        return error.lines().next().unwrap_or_default().to_owned();
    }
    if tally.runs == 0 && tally.covered.is_stepping_futile() == Some(true) {
        return "abandoned: stepping is too slow for this system".to_owned();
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
    fn heavy_runs_in_real_time_do_not_pile_up() {
        let cases = [1.6, 0.3].map(|processors| CaseProgress { processors, ..CaseProgress::default() });
        let mut state = RunnerState { cases: cases.into(), ..RunnerState::default() };
        assert!(state.has_room_for(0, 1));
        state.running.push(Unit { case: 0, number: Some(0), seed: 0, cpu_s: 70.0, is_stepped: false });
        assert!(!state.has_room_for(0, 2));
        assert!(state.has_room_for(1, 2) && state.has_room_for(0, 4));
    }
}
