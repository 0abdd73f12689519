//! The queue of a series: which unit of work starts next, and when.
//!
//! Entries and their cases take turns, so that a change in the load of the machine affects them equally. The next unit starts as
//! soon as there is room for it: one of `--jobs`, or else the processors that its calibration asks for. The end of the budget cuts
//! the runs in progress short. After a failure, no unit starts until it has been shrunk. A search also
//! has a [`Queue`], which chooses the scripts of each of its units.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use checkers::text::count;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::case::Prepared;
use super::covered::Dimension;
use super::journal::{JournalLine, Record, SeriesEnd};
use super::tally::Tally;
use super::triage::Triage;
use super::work::{Unit, Worker};
use super::{compare, print_progress};
use crate::error::{Error, Result};
use crate::os::pool::cores;
use crate::plan::Plan;
use crate::report::ProgressView;
use crate::run::child::is_interrupted;
use crate::search::{Attempt, Queue};

/// A case ends after this many successive units without a verdict.
const ERRORS_MAX: u32 = 3;

pub(super) struct SeriesRunner<'a> {
    worker: &'a Worker<'a>,
    cases: &'a [Prepared],
    budget: Option<Duration>,
    began: Instant,
    /// The time that earlier attempts have used, in seconds.
    used_s: f64,
    state: Mutex<RunnerState>,
}

#[derive(Default)]
struct RunnerState {
    tallies: Vec<Tally>,
    cases: Vec<CaseProgress>,
    /// For each case that is a search.
    queues: Vec<Option<Queue>>,
    /// Whether the triage has seen all failures so far.
    is_triaged: bool,
    /// The units in progress, each with the room that it occupies.
    running: Vec<(Unit, f64)>,
    /// The entries that need no further round of runs.
    decided: BTreeSet<usize>,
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
    successive_errors: u32,
}

impl<'a> SeriesRunner<'a> {
    pub(super) fn new(
        worker: &'a Worker<'a>,
        queues: Vec<Option<Queue>>,
        done: Vec<Record>,
        budget: Option<Duration>,
        began: Instant,
    ) -> Self {
        let Worker { cases, journal, .. } = *worker;
        let state = RunnerState {
            tallies: vec![Tally::default(); cases.len()],
            cases: vec![CaseProgress::default(); cases.len()],
            queues,
            ..RunnerState::default()
        };
        let used_s = done.iter().map(|record| record.ended_s).fold(0.0, f64::max);
        let runner = Self { worker, cases, budget, began, used_s, state: Mutex::new(state) };
        let mut state = runner.state();
        for record in &done {
            state.cases[record.case].started.extend(record.unit);
        }
        for case in 0..cases.len() {
            runner.advance(&mut state, case);
        }
        for record in done {
            runner.add(&mut state, &[], record);
        }
        for entry in 0..journal.header.entries.len() {
            runner.decide(&mut state, entry);
        }
        drop(state);
        runner
    }

    fn state(&self) -> MutexGuard<'_, RunnerState> {
        self.state.lock()
    }

    fn elapsed_s(&self) -> f64 {
        self.used_s + self.began.elapsed().as_secs_f64()
    }

    /// The rest of the budget.
    pub(super) fn left(&self) -> Option<Duration> {
        Some(self.budget?.saturating_sub(Duration::from_secs_f64(self.elapsed_s())))
    }

    /// Performs units until none is left, or the budget has ended. Returns `None` if a program under test has changed.
    pub(super) fn run(&self, triage: &Triage<'_>) -> Result<Option<SeriesEnd>> {
        let all_runs = (0..self.cases.len()).filter_map(|case| self.worker.entry(case).runs).sum::<u64>()
            / self.worker.options.shard.of;
        let parts = self.budget.map_or(all_runs, |budget| budget.as_secs());
        let progress = ProgressView::new(&self.worker.journal.header.suite, parts);

        let has_ended = Condvar::new();
        let perform = |unit: Unit, plan, planned: Vec<Attempt>| {
            let perform = AssertUnwindSafe(|| {
                let record = self.worker.perform(&unit, plan, &|| self.is_over(unit.case));
                let has_failed = !record.tally.failures.is_empty();
                self.finish(&unit, &planned, record)?;
                if has_failed {
                    triage.attribute()?;
                    self.state().is_triaged = false;
                }
                Ok(())
            });
            let finished = catch_unwind(perform)
                .unwrap_or_else(|_| Err(Error::harness("a thread of the series has panicked")));
            let mut state = self.state();
            state.running.retain(|(other, _)| *other != unit);
            state.error = state.error.take().or(finished.err());
            self.decide(&mut state, self.cases[unit.case].case.entry);
            let runs: u64 = state.tallies.iter().map(|tally| tally.runs).sum();
            progress.at(
                if self.budget.is_some() { self.elapsed_s() as u64 } else { runs },
                &count(runs as usize, "run"),
            );
            has_ended.notify_one();
        };
        std::thread::scope(|scope| {
            let mut state = self.state();
            let mut has_begun = false;
            while !is_interrupted() && !state.has_changed && state.error.is_none() {
                // The tests of an acceptance have no time limit. If they came first, a short night could end without an ordinary run.
                if has_begun && !std::mem::replace(&mut state.is_triaged, true) {
                    let shrunk = MutexGuard::unlocked(&mut state, || triage.shrink_new());
                    state.error = state.error.take().or(shrunk.err());
                    state.has_changed |= self.cases.iter().any(Prepared::has_changed);
                    continue;
                }
                if let Some(unit) = self.select(&state) {
                    let plan = self.worker.plan(&unit, state.queues[unit.case].as_ref());
                    if let Some(room) = self.room_for(&state, &unit, plan.as_deref().ok()) {
                        self.start(&mut state, &unit, room);
                        let planned = plan.as_ref().map(|plan| plan.search.clone()).unwrap_or_default();
                        if let Some(queue) = &mut state.queues[unit.case] {
                            queue.start(&planned);
                        }
                        scope.spawn(|| perform(unit, plan, planned));
                        continue;
                    }
                } else if state.running.is_empty() {
                    break;
                }
                // The end of a run makes room, and a pair that has missed its aim is replaced.
                has_ended.wait(&mut state);
                has_begun = true;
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

    /// Writes a unit into the journal, and counts it. `planned` has the scripts that it has taken from its queue.
    pub(super) fn finish(&self, unit: &Unit, planned: &[Attempt], mut record: Record) -> Result<()> {
        let case = &self.cases[unit.case].case;
        let has_changed = self.cases[unit.case].has_changed();
        let mut state = self.state();
        state.has_changed |= has_changed;
        if is_interrupted() || has_changed {
            // The unit will be repeated. Its failures are in the journal already.
            return Ok(());
        }
        let now_s = self.elapsed_s();
        record.ended_s = now_s;
        print_progress(&format!(
            "after {now_s:.0} s · {} · seed {} · {}",
            case.name,
            record.seed,
            result(&record.tally)
        ));
        self.worker.journal.append(&JournalLine::Work(record.clone().into()))?;
        if let (Some(number), None) = (unit.number, record.unit) {
            // The run was cut short, so its case still lacks it.
            let progress = &mut state.cases[unit.case];
            progress.started.remove(&number);
            progress.next = progress.next.min(number);
        }
        self.add(&mut state, planned, record);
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

    /// Returns the room that a unit will occupy; `None` if it must wait. A single run is always possible.
    fn room_for(&self, state: &RunnerState, unit: &Unit, plan: Option<&Plan>) -> Option<f64> {
        let (needed, capacity) = match self.worker.options.jobs {
            Some(jobs) => (1.0, f64::from(jobs)),
            None => (plan.map_or(1.0, |plan| self.cases[unit.case].processors(plan)), cores() as f64),
        };
        // A case with its own budget has the machine to itself.
        let is_alone =
            |other: &Unit| other.case != unit.case && self.worker.entry(other.case).budget.is_some();
        let occupied: f64 =
            state.running.iter().map(|(other, room)| if is_alone(other) { capacity } else { *room }).sum();
        (state.running.is_empty() || occupied + needed <= capacity).then_some(needed)
    }

    fn start(&self, state: &mut RunnerState, unit: &Unit, room: f64) {
        state.cases[unit.case].began_s.get_or_insert(self.elapsed_s());
        state.cases[unit.case].started.extend(unit.number);
        self.advance(state, unit.case);
        state.running.push((unit.clone(), room));
    }

    /// The time that the series and the case itself have left, in seconds.
    fn left_s(&self, state: &RunnerState, case: usize) -> f64 {
        let end_s = self.budget.map_or(f64::INFINITY, |budget| budget.as_secs_f64());
        let own = self.worker.entry(case).budget.zip(state.cases[case].began_s);
        let own_end_s =
            own.map_or(f64::INFINITY, |(budget, began_s)| began_s + Duration::from(budget).as_secs_f64());
        end_s.min(own_end_s) - self.elapsed_s()
    }

    fn is_over(&self, case: usize) -> bool {
        let state = self.state();
        let is_found = self.has_shown_flaw(&state, case) && !self.worker.options.is_exhaustive;
        is_found || self.left_s(&state, case) <= 0.0
    }

    /// Returns the head of the queue: the next seed of the case that is furthest behind.
    fn select(&self, state: &RunnerState) -> Option<Unit> {
        let has_time = |case: usize| self.left_s(state, case) > 0.0;
        let order = |&case: &usize| {
            let entry = self.worker.entry(case);
            let started = state.cases[case].started.len();
            let place = if entry.budget.is_some() { case } else { usize::MAX };
            // Every case gets its first run before a heavier one gets its second.
            let round = started.div_ceil(entry.weight.unwrap_or(1) as usize);
            // Pairs begin with either case in turn.
            let turn = if started.is_multiple_of(2) { case } else { usize::MAX - case };
            (place, round, self.cases[case].case.entry, started, turn)
        };
        let open =
            (0..self.cases.len()).filter(|&case| has_time(case) && self.next_seed(state, case).is_some());
        let case = open.min_by_key(order)?;
        Some(Unit { case, number: Some(state.cases[case].next), seed: self.next_seed(state, case)? })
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

    fn add(
        &self,
        state: &mut RunnerState,
        planned: &[Attempt],
        Record { case, unit, tally, ended_s, .. }: Record,
    ) {
        if let Some(queue) = &mut state.queues[case] {
            queue.finish(planned, &tally.search);
        }
        let progress = &mut state.cases[case];
        if unit.is_some() {
            progress.began_s.get_or_insert(ended_s - tally.seconds);
        }
        progress.successive_errors = if tally.errors.is_empty() { 0 } else { progress.successive_errors + 1 };
        state.tallies[case].add(tally);
    }

    /// An entry is decided when its cases have shown their flaws, have decided about its rules, or differ significantly.
    fn decide(&self, state: &mut RunnerState, entry: usize) {
        let cases = self.worker.cases_of(entry);
        let mut flawed = cases.clone().filter(|&case| self.cases[case].case.expect.is_flaw()).peekable();
        let is_found = flawed.peek().is_some() && flawed.all(|case| self.has_shown_flaw(state, case));
        // The test takes the pairs in the order of their seeds, because the order in which they end depends on them.
        let running = state.running.iter().map(|(unit, _)| unit).filter(|unit| cases.contains(&unit.case));
        let end = running.map(|unit| unit.seed).min().unwrap_or(u64::MAX);
        let rules = &self.worker.journal.header.entries[entry].rules;
        let are_rules_decided = !rules.is_empty()
            && state.tallies[cases.clone()]
                .iter()
                .all(|tally| rules.iter().all(|rule| rule.is_decided(tally)));
        if is_found
            || are_rules_decided
            || compare::differs(&self.worker.journal.header.entries[entry], &state.tallies[cases], end)
        {
            state.decided.insert(entry);
        }
    }
}

fn result(tally: &Tally) -> String {
    if let Some(error) = tally.errors.first() {
        return error.lines().next().unwrap_or_default().to_owned();
    }
    if tally.cut_short > 0 {
        return "cut short, without a failure until then".to_owned();
    }
    let (groups, remark) =
        if tally.failures.is_empty() { (&tally.tolerated, ", tolerated") } else { (&tally.failures, "") };
    let Some(worst) =
        groups.iter().max_by_key(|group| (group.verdict, std::cmp::Reverse(group.signature.problem.kind)))
    else {
        return "valid".to_owned();
    };
    let more = if groups.len() > 1 { format!(", and {} more", groups.len() - 1) } else { String::new() };
    format!("{}{remark}: {}{more}", worst.verdict, worst.signature)
}
