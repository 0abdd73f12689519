//! Finds out whether the indexes of `actions.status` are wrong, so that they prove no follower to be behind.
//!
//! A write needs a majority. So if a cluster without faults acknowledges one, the index of a majority must
//! rise. It does not if the status shows another number, such as the index at the start of the node, or if
//! only the leader updates it.

use evidence::Evidence;
use evidence::disturbance::{Disturbance, disturbances};
use evidence::history::trace::LogIndex;
use evidence::history::{MILLISECOND, NodeId, Time, is_write};
use evidence::text::names;

use crate::finding::{Doubt, UnknownReason};

/// Returns a doubt if the indexes of a majority have never risen, not even at a write without faults. A node
/// whose index has risen once and then stands still is a matter for the checker.
pub(super) fn doubt(evidence: &Evidence) -> Option<Doubt> {
    let expected = &evidence.expectations;
    let faults = disturbances(evidence);
    let frozen: Vec<_> = expected
        .nodes
        .iter()
        .filter_map(|&node| Some((node, frozen_reports(evidence, node, &faults)?)))
        .collect();

    // A follower learns of a commit only from the next message of its leader.
    let delay = expected.raft.map_or(0, |raft| raft.election_ms).saturating_mul(MILLISECOND);
    let mut writes = evidence.history.operations().iter().filter(|operation| is_write(operation));
    let nodes = writes.find_map(|write| {
        let known_at = write.completed_at?.saturating_add(delay);
        let mut nodes = Vec::new();
        for (node, reports) in &frozen {
            // After a restart, the very first report may already contain the write.
            let before = reports.iter().rfind(|(at, _)| *at < write.invoked_at);
            let after = reports.iter().find(|(at, _)| known_at < *at);
            if before.zip(after).is_some_and(|(before, after)| before.1 == after.1) {
                nodes.push(*node);
            }
        }
        let is_healthy = || !faults.iter().any(|fault| fault.touches(write.invoked_at, known_at));
        (2 * nodes.len() > expected.nodes.len() && is_healthy()).then_some(nodes)
    })?;

    let text = format!(
        "not checked: `actions.status` is wrong, because the index of {} stood still while a healthy cluster \
         acknowledged writes; check its fields `commit` and `applied`",
        names(&nodes)
    );
    Some(Doubt::new(UnknownReason::MissingEvidence, text))
}

/// Returns the times and the indexes that a node has reported, if only restarts have changed its index.
fn frozen_reports(
    evidence: &Evidence,
    node: NodeId,
    faults: &[Disturbance],
) -> Option<Vec<(Time, LogIndex)>> {
    let own = evidence.progress().filter(|(place, _)| place.node() == node);
    let reports: Vec<_> =
        own.filter_map(|(place, status)| Some((evidence.time(place), status.reached()?))).collect();

    for (&(before, old), &(after, new)) in reports.iter().zip(reports.iter().skip(1)) {
        let restarts =
            |fault: &Disturbance| fault.effect.down.contains(&node) && fault.touches(before, after);
        if old != new && !faults.iter().any(restarts) {
            return None;
        }
    }
    Some(reports)
}
