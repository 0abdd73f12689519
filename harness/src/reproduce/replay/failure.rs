//! Finds where in its schedule a run failed.

use checkers::history::{Event, FaultPhase, Outcome};
use checkers::timeline::leadership_intervals;
use checkers::{Counterexample, Evidence};
use nemesis::script::{Injection, Schedule, Script, Step};
use nemesis::target::Target;
use std::collections::BTreeMap;

use crate::plan::Plan;
use crate::results::findings::SavedFindings;
use crate::results::signature::Problem;

/// How often a plan has the script that failed. A script hits its window only now and then.
pub(crate) const REPETITIONS: usize = 8;

/// The earliest violation of a run. Later ones may be its consequences.
pub(crate) struct Failure {
    /// The number of the last injection before it.
    pub injection: usize,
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
        let at = times.min()?;
        let begun = evidence.history.incidents().iter().filter_map(|(_, event)| match event {
            Event::Fault { began, phase: FaultPhase::Inject, receipt, injection, .. } => {
                injection.filter(|_| receipt.outcome != Outcome::Skipped && *began <= at)
            }
            _ => None,
        });
        Some(Self { injection: begun.max()? })
    }

    /// Returns a schedule that ends with repetitions of the script that failed. Up to `earlier` of the scripts before it stay.
    pub(crate) fn repeated(&self, schedule: &Schedule, earlier: usize, times: usize) -> Schedule {
        let Some(failed) = schedule.script_of(self.injection) else { return schedule.clone() };
        let mut scripts = schedule.0[failed.saturating_sub(earlier)..failed].to_vec();
        scripts.extend(vec![schedule.0[failed].clone(); times]);
        Schedule(scripts)
    }
}

/// Returns the schedule of a recorded run, in which each target that could be any node includes the leader if and only if it
/// did in the record. The next run may have other leaders.
pub(crate) fn with_recorded_roles(plan: &Plan, evidence: &Evidence) -> Schedule {
    let leaders = leadership_intervals(evidence);
    let mut recorded = BTreeMap::new();
    for (_, event) in evidence.history.incidents() {
        let Event::Fault { began, phase: FaultPhase::Inject, injection: Some(number), nodes, .. } = event
        else {
            continue;
        };
        let Some(leader) = leaders.iter().rfind(|leader| leader.touches(*began, *began)) else { continue };
        let target = match (nodes.contains(&leader.node), nodes.len()) {
            (_, 0) => continue,
            (true, 1) => Target::Leader,
            (true, size) => Target::LeaderAnd(size - 1),
            (false, size) => Target::SomeFollowers(size),
        };
        recorded.insert(*number, target);
    }
    let mut schedule = plan.schedule.clone();
    let mut numbers = 0..;
    for Script { roles, steps, .. } in &mut schedule.0 {
        for step in steps {
            let Step::Inject(Injection { target, .. }) = step else { continue };
            let target = match target {
                Target::Role(name) => roles.get_mut(name).expect("the plan has been checked"),
                other => other,
            };
            if let Some(known) = numbers.next().and_then(|number| recorded.remove(&number))
                && matches!(target, Target::One | Target::Minority | Target::Majority)
            {
                *target = known;
            }
        }
    }
    schedule
}
