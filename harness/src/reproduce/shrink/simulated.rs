//! Finds a smaller simulated run that fails in the same way.

use std::time::Instant;

use checkers::Verdict;

use super::edit::{PASSES, no_faults};
use crate::plan::Plan;
use crate::simulation::{simulate, sweep};

/// Number of interleavings that are tried for each smaller plan.
const TRIES: u64 = 32;

/// Returns the smallest plan that was found in which `checker` still finds the first violation. A smaller plan has fewer
/// faults, nodes, clients or operations, or ends earlier. No further plan is tried after the deadline.
pub fn shrink(plan: &Plan, checker: &str, deadline: Instant) -> Plan {
    let fails = |plan: &Plan| {
        let findings = simulate(plan).map(|recording| recording.judge()).unwrap_or_default();
        findings
            .iter()
            .find(|finding| finding.verdict() == Verdict::Invalid)
            .is_some_and(|first| first.checker == checker)
    };
    let failing = |plan: Plan| {
        sweep(0..TRIES, |nth| Some(plan.interleaving(nth)).filter(fails)).into_values().flatten().next()
    };
    let mut smallest = plan.clone();
    while let Some(plan) =
        smaller(&smallest).into_iter().take_while(|_| Instant::now() < deadline).find_map(failing)
    {
        smallest = plan;
    }
    smallest
}

/// The edits that `shrink` tries on real processes, and a lower rate.
fn smaller(plan: &Plan) -> Vec<Plan> {
    let edits = no_faults(plan).into_iter().chain(PASSES.iter().flat_map(|pass| pass.edits(plan)));
    let all = edits.map(|edit| edit.plan).chain([Plan { rate: plan.rate.div_ceil(2), ..plan.clone() }]);
    all.filter(|other| other != plan && other.schedule.check(other.nodes.into()).is_ok()).collect()
}
