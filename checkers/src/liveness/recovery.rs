//! Recovery: after all faults are healed, every node serves clients again within a time limit.
//!
//! [`super::availability`] needs only a majority, so it does not notice a single node that never rejoins. After the last heal,
//! no fault can explain an outage any more, so this checker requires service from every node. The limit starts at that heal.
//!
//! A node has recovered when it acknowledges a write and answers a read. Reads do not suffice, because a node that is
//! permanently cut off from its cluster may still answer them from its own state. `availability.rs` defines *update* and
//! *write*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evidence::connectivity::StablePeriod;
use evidence::disturbance::disturbances;
use evidence::history::{Event, FaultEffect, History, NodeId, Operation, Phase, Time, is_update, is_write};
use evidence::overload::{counted_between, was_severe};
use evidence::text::{count, names, seconds};
use evidence::timeline::leadership_intervals;
use evidence::{Evidence, Exception};

use crate::finding::{
    Anomaly, AnomalyKind, Budget, Checker, Finding, Opportunities, Stall, UnknownReason, ViolationForm,
    Workloads,
};

pub(crate) const CHECKER: Checker = Checker {
    name: "recovery",
    about: "within a time limit after the heal, every node acknowledges a write and answers a read",
    violation_form: ViolationForm::NoRecovery,
    workloads: Workloads::Each,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    let expected = &evidence.expectations;
    let Some(healed_at) = history.phase_start(Phase::Recovery) else {
        return Finding::unknown(UnknownReason::Incomplete, "the run ended before its recovery phase");
    };
    if expected.nodes.is_empty() {
        return Finding::unknown(
            UnknownReason::CheckerFailed,
            "the plan contains no nodes that should recover",
        );
    }
    let limit = expected.recovery_limit_ms.saturating_mul(1_000_000);
    // If the run was interrupted before the limit, a node that has not served yet might still have done so. Only the phase `End`
    // shows a complete run. `FinalReads` does not, because a run that a violation has stopped early records that phase too.
    let cut_short = history.phase_start(Phase::End).is_none()
        && counted_between(history, healed_at, history.last_time()) < limit;
    let deadline = Deadline { history, healed_at, limit, cut_short };

    // Anomalies that an exit explains get their own identity. Otherwise, a user who accepts a known crash and the outage that
    // follows it would also accept a hang without a crash.
    let topology = expected.topology();
    let servers = topology.servers();
    let down = BTreeSet::from_iter(topology.all().into_iter().filter(|&node| stayed_dead(history, node, 0)));
    let identify = |anomalies: &mut [Anomaly], is_explained: bool| {
        if is_explained {
            anomalies.iter_mut().for_each(|anomaly| "after a node exited".clone_into(&mut anomaly.identity));
        }
    };
    let exits = FaultEffect { down: down.clone(), ..FaultEffect::default() };
    let lacks_majority = !StablePeriod::under(&topology, &[exits], 0).spares_majority();

    // 1. Each node must serve in time. A request that was sent before the heal counts if it completed afterwards.
    let only_writer = only_writer(evidence, healed_at);
    let (mut served, mut late, mut undecided) = (BTreeMap::new(), Vec::new(), Vec::new());
    for &node in &servers {
        let requests = history.operations().iter().filter(|operation| {
            operation.node == Some(node) && operation.completed_at.is_none_or(|at| at >= healed_at)
        });
        late.extend(deadline.without_reads(node, requests.clone()));
        let updates = requests.clone().filter(|operation| is_update(operation)).count();
        // Any successful request suffices if the node got no update that must succeed, as with locks, or if only the leader
        // accepts writes.
        let must_write = updates > 0 && only_writer.is_none();
        let (what, requests) = match must_write {
            true => ("write", requests.filter(|operation| is_update(operation)).collect::<Vec<_>>()),
            false => ("request", requests.collect()),
        };
        let succeeded = requests
            .iter()
            .filter(|request| if must_write { is_write(request) } else { request.reply().is_some() });
        let first = succeeded.filter_map(|request| request.completed_at).min();
        served.extend(first.map(|at| (node, at)));
        let (kind, line) = match deadline.judge(first) {
            Served::InTime => continue,
            Served::Undecided => {
                undecided.push(node.to_string());
                continue;
            }
            Served::Late(took) => {
                (AnomalyKind::NodeDidNotRecoverInTime, format!("{node} served its first {what} {took}"))
            }
            Served::Never => {
                let (all, limit, healed) = (count(requests.len(), what), seconds(limit), seconds(healed_at));
                let line = format!("{node} served 0 of {all} within {limit} after the heal at {healed}");
                (AnomalyKind::NodeDidNotRecover, line)
            }
        };
        let mut anomaly = deadline.anomaly(kind, line, Some(node));
        let failed = requests.iter().rfind(|request| request.reply().is_none());
        anomaly.events.extend(failed.map(|request| history.locate(request.invoke_event)));
        identify(std::slice::from_mut(&mut anomaly), down.contains(&node));
        late.push(anomaly);
    }

    // 2. Some node must acknowledge a write in time. This also covers the cases in which stage 1 accepted any request.
    let first_write = history.operations().iter().filter(|operation| is_write(operation));
    let first_write =
        first_write.filter_map(|operation| operation.completed_at).filter(|&at| at >= healed_at).min();
    match deadline.judge(first_write) {
        Served::InTime => {}
        Served::Late(took) => {
            let line = format!("the first write succeeded {took}");
            late.push(deadline.anomaly(AnomalyKind::WritesDidNotRecoverInTime, line, None));
        }
        Served::Never => {
            let line = format!("no write succeeded within {} after the heal", seconds(limit));
            late.push(deadline.anomaly(AnomalyKind::WritesDidNotRecover, line, None));
        }
        Served::Undecided => undecided.push("writes".to_owned()),
    }

    // If exits have left no majority, they explain the outage of the surviving nodes too.
    identify(&mut late, lacks_majority);

    // Count the nodes that were in time only because overloaded time is discounted.
    let extended = served
        .values()
        .filter(|&&at| at - healed_at > limit && matches!(deadline.judge(Some(at)), Served::InTime))
        .count();
    // A node that served and then exited has not recovered for good. The checker `crashes` judges the exit; here, the node is
    // only reported as not checked.
    let dead: Vec<NodeId> =
        served.keys().copied().filter(|&node| stayed_dead(history, node, healed_at)).collect();
    served.retain(|node, _| !dead.contains(node));

    // 3. Lateness is a violation only if the limit was fair. It was not if the boot took over `SLOW_BOOT` and over a third of
    //    the limit, or if the machine was so slow that the timeouts of nodes and clients expired by themselves.
    let boot = history.phase_start(Phase::Drive).unwrap_or(0);
    let is_overloaded = was_severe(history, healed_at, history.last_time());
    let finding = if !late.is_empty()
        && boot > SLOW_BOOT
        && history.machine_time(Duration::from_nanos(boot)) > limit / BOOTS_PER_RECOVERY
    {
        let summary = format!(
            "the cluster did not recover within {}, but its boot alone took {}; increase --recovery-limit",
            seconds(limit),
            seconds(boot)
        );
        Finding::unknown(UnknownReason::Overload, summary)
    } else if !late.is_empty() && is_overloaded {
        Finding::unknown(
            UnknownReason::Overload,
            "the cluster did not recover, but the machine was too slow for its timeouts; reduce the load or --speed",
        )
    } else if late.is_empty() && !undecided.is_empty() {
        let summary = format!(
            "the run ended {} after the heal, before these nodes had recovered: {}",
            seconds(history.last_time() - healed_at),
            undecided.join(", ")
        );
        Finding::unknown(UnknownReason::Incomplete, summary)
    } else {
        let slowest = served.iter().max_by_key(|(_, at)| **at);
        let valid = slowest.map_or_else(String::new, |(node, &at)| {
            format!(
                "{} served requests again, {node} last, {} after the heal",
                count(served.len(), "node"),
                seconds(at - healed_at)
            )
        });
        Finding::new(
            Opportunities::new(servers.len() - dead.len(), "all nodes ended after the heal"),
            late,
            valid,
        )
    };
    let mut finding = finding.excusing(Exception::Load, extended);
    if let Some(node) = only_writer {
        let missing = format!("before the first fault, only {node} accepted writes");
        finding = finding.without("every node accepts writes again", &missing);
    }
    for group in topology.0.iter().filter(|group| !group.serves) {
        finding =
            finding.without(&format!("each node of the group {} recovers", group.name), "it has no clients");
    }
    if !dead.is_empty() {
        finding = finding.without("every node recovers", &format!("{} ended after the heal", names(&dead)));
    }
    served.iter().fold(finding.with_checked("nodes", servers.len()), |finding, (node, at)| {
        finding.with_checked(&format!("{node} served after ms"), ((at - healed_at) / 1_000_000) as usize)
    })
}

/// Returns whether the node exited by itself after `healed_at`, and served no request that was sent after this exit.
fn stayed_dead(history: &History, node: NodeId, healed_at: Time) -> bool {
    let served = history
        .operations()
        .iter()
        .rfind(|operation| operation.node == Some(node) && operation.reply().is_some());
    let alive_at = served.map_or(0, |operation| operation.invoked_at).max(healed_at);
    history.incidents().iter().any(|(_, event)| matches!(*event, Event::Death { time, node: dead, .. } if dead == node && time >= alive_at))
}

/// Detects a system whose followers do not forward writes, so that no write can be required of each node.
///
/// Returns the only node that accepted writes before the first fault, if updates on other nodes failed. Until then the cluster
/// was healthy, so those failures show its normal behaviour.
fn only_writer(evidence: &Evidence, healed_at: Time) -> Option<NodeId> {
    let first_fault = disturbances(evidence).first().map_or(healed_at, |fault| fault.began);
    let operations = evidence.history.operations().iter();
    let early = operations.take_while(|operation| operation.invoked_at < first_fault);
    let updates =
        early.filter(|update| is_update(update) && update.completed_at.is_some_and(|at| at < first_fault));
    // A reply that has changed nothing, such as the mismatch of a compare-and-set, is neither an accepted write nor a refusal.
    let asked: BTreeSet<NodeId> = updates
        .clone()
        .filter(|update| is_write(update) || update.reply().is_none())
        .filter_map(|update| update.node)
        .collect();
    let accepted = updates.filter(|update| is_write(update));
    let writers: BTreeSet<NodeId> = accepted.filter_map(|update| update.node).collect();
    // A few requests can fail for other reasons. A write through a node that has never led shows that followers do forward.
    let leaders: BTreeSet<NodeId> =
        leadership_intervals(evidence).iter().map(|interval| interval.node).collect();
    let mut writes = evidence.history.operations().iter().filter(|operation| is_write(operation));
    if !leaders.is_empty() && writes.any(|write| write.node.is_some_and(|node| !leaders.contains(&node))) {
        return None;
    }
    writers.first().copied().filter(|_| writers.len() == 1 && asked.len() > 1)
}

/// A boot that takes longer than these 30 s indicates a slow system or an overloaded machine.
const SLOW_BOOT: Time = 30_000_000_000;
/// After a slow boot, a late recovery is a violation only if the limit is at least this multiple of the boot. A
/// restart takes longer than the boot, because the node competes with the clients and the other nodes for CPUs.
const BOOTS_PER_RECOVERY: u64 = 3;

/// The time limit for the recovery, with the data for the check.
struct Deadline<'a> {
    history: &'a History,
    healed_at: Time,
    limit: Time,
    /// Whether the history ends before the time limit.
    cut_short: bool,
}

/// Whether a node or the whole cluster served clients within the time limit.
enum Served {
    InTime,
    /// Clients were served only after the time limit. The text states when.
    Late(String),
    Never,
    /// Clients were not served, but the history ends before the time limit. So there is no verdict.
    Undecided,
}

impl Deadline<'_> {
    /// Classifies the time of the first success, if there was one. Overloaded time counts only in part.
    fn judge(&self, at: Option<Time>) -> Served {
        match at {
            Some(at) if counted_between(self.history, self.healed_at, at) <= self.limit => Served::InTime,
            Some(at) => {
                let (took, limit) = (seconds(at - self.healed_at), seconds(self.limit));
                Served::Late(format!("{took} after the heal, the limit is {limit}"))
            }
            None if self.cut_short => Served::Undecided,
            None => Served::Never,
        }
    }

    /// Reports a node that serves other requests, but has failed all reads until the end of the limit.
    fn without_reads<'a>(
        &self,
        node: NodeId,
        requests: impl Iterator<Item = &'a Operation>,
    ) -> Option<Anomaly> {
        let (reads, others): (Vec<_>, Vec<_>) = requests.partition(|request| request.op.is_read());
        // A response that the description cannot decode may be correct, so it counts as an answer. The checker `coverage` makes
        // such a run unknown.
        let is_answered = |request: &&Operation| {
            request.reply().is_some() || request.reason().is_some_and(|reason| reason.invalid_response)
        };
        let serves = |requests: &[&Operation]| requests.iter().any(is_answered);
        // A node that serves nothing at all is reported by the caller. And reads must have been tried until the end of the limit.
        let last = reads.last().filter(|_| !serves(&reads) && serves(&others))?;
        (counted_between(self.history, self.healed_at, last.completed_at?) >= self.limit).then(|| {
            let (reads, healed) = (count(reads.len(), "read"), seconds(self.healed_at));
            let line = format!("{node} served 0 of {reads} after the heal at {healed}");
            let mut anomaly = self.anomaly(AnomalyKind::NodeDidNotRecover, line, Some(node));
            anomaly.events.push(self.history.locate(last.invoke_event));
            anomaly.stall = Some(self.stall(Some(node), |read| read.op.is_read()));
            anomaly
        })
    }

    /// Returns the period from the last success of this kind before the heal until the end of the limit.
    fn stall(&self, node: Option<NodeId>, counts: fn(&Operation) -> bool) -> Stall {
        let own =
            self.history.operations().iter().filter(|operation| node.is_none() || operation.node == node);
        let served = own.filter(|operation| operation.reply().is_some() && counts(operation));
        let last =
            served.filter_map(|operation| operation.completed_at).filter(|at| *at < self.healed_at).max();
        let from = last.or(self.history.phase_start(Phase::Drive)).unwrap_or(0);
        Stall { node, from, until: self.healed_at.saturating_add(self.limit).min(self.history.last_time()) }
    }

    /// Creates an anomaly, and lists the deaths of nodes that may explain the missing recovery.
    fn anomaly(&self, kind: AnomalyKind, line: String, node: Option<NodeId>) -> Anomaly {
        let mut anomaly = Anomaly::new(kind, vec![line], Vec::new());
        anomaly.stall = Some(self.stall(node, is_write));
        for &(index, ref event) in self.history.incidents() {
            match event {
                Event::Phase { phase: Phase::Recovery, .. } => {
                    anomaly.events.push(self.history.locate(index));
                }
                Event::Death { time, node: dead, status, .. } if node.is_none_or(|node| node == *dead) => {
                    anomaly
                        .text
                        .push(format!("{dead} had exited on its own at {} with {status}", seconds(*time)));
                    anomaly.events.push(self.history.locate(index));
                }
                _ => {}
            }
        }
        anomaly
    }
}
