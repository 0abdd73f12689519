//! The scheduler of a series: which run starts next, and when a case needs no more.
//!
//! The budget should go where it is useful, and the load of the machine must not favor one case. So cases
//! take turns, and a suite entry ends as soon as its kind [needs](Need) no further run.
//!
//! One thread [selects](selection) runs and spawns a thread for each, as soon as there is [room]. After a
//! failure, that thread shrinks it before it starts further runs. The end of the budget stops the runs in
//! progress. A search also has a [`Queue`], which chooses the scripts of each run. The replays of a night go
//! through the same loop.
//!
//! The invariant: a run is in the journal before it is counted here, so a resumed series can rebuild these
//! counts.

mod progress;
mod room;
mod selection;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use systems::error::{Error, Result};

use super::prepare::PreparedCase;
use super::shared::Share;
use super::triage::Triage;
use super::worker::{RunJob, Worker};
use super::{draw, shared};
use crate::plan::consent::Admitted;
use crate::plan::{CoverageGoal, Plan};
use crate::report::{Task, print_labelled};
use crate::run::child::is_interrupted;
use crate::search::Queue;
use crate::series::journal::tally::{Tally, first_pair};
use crate::series::journal::{JournalLine, RunEntry, SeriesEnd};
use crate::series::kinds::{EntryRuns, Need, NextRun, Progress};
use crate::series::suite::Case;

/// A case is abandoned after this many successive runs that ended with an error.
const ERRORS_MAX: u32 = 3;
/// The same for a case that has had a conclusive run, so that its errors are intermittent.
const INTERMITTENT_ERRORS_MAX: u32 = 20;

pub(crate) struct SeriesRunner<'a> {
    worker: &'a Worker<'a>,
    cases: &'a [PreparedCase],
    budget: Option<Duration>,
    began: Instant,
    /// The time that earlier attempts have used, in seconds.
    used_s: f64,
    state: Mutex<RunnerState>,
}

/// The state that the threads share. `tallies`, `cases` and `queues` are indexed by case.
#[derive(Default)]
struct RunnerState {
    tallies: Vec<Tally>,
    cases: Vec<CaseProgress>,
    /// `None` for a case that is not a search.
    queues: Vec<Option<Queue>>,
    /// Whether no run has failed since shrinking last began.
    is_triaged: bool,
    /// The runs in progress, each with the job slots or CPUs that it occupies.
    running: Vec<(RunJob, f64)>,
    /// Whether a CPU was idle during the last wait, and no run has started since.
    has_idle_core: bool,
    /// Whether a program under test has changed on disk.
    has_changed: bool,
    /// Whether the story of a failed test has been printed.
    has_told: bool,
    error: Option<Error>,
}

impl RunnerState {
    fn is_abandoned(&self, case: usize) -> bool {
        let has_worked = self.tallies[case].inconclusive < self.tallies[case].runs;
        let errors_max = if has_worked { INTERMITTENT_ERRORS_MAX } else { ERRORS_MAX };
        self.cases[case].successive_errors >= errors_max
    }
}

#[derive(Clone, Default)]
struct CaseProgress {
    /// The numbers of the runs that have been started, in this attempt or an earlier one.
    started: BTreeSet<u64>,
    /// The lowest number of this shard that is not in `started`.
    next: u64,
    successive_errors: u32,
    /// The latest answer of its kind.
    need: Need,
    /// The cases with the same number can share a cluster.
    setup: Option<usize>,
    /// Whether the case failed in the previous series.
    has_failed_before: bool,
}

impl CaseProgress {
    /// Makes the number of a run that has no result due again.
    fn free(&mut self, job: &RunJob) {
        if let Some(number) = job.number {
            self.started.remove(&number);
            self.next = self.next.min(number);
        }
    }
}

impl<'a> SeriesRunner<'a> {
    /// Restores the state of the scheduler from the runs that earlier attempts have `done`.
    pub(crate) fn new(
        worker: &'a Worker<'a>,
        queues: Vec<Option<Queue>>,
        done: Vec<RunEntry>,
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
        let failed_before = journal.failed_before();
        for ((progress, setup), prepared) in state.cases.iter_mut().zip(shared::setups(worker)).zip(cases) {
            progress.has_failed_before =
                prepared.conduct.retries && failed_before.contains(&prepared.case.name);
            progress.setup = setup.filter(|_| !progress.has_failed_before);
        }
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
            runner.ask_for_needs(&mut state, entry);
        }

        drop(state);
        runner
    }

    fn state(&self) -> MutexGuard<'_, RunnerState> {
        self.state.lock()
    }

    /// The time that the series has used in all its attempts, in seconds.
    fn elapsed_s(&self) -> f64 {
        self.used_s + self.began.elapsed().as_secs_f64()
    }

    /// The rest of the budget.
    pub(crate) fn left(&self) -> Option<Duration> {
        Some(self.budget?.saturating_sub(Duration::from_secs_f64(self.elapsed_s())))
    }

    /// Performs runs until no case needs another, or the budget is used up. Returns `None` if a program under
    /// test has changed.
    pub(crate) fn run(&self, triage: &Triage<'_>) -> Result<Option<SeriesEnd>> {
        let task = Task::begin(&self.worker.journal.header.suite, self.runs_left(), self.left());

        // A shared run of an earlier attempt may have failed before its tests could run alone.
        let unsettled = self.worker.journal.observations().unsettled(&self.worker.journal.header.label);
        for (progress, prepared) in self.state().cases.iter_mut().zip(self.cases) {
            progress
                .setup
                .take_if(|_| unsettled.iter().any(|shared| shared.awaits.contains(&prepared.case.name)));
        }

        let has_ended = Condvar::new();
        // The thread of one run. It must leave `running` and signal the loop below even after a panic, or
        // that would wait forever.
        let perform = |jobs: Vec<RunJob>, plan, planned: Vec<CoverageGoal>| {
            let perform = AssertUnwindSafe(|| match &jobs[..] {
                [job] => self.perform(job, plan, &planned, triage, &task),
                _ => self.perform_shared(&jobs, &task),
            });
            let finished = catch_unwind(perform)
                .unwrap_or_else(|_| Err(Error::harness("a thread of the series has panicked")));
            let mut state = self.state();
            state.running.retain(|(other, _)| !jobs.contains(other));
            state.error = state.error.take().or(finished.err());
            for job in &jobs {
                self.ask_for_needs(&mut state, self.cases[job.case].case.entry);
            }
            has_ended.notify_one();
        };

        std::thread::scope(|scope| {
            let mut state = self.state();
            while !is_interrupted() && !state.has_changed && state.error.is_none() {
                // Shrink a failure before further runs start. Urgent runs come first, because shrinking can
                // take minutes.
                if !state.is_triaged && !self.has_urgent_runs(&state) {
                    state.is_triaged = true;
                    let shrunk = MutexGuard::unlocked(&mut state, || triage.shrink_open());
                    state.error = state.error.take().or(shrunk.err());
                    state.has_changed |= self.cases.iter().any(|prepared| prepared.programs.have_changed());
                    continue;
                }

                // If the selected run does not fit, wait for it. Starting a smaller one instead could starve
                // the larger case.
                if let Some(job) = self.next_job(&state, triage) {
                    let plan = match job.replay {
                        Some((subject, _)) => Ok(triage.subjects[subject].plan.clone()),
                        None => draw::plan(self.worker, &job, state.queues[job.case].as_ref()),
                    };
                    if let Some(room) = self.room_for(&state, &job, plan.as_deref().ok()) {
                        let jobs = self.with_companions(&state, &job);
                        for own in &jobs {
                            self.start(&mut state, own, if *own == job { room } else { 0.0 });
                        }
                        let planned = plan.as_ref().map(|plan| plan.search.clone()).unwrap_or_default();
                        if let Some(queue) = &mut state.queues[job.case] {
                            queue.start(&planned);
                        }
                        scope.spawn(|| perform(jobs, plan, planned));
                        continue;
                    }
                } else if state.running.is_empty() {
                    break;
                }

                // Wait for a run to end. That frees room, and may create work even if none is left now: a
                // comparison gets a further seed for each pair of runs that turns out to be unusable.
                self.wait_for_room(&mut state, &has_ended);
            }
        });

        let mut state = self.state();
        match state.error.take() {
            Some(error) => Err(error),
            None if state.has_changed && !is_interrupted() => Ok(None),
            None => Ok(Some(self.end(&state))),
        }
    }

    /// Performs a run or a replay, and records its result.
    fn perform(
        &self,
        job: &RunJob,
        plan: Result<Admitted<Plan>>,
        planned: &[CoverageGoal],
        triage: &Triage<'_>,
        task: &Task,
    ) -> Result<()> {
        if let Some((subject, nth)) = job.replay {
            triage.replay(&triage.subjects[subject], nth)?;
            self.state().is_triaged = false;
            return Ok(());
        }
        let record = self.worker.perform(job, plan, &|| self.is_over(job.case))?;
        self.count(job, planned, record, task)
    }

    /// Performs the first runs of several tests in one cluster. Those without a result stay due.
    fn perform_shared(&self, jobs: &[RunJob], task: &Task) -> Result<()> {
        let shares = shared::perform(self.worker, jobs, &|| self.is_budget_used_up())?;
        self.state().has_changed |= self.worker.has_outdated_timers.load(Ordering::Relaxed);
        for (job, share) in jobs.iter().zip(shares) {
            if let Share::Done(record) = share {
                self.count(job, &[], *record, task)?;
                continue;
            }
            let progress = &mut self.state().cases[job.case];
            progress.free(job);
            progress.setup.take_if(|_| matches!(share, Share::Alone));
        }
        Ok(())
    }

    fn count(&self, job: &RunJob, planned: &[CoverageGoal], record: RunEntry, task: &Task) -> Result<()> {
        // Without its run, a failure can be neither shrunk nor replayed.
        let has_failed = !record.tally.failures.is_empty();
        let has_run = record.run.is_some() || self.cases[job.case].conduct.retries;
        if job.number == Some(0) || !self.is_usually_one_run(job.case) {
            task.count(record.tally.failures.len() > record.tally.doubts().count());
        }
        self.finish(job, planned, record)?;

        let mut state = self.state();
        state.is_triaged &= !(has_failed && has_run);
        if has_failed && !state.has_told && (state.running.len() > 1 || self.select(&state).is_some()) {
            state.has_told = self.tell_failure(job.case);
        }
        Ok(())
    }

    /// Journals and counts a finished run. `planned` has the scripts that it took from the queue of its
    /// search.
    pub(crate) fn finish(&self, job: &RunJob, planned: &[CoverageGoal], mut record: RunEntry) -> Result<()> {
        let case = &self.cases[job.case].case;
        let has_changed = self.cases[job.case].programs.have_changed()
            || self.worker.has_outdated_timers.load(Ordering::Relaxed);
        let mut state = self.state();
        state.has_changed |= has_changed;
        if is_interrupted() || has_changed {
            // The result may be an effect of the signal or of the changed program, so the run stays undone
            // and will be repeated. The worker has already journaled its occurrences.
            return Ok(());
        }

        record.ended_s = self.elapsed_s();
        // This list is long, and most runs do not change what all runs of their case have left out.
        if let Some(so_far) = &state.tallies[job.case].left_out {
            record.tally.left_out.take_if(|own| so_far.clone().common(own.clone()) == *so_far);
        }

        let (label, remark) = progress::result(&record.tally);
        let remark = remark.map(|text| format!(": {text}")).unwrap_or_default();
        print_labelled(label, &format!("{}, seed {}{remark}", case.name, record.seed));
        self.worker.journal.append(&JournalLine::Run(record.clone().into()))?;

        if record.unit.is_none() {
            // The run was stopped early.
            state.cases[job.case].free(job);
        }

        let had_pair = first_pair(&state.tallies).is_some();
        self.add(&mut state, planned, record);
        self.ask_for_needs(&mut state, case.entry);

        // A significant difference takes minutes, but one pair already shows what happens.
        if !had_pair && let Some(samples) = first_pair(&state.tallies) {
            for (side, sample) in
                self.cases.iter().zip(samples).filter(|(_, sample)| !sample.story.is_empty())
            {
                print_labelled("story", &format!("with {}:", side.case.label()));
                sample.story.iter().for_each(|line| print_labelled("", &line.to_string()));
            }
        }
        Ok(())
    }

    /// Returns how the series has ended, with the cases that have not got all their runs.
    fn end(&self, state: &RunnerState) -> SeriesEnd {
        let mut end = SeriesEnd { is_interrupted: is_interrupted(), ..SeriesEnd::default() };
        for (case, prepared) in self.cases.iter().enumerate() {
            if self.belongs_to_another_shard(case) {
                continue;
            }

            if let Err(error) = prepared.planner() {
                end.unfinished.insert(case, error.message);
            } else if state.is_abandoned(case) {
                end.unfinished.insert(
                    case,
                    "it was abandoned, because several runs in a row ended with an error".to_owned(),
                );
            } else if self.next_seed(state, case).is_some() && !end.is_interrupted {
                end.budget = self.budget;
                // A case without a number of runs is meant to end with the budget. It is unfinished only if
                // it got no run.
                if self.worker.entry(case).runs.is_some() || state.tallies[case].runs == 0 {
                    end.unfinished.insert(
                        case,
                        "the budget ended too early; the same command with a higher --budget continues"
                            .to_owned(),
                    );
                }
            }
        }
        end
    }

    /// Marks the number of a run as started, and reserves its `room`.
    fn start(&self, state: &mut RunnerState, job: &RunJob, room: f64) {
        if let Some(number) = job.number {
            state.cases[job.case].started.insert(number);
            self.advance(state, job.case);
        }
        state.has_idle_core = false;
        state.running.push((job.clone(), room));
    }

    fn is_budget_used_up(&self) -> bool {
        self.left().is_some_and(|left| left.is_zero())
    }

    /// Whether the runs in progress of a case should stop: it has its answer, or the
    /// budget is used up.
    fn is_over(&self, case: usize) -> bool {
        let has_answer = self.state().cases[case].need.next_run == NextRun::Unneeded;
        (has_answer && !self.worker.options.is_exhaustive) || self.is_budget_used_up()
    }

    /// Counts a journaled run, and reports its coverage to the queue of its search.
    fn add(&self, state: &mut RunnerState, planned: &[CoverageGoal], RunEntry { case, tally, .. }: RunEntry) {
        if let Some(queue) = &mut state.queues[case] {
            queue.finish(planned, &tally.search);
        }
        let progress = &mut state.cases[case];
        progress.successive_errors = if tally.errors.is_empty() { 0 } else { progress.successive_errors + 1 };
        state.tallies[case].add(tally);
    }

    /// Asks the kind of an entry which of its cases need further runs.
    fn ask_for_needs(&self, state: &mut RunnerState, entry: usize) {
        let range = self.worker.cases_of(entry);
        let prepared = &self.cases[range.clone()];
        let cases: Vec<Case> = prepared.iter().map(|prepared| prepared.case.clone()).collect();
        let header = &self.worker.journal.header;
        let runs = EntryRuns { header, cases: &cases, tallies: &state.tallies[range.clone()] };

        let running = state.running.iter().map(|(job, _)| job).filter(|job| range.contains(&job.case));
        let progress = Progress {
            skipped: prepared.iter().map(|prepared| prepared.config().map(|_| &prepared.skipped)).collect(),
            running_seed: running.map(|job| job.seed).min(),
        };

        for (side, known) in state.cases[range].iter_mut().enumerate() {
            let need = runs.entry().kind.questions().need(&runs, side, &progress);
            // An answer stands, even if the runs that end its round would weaken it.
            known.need = Need { next_run: need.next_run.max(known.need.next_run), ..need };
        }
    }
}
