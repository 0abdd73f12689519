//! Tests whether a failure recurs: decides how many replays that takes, runs them, and draws the conclusion.
//!
//! The number is known in advance, so that a person sees the end. It grows only if a replay is inconclusive
//! and must be replaced. One recurrence is a proof, but passes count only together: a test that is stopped
//! before its last run shows nothing.

use std::ops::Range;
use std::time::{Duration, Instant};

use checkers::Verdict;
use evidence::text::count;
use serde::Serialize;
use systems::error::Result;

use super::plans::Plans;
use super::replay::{REPLAYS, Replay, Replays, neighbours, nth_replay, real_time_control};
use crate::failures::{Occurrence, Rate};
use crate::report::{Task, print_labelled, print_progress};
use crate::results::argument::Record;
use crate::results::exact::Exactness;
use crate::results::run_dir::RunDir;
use crate::run::child::{RunResult, Runner, is_interrupted};

/// By default, replays continue until a failure with the measured rate would have passed all of them with
/// this probability.
const CHANCE: f64 = 0.01;
/// The p-value at which a failure is said to depend on a setting. It is below the usual 5 %, because each run
/// tests it.
const SIGNIFICANCE: f64 = 0.02;
/// Even if a failure occurred in every run, a change may only have made it rarer.
const PASSES_MIN: u32 = 4;

/// What to replay, and within which limits.
pub(crate) struct RecurrenceTest<'a> {
    /// `None` if the record has no failure.
    pub failure: Option<&'a Occurrence>,
    pub plans: &'a Plans,
    /// The plans with the recorded settings, if the user has changed some.
    pub unchanged: Option<&'a Plans>,
    /// The stepped run that the first replay should repeat.
    pub record: Option<&'a Record>,
    pub runner: Runner,
    /// Whether even that replay continues after a violation.
    pub keep_going: bool,
    /// The number of runs, if the user has chosen it.
    pub runs: Option<u32>,
    pub deadline: Option<Instant>,
}

/// What the test has shown.
pub(crate) struct TestResult {
    pub conclusion: Conclusion,
    /// Why a failure that did not recur may still be there.
    pub caveat: Option<Caveat>,
    pub sample: ReplaySample,
    /// The replays with the recorded settings, if the failure has not recurred with the changed ones.
    pub unchanged: Option<Replays>,
    /// The control for a failure that stepping may have caused.
    pub in_real_time: Option<Replay>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Conclusion {
    Recurred,
    DidNotRecur,
    /// It recurs significantly more often with the recorded settings than with the changed ones.
    DependsOnSettings,
    /// It recurs only with the recorded settings, but that may be chance.
    RareWithRecordedSettings,
    AbsentWithRecordedSettings,
    /// Too few replays have passed, or one had another failure.
    Inconclusive,
    /// It did not recur in a mode in which it was never seen. Such replays can only confirm a failure.
    AbsentInOtherMode,
    /// The budget or a signal has ended the replays before they had an answer.
    StoppedEarly,
    /// The record has no failure, and this is the worst verdict of its replays.
    NoRecordedFailure(Verdict),
}

impl Conclusion {
    pub(crate) fn verdict(self) -> Verdict {
        match self {
            Self::Recurred => Verdict::Invalid,
            Self::DidNotRecur | Self::DependsOnSettings => Verdict::Valid,
            Self::RareWithRecordedSettings
            | Self::AbsentWithRecordedSettings
            | Self::Inconclusive
            | Self::AbsentInOtherMode
            | Self::StoppedEarly => Verdict::Unknown,
            Self::NoRecordedFailure(verdict) => verdict,
        }
    }
}

pub(crate) enum Caveat {
    RateUnknown,
    /// The user has chosen fewer runs than the measured rate calls for.
    TooFewRuns {
        rate: Rate,
        needed: u32,
    },
    /// The runs were divided among this many crash points, of which only one may be right.
    CrashPoints {
        points: u32,
        needed: u32,
    },
}

/// The replays with one set of settings.
pub(crate) struct ReplaySample {
    pub replays: Replays,
    /// The number of runs that was announced last.
    pub planned: u32,
    /// The worst verdict of the replays.
    pub verdict: Verdict,
    /// The first replay with any failure.
    pub failed: Option<RunDir>,
    pub exactness: Option<Exactness>,
}

impl RecurrenceTest<'_> {
    /// Runs the replays, and then the controls that their result calls for.
    pub(crate) fn run(&self) -> Result<TestResult> {
        let sample = self.replay()?;
        let mut conclusion = self.conclude(&sample);

        // With other settings, the failure may also have vanished because of a fix, or by chance.
        let mut unchanged = None;
        if conclusion == Conclusion::DidNotRecur
            && let Some(plans) = self.unchanged
        {
            let passes = sample.replays.rate().runs;
            let control = self.replay_unchanged(plans, passes)?;
            conclusion = conclude_from_control(&control, passes);
            unchanged = Some(control.replays);
        }

        let in_real_time =
            if conclusion == Conclusion::Recurred { self.replay_in_real_time()? } else { None };
        let caveat = match conclusion {
            Conclusion::DidNotRecur => self.caveat(&sample.replays),
            // The control has just measured the rate.
            Conclusion::DependsOnSettings => {
                self.caveat(&sample.replays).filter(|caveat| !matches!(caveat, Caveat::RateUnknown))
            }
            _ => None,
        };
        Ok(TestResult { conclusion, caveat, sample, unchanged, in_real_time })
    }

    /// The number of replays with new randomness that must pass.
    fn passes_needed(&self) -> u32 {
        let Some(failure) = self.failure else { return 0 };
        let measured = failure.reproduction.rate.and_then(|rate| rate.passes_needed(CHANCE));
        let fewest = if self.plans.sought.has_other_mode { REPLAYS } else { PASSES_MIN };
        measured.unwrap_or(REPLAYS).max(fewest).max(neighbours(&self.plans.targeted))
    }

    /// How many of those are missing. No more are required if the user has chosen the number of runs, or if
    /// no number would prove anything.
    fn passes_missing(&self, replays: &Replays) -> u32 {
        if self.runs.is_some() || self.plans.sought.has_other_mode {
            return 0;
        }
        self.passes_needed().saturating_sub(replays.rate().runs)
    }

    fn is_over(&self) -> bool {
        is_interrupted() || self.is_out_of_time()
    }

    fn is_out_of_time(&self) -> bool {
        self.time_left().is_some_and(|left| left.is_zero())
    }

    fn time_left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Runs the recorded plan once, and then the targeted one with new randomness.
    fn replay(&self) -> Result<ReplaySample> {
        let mut sample = ReplaySample::new(self.runs.unwrap_or(1 + self.passes_needed()));
        let may_end_early = self.runs.is_none() && sample.planned > 1;
        let is_answered = |replays: &Replays| {
            may_end_early && (replays.has_recurred() || replays.are_mostly_inconclusive())
        };
        let ending = if may_end_early { ", unless the failure recurs before" } else { "" };
        print_labelled("replay", &format!("{}{ending}", count(sample.planned as usize, "run")));
        let mut task = Task::begin("replay", Some(sample.planned.into()), self.time_left());

        // The exact replay ends where its record has ended, and usually makes all others unnecessary.
        let mut next = 0;
        if let Some(mut runner) = self.record.and_then(|record| self.runner.like(record)) {
            runner.keep_going |= self.keep_going;
            self.run_some(&runner, self.plans, 0..1, &mut sample, &task, &is_answered)?;
            next = 1;
        }
        while !is_answered(&sample.replays) && !self.is_over() {
            if next == sample.planned {
                let missing = self.passes_missing(&sample.replays);
                if missing == 0 {
                    break;
                }
                print_labelled("replay", &format!("{missing} more, in place of those without a result"));
                sample.planned += missing;
                drop(task);
                task = Task::begin("replay", Some(missing.into()), self.time_left());
            }
            self.run_some(&self.runner, self.plans, next..sample.planned, &mut sample, &task, &is_answered)?;
            next = sample.planned;
        }
        Ok(sample)
    }

    /// Replays the recorded settings as often as the changed ones have passed, or until they are shown to
    /// fail more often.
    fn replay_unchanged(&self, plans: &Plans, passes: u32) -> Result<ReplaySample> {
        let mut sample = ReplaySample::new(1 + passes);
        let runs = count(sample.planned as usize, "run");
        print_labelled("control", &format!("up to {runs} with the recorded settings"));
        let task = Task::begin("control", Some(sample.planned.into()), self.time_left());
        let is_answered = |replays: &Replays| is_more_frequent(replays.rate(), passes);
        self.run_some(&self.runner, plans, 0..sample.planned, &mut sample, &task, &is_answered)?;
        Ok(sample)
    }

    fn replay_in_real_time(&self) -> Result<Option<Replay>> {
        let Plans { targeted, sought, .. } = self.plans;
        let control = self.failure.and_then(|failure| real_time_control(&failure.lead().symptom, targeted));
        let Some(plan) = control else { return Ok(None) };
        if self.is_over() {
            return Ok(None);
        }
        print_progress("once more, in real time");
        let ran = self.runner.run_until(&targeted.admit(plan)?, &|| self.is_over());
        Ok(ran.transpose().map(|ran| sought.replay(targeted, false, &ran)))
    }

    /// Adds the replays with these numbers to a sample. Number 0 has the recorded plan and randomness.
    fn run_some(
        &self,
        runner: &Runner,
        plans: &Plans,
        numbers: Range<u32>,
        sample: &mut ReplaySample,
        task: &Task,
        is_answered: &(dyn Fn(&Replays) -> bool + Sync),
    ) -> Result<()> {
        let Plans { recorded, targeted, sought, .. } = plans;
        let queue = numbers.map(|nth| (nth > 0, nth_replay(if nth > 0 { targeted } else { recorded }, nth)));
        // The runner handles signals itself, and then still reports a violation that a run has recorded.
        runner.run_each(recorded, queue, &|| self.is_out_of_time(), &mut |is_varied, ran| {
            if !is_varied && let (Some(record), Ok(ran)) = (self.record, &ran) {
                sample.exactness = Some(Exactness::from_records(record, &Record::from_run(&ran.run)?)?);
            }
            task.count(ran.as_ref().is_ok_and(|ran| ran.found.has_failure()));
            sample.add(sought.replay(targeted, is_varied, &ran), ran.ok());
            Ok(!is_answered(&sample.replays))
        })
    }

    fn conclude(&self, sample: &ReplaySample) -> Conclusion {
        let replays = &sample.replays;
        let is_stopped_early = self.is_over() && !sample.is_complete();
        if self.failure.is_none() && (sample.failed.is_some() || !is_stopped_early) {
            Conclusion::NoRecordedFailure(sample.verdict)
        } else if replays.has_recurred() {
            Conclusion::Recurred
        } else if replays.has_other_mode() {
            Conclusion::AbsentInOtherMode
        } else if is_stopped_early {
            Conclusion::StoppedEarly
        } else if replays.passes() == 0 || self.passes_missing(replays) > 0 || sample.failed.is_some() {
            Conclusion::Inconclusive
        } else {
            Conclusion::DidNotRecur
        }
    }

    fn caveat(&self, replays: &Replays) -> Option<Caveat> {
        let failure = self.failure?;
        let Some(rate) = failure.reproduction.rate else { return Some(Caveat::RateUnknown) };
        let passes = replays.rate().runs;
        let needed = self.passes_needed();
        let points = neighbours(&self.plans.targeted);
        if passes < needed {
            Some(Caveat::TooFewRuns { rate, needed })
        } else if passes < needed * points {
            Some(Caveat::CrashPoints { points, needed: needed * points })
        } else {
            None
        }
    }
}

impl ReplaySample {
    fn new(planned: u32) -> Self {
        Self { replays: Replays::default(), planned, verdict: Verdict::Valid, failed: None, exactness: None }
    }

    fn is_complete(&self) -> bool {
        self.replays.0.len() == self.planned as usize
    }

    /// Counts a replay, and prints it. A run that has ended with an error has no result.
    fn add(&mut self, replay: Replay, result: Option<RunResult>) {
        print_progress(&format!(
            "run {} of {} · {}",
            self.replays.0.len() + 1,
            self.planned,
            replay.to_text()
        ));
        self.replays.0.push(replay);
        let Some(RunResult { found, run, .. }) = result else {
            self.verdict = self.verdict.max(Verdict::Unknown);
            return;
        };
        self.verdict = self.verdict.max(found.verdict);
        if found.has_failure() {
            self.failed.get_or_insert(run);
        }
    }
}

/// Compares the recorded settings with changed ones that have passed this number of runs. The recorded seed
/// is known to fail, whereas any change of a setting gives another run. So only new randomness counts.
fn conclude_from_control(control: &ReplaySample, passes: u32) -> Conclusion {
    if is_more_frequent(control.replays.rate(), passes) {
        Conclusion::DependsOnSettings
    } else if !control.is_complete() {
        Conclusion::StoppedEarly
    } else if control.replays.has_recurred() {
        Conclusion::RareWithRecordedSettings
    } else {
        Conclusion::AbsentWithRecordedSettings
    }
}

/// Whether a failure with this rate is significantly more frequent than one that has passed this number of
/// runs. By Fisher's exact test, the p-value is the probability that all hits fall among the first runs by
/// chance.
fn is_more_frequent(rate: Rate, passes: u32) -> bool {
    let by_chance =
        (0..rate.hits).map(|hit| f64::from(rate.runs - hit) / f64::from(rate.runs + passes - hit));
    by_chance.product::<f64>() <= SIGNIFICANCE
}
