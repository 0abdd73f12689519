//! Situations around disks and snapshots: unsynced data at a crash, and logs that a snapshot replaced.

use std::collections::BTreeMap;

use super::cluster::Cluster;
use super::moment::Moment;
use super::{Frequent, Seen, Situation, Watch};
use crate::evidence::TraceCoverage;
use crate::history::NodeId;
use crate::history::trace::{DiagnosticEvent, LogIndex, SnapshotOrigin, TraceEvent};

/// A crash removes log entries that are only in memory, so a node must not acknowledge such entries.
pub(super) const CRASH_BETWEEN_APPEND_AND_ACK: Situation = Situation {
    name: "crash-between-append-and-ack",
    about: "a node died before some entries of its log were on its disk",
    source: "Raft paper, Figure 2: updated on stable storage before responding; thesis, section 10.2.1",
    needs: TraceCoverage::Everything,
    steps: &["a node died", "it held an entry that was not on its disk"],
    watch: || Box::<CrashBeforeAck>::default(),
};

#[derive(Default)]
struct CrashBeforeAck {
    /// The last entry of each node that is known to be on its disk.
    durable: BTreeMap<NodeId, LogIndex>,
}

impl Watch for CrashBeforeAck {
    fn frequent(&self) -> &'static [Frequent] {
        &[Frequent::Append, Frequent::Durable, Frequent::Snapshot]
    }

    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        for id in cluster.ended_by(now) {
            seen.step(0);
            let last = cluster.node(id).and_then(|node| node.log.last());
            let (Some(last), Some(&durable)) = (last, self.durable.get(&id)) else { continue };
            if durable < last {
                seen.reached(now.time, || {
                    (
                        format!("{id} died with entries {} to {last} only in memory", durable + 1),
                        vec![now.locate()],
                    )
                });
            }
        }
        let Some((id, event)) = now.traced() else { return };
        let durable = self.durable.entry(id).or_default();
        match *event {
            TraceEvent::Boot { last_index, .. } => *durable = last_index,
            TraceEvent::Append { first_index, .. } => *durable = first_index.saturating_sub(1).min(*durable),
            TraceEvent::Truncate { from_index } => *durable = from_index.saturating_sub(1).min(*durable),
            // All entries that a snapshot replaces count as durable.
            TraceEvent::Durable { index, .. }
            | TraceEvent::Restore { index, .. }
            | TraceEvent::Snapshot { index, .. } => *durable = index.max(*durable),
            _ => {}
        }
    }
}

/// A torn record is a log record that was written only in part before a crash. The node never acknowledged the torn
/// record, so it can remove the record.
pub(super) const RESTART_WITH_TORN_TAIL: Situation = Situation {
    name: "restart-with-torn-tail",
    about: "a node restarted and removed a torn record from the end of its log",
    source: "Pillai and others, OSDI 2014: appends are not atomic over a crash",
    needs: TraceCoverage::Everything,
    steps: &["a node restarted", "its log ended with a torn record"],
    watch: || Box::new(TornTail),
};

struct TornTail;

impl Watch for TornTail {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, &TraceEvent::Boot { torn_bytes, .. })) = now.traced() else { return };
        if cluster.node(id).is_some_and(|node| node.booted) {
            seen.step(0);
            if torn_bytes > 0 {
                let text = format!("{id} removed {torn_bytes} torn bytes");
                seen.reached(now.time, || (text, vec![now.locate()]));
            }
        }
    }
}

/// A power loss removes log entries that were not synced to disk. If a node had acknowledged the lost entries, other
/// nodes may rely on these entries.
pub(super) const RESTART_LOST_ENTRIES: Situation = Situation {
    name: "restart-lost-entries",
    about: "a node restarted with fewer entries than it had recorded",
    source: "Pillai and others, OSDI 2014: what is durable after a crash",
    needs: TraceCoverage::Everything,
    steps: &["a node restarted", "its log was shorter than before"],
    watch: || Box::new(LostEntries),
};

struct LostEntries;

impl Watch for LostEntries {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, &TraceEvent::Boot { last_index, .. })) = now.traced() else { return };
        let Some(node) = cluster.node(id).filter(|node| node.booted) else { return };
        seen.step(0);
        if let Some(held) = node.log.last().filter(|held| *held > last_index) {
            let text = format!("{id} restarted with a log up to {last_index}, previously {held}");
            seen.reached(now.time, || (text, vec![now.locate()]));
        }
    }
}

/// A failpoint is a place in the code at which a run makes a node crash.
pub(super) const DIED_AT_FAILPOINT: Situation = Situation {
    name: "died-at-failpoint",
    about: "a node died at an armed failpoint",
    source: "Gunawi and others, NSDI 2011: failures at chosen points",
    needs: TraceCoverage::Everything,
    steps: &["a node died at a failpoint"],
    watch: || Box::new(DiedAtFailpoint),
};

struct DiedAtFailpoint;

impl Watch for DiedAtFailpoint {
    fn before(&mut self, now: &Moment<'_>, _cluster: &Cluster<'_>, seen: &mut Seen) {
        if let Some((id, TraceEvent::Diagnostic(DiagnosticEvent::Failpoint { name }))) = now.traced() {
            seen.reached(now.time, || (format!("{id} died at {name}"), vec![now.locate()]));
        }
    }
}

/// A follower that is too far behind receives a snapshot, because its leader no longer has the entries that the
/// follower lacks.
pub(super) const SNAPSHOT_INSTALLED: Situation = Situation {
    name: "snapshot-installed",
    about: "a node that was too far behind installed a snapshot of its leader",
    source: "Raft paper, section 7",
    needs: TraceCoverage::Everything,
    steps: &["a node took a snapshot", "a node installed a snapshot of its leader"],
    watch: || Box::new(Installed { under_cut: false }),
};

/// The transfer of a snapshot takes long, and a partition can interrupt it.
pub(super) const SNAPSHOT_DURING_PARTITION: Situation = Situation {
    name: "snapshot-during-partition",
    about: "a snapshot was installed while links between nodes were cut",
    source: "Raft paper, section 7 and 5.5",
    needs: TraceCoverage::Everything,
    steps: &["links were cut", "a snapshot was installed", "both happened at the same time"],
    watch: || Box::new(Installed { under_cut: true }),
};

struct Installed {
    under_cut: bool,
}

impl Watch for Installed {
    fn frequent(&self) -> &'static [Frequent] {
        &[Frequent::Snapshot]
    }

    fn after(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        if self.under_cut && Cluster::installed(now).is_some_and(|effect| !effect.cut.is_empty()) {
            seen.step(0);
        }
        let Some((id, &TraceEvent::Snapshot { index, origin, .. })) = now.traced() else { return };
        match (origin, self.under_cut) {
            (SnapshotOrigin::Taken, false) => seen.step(0),
            (SnapshotOrigin::Taken, true) => {}
            (SnapshotOrigin::Installed, false) => {
                seen.reached(now.time, || {
                    (format!("{id} installed a snapshot up to {index}"), vec![now.locate()])
                });
            }
            (SnapshotOrigin::Installed, true) => {
                seen.step(1);
                if let Some(cut) = cluster.cut() {
                    seen.reached(now.time, || {
                        let text = format!("{id} installed a snapshot up to {index} during {}", cut.fault);
                        (text, vec![cut.at.clone(), now.locate()])
                    });
                }
            }
        }
    }
}
