//! Availability: a connected majority serves its clients, whatever happens to the other nodes.
//!
//! In a connected majority of the voters, all nodes run, are connected with each other, and have no other fault. A
//! connected majority can always elect a leader: the node that has the most up-to-date log (Raft paper, §5.4.1). So a
//! connected majority must serve clients within a few election timeouts after each change of nodes, links or members. The
//! same holds for a star, whose centre is connected with all nodes. A successful update on any node counts as service,
//! because the update proves that a majority commits entries. [`super::exemption`] lists the reasons why a correct cluster may still
//! fail to serve clients.
//!
//! A fault that ends within the limit cannot cause a violation. So the nemesis keeps a fault that takes the leader away
//! until a write succeeds. If a run has neither such a failover nor a longer fault, the promise is not checked.
//!
//! The time for which a single node does not serve affects the verdict only if the run sets a limit, and only while the node
//! is connected with every node that could lead. But a healthy cluster must [answer every request](super::unanswered).

use evidence::history::{Event, History, Source, is_update};
use evidence::text::{count, seconds};
use evidence::{Evidence, MajorityService, TimeLimit};

use crate::finding::{Budget, Checker, Concern, Doubt, Finding, Opportunities, UnknownReason};
use crate::liveness::service::Service;

pub(crate) const CHECKER: Checker = Checker {
    name: "availability",
    about: "a connected majority serves clients within a few election timeouts, whatever happens to the other nodes",
    promise: Some("a connected majority serves clients"),
    concern: Concern::Outage,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if evidence.history.operations().is_empty() {
        return Finding::unknown(UnknownReason::MissedAim, "not checked: there were no requests");
    }
    let expected = &evidence.expectations;
    let limit = match &expected.majority_service {
        MajorityService::NotJudged(reason) => Err(reason.as_str()),
        MajorityService::Required(times) => Ok(&times.limit),
    };
    let mut service = Service::of(evidence);
    let periods = limit.map_or(0, |limit| service.judge_majority(limit));
    let limit = limit.map(TimeLimit::total);
    if let Some(limit_ms) = expected.unavailable_max_ms {
        service.judge_nodes(limit_ms.saturating_mul(1_000_000));
    }
    let Service { mut anomalies, overloaded, exempted, extended, .. } = service;
    anomalies.extend(super::unanswered::requests(evidence));
    let mut outages = Vec::new();
    let mut exceptions = Vec::from_iter(extended.into_iter().map(|exception| (exception, 1)));
    for (exemption, lengths) in exempted {
        let Some(exception) = exemption.exception() else { continue };
        let longest = seconds(lengths.iter().copied().max().unwrap_or(0));
        outages.push(format!("no update succeeded for {longest}: {}", exemption.reason(expected)));
        exceptions.push((exception, lengths.len()));
    }

    let failovers = failovers(&evidence.history);
    let (opportunities, missing) = match limit {
        Err(reason) => (0, reason.to_owned()),
        Ok(_) if !evidence.history.operations().iter().any(is_update) => {
            (0, "the workload has no updates that must succeed".to_owned())
        }
        Ok(limit) => {
            let missing =
                format!("no fault that spares a majority lasted for the limit of {}", seconds(limit));
            (periods + failovers, outages.first().cloned().unwrap_or(missing))
        }
    };
    let mut occasions = Vec::new();
    if failovers > 0 {
        occasions.push(count(failovers, "failover"));
    }
    if periods > 0 {
        occasions.push(format!("{} of at least this length", count(periods, "period")));
    }
    let held = format!("no outage of {} in {}", seconds(limit.unwrap_or(0)), occasions.join(" and "));
    let doubt = overloaded.map(|outage| {
        Doubt::new(
            UnknownReason::Overload,
            format!("{outage}, but the machine was overloaded; replay the run with less load"),
        )
    });
    let mut finding = Finding::new(Opportunities::new(opportunities, &missing), anomalies, held)
        .doubting(doubt)
        .with_checked("periods", periods)
        .with_checked("failovers", failovers);
    if opportunities > 0 {
        for outage in outages {
            finding = finding.without("service under every fault", &outage);
        }
    }
    for (exception, times) in exceptions {
        finding = finding.excusing(exception, times);
    }
    finding
}

/// Returns how often faults would have outlasted the limit, had no write succeeded.
fn failovers(history: &History) -> usize {
    let mut failovers = 0;
    for (_, event) in history.incidents() {
        if let Event::Fault { receipt, .. } = event {
            failovers += receipt.evidence.iter().filter(|seen| seen.source == Source::Failover).count();
        }
    }
    failovers
}
