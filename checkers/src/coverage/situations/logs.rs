//! Situations in which the log of a node is repaired: by the removal of entries, or by a snapshot.

use std::slice::from_ref;

use evidence::history::trace::{SnapshotOrigin, TraceEvent};
use evidence::{Observable, TraceCoverage};

use super::cluster::{ClusterState, NodeState};
use super::moment::RunEvent;
use super::{Sightings, Situation, Stateless};

/// A follower that is too far behind receives a snapshot, because its leader no longer has the entries that the
/// follower lacks.
pub(super) const SNAPSHOT_INSTALLED: Situation = Situation {
    name: "snapshot-installed",
    about: "a node that was too far behind installed a snapshot of its leader",
    source: "Raft paper, section 7",
    needs: TraceCoverage::Leaders,
    observables: &[Observable::SnapshotInstalled],
    steps: &["a node took a snapshot", "a node installed a snapshot of its leader"],
    detector: || Box::new(Stateless(snapshot_installed)),
};

fn snapshot_installed(now: &RunEvent<'_>, _cluster: &ClusterState<'_>, seen: &mut Sightings) {
    let Some((id, &TraceEvent::Snapshot { index, origin, .. })) = now.traced() else { return };
    if origin == SnapshotOrigin::Taken {
        return seen.step(0);
    }
    seen.reached(now, format!("{id} installed a snapshot up to {index}"), &[]);
}

/// The transfer of a snapshot takes long, and a partition can interrupt it.
pub(super) const SNAPSHOT_DURING_PARTITION: Situation = Situation {
    name: "snapshot-during-partition",
    about: "a snapshot was installed while links between nodes were cut",
    source: "Raft paper, section 7 and 5.5",
    needs: TraceCoverage::Leaders,
    observables: &[Observable::SnapshotInstalled],
    steps: &["links were cut", "a snapshot was installed", "both happened at the same time"],
    detector: || Box::new(Stateless(snapshot_during_partition)),
};

fn snapshot_during_partition(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    if ClusterState::installed(now).is_some_and(|effect| !effect.cut.is_empty()) {
        seen.step(0);
    }
    if let Some((id, &TraceEvent::Snapshot { index, origin: SnapshotOrigin::Installed, .. })) = now.traced() {
        seen.step(1);
        let Some(cut) = cluster.cut() else { return };
        let text = format!("{id} installed a snapshot up to {index} during {}", cut.fault);
        seen.reached(now, text, from_ref(&cut.at));
    }
}

/// Raft repairs divergent logs by removing the conflicting entries.
pub(super) const TAIL_TRUNCATED: Situation = Situation {
    name: "tail-truncated",
    about: "a node removed entries from the end of its log that conflicted with its leader's",
    source: "Raft paper, section 5.3 and Figure 2, AppendEntries rule 3",
    needs: TraceCoverage::Leaders,
    observables: &[Observable::Truncation],
    steps: &["a node removed entries from its log"],
    detector: || Box::new(Stateless(tail_truncated)),
};

fn tail_truncated(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    let Some((id, &TraceEvent::Truncate { from_index })) = now.traced() else { return };
    let last = cluster.node(id).and_then(|node| node.log.last());
    let text = match last {
        Some(last) => format!("{id} removed entries {from_index} to {last}"),
        None => format!("{id} removed entries from {from_index} on"),
    };
    seen.reached(now, text, &[]);
}

/// The nodes behind a cut link still use the old configuration.
pub(super) const CHANGE_DURING_PARTITION: Situation = Situation {
    name: "change-during-partition",
    about: "a leader began to use a new configuration while links between nodes were cut",
    source: "Raft thesis, section 4.1 and 4.2",
    needs: TraceCoverage::Leaders,
    observables: &[Observable::Voters],
    steps: &["a leader began to use a new configuration", "links were cut at that moment"],
    detector: || Box::new(Stateless(change_during_partition)),
};

fn change_during_partition(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    let Some((id, TraceEvent::Members { .. } | TraceEvent::Voters { .. })) = now.traced() else { return };
    if cluster.node(id).is_some_and(NodeState::leads) {
        seen.step(0);
        let Some(cut) = cluster.cut() else { return };
        seen.reached(now, format!("{id} changed the configuration during {}", cut.fault), from_ref(&cut.at));
    }
}
