//! Availability: a connected majority serves its clients, whatever happens to the other nodes.
//!
//! A *connected majority* is a majority of the voters that all run, are connected with each other, and have
//! no other fault. It can always elect a leader: its node with the most up-to-date log (Raft paper, §5.4.1).
//! So it must serve clients within a few election timeouts after each change of nodes, links or members. The
//! same holds for a *star*: a partial partition in which one node, the centre, is still connected with all
//! voters. A successful update on any node counts as service, because it proves that a majority commits
//! entries. [`super::exceptions`] lists the reasons why a correct cluster may still fail to serve.
//!
//! An *update* is a request to change the state that does not wait for another client, as a lock would. A
//! *write* is an operation that was acknowledged and has changed the state, so a compare-and-set that found
//! another value is not a write. Only writes count as successes here, except while clients only read.
//!
//! The *limit* is the time that the cluster is given to resume service. A fault that ends within the limit
//! cannot cause a violation. So the nemesis keeps a fault that disables the leader in force until a write
//! succeeds. If a run has neither such a failover nor a longer fault, the property is reported as not
//! checked.
//!
//! An outage of a single node affects the verdict only if the run sets a limit for it,
//! and only while the node is connected with every node that could lead. But a healthy cluster must [answer
//! every request](super::unanswered).

use evidence::history::{History, MILLISECOND, Time, is_update, is_write};
use evidence::text::{count, seconds};
use evidence::timeline::{Health, leadership_intervals};
use evidence::{Evidence, MajorityService, TimeLimit, script};

use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, ViolationForm};
use crate::liveness::service::Service;

/// Checks that the cluster serves while faults leave it a connected majority.
pub const CHECKER: Checker = Checker {
    name: "availability",
    about: "a connected majority serves clients within a few election timeouts, whatever happens to the other nodes",
    promise: Some("a connected majority serves clients"),
    violation_form: ViolationForm::Outage,
    occasions: Some(occasions),
    ..Checker::new(check)
};

/// The name of the figure in a finding's `checked`.
const LONGEST_FAILOVER: &str = "longest failover in ms";

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if evidence.history.operations().is_empty() {
        return Finding::unknown(UnknownReason::NotExercised, "not checked: there were no requests");
    }

    // Find the violations: outages of a majority, outages of single nodes, and dropped requests.
    let expected = &evidence.expectations;
    let limit = match &expected.majority_service {
        MajorityService::NotJudged(reason) => Err(reason.as_str()),
        MajorityService::Required(times) => Ok(&times.limit),
    };
    // Only the main workload has enough clients to show how long an outage lasted. A dropped request counts
    // in any.
    let main = &evidence.by_workload()[0];
    let mut service = Service::from_evidence(main);
    let periods = limit.map_or(0, |limit| service.judge_majority(limit).len());
    // The planned limit is a sum: the time for a failover, and allowances such as a long timeout of the
    // clients.
    let limit = limit.map(TimeLimit::total);
    if let Some(limit_ms) = expected.unavailable_max_ms {
        service.judge_nodes(limit_ms.saturating_mul(MILLISECOND));
    }
    let Service { mut violations, doubt, ignored, extended, .. } = service;
    violations.extend(super::unanswered::requests(evidence));

    // Each exception could hide a bug, so the finding counts every outage that was ignored. That includes
    // `extended`: outages that were in time only because their period got a longer limit, for example for the
    // boot of a restarted node.
    let mut outages = Vec::new();
    let mut exceptions: Vec<_> = extended.into_iter().map(|exception| (exception, 1)).collect();
    for (cause, lengths) in ignored {
        let Some(exception) = cause.counted_as() else { continue };
        let longest = seconds(lengths.iter().copied().max().unwrap_or(0));
        outages.push(format!("no update succeeded for {longest}: {}", cause.reason(expected)));
        exceptions.push((exception, lengths.len()));
    }

    // "No outage" means something only if the run could have had one. Without such an opportunity, the
    // property is reported as not checked, and `missing` says why.
    let failovers = failovers(&evidence.history).count();
    let (opportunities, missing) = match limit {
        Err(reason) => (0, reason.to_owned()),
        Ok(_) if !main.history.operations().iter().any(is_update) => {
            (0, "the workload has no updates that must succeed".to_owned())
        }
        Ok(limit) => {
            let missing = format!(
                "no fault that left a majority intact lasted as long as the limit of {}",
                seconds(limit)
            );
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
    let longest = longest_failover(main);
    let held =
        longest.map_or(held.clone(), |time| format!("{held}; the longest failover took {}", seconds(time)));
    let mut finding = Finding::new(Opportunities::new(opportunities, &missing), violations, held)
        .doubting(doubt)
        .with_checked("periods", periods)
        .with_checked("failovers", failovers);
    finding.limit_ns = limit.ok();
    if let Some(time) = longest {
        finding = finding.with_checked(LONGEST_FAILOVER, (time / MILLISECOND) as usize);
    }
    // Even if other periods were checked, the report must show that the cluster did not serve under some
    // faults.
    if opportunities > 0 {
        for outage in outages {
            finding = finding.without("service under every fault", &outage);
        }
        if let Some(obstacle) = super::unanswered::obstacle(evidence) {
            finding = finding.without("a healthy cluster answers every request", obstacle);
        }
    }
    for (exception, times) in exceptions {
        finding = finding.excusing(exception, times);
    }
    finding
}

/// The longest time from a fault on the leader to the next write, if a majority was left all that time.
fn longest_failover(evidence: &Evidence) -> Option<Time> {
    let leaders = leadership_intervals(evidence);
    let writes = evidence.history.operations().iter().filter(|operation| is_write(operation));
    let mut longest = None;
    for period in Health::from_evidence(evidence).periods(0) {
        let Some(majority) = period.connected_majority() else { continue };
        let last_leader = leaders.iter().rfind(|leader| leader.from <= period.from);
        if !period.settled || last_leader.is_none_or(|leader| majority.contains(&leader.node)) {
            continue;
        }

        let later = writes.clone().filter(|write| write.invoked_at >= period.from);
        let served = later.filter_map(|write| write.completed_at).min().filter(|&at| at <= period.until);
        longest = longest.max(served.map(|at| at - period.from));
    }
    longest
}

fn occasions(evidence: &Evidence) -> Vec<Time> {
    let MajorityService::Required(times) = &evidence.expectations.majority_service else { return Vec::new() };
    let mut periods = Service::from_evidence(&evidence.by_workload()[0]).judge_majority(&times.limit);
    periods.extend(failovers(&evidence.history));
    periods
}

/// Returns when the nemesis began to wait for a failover: it kept a fault on the leader in force until a
/// write succeeded.
///
/// Such a fault may be shorter than the limit, and its period is then not checked. It is still an opportunity
/// for a violation, because without the write, the nemesis would have kept it beyond the limit.
fn failovers(history: &History) -> impl Iterator<Item = Time> {
    script::failovers(history, true)
}
