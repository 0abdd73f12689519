//! Runs the plan of a failure again, to answer whether it is fixed.
//!
//! The first replay has the recorded randomness, and is the most likely to fail. If it passes, that proves little: any change of
//! the program can shift its random numbers, and repeating it gives copies of one run. So each further replay has new randomness,
//! and only these count for a rate.

use std::collections::BTreeSet;
use std::path::PathBuf;

use checkers::Verdict;
use nemesis::faults::Needs;
use serde::{Deserialize, Serialize};

use super::failure::{Failure, includes, injected};
use super::rate::Rate;
use crate::error::Result;
use crate::plan::Plan;
use crate::results::evidence::read_evidence;
use crate::results::signature::{ProblemKind, problems};
use crate::run::child::RunResult;
use crate::spec::Mode;

/// The number of replays with new randomness for a failure whose rate is not known.
pub(crate) const REPLAYS: u32 = 10;
/// A rate counts as measured once the failure has recurred this many times.
pub(crate) const HITS_FOR_RATE: u32 = 4;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ReplayOutcome {
    Recurred,
    /// The run was valid, and the faults of the failure took effect in it.
    Passed,
    /// The run says nothing about the failure, for this reason.
    Inconclusive(String),
}

/// One replay.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Replay {
    /// Whether it had new randomness.
    pub is_varied: bool,
    pub outcome: ReplayOutcome,
    pub run: Option<PathBuf>,
}

impl Replay {
    /// Judges a replay of a failure, or of a run that had none.
    pub(crate) fn of(sought: Option<&Failure>, is_varied: bool, ran: &Result<RunResult>) -> Self {
        let outcome = ran.as_ref().map_err(|error| error.message.clone());
        let outcome = outcome.and_then(|ran| judge(sought, ran).map_err(|error| error.message));
        let run = ran.as_ref().ok().map(|ran| ran.run.path().to_owned());
        Self { is_varied, outcome: outcome.unwrap_or_else(ReplayOutcome::Inconclusive), run }
    }

    pub(crate) fn to_text(&self) -> String {
        let outcome = match &self.outcome {
            ReplayOutcome::Recurred => "recurred",
            ReplayOutcome::Passed => "passed",
            ReplayOutcome::Inconclusive(reason) => &format!("inconclusive: {reason}"),
        };
        format!("with {} randomness: {outcome}", if self.is_varied { "new" } else { "the recorded" })
    }
}

fn judge(sought: Option<&Failure>, RunResult { found, run, .. }: &RunResult) -> Result<ReplayOutcome> {
    if let Some(sought) = sought
        && Failure::all(run, &found.findings, &|_| true)?.iter().any(|failure| sought.may_explain(failure))
    {
        return Ok(ReplayOutcome::Recurred);
    }
    // A run that is not valid is no pass, because another failure may have hidden this one.
    if found.verdict != Verdict::Valid {
        let first = problems(&found.findings).into_iter().next();
        let reason =
            first.map(|(problem, text)| format!(": {}: {text}", problem.checker)).unwrap_or_default();
        return Ok(ReplayOutcome::Inconclusive(format!("the run was {}{reason}", found.verdict)));
    }
    // A valid run is evidence of a fix only if the faults of the failure, or stronger variants, took effect.
    let injected = injected(&read_evidence(run)?.0);
    let is_missing =
        |name: &&String| !injected.iter().any(|fault| fault.is_installed && includes(&fault.name, name));
    Ok(match sought.iter().flat_map(|sought| &sought.faults).find(is_missing) {
        Some(name) => ReplayOutcome::Inconclusive(format!("{name} did not take effect")),
        None => ReplayOutcome::Passed,
    })
}

/// Some replays of one failure with one build.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Replays(pub Vec<Replay>);

impl Replays {
    pub(crate) fn has_recurred(&self) -> bool {
        self.0.iter().any(|replay| replay.outcome == ReplayOutcome::Recurred)
    }

    /// Whether the recorded plan has been replayed, and at least one replay with new randomness was conclusive.
    pub(crate) fn has_recorded_and_varied(&self) -> bool {
        self.0.iter().any(|replay| !replay.is_varied) && self.rate().runs > 0
    }

    fn varied(&self) -> impl Iterator<Item = &ReplayOutcome> {
        self.0.iter().filter(|replay| replay.is_varied).map(|replay| &replay.outcome)
    }

    /// The rate among the conclusive replays with new randomness.
    pub(crate) fn rate(&self) -> Rate {
        let number = |wanted| self.varied().filter(|outcome| **outcome == wanted).count() as u32;
        let hits = number(ReplayOutcome::Recurred);
        Rate { hits, runs: hits + number(ReplayOutcome::Passed) }
    }

    /// Whether fewer than about a third of the replays with new randomness were conclusive, so that further ones would waste
    /// time. It takes at least three replays.
    pub(crate) fn are_mostly_inconclusive(&self) -> bool {
        self.varied().count() as u32 >= 3 * (self.rate().runs + 1)
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let recorded = self.0.iter().filter(|replay| !replay.is_varied).map(Replay::to_text);
        let mut lines = Vec::from_iter(BTreeSet::from_iter(recorded));
        let rate = self.rate();
        if let Some(interval) = crate::report::statistics::rate(rate.hits as usize, rate.runs as usize) {
            lines.push(format!("with new randomness: recurred in {rate}, a rate of {interval}"));
        }
        let mut inconclusive =
            self.varied().filter(|outcome| matches!(outcome, ReplayOutcome::Inconclusive(_)));
        if let Some(ReplayOutcome::Inconclusive(reason)) = inconclusive.next() {
            lines.push(format!("with new randomness: {} inconclusive; {reason}", 1 + inconclusive.count()));
        }
        lines
    }
}

/// Returns the plan with its `nth` new randomness; with 0, as it is. The faults stay, because they are part of the plan. The
/// operations, the choices among nodes, and in a stepped run the random bytes of the nodes change.
pub(crate) fn varied(plan: &Plan, nth: u32) -> Plan {
    // The large stride keeps the variations of neighboring seeds apart.
    Plan { seed: plan.seed.wrapping_add(u64::from(nth) * 1_000_003), ..plan.clone() }
}

/// Returns the plan in real time at normal speed, if its fast or stepped clocks may have caused the failure. Fast clocks make
/// disks and CPUs look slow to the nodes. In stepped time, a node may hang on a timer that the stepper does not see, which can
/// only explain a lack of progress.
pub(crate) fn in_normal_time(failure: &Failure, plan: &Plan) -> Option<Plan> {
    let is_outage =
        matches!(failure.first_symptom().kind, ProblemKind::Violation(kind) if kind.is_lack_of_progress());
    let is_doubtful = plan.speed() > 1 || (plan.stepped && is_outage && !plan.schedule.needs(Needs::Steps));
    is_doubtful.then(|| plan.clone().in_mode(Mode::RealTime).at_speed(1))
}
