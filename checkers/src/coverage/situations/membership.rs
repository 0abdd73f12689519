//! Situations around membership changes and leadership transfers.

use std::collections::BTreeMap;

use super::cluster::Cluster;
use super::moment::Moment;
use super::{Seen, Situation, Watch};
use crate::evidence::TraceCoverage;
use crate::history::trace::{DiagnosticEvent, LogIndex, Role, TraceEvent, TransferPhase};
use crate::history::{EventRef, NodeId};

/// A leader that removes itself from the cluster does not count its own copy of the new configuration. The leader steps
/// down when the new configuration is committed.
pub(super) const LEADER_REMOVED_ITSELF: Situation = Situation {
    name: "leader-removed-itself",
    about: "a leader committed a configuration that does not contain it",
    source: "Raft thesis, section 4.2.2",
    needs: TraceCoverage::Everything,
    steps: &["a leader appended a configuration that does not contain it", "that leader committed it"],
    watch: || Box::<RemovedItself>::default(),
};

#[derive(Default)]
struct RemovedItself {
    appended: BTreeMap<NodeId, (LogIndex, EventRef)>,
}

impl Watch for RemovedItself {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, event)) = now.traced() else { return };
        let leads = cluster.node(id).is_some_and(super::cluster::Node::leads);
        match *event {
            TraceEvent::Members { index, ref voters, .. } if leads && index > 0 && !voters.contains(&id) => {
                seen.step(0);
                self.appended.insert(id, (index, now.locate()));
            }
            TraceEvent::Diagnostic(DiagnosticEvent::MembersCommitted { index }) if leads => {
                let Some((_, at)) = self.appended.remove(&id).filter(|(known, _)| *known == index) else {
                    return;
                };
                seen.reached(now.time, || {
                    (
                        format!("{id} committed configuration {index}, which does not contain it"),
                        vec![at, now.locate()],
                    )
                });
            }
            // A node that no longer leads cannot commit the configuration itself.
            TraceEvent::Role { .. } | TraceEvent::Boot { .. } => drop(self.appended.remove(&id)),
            _ => {}
        }
    }
}

/// Both sides of a partition might try to change the voters.
pub(super) const CHANGE_DURING_PARTITION: Situation = Situation {
    name: "change-during-partition",
    about: "a leader appended a new configuration while links between nodes were cut",
    source: "Raft thesis, section 4.1 and 4.2",
    needs: TraceCoverage::Everything,
    steps: &["a leader appended a new configuration", "links were cut at that moment"],
    watch: || Box::new(ChangeUnderCut),
};

struct ChangeUnderCut;

impl Watch for ChangeUnderCut {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, &TraceEvent::Members { index, .. })) = now.traced() else { return };
        let Some(node) = cluster.node(id).filter(|node| node.leads()) else { return };
        if node.voters.as_ref().is_none_or(|(known, _)| index <= *known) {
            return;
        }
        seen.step(0);
        if let Some(cut) = cluster.cut() {
            seen.reached(now.time, || {
                let text = format!("{id} appended configuration {index} under {}", cut.fault);
                (text, vec![cut.at.clone(), now.locate()])
            });
        }
    }
}

/// A node uses a new configuration as soon as it appends the entry. So a node that truncates the entry of its
/// configuration must return to the previous configuration.
pub(super) const CONFIGURATION_ROLLED_BACK: Situation = Situation {
    name: "configuration-rolled-back",
    about: "a node reverted from an uncommitted configuration to the previous one",
    source: "Raft thesis, section 4.1: a server must be able to fall back",
    needs: TraceCoverage::Everything,
    steps: &["a node adopted a new configuration", "it reverted to an older one without a restart"],
    watch: || Box::<RolledBack>::default(),
};

#[derive(Default)]
struct RolledBack {
    /// The last configuration that each node has recorded since its last boot.
    in_force: BTreeMap<NodeId, (LogIndex, EventRef)>,
}

impl Watch for RolledBack {
    fn before(&mut self, now: &Moment<'_>, _cluster: &Cluster<'_>, seen: &mut Seen) {
        match now.traced() {
            Some((id, &TraceEvent::Members { index, .. })) => {
                let Some((before, at)) = self.in_force.insert(id, (index, now.locate())) else { return };
                if before < index {
                    seen.step(0);
                } else if index < before {
                    let text = format!("{id} reverted from configuration {before} to {index}");
                    seen.reached(now.time, || (text, vec![at, now.locate()]));
                }
            }
            Some((id, TraceEvent::Boot { .. })) => drop(self.in_force.remove(&id)),
            _ => {}
        }
    }
}

/// The target of a leadership transfer starts its campaign without waiting for an election timeout.
pub(super) const TRANSFER_COMPLETED: Situation = Situation {
    name: "transfer-completed",
    about: "a leader transferred its leadership, and the target was the next leader",
    source: "Raft thesis, section 3.10",
    needs: TraceCoverage::Everything,
    steps: &[
        "a leadership transfer was requested",
        "the leader sent TimeoutNow to the target",
        "the target was the next leader",
    ],
    watch: || Box::<Transfers>::default(),
};

#[derive(Default)]
struct Transfers {
    /// The node that received the last `TimeoutNow`, and the event that shows this.
    target: Option<(NodeId, EventRef)>,
}

impl Watch for Transfers {
    fn before(&mut self, now: &Moment<'_>, _cluster: &Cluster<'_>, seen: &mut Seen) {
        match now.traced() {
            Some((_, &TraceEvent::Diagnostic(DiagnosticEvent::Transfer { to, phase, .. }))) => match phase {
                TransferPhase::Requested => seen.step(0),
                TransferPhase::Sent => {
                    seen.step(1);
                    self.target = Some((to, now.locate()));
                }
                TransferPhase::Done | TransferPhase::Abandoned => {}
            },
            Some((id, &TraceEvent::Role { role: Role::Leader, term })) => {
                let Some((_, sent_at)) = self.target.take().filter(|(to, _)| *to == id) else { return };
                seen.reached(now.time, || {
                    (format!("{id} leads term {term} after the transfer"), vec![sent_at, now.locate()])
                });
            }
            _ => {}
        }
    }
}
