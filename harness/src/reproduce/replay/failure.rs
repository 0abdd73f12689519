//! Finds where in its schedule a run failed.

use checkers::history::{Event, FaultPhase, Outcome, Phase};
use checkers::{Counterexample, Evidence};
use nemesis::schedule::Schedule;

use crate::plan::Plan;
use crate::results::findings::SavedFindings;
use crate::results::signature::Problem;

/// How often a plan has the tactic that failed. A tactic hits its window only now and then.
pub(crate) const REPETITIONS: usize = 8;

/// The earliest violation of a run. Later ones may be its consequences.
pub(crate) struct Failure {
    /// The time since the first client began, on the clocks of the nodes.
    pub at_ms: u64,
    /// The indexes of the steps that were injected before.
    pub begun: Vec<usize>,
}

impl Failure {
    /// Finds the first violation of one of these kinds.
    pub(crate) fn first(evidence: &Evidence, found: &SavedFindings, kinds: &[String]) -> Option<Self> {
        let sought = found.findings.iter().flat_map(|finding| {
            finding.violations().filter(|anomaly| Problem::of(finding, anomaly).is_of_kind(kinds))
        });
        let times = sought.filter_map(|anomaly| {
            let core = Counterexample::of(evidence, anomaly);
            let traced = core.trace.iter().map(|event| event.time_ns);
            core.operations.iter().filter_map(|operation| operation.completed_ns).chain(traced).max()
        });
        let (at, drive) = (times.min()?, evidence.history.phase_start(Phase::Drive).unwrap_or(0));
        let begun = evidence.history.incidents().iter().filter_map(|(_, event)| match event {
            Event::Fault { began, phase: FaultPhase::Inject, receipt, injection, .. } => {
                injection.filter(|_| receipt.outcome != Outcome::Skipped && *began <= at)
            }
            _ => None,
        });
        let speed = u64::from(evidence.expectations.speed.unwrap_or(1));
        Some(Self { at_ms: at.saturating_sub(drive) / 1_000_000 * speed, begun: begun.collect() })
    }

    /// Returns a plan of tactics that ends with repetitions of the tactic that failed. Up to `earlier` of the tactics
    /// before it stay.
    pub(crate) fn repeated(&self, plan: &Plan, earlier: usize, times: usize) -> Plan {
        let last = self.begun.iter().max().and_then(|index| plan.schedule.steps.get(*index));
        let starts =
            plan.schedule.tactic_starts().filter(|(_, at_ms)| last.is_some_and(|step| *at_ms <= step.at_ms));
        let (nth, tactics) = (starts.count().saturating_sub(1), plan.schedule.tactics());
        let before = tactics[nth.saturating_sub(earlier)..nth].iter();
        let again = std::iter::repeat_n(&tactics[nth], times);
        let mut plan = plan.clone();
        plan.set_tactics(Schedule::join(before.chain(again).cloned()));
        plan
    }
}
