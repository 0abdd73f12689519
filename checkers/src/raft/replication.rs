//! Replication: a follower that is connected to its leader does not stay behind without progress (Raft paper, §5.3).
//!
//! The other nodes still serve clients, and the next election or snapshot often repairs such a follower. So the checkers
//! `availability` and `recovery` rarely notice it. A voter in a simulated run gets two election timeouts. Learners and
//! real processes get the much longer limit of [`catch_up`].

use evidence::Evidence;
use evidence::history::Time;
use evidence::history::trace::{LogIndex, TraceEvent, TraceLine};
use evidence::text::{count, seconds};

use super::conditions::{Conditions, Window};
use super::steps::{NodeSteps, Tenure};
use super::{Anomalies, catch_up};
use crate::finding::{AnomalyKind, Budget, Checker, Finding, Opportunities};

/// The number of election timeouts within which a follower must make progress.
const STALL_TIMEOUTS: u64 = 2;

pub(crate) const CHECKER: Checker = Checker {
    name: "replication",
    about: "a follower or learner that lags behind a connected leader makes progress (Raft, section 5.3)",
    promise: Some("followers catch up"),
    logged: Some(super::logged::entries::CATCH_UP),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut anomalies = Anomalies::new(evidence);
    let periods = catch_up::judge(evidence, &mut anomalies);
    let Some(run) =
        &Conditions::new(evidence).filter(|run| run.settings.simulated && !run.settings.approximate)
    else {
        let limit = seconds(catch_up::limit(evidence));
        let missing = format!("the cluster never committed for {limit} without a change of faults");
        return anomalies
            .finding(Opportunities::new(periods, &missing), format!("no member stalled for {limit}"));
    };
    let steps = run.steps();
    for tenure in &steps.tenures {
        for follower in steps.nodes.iter().filter(|node| node.id != tenure.leader()) {
            let Some((period, index)) = stall(run, tenure, follower) else { continue };
            let (from, until, leader) = (seconds(period.from), seconds(period.until), tenure.leader());
            let text = vec![
                format!(
                    "{} made no progress from {from} to {until}, although no fault separated it from {leader}",
                    follower.id
                ),
                format!("{leader} led term {} and had committed index {index}", tenure.elected.term),
            ];
            anomalies.add_text(
                AnomalyKind::FollowerDoesNotCatchUp,
                Some(period.until),
                &[tenure.elected.place],
                text,
            );
        }
    }
    let valid = format!("{}, no follower stalled", count(steps.tenures.len(), "leader"));
    anomalies
        .finding(Opportunities::new(steps.tenures.len(), "no node became leader"), valid)
        .with_checked("leaders", steps.tenures.len())
}

/// Returns the first period in which the follower should have made progress, and the leader's commit index before it.
fn stall<'a>(
    run: &Conditions<'a>,
    tenure: &Tenure<'_>,
    follower: &NodeSteps<'a>,
) -> Option<(Window, LogIndex)> {
    let leader = run.steps().node(tenure.leader())?;
    let (mut from, until) = (tenure.elected.at, tenure.until().min(run.evidence.history.last_time()));
    let is_progress = |line: &&TraceLine| {
        matches!(line.event, TraceEvent::Append { .. } | TraceEvent::Commit { .. }) || is_chunk(line)
    };
    let progress = run.lines(follower.trace, Window { from, until }).iter().filter(is_progress);
    for next in progress.map(|line| run.time(line)).chain([until]) {
        while from + STALL_TIMEOUTS * run.election < next {
            let period = Window { from, until: from + STALL_TIMEOUTS * run.election };
            let (wanted, reached) = (commit_index(run, leader, from), commit_index(run, follower, from));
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

fn commit_index<'a>(run: &Conditions<'a>, node: &NodeSteps<'a>, until: Time) -> LogIndex {
    let index = |line: &TraceLine| match line.event {
        TraceEvent::Commit { index, .. } | TraceEvent::Boot { snapshot_index: index, .. } => Some(index),
        _ => None,
    };
    run.lines(node.trace, Window { from: 0, until }).iter().rev().find_map(index).unwrap_or(0)
}
