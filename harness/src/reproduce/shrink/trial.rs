//! Runs candidates, several at a time, and ends each run as soon as its result no longer matters.
//!
//! A *trial* is a candidate with the results of its runs so far. A *hit* is a run that has the violation. A
//! run in real time mostly waits for timeouts, so the time for shrinking depends on the number of rounds, and
//! hardly on the runs in each.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use evidence::history::MILLISECOND;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};

use super::edit::Edit;
use super::{ShrinkOptions, start};
use crate::failures::{FaultNames, Rate};
use crate::os::pool;
use crate::report::{Task, print_progress};
use crate::reproduce::failure::RunOccurrence;
use crate::reproduce::replay::varied;
use crate::reproduce::scenario::FailedSteps;
use crate::results::evidence::read_evidence;
use crate::results::symptom::symptoms;
use crate::run::Until;
use crate::run::child::{RunResult, Runner, is_interrupted};

/// A candidate, with the results of its runs.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct TestedCandidate {
    pub edit: Edit,
    pub goal: Goal,
    /// The hits among its conclusive runs.
    pub rate: Rate,
    /// The number of its runs that have ended, conclusive or not.
    pub attempts: u32,
    /// The latest time at which one of its runs has shown the failure.
    pub shown_ms: Option<u64>,
    pub last_hit: Option<Hit>,
}

/// A trial is accepted with `hits` hits, and refused when `tries` runs can no longer have that many.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Goal {
    pub hits: u32,
    pub tries: u32,
    /// The number of the [variation](varied) of its first run; further runs have the next ones. 0 is the
    /// recorded randomness.
    pub variation: u32,
}

/// A run that has shown the failure.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Hit {
    pub run: PathBuf,
    pub seed: u64,
    /// The number of its [variation](varied).
    pub variation: u32,
    pub is_stepped: bool,
    /// The faults before the failure.
    pub faults: FaultNames,
    pub failed_steps: FailedSteps,
    pub time: Duration,
    pub cpu_s: f64,
}

/// What a round of runs is for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Question {
    /// Which is the first trial in the list that is accepted? Later ones run only to use idle CPUs.
    First,
    /// How often does the only trial fail? Runs in progress finish, because stopping them would bias the
    /// rate.
    Rate,
}

/// The limits of one round.
pub(super) struct Round<'a> {
    pub task: &'a ShrinkOptions<'a>,
    pub progress: &'a Task,
    pub question: Question,
    pub jobs: u32,
    pub deadline: Instant,
    /// A trial is refused if one of its runs takes longer.
    pub run_time_max: Duration,
}

impl TestedCandidate {
    pub(super) fn new(edit: Edit, goal: Goal) -> Self {
        Self { edit, goal, rate: Rate::default(), attempts: 0, shown_ms: None, last_hit: None }
    }

    pub(super) fn is_accepted(&self) -> bool {
        self.rate.hits >= self.goal.hits
    }

    pub(super) fn is_refused(&self) -> bool {
        self.rate.hits + self.goal.tries.saturating_sub(self.attempts) < self.goal.hits
    }

    fn is_decided(&self) -> bool {
        self.is_accepted() || self.is_refused()
    }

    pub(super) fn hit_time(&self) -> Option<Duration> {
        self.last_hit.as_ref().map(|hit| hit.time)
    }
}

impl Round<'_> {
    /// Runs the trials until the question is answered, the deadline has passed, or a signal has arrived.
    pub(super) fn run(&self, trials: Vec<TestedCandidate>) -> Result<Vec<TestedCandidate>> {
        let mut plans = Vec::new();
        let mut queue = Vec::new();
        for (position, trial) in trials.iter().enumerate() {
            plans.push(start::plan_of(self.task, &trial.edit.candidate)?);
            queue.extend((trial.attempts..trial.goal.tries).map(|nth| (position, nth)));
        }
        let trials = Mutex::new(trials);
        let outcome = Mutex::new(Ok(()));
        let queue = queue.into_iter().filter(|&(position, _)| self.may_start(&trials.lock(), position));
        pool::work_on(queue, self.jobs as usize, |(position, nth)| {
            let variation = trials.lock()[position].goal.variation + nth;
            let began = Instant::now();
            let is_over = || self.is_over() || !self.may_continue(&trials.lock(), position, began.elapsed());
            let plan = self.task.plan.admit(varied(&plans[position], variation));
            let ran = plan.and_then(|plan| self.runner().run_until(&plan, &is_over));
            let time = began.elapsed();

            let result = &mut *outcome.lock();
            let mut trial = trials.lock()[position].clone();
            let added = self.add(&mut trial, ran, variation, time);
            trials.lock()[position] = trial;
            if result.is_ok() {
                *result = added;
            }
        });
        outcome.into_inner().map(|()| trials.into_inner())
    }

    fn is_over(&self) -> bool {
        Instant::now() >= self.deadline || is_interrupted()
    }

    fn may_start(&self, trials: &[TestedCandidate], position: usize) -> bool {
        !self.is_over()
            && !trials[position].is_decided()
            && self.may_continue(trials, position, Duration::ZERO)
    }

    /// Whether the result of a run that has lasted for `time` can still change the answer.
    fn may_continue(&self, trials: &[TestedCandidate], position: usize, time: Duration) -> bool {
        match self.question {
            Question::First => {
                time <= self.run_time_max
                    && !trials[position].is_decided()
                    && !trials[..position].iter().any(TestedCandidate::is_accepted)
            }
            Question::Rate => true,
        }
    }

    fn runner(&self) -> Runner {
        let failure = self.task.failure;
        let sought = &failure.symptom;
        // An `assert` is about the whole run, and may seem violated before its end.
        let is_watched = !failure.ends_early && !sought.is_assertion();
        Runner {
            name: "a smaller scenario".to_owned(),
            keep_going: !failure.ends_early,
            until: is_watched.then(|| Until::Symptom(sought.clone())),
            ..Runner::new(self.task.directory.join("runs"), None)
        }
    }

    /// Adds the result of one run to its trial.
    fn add(
        &self,
        trial: &mut TestedCandidate,
        ran: Result<Option<RunResult>>,
        variation: u32,
        time: Duration,
    ) -> Result<()> {
        let sought = self.task.failure;
        let ran = match ran {
            Ok(Some(ran)) if !ran.is_cut_short => ran,
            // A run that was cut short is never a hit, because a hit must be a record that a replay can
            // repeat.
            Ok(cut_short) => {
                if time > self.run_time_max {
                    trial.attempts = trial.goal.tries;
                }
                return match cut_short {
                    Some(ran) if ran.found.has_failure() => (self.task.on_failure)(&ran),
                    Some(ran) => ran.prune(),
                    None => Ok(()),
                };
            }
            Err(_) if is_interrupted() => return Ok(()),
            // The candidate cannot run, for example because the cluster does not boot with its size.
            Err(error) => {
                print_progress(&format!("  {}: {}", trial.edit.about, error.message));
                trial.attempts = trial.goal.tries;
                return Ok(());
            }
        };

        trial.attempts += 1;
        self.progress.count(ran.found.has_failure());
        if ran.found.has_failure() {
            (self.task.on_failure)(&ran)?;
        }

        if let Some(same) = RunOccurrence::find(&ran.run, &sought.occurrence.lead().symptom)? {
            trial.rate.count(true);
            trial.shown_ms = trial.shown_ms.max(same.proven.map(|time| time.div_ceil(MILLISECOND)));
            let run = ran.run.path().to_owned();
            let faults = &same.occurrence.lead().faults & &trial.edit.candidate.faults();
            let seed = same.plan.seed;
            let is_stepped = same.plan.stepped;
            let failed_steps = FailedSteps::new(&read_evidence(&ran.run)?.0.history);
            trial.last_hit =
                Some(Hit { run, seed, variation, is_stepped, faults, failed_steps, time, cpu_s: ran.cpu_s });
            return Ok(());
        }

        // If the edit tests a cause, a run counts as a pass only if it could have shown the failure. Another
        // violation of the same promise may be the same damage, under other concurrent operations.
        let is_similar = symptoms(&ran.found.findings)
            .iter()
            .any(|(other, _)| other.is_of_system() && other.checker == sought.symptom.checker);
        let could_have_shown = || {
            let (evidence, _) = read_evidence(&ran.run)?;
            let symptom = &sought.occurrence.lead().symptom;
            Ok::<_, Error>(symptom.why_unreportable(&evidence, &ran.found.findings).is_none())
        };
        if trial.edit.removes.is_none() || (ran.found.is_judged() && !is_similar && could_have_shown()?) {
            trial.rate.count(false);
        }

        ran.prune()
    }
}
