//! Removes nodes from the cluster, and adds them again.
//!
//! The process of a removed node continues to run. If a removed node has not received the log entry about its removal,
//! it campaigns (Raft thesis, §4.2.3). A leader that is removed must first commit its own removal (§4.2.2). The heal
//! adds the node with its old data, so the node still has its term, vote and log. The node is first a learner, and
//! becomes a voter when it has caught up with the log (§4.2.1).
//!
//! Some systems stop a removed node, and later add it as a new member with an empty disk. The empty disk is safe in
//! this case, because a new member has not voted before.

use checkers::history::{NodeId, Receipt};

use super::members::{APPLIED_WITHIN, add_learner, is_voter, remove, restore};
use super::proof::Proof;
use super::{Fault, FaultError, InjectionParams, Model, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::faults::{Param, Range};
use crate::target::Target;

/// Removes the targets from the cluster. The heal makes the targets voters again.
pub(super) struct RemoveMember;

const TARGETS: &[Target] = &[Target::Leader, Target::One];

const STAY: Param = Param {
    name: "stay",
    about: "removed: the nodes are no members until the heal; learner: they are added as learners at once",
    range: Range::Choice { words: &["removed", "learner"], usual: &["removed"] },
};

impl Fault for RemoveMember {
    fn name(&self) -> &'static str {
        "remove-member"
    }

    fn about(&self) -> &'static str {
        "remove the target nodes from the cluster, then add them again"
    }

    fn needs(&self) -> Needs {
        Needs::Membership
    }

    fn targets(&self) -> &'static [Target] {
        TARGETS
    }

    fn params(&self) -> &'static [Param] {
        &[STAY]
    }

    fn nodes_min(&self) -> u16 {
        3
    }

    fn model(&self, _: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(if injection.params.has_word(STAY.name, "learner") { Model::Demote } else { Model::Remove })
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        if injection.targets.len() == cluster.nodes().len() {
            proof.note("nemesis", None, "all nodes are targets, so no member would be left");
            return Ok(proof.skipped());
        }
        for &node in injection.targets {
            if !is_voter(cluster, node, active)? {
                proof.note("members", Some(node), "no majority reports that it is a voter");
                continue;
            }
            active.acts_from(cluster.now());
            active.removed.insert(node);
            remove(cluster, node, active, &mut proof)?;
            if injection.params.has_word(STAY.name, "learner") && !proof.is_missing() {
                add_learner(cluster, node, active, &mut proof)?;
            }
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
        let deadline = cluster.now() + APPLIED_WITHIN;
        for node in active.removed.clone() {
            if others.removed.contains(&node) {
                proof.note("nemesis", Some(node), "stays removed because of another fault");
            } else if !others.is_empty() {
                // The node must catch up with the log before it becomes a voter, and other faults may prevent the node
                // from catching up.
                proof.note(
                    "nemesis",
                    Some(node),
                    "becomes a voter again in the final heal, because other faults are in force",
                );
            } else {
                let left = deadline.saturating_sub(cluster.now());
                restore(cluster, node, active, left, &mut proof)?;
            }
            active.removed.remove(&node);
        }
        Ok(proof.receipt())
    }
}
