//! Runs the plan of a failure again, and counts how often it recurs.
//!
//! The first replay has the recorded randomness, and is the most likely to fail. If it passes, that proves
//! little: any change of the program can shift its random numbers, and repeating it gives copies of one run.
//! So each later replay has new randomness, and only these count for a rate.

use std::collections::BTreeSet;
use std::path::PathBuf;

use checkers::finding::ViolationKind;
use checkers::{Budget, COVERAGE, UnknownReason};
use evidence::history::{OpKind, RunStage, Time};
use nemesis::faults::Needs;
use nemesis::script::Instruction;
use serde::{Deserialize, Serialize};
use systems::error::Result;

use super::failure::{faults_before, has_ordinal, of_error};
use crate::failures::{FaultNames, Occurrence, Rate, SymptomKey};
use crate::plan::Plan;
use crate::plan::expectations::recorded;
use crate::results::evidence::read_evidence;
use crate::results::symptom::symptoms;
use crate::run::child::RunResult;
use crate::spec::Mode;

/// The number of replays with new randomness for a failure whose rate is not known.
pub(crate) const REPLAYS: u32 = 10;
/// How successive replays move a crash point. It is the nth operation of a node, so any change of the program
/// can shift it.
const NEIGHBOURS: [i64; 7] = [0, 1, -1, 2, -2, 3, -3];

/// What a replay looks for.
#[derive(Clone, Default)]
pub(crate) struct Sought {
    pub symptoms: BTreeSet<SymptomKey>,
    /// The faults that must take effect.
    pub faults: FaultNames,
    /// The closed failure whose regression scenario it replays.
    pub regression: Option<String>,
    /// Whether the failure was seen in a stepped run and is sought in real time, or the reverse.
    pub has_other_mode: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ReplayOutcome {
    Recurred,
    /// The run was valid, although the faults of the failure took effect and its checks ran.
    Passed,
    /// The faults took effect, and the run had only this other failure, which may have hidden the sought one.
    FailedOtherwise(String),
    /// It did not recur, but the run had a mode in which the failure was never seen. It may be much rarer
    /// there, or impossible.
    AbsentInOtherMode,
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
    pub(crate) fn to_text(&self) -> String {
        let outcome = match &self.outcome {
            ReplayOutcome::Recurred => "recurred",
            ReplayOutcome::Passed => "passed",
            ReplayOutcome::AbsentInOtherMode => {
                "inconclusive: it did not recur, but was never seen in this mode"
            }
            ReplayOutcome::FailedOtherwise(other) => &format!("another failure: {other}"),
            ReplayOutcome::Inconclusive(reason) => &format!("inconclusive: {reason}"),
        };
        format!("with {} randomness: {outcome}", if self.is_varied { "new" } else { "the recorded" })
    }
}

impl Sought {
    /// Looks for these symptoms in a plan that was made from a scenario, whose expectations name the required
    /// faults.
    pub(crate) fn in_scenario(symptoms: BTreeSet<SymptomKey>, plan: &Plan) -> Self {
        let faults = plan.expectations.faults.iter().map(|fault| fault.name.clone()).collect();
        Self { symptoms, faults, ..Self::default() }
    }

    pub(crate) fn has(&self, symptom: &SymptomKey) -> bool {
        self.symptoms.iter().any(|sought| sought.is_same_damage(symptom))
    }

    /// Judges a run of this plan.
    pub(crate) fn replay(&self, plan: &Plan, is_varied: bool, ran: &Result<RunResult>) -> Replay {
        let outcome = match ran {
            Ok(ran) => self.outcome(ran).unwrap_or_else(|error| ReplayOutcome::Inconclusive(error.message)),
            Err(error)
                if of_error(error, plan)
                    .iter()
                    .flat_map(Occurrence::symptoms)
                    .any(|symptom| self.has(&symptom)) =>
            {
                ReplayOutcome::Recurred
            }
            Err(error) => ReplayOutcome::Inconclusive(error.message.clone()),
        };
        Replay { is_varied, outcome, run: ran.as_ref().ok().map(|ran| ran.run.path().to_owned()) }
    }

    /// Whether a replay needs a successful operation of this kind. Clients mostly read and write, so a short
    /// run may lack the other updates of a register. Only a lost update cannot show without a
    /// compare-and-set.
    fn needs(&self, kind: OpKind) -> bool {
        match kind {
            OpKind::Cas => {
                self.symptoms.iter().any(|sought| sought.kind.parse() == Ok(ViolationKind::LostUpdate))
            }
            kind => kind != OpKind::Delete,
        }
    }

    fn outcome(&self, RunResult { found, run, .. }: &RunResult) -> Result<ReplayOutcome> {
        if symptoms(&found.findings).iter().any(|(symptom, _)| self.has(&SymptomKey::from_symptom(symptom))) {
            return Ok(ReplayOutcome::Recurred);
        }

        // Judge the coverage again, with only the kinds of operations that the failure needs.
        let (mut evidence, _) = read_evidence(run)?;
        evidence.expectations.operation_kinds.retain(|&kind| self.needs(kind));
        let mut findings = found.findings.clone();
        for finding in findings.iter_mut().filter(|finding| finding.checker == COVERAGE.name) {
            *finding = COVERAGE.check(&evidence, Budget::default());
        }

        // The absence of the failure means something only if this run could have shown the failure.
        let symptoms = symptoms(&findings);
        if let Some((doubt, text)) = symptoms.iter().find(|(symptom, _)| !symptom.is_of_system()) {
            return Ok(ReplayOutcome::Inconclusive(format!("{}: {text}", doubt.checker)));
        }
        if let Some(reason) =
            self.symptoms.iter().find_map(|sought| sought.why_unreportable(&evidence, &findings))
        {
            return Ok(ReplayOutcome::Inconclusive(reason));
        }
        let in_effect = faults_before(&evidence, Time::MAX);
        if let Some(name) = self.faults.difference(&in_effect).next() {
            return Ok(ReplayOutcome::Inconclusive(format!("{name} did not take effect")));
        }

        // A cluster that a known crash has stopped cannot show whether it has also lost its data.
        let final_reads = evidence.history.stage_start(RunStage::FinalReads).unwrap_or(Time::MAX);
        let was_read = evidence
            .history
            .operations()
            .iter()
            .any(|operation| operation.invoked_at >= final_reads && operation.reply().is_some());
        let mut doubts = findings.iter().flat_map(|finding| &finding.doubts);
        let is_judged = was_read && doubts.all(|doubt| doubt.reason == UnknownReason::UnexpectedExit);

        Ok(match symptoms.first() {
            Some((other, _)) if !is_judged => {
                ReplayOutcome::Inconclusive(format!("another failure has ended its test: {other}"))
            }
            _ if self.has_other_mode => ReplayOutcome::AbsentInOtherMode,
            Some((other, _)) => ReplayOutcome::FailedOtherwise(other.to_string()),
            None => ReplayOutcome::Passed,
        })
    }
}

/// Some replays of one failure with one build.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Replays(pub Vec<Replay>);

impl Replays {
    pub(crate) fn has_recurred(&self) -> bool {
        self.0.iter().any(|replay| replay.outcome == ReplayOutcome::Recurred)
    }

    pub(crate) fn passes(&self) -> u32 {
        self.0.iter().filter(|replay| replay.outcome == ReplayOutcome::Passed).count() as u32
    }

    /// Whether some replay has run with its faults in effect, in a mode that has shown the failure.
    pub(crate) fn is_conclusive(&self) -> bool {
        self.0.iter().any(|replay| {
            !matches!(replay.outcome, ReplayOutcome::Inconclusive(_) | ReplayOutcome::AbsentInOtherMode)
        })
    }

    pub(crate) fn has_other_mode(&self) -> bool {
        self.0.iter().any(|replay| replay.outcome == ReplayOutcome::AbsentInOtherMode)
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

    /// Whether fewer than about a third of the replays with new randomness could have shown the failure, so
    /// that further ones would waste time. It takes at least three replays.
    pub(crate) fn are_mostly_inconclusive(&self) -> bool {
        let could_recur = |outcome: &&ReplayOutcome| {
            matches!(
                outcome,
                ReplayOutcome::Recurred | ReplayOutcome::Passed | ReplayOutcome::AbsentInOtherMode
            )
        };
        self.varied().count() >= 3 * (self.varied().filter(could_recur).count() + 1)
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let recorded = self.0.iter().filter(|replay| !replay.is_varied).map(Replay::to_text);
        let mut lines: Vec<_> = recorded.into_iter().collect::<BTreeSet<_>>().into_iter().collect();
        let rate = self.rate();
        if let Some(interval) = crate::report::statistics::rate(rate.hits as usize, rate.runs as usize) {
            lines.push(format!("with new randomness: recurred in {rate}, a rate of {interval}"));
        }
        let has_no_answer = |replay: &&Replay| {
            replay.is_varied && !matches!(replay.outcome, ReplayOutcome::Passed | ReplayOutcome::Recurred)
        };
        let mut others = self.0.iter().filter(has_no_answer);
        if let Some(first) = others.next() {
            lines.push(format!("{} ({} without a result)", first.to_text(), 1 + others.count()));
        }
        lines
    }
}

/// Returns the plan with its `nth` new randomness; with 0, as it is. The faults stay, because they are part
/// of the plan. The operations, the choices among nodes, and in a stepped run the random bytes of the nodes
/// change.
pub(crate) fn varied(plan: &Plan, nth: u32) -> Plan {
    // The large stride keeps the variations of neighboring seeds apart.
    Plan { seed: plan.seed.wrapping_add(u64::from(nth) * 1_000_003) & crate::plan::SEED_MAX, ..plan.clone() }
}

/// The number of replays that try a plan with each of its neighbouring crash points; 1 if it has no crash
/// point.
pub(crate) fn neighbours(plan: &Plan) -> u32 {
    if plan.schedule.injections().any(|injection| has_ordinal(injection.fault)) {
        NEIGHBOURS.len() as u32
    } else {
        1
    }
}

/// Returns the plan of the `nth` replay: it is [`varied`], and its crash points are moved to the next
/// neighbour.
pub(crate) fn nth_replay(plan: &Plan, nth: u32) -> Plan {
    let mut plan = varied(plan, nth);
    for step in plan.schedule.steps_mut() {
        if let Instruction::Inject(injection) = step
            && has_ordinal(injection.fault)
        {
            let moved = injection.params.number("nth") + NEIGHBOURS[nth as usize % NEIGHBOURS.len()];
            // No point precedes the first one. The fault refuses such a value, and keeps its own.
            let _ = injection.params.set(injection.fault.params, "nth", &moved.to_string());
        }
    }
    plan
}

/// Returns the plan in real time, if stepping may have caused the failure. In stepped time, a node may hang
/// on a timer that the stepper does not see, which can only explain a lack of progress.
pub(crate) fn real_time_control(symptom: &SymptomKey, plan: &Plan) -> Option<Plan> {
    let is_outage = symptom.kind.parse().is_ok_and(ViolationKind::is_lack_of_progress);
    let is_doubtful = plan.stepped && is_outage && !plan.schedule.needs(Needs::Steps);
    is_doubtful.then(|| recorded::in_mode(plan.clone(), Mode::RealTime))
}
