//! Whether and how soon a connected majority must serve, and the exceptions to that.

use std::collections::BTreeMap;

use evidence::{MajorityService, Observable, Quirk, ServiceTimes, TimeLimit};

use crate::plan::Plan;

pub(super) fn required(plan: &Plan) -> MajorityService {
    if plan.client_options().lease.is_some() {
        let reason = format!("updates of {} fail without a lease, also in a healthy cluster", plan.workload);
        return MajorityService::NotJudged(reason);
    }

    // The calibration does not know yet how long a failover takes.
    let failover_ms = plan.failover_ms().filter(|_| !plan.schedule.measures_timers());
    let (limit, failed_elections_ms) = match (plan.expectations.unavailable_max_ms, failover_ms) {
        (Some(stated_ms), _) => (TimeLimit::stated(stated_ms), 0),
        (None, Some(failover_ms)) => {
            let extension_ms = if elections_may_fail(plan) { failover_ms.saturating_mul(2) } else { 0 };
            (TimeLimit::planned(failover_ms, plan.write_timeout_ms()), extension_ms)
        }
        (None, None) => return MajorityService::NotJudged(why_no_limit(plan)),
    };
    MajorityService::Required(ServiceTimes {
        plain_limit: None,
        limit,
        failed_elections_ms,
        answer_ms: plan.election_ms(),
        operation_timeout_ms: plan.operation_timeout_ms,
    })
}

/// Whether elections without a winner may triple the limit of a failover.
///
/// Without PreVote, a candidate that cannot win may delay the one that can. That delay has no bound where
/// each higher term resets the election timer, as in etcd. If only one of three nodes can win, about 70 % of
/// the rounds fail. The usual limit holds ten rounds, which would all fail in 3 % of such elections. With
/// thirty rounds, it is one in 40,000.
///
/// With PreVote, votes still split if the timeouts are close, which the terms then show.
fn elections_may_fail(plan: &Plan) -> bool {
    plan.settings.pre_vote == Some(false) || plan.expectations.shown.contains(Observable::Term)
}

fn why_no_limit(plan: &Plan) -> String {
    let system = plan.system();
    if system.settings.failover_timeouts.is_none() {
        return "the description does not state `settings.election_ms`".to_owned();
    }
    format!("{} has no documented limit for a failover; see --unavailable-max", system.name)
}

/// `is_drawn` says that the harness has chosen the faults.
pub(super) fn exceptions(plan: &Plan, is_drawn: bool) -> BTreeMap<Quirk, String> {
    let mut exceptions = BTreeMap::from_iter(plan.system().quirks());
    // Without PreVote or CheckQuorum, even correct Raft can be unavailable in a partial partition. A named
    // scenario is meant to demonstrate that, so it gets no exception. Faults that the harness has chosen
    // would only meet such an outage by chance.
    if is_drawn && [plan.settings.pre_vote, plan.settings.check_quorum].contains(&Some(false)) {
        let weakness = "without PreVote or CheckQuorum, a partial partition may prevent every election";
        exceptions.entry(Quirk::PartialPartition).or_insert(weakness.to_owned());
    }
    exceptions
}

/// Whether a plan requires less service than a named scenario with the same options would.
pub(crate) fn excuses_disruption(plan: &Plan) -> bool {
    if let Some(outline) = &plan.outline {
        return outline.excuses_disruption;
    }
    plan.expectations.exceptions != exceptions(plan, false)
        || plan.expectations.majority_service != required(plan)
}
