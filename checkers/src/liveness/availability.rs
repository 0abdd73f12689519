//! Availability: a connected majority serves its clients, whatever happens to the other nodes.
//!
//! In a connected majority of the voters, all nodes run, are connected with each other, and have no other fault. A
//! connected majority can always elect a leader: the node that has the most up-to-date log (Raft paper, §5.4.1). So a
//! connected majority must serve clients within a few election timeouts after each change of nodes, links or members. The
//! same holds for a star, whose centre is connected with all nodes. A successful update on any node counts as service,
//! because the update proves that a majority commits entries. [`Exemption`] lists the reasons why a correct cluster may still
//! fail to serve clients.
//!
//! A fault that ends within the limit cannot cause a violation. If a run has no longer fault, the promise is not checked.
//!
//! The time for which a single node does not serve affects the verdict only if the run sets a limit, and only while the node
//! is connected with every node that could lead.

use crate::evidence::{Evidence, MajorityService};
use crate::finding::{Budget, Checker, Finding, Opportunities, Suspect, Symptom, UnknownReason};
use crate::history::is_update;
use crate::liveness::exemption::Exemption;
use crate::liveness::service::Service;
use crate::text::{count, seconds};

pub(crate) const CHECKER: Checker = Checker {
    name: "availability",
    about: "a connected majority serves clients within a few election timeouts, whatever happens to the other nodes",
    promise: Some("a connected majority serves clients"),
    symptom: Symptom::Outage,
    suspect: Some(Suspect::SkewedClock),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if evidence.history.operations().is_empty() {
        return Finding::unknown(UnknownReason::MissedAim, "not checked: there were no requests");
    }
    let expected = &evidence.expectations;
    let limit_ms = match (&expected.majority_service, expected.unavailable_max_ms) {
        (MajorityService::NotJudged(reason), _) => Err(reason.as_str()),
        (_, Some(limit_ms)) => Ok(limit_ms),
        (MajorityService::Required(times), None) => Ok(times.limit_ms),
    };
    let limit = limit_ms.map(|limit_ms| limit_ms.saturating_mul(1_000_000));
    let mut service = Service::of(evidence);
    let periods = limit.map_or(0, |limit| service.judge_majority(limit));
    if let Some(limit_ms) = expected.unavailable_max_ms {
        service.judge_nodes(limit_ms.saturating_mul(1_000_000));
    }
    let Service { anomalies, overloaded, exempted, .. } = service;
    if !anomalies.is_empty() {
        return Finding::new(Opportunities::new(periods, "no fault lasted for the limit"), anomalies, "");
    }
    if let Some(outage) = overloaded {
        let summary = format!("{outage}, but the machine was overloaded; replay the run with less load");
        return Finding::unknown(UnknownReason::Overload, summary);
    }
    let limit = match limit {
        Ok(limit) => seconds(limit),
        Err(reason) => return Finding::skipped(reason),
    };
    let outages = exempted.iter().map(|(exemption, longest)| {
        (exemption, format!("no update succeeded for {}: {}", seconds(*longest), exemption.reason(expected)))
    });
    // Without a majority, the system promises nothing.
    let mut outages =
        outages.filter(|(exemption, _)| **exemption != Exemption::NoMajority).map(|(_, outage)| outage);
    if !evidence.history.operations().iter().any(is_update) {
        return Finding::skipped("the workload has no updates that must succeed");
    }
    if periods == 0 {
        let missing = format!("no fault that spares a majority lasted for the limit of {limit}");
        return Finding::skipped(&outages.next().unwrap_or(missing));
    }
    let valid = format!("no outage of {limit} in {} of at least this length", count(periods, "period"));
    let finding =
        Finding::new(Opportunities::new(periods, "no fault lasted for the limit"), Vec::new(), valid)
            .with_checked("periods", periods);
    outages.fold(finding, |finding, outage| finding.without("service under every fault", &outage))
}
