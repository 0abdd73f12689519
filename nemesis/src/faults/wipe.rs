//! Replaces a node by an empty one: removes the node from the cluster, kills it, deletes its data, and adds it as a new
//! member.
//!
//! Raft does not guarantee safety if a node loses its data but keeps its id. The node also loses its votes, so it may
//! vote twice in the same term, and this term may then have two leaders. A second vote is unlikely, because the node is
//! removed first and becomes a voter again only after it has caught up with the log. But only a new id would make a
//! second vote impossible. So this fault is opt-in, and a violation in a run with this fault does not prove a bug in
//! the system. The checkers do not report the loss of the deleted data itself, but they report a node that votes twice
//! in a term.

use checkers::history::{NodeId, Receipt};

use super::kill::{kill, start};
use super::members::{APPLIED_WITHIN, remove, restore};
use super::process::{heal_each, running};
use super::proof::Proof;
use super::{Fault, FaultError, InjectionParams, Model, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, ClusterError};
use crate::os::proc::Identity;
use crate::target::Target;

/// Removes the targets from the cluster, kills them, and deletes their data. The heal adds the targets as new members.
pub(super) struct Wipe;

const TARGETS: &[Target] = &[Target::One, Target::Leader];

impl Fault for Wipe {
    fn name(&self) -> &'static str {
        "wipe"
    }

    fn about(&self) -> &'static str {
        "remove the target nodes from the cluster, delete their data, then add them as new members"
    }

    fn needs(&self) -> Needs {
        Needs::Membership
    }

    fn targets(&self) -> &'static [Target] {
        TARGETS
    }

    fn nodes_min(&self) -> u16 {
        3
    }

    fn opt_in_reason(&self) -> Option<&'static str> {
        Some("a node that loses its votes but keeps its id may vote twice in a term")
    }

    fn takes_down(&self) -> bool {
        true
    }

    fn model(&self, _: &[NodeId], _: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::Wipe)
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        for &node in injection.targets {
            let Some((pid, stat)) = running(cluster, node)? else {
                proof.note("processes", Some(node), "already down");
                continue;
            };
            let identity = Identity { pid, start_ticks: stat.start_ticks };
            active.removed.insert(node);
            remove(cluster, node, active, &mut proof)?;
            if proof.is_missing() {
                // The node may still be a member of the cluster. The data of a member must not be deleted, because a
                // member must not lose its votes.
                break;
            }
            active.killed.insert(node, identity);
            match kill(cluster, node, identity, &mut proof) {
                // Some systems stop a node when it is removed.
                Err(FaultError::Cluster(ClusterError::Down(_))) => {
                    proof.note("processes", Some(node), "ended when it was removed");
                }
                killed => killed?,
            }
            cluster.processes().wipe(node)?;
            active.wiped.insert(node);
        }
        Ok(if active.removed.is_empty() { proof.skipped() } else { proof.receipt() })
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        heal_each(&mut active.killed, &others.killed, "stays down", &mut proof, |node, killed, proof| {
            start(cluster, node, Some(killed), proof)
        })?;
        let deadline = cluster.now() + APPLIED_WITHIN;
        for node in active.removed.clone() {
            if others.removed.contains(&node) {
                proof.note("nemesis", Some(node), "stays removed because of another fault");
            } else {
                let left = deadline.saturating_sub(cluster.now());
                restore(cluster, node, active, left, &mut proof)?;
            }
            active.removed.remove(&node);
        }
        Ok(proof.receipt())
    }
}
