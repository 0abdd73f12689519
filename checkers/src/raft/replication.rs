//! Replication: a follower that is connected to its leader does not stay behind without progress (Raft paper,
//! §5.3).
//!
//! The other nodes still serve clients, and the next election or snapshot often repairs such a follower. So
//! the checkers `availability` and `recovery` rarely notice it. A voter in a simulated run gets two election
//! timeouts. Learners and real processes get the much longer limit of [`catch_up`].

use evidence::history::trace::{LogIndex, TraceEvent, TraceLine};
use evidence::history::{MILLISECOND, RunStage, Time};
use evidence::overload::counted_between;
use evidence::text::{count, names, seconds};
use evidence::timeline::Window;
use evidence::{Evidence, Observable, receipts};
use std::collections::BTreeMap;

use super::conditions::Conditions;
use super::events::{NodeEvents, Tenure};
use super::{Violations, catch_up, status, when};
use crate::UnknownReason;
use crate::finding::{Budget, Checker, Finding, Opportunities, Stall};

/// The number of election timeouts within which a follower must make progress.
const STALL_TIMEOUTS: u64 = 2;

pub(crate) const CHECKER: Checker = Checker {
    name: "replication",
    about: "a follower or learner that lags behind a connected leader makes progress (Raft, section 5.3)",
    promise: Some("followers catch up"),
    needs: &[Observable::Status],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if let Some(doubt) = status::doubt(evidence) {
        return Finding::default().doubting([doubt]);
    }

    let mut violations = Violations::new(evidence);
    let periods = catch_up::judge(evidence, &mut violations);

    // A learner that never catches up is not promoted, so its heal has no proof, and the last reports would
    // not be judged.
    if violations.found == 0 && evidence.shows(Observable::Status) {
        return last_reports(evidence, violations);
    }

    let Some(run) = &Conditions::new(evidence).filter(super::conditions::Conditions::is_exact) else {
        let limit = seconds(catch_up::limit(evidence));
        let missing = format!("the cluster never committed for {limit} without a change of faults");
        return violations
            .finding(Opportunities::new(periods, &missing), format!("no member stalled for {limit}"));
    };

    let events = run.events();
    for tenure in &events.tenures {
        for follower in events.nodes.iter().filter(|node| node.id != tenure.leader()) {
            let Some((period, index)) = stall(run, tenure, follower) else { continue };
            let from = seconds(period.from);
            let until = seconds(period.until);
            let leader = tenure.leader();
            let text = vec![
                format!(
                    "{} made no progress from {from} to {until}, although no fault separated it from {leader}",
                    follower.id
                ),
                format!("{leader} led term {} and had committed index {index}", tenure.elected.term),
            ];
            violations.add_stall(
                Stall { node: Some(follower.id), from: period.from, until: period.until },
                &[tenure.elected.place],
                text,
            );
        }
    }

    let valid = format!("{}, no follower stalled", count(events.tenures.len(), "leader"));
    violations
        .finding(Opportunities::new(events.tenures.len(), "no node became leader"), valid)
        .with_checked("leaders", events.tenures.len())
}

/// Returns the first period in which the follower should have made progress, and the leader's commit index
/// before it.
fn stall<'a>(
    run: &Conditions<'a>,
    tenure: &Tenure<'_>,
    follower: &NodeEvents<'a>,
) -> Option<(Window, LogIndex)> {
    let leader = run.events().node(tenure.leader())?;
    let mut from = tenure.elected.at;
    let until = tenure.until().min(run.evidence.history.last_time());
    let is_progress = |line: &&TraceLine| {
        matches!(line.event, TraceEvent::Append { .. } | TraceEvent::Commit { .. }) || is_chunk(line)
    };
    let progress = run.lines(follower.trace, Window { from, until }).iter().filter(is_progress);

    for next in progress.map(|line| run.time(line)).chain([until]) {
        while from + STALL_TIMEOUTS * run.election < next {
            let period = Window { from, until: from + STALL_TIMEOUTS * run.election };
            let wanted = commit_index(run, leader, from);
            let reached = commit_index(run, follower, from);
            // A snapshot can take any time, and not every trace shows its chunks.
            let sends_snapshot = |line: &TraceLine| matches!(line.event, TraceEvent::SnapshotSent { to, index } if to == follower.id && index > reached);
            if reached < wanted
                && run.are_connected(leader.id, follower.id, period)
                && (follower.trace.lines().iter().any(is_chunk)
                    || !run
                        .lines(leader.trace, Window { from: tenure.elected.at, ..period })
                        .iter()
                        .any(sends_snapshot))
            {
                return Some((period, wanted));
            }
            from += run.slack;
        }
        from = next;
    }
    None
}

fn is_chunk(line: &TraceLine) -> bool {
    matches!(line.event, TraceEvent::SnapshotChunk { .. })
}

fn commit_index<'a>(run: &Conditions<'a>, node: &NodeEvents<'a>, until: Time) -> LogIndex {
    let index = |line: &TraceLine| match line.event {
        TraceEvent::Commit { index, .. } | TraceEvent::Boot { snapshot_index: index, .. } => Some(index),
        _ => None,
    };
    run.lines(node.trace, Window { from: 0, until }).iter().rev().find_map(index).unwrap_or(0)
}

/// Every node must reach the index that some node had reached when the final reads began. Clients do not
/// notice a node that stays behind if it forwards their requests, but the cluster then tolerates one failure
/// less.
fn last_reports(evidence: &Evidence, mut violations: Violations<'_>) -> Finding {
    let history = &evidence.history;
    let expected = &evidence.expectations;
    let (Some(_), Some(from)) =
        (history.stage_start(RunStage::Recovery), history.stage_start(RunStage::FinalReads))
    else {
        return Finding::skipped("the run ended early");
    };
    if let Some(doubt) = history.incidents().iter().find_map(|(_, event)| receipts::heal(event)) {
        return Finding::skipped(&doubt);
    }

    // The target is the highest index among the last reports of the nodes before the final reads.
    let reports = || {
        evidence.progress().filter_map(|(place, progress)| Some((place.node(), (progress.reached()?, place))))
    };
    let before = reports().filter(|(_, (_, place))| evidence.time(*place) < from).collect::<BTreeMap<_, _>>();
    let Some(&(target, ahead)) = before.values().max_by_key(|(index, _)| *index) else {
        return Finding::unknown(
            UnknownReason::MissingEvidence,
            "not checked: no node answered `actions.status`; see steps.log of the nodes",
        );
    };

    let mut undecided = Vec::new();
    let limit = expected.recovery_limit_ms.saturating_mul(MILLISECOND);
    for &node in &expected.nodes {
        let own = || reports().filter(|(of, _)| *of == node).map(|(_, report)| report);
        let Some((index, last)) = own().last().filter(|(_, place)| evidence.time(*place) >= from) else {
            undecided.push(node);
            continue;
        };

        let since =
            own().find(|(reached, _)| *reached == index).map_or(from, |(_, first)| evidence.time(first));
        if index >= target {
            continue;
        }
        // A node that still advances may only be slow.
        if counted_between(history, since.max(from), evidence.time(last)) < limit / 2 {
            undecided.push(node);
            continue;
        }

        let text = vec![
            format!(
                "{} was still at index {index}, which it had reached at {}, although no fault was in force",
                when(evidence, last),
                seconds(since)
            ),
            format!("{} had reached index {target}", when(evidence, ahead)),
        ];
        violations.add_stall(
            Stall { node: Some(node), from: since, until: evidence.time(last) },
            &[last, ahead],
            text,
        );
    }

    if violations.found == 0 && !undecided.is_empty() {
        let nodes = names(&undecided);
        return Finding::unknown(
            UnknownReason::MissingEvidence,
            format!("no status of {nodes} shows index {target}; see steps.log, or increase --recovery-limit"),
        );
    }

    // An index that never changes suggests that the patterns match the wrong number.
    let mut indexes = evidence.progress().filter_map(|(_, progress)| progress.reached());
    if violations.found == 0 && indexes.all(|index| index == target) {
        return Finding::unknown(
            UnknownReason::MissingEvidence,
            format!("not checked: `actions.status` always reported index {target}; check its patterns"),
        );
    }

    let valid = format!("{} reached index {target}", count(expected.nodes.len(), "node"));
    violations
        .finding(Opportunities::new(expected.nodes.len().saturating_sub(1), "there is only one node"), valid)
        .with_checked("nodes", expected.nodes.len())
}
