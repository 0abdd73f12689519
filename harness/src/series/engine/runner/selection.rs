//! Chooses the run that starts next.
//!
//! Cases take turns, and tests that have failed last time come first. The first runs of tests
//! [share](crate::series::engine::shared) clusters.
//!
//! In a night, what proves the most in the least time comes first: the required replays, the runs in the
//! order of their [`Priority`], and the optional replays.

use super::{CaseProgress, RunJob, RunnerState, SeriesRunner};
use crate::plan::Timeout;
use crate::series::engine::prepare::PreparedCase;
use crate::series::engine::shared::TESTS_MAX;
use crate::series::engine::triage::Triage;
use crate::series::kinds::{NextRun, Priority};

impl SeriesRunner<'_> {
    /// Returns the run or the replay that should start next.
    pub(super) fn next_job(&self, state: &RunnerState, triage: &Triage<'_>) -> Option<RunJob> {
        let Some((replay, is_required)) = next_replay(state, triage) else { return self.select(state) };
        if is_required {
            return Some(replay);
        }

        // A search takes all the time that it gets, so it yields when only the share of the replays is left.
        match self.select(state) {
            Some(run) if self.priority(state, run.case) < Priority::Ordinary => Some(run),
            Some(run) if !triage.needs_rest_of_budget() => Some(run),
            _ => Some(replay),
        }
    }

    /// Returns a job, followed by the first runs of other tests that can share its cluster.
    pub(super) fn with_companions(&self, state: &RunnerState, job: &RunJob) -> Vec<RunJob> {
        let mut jobs = vec![job.clone()];
        let setup = state.cases[job.case].setup;
        if setup.is_some() && job.number == Some(0) {
            let fits = |&case: &usize| {
                case != job.case && state.cases[case].setup == setup && state.cases[case].next == 0
            };
            let others = (0..self.cases.len()).filter(fits).filter_map(|case| self.job_of(state, case));
            jobs.extend(others.take(TESTS_MAX - 1));
        }
        jobs
    }

    /// Whether a case with a high priority still has a run in progress, or needs another.
    pub(super) fn has_urgent_runs(&self, state: &RunnerState) -> bool {
        let is_running = |case| state.running.iter().any(|(job, _)| job.case == case);
        let mut urgent = (0..self.cases.len()).filter(|&case| self.priority(state, case) == Priority::High);
        urgent.any(|case| is_running(case) || self.next_seed(state, case).is_some())
    }

    fn priority(&self, state: &RunnerState, case: usize) -> Priority {
        match self.cases[case].conduct.priority {
            Priority::OneRunFirst if !state.cases[case].started.is_empty() => Priority::Ordinary,
            priority => priority,
        }
    }

    /// Returns the next run of the case that is furthest behind, among those that still need runs.
    pub(super) fn select(&self, state: &RunnerState) -> Option<RunJob> {
        if self.is_budget_used_up() {
            return None;
        }

        let order = |&case: &usize| {
            let entry = self.worker.entry(case);
            let started = state.cases[case].started.len();
            // In each round, a case gets as many runs as its weight. Rounding up gives every case its first
            // run before any gets a second.
            let round = started.div_ceil(entry.weight.unwrap_or(1) as usize);
            // The cases of an entry alternate in going first (AB, BA, AB), so that the order cannot bias a
            // comparison.
            let turn = if started.is_multiple_of(2) { case } else { usize::MAX - case };
            let is_later = !state.cases[case].has_failed_before;
            (self.priority(state, case), round, is_later, self.cases[case].case.entry, started, turn)
        };

        // `order` is compared field by field, and the least case runs next.
        let open = (0..self.cases.len())
            .filter(|&case| self.next_seed(state, case).is_some() && !self.awaits_run(state, case));
        self.job_of(state, open.min_by_key(order)?)
    }

    /// Returns the next run of a case, if it needs one.
    fn job_of(&self, state: &RunnerState, case: usize) -> Option<RunJob> {
        let need = state.cases[case].need;
        Some(RunJob {
            case,
            number: Some(state.cases[case].next),
            seed: need.control_seed.or(self.next_seed(state, case))?,
            timeout: need.timeout,
            is_control: need.control_seed.is_some(),
            replay: None,
        })
    }

    /// Whether a case that retries has a run in progress, whose result decides on the next. With `--runs`,
    /// only the first is awaited, because to plan another can cost a calibration.
    fn awaits_run(&self, state: &RunnerState, case: usize) -> bool {
        let is_awaited = |job: &RunJob| {
            job.number == Some(0)
                || job.is_control
                || (job.number.is_some() && !self.worker.options.is_exhaustive)
        };
        self.cases[case].conduct.retries
            && state.running.iter().any(|(job, _)| job.case == case && is_awaited(job))
    }

    /// The seed of the next run of a case, if it needs one.
    pub(super) fn next_seed(&self, state: &RunnerState, case: usize) -> Option<u64> {
        let entry = self.worker.entry(case);
        let CaseProgress { next, need, .. } = state.cases[case];
        let is_broken = self.cases[case].config().is_none() || state.is_abandoned(case);
        if is_broken || self.belongs_to_another_shard(case) {
            return None;
        }

        let is_needed = match need.next_run {
            _ if self.worker.options.is_exhaustive => true,
            NextRun::Needed => true,
            NextRun::EndsRound => {
                let mut sides = self.worker.cases_of(self.cases[case].case.entry);
                sides.any(|other| state.cases[other].started.last() >= Some(&next))
            }
            NextRun::Unneeded => false,
        };
        // Unless a case stays in one shard, this one performs only every nth number, so each extra run
        // extends the range by n.
        let stride = if self.cases[case].conduct.retries { 1 } else { self.worker.options.shard.of };
        let end = entry.runs.map_or(u64::MAX, |runs| runs + need.extra_runs * stride);
        (is_needed && next < end).then_some(entry.seed? + next)
    }

    pub(super) fn belongs_to_another_shard(&self, case: usize) -> bool {
        let PreparedCase { case, conduct, .. } = &self.cases[case];
        conduct.retries && !self.worker.options.shard.has_whole(case.entry)
    }

    /// Moves `next` past the numbers that have been started or belong to other shards.
    pub(super) fn advance(&self, state: &mut RunnerState, case: usize) {
        let shard = self.worker.options.shard;
        let entry = self.cases[case].case.entry;
        let is_own = |number| self.cases[case].conduct.retries || shard.has(entry, number);

        let progress = &mut state.cases[case];
        while progress.started.contains(&progress.next) || !is_own(progress.next) {
            progress.next += 1;
        }
    }
}

/// Returns the next replay, and whether it is required. Those come first, and then that of the subject that
/// has had the fewest. Each depends on the result of the one before, so a subject has one at a time.
fn next_replay(state: &RunnerState, triage: &Triage<'_>) -> Option<(RunJob, bool)> {
    let mut due = Vec::new();
    for (index, subject) in triage.subjects.iter().enumerate() {
        if !state.running.iter().any(|(job, _)| job.replay.is_some_and(|(other, _)| other == index)) {
            due.extend(triage.next_replay(subject).map(|nth| (!subject.requires(nth), nth, index)));
        }
    }

    let (is_optional, nth, index) = due.into_iter().min()?;
    let subject = &triage.subjects[index];
    let job = RunJob {
        case: subject.case,
        number: None,
        seed: subject.plan.seed,
        timeout: Timeout::Usual,
        is_control: false,
        replay: Some((index, nth)),
    };
    Some((job, !is_optional))
}
