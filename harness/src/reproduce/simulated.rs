//! Finds a smaller simulated run that fails in the same way.

use std::time::Instant;

use checkers::Verdict;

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
            .find(|finding| finding.verdict == Verdict::Invalid)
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

fn smaller(plan: &Plan) -> Vec<Plan> {
    let steps = &plan.schedule.steps;
    let without = |step| Plan { schedule: plan.schedule.only(|other| other != step), ..plan.clone() };
    let mut three = Plan { nodes: plan.nodes.min(3), ..plan.clone() };
    three.expectations.nodes.truncate(3);
    let needed_ms = plan.needs_ms() + 2 * plan.settings.election_ms;
    let others = [
        three,
        Plan { time_limit_ms: plan.time_limit_ms.min(needed_ms), ..plan.clone() },
        Plan { rate: plan.rate.div_ceil(2), ..plan.clone() },
        Plan { concurrency: plan.concurrency.div_ceil(2), ..plan.clone() },
    ];
    let all = (0..steps.len()).rev().map(without).chain(others);
    all.filter(|other| other != plan && other.schedule.check(other.nodes.into()).is_ok()).collect()
}
