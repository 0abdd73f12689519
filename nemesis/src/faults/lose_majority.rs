//! Destroys a majority of the nodes with their data, and restores the cluster from a backup.
//!
//! ```text
//! inject   take a backup · clients continue for `backup_age_ms` · kill the targets and delete their data
//! heal     kill the other nodes and delete their data · restore all nodes from the backup · start them
//! ```
//!
//! The remaining nodes can neither commit nor add members, so only a new cluster can serve again. The history records the
//! period of the backup, from which the checkers derive the updates that must survive.

use std::time::Duration;

use checkers::history::{NodeId, Receipt};

use super::kill::{kill, start};
use super::process::running;
use super::proof::Proof;
use super::wait::answered;
use super::{Fault, FaultError, InjectionParams, Needs, maintenance};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::faults::{Param, Range};
use crate::os::proc::Identity;
use crate::target::Target;

/// Takes a backup and destroys the targets. The heal restores all nodes from the backup.
pub(super) struct LoseMajority;

const BACKUP_AGE: Param = Param {
    name: "backup_age_ms",
    about: "the time between the backup and the loss; at most the rest of the step",
    range: Range::Number { min: 0, max: 600_000, usual: &[200, 500, 1000] },
};

impl Fault for LoseMajority {
    fn name(&self) -> &'static str {
        "lose-majority"
    }

    fn about(&self) -> &'static str {
        "take a backup, destroy a majority of the nodes with their data, then restore all nodes from the backup"
    }

    fn needs(&self) -> Needs {
        Needs::Backups
    }

    fn targets(&self) -> &'static [Target] {
        &[Target::Majority, Target::All]
    }

    fn is_simulated(&self) -> bool {
        false
    }

    fn params(&self) -> &'static [Param] {
        &[BACKUP_AGE]
    }

    fn max_affected_nodes(&self, size: usize, _targets: usize) -> usize {
        size
    }

    fn takes_down(&self) -> bool {
        true
    }

    fn opt_in_reason(&self) -> Option<&'static str> {
        Some("the updates that were acknowledged after the backup are lost")
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        if 2 * injection.targets.len() <= cluster.nodes().len() {
            proof.note("nemesis", None, "the targets are not a majority; use the target `majority` or `all`");
            return Ok(proof.skipped());
        }
        let asked = injection.targets[0];
        let request = maintenance(cluster)?.back_up(asked);
        let backup = match answered(cluster, active, request) {
            Ok(backup) => backup,
            Err(reason) => {
                proof.note("backup", Some(asked), reason);
                return Ok(proof.skipped());
            }
        };
        let took_ms = (backup.ended_ns - backup.began_ns) / 1_000_000;
        proof.note("backup", Some(asked), format!("taken in {took_ms} ms"));
        // If the step ends during this wait, the nodes are lost earlier. The rest of the injection does not wait.
        let _ = cluster
            .wait(Duration::from_millis(injection.params.number(BACKUP_AGE.name).unsigned_abs()), active);
        active.acts_from(cluster.now());
        active.backup = Some(backup);
        destroy(cluster, injection.targets, active, &mut proof)?;
        Ok(proof.receipt())
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        _others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        let Some(backup) = active.backup.take() else { return Ok(proof.receipt()) };
        let nodes = cluster.nodes();
        let survivors = nodes.iter().copied().filter(|node| !active.wiped.contains(node)).collect::<Vec<_>>();
        destroy(cluster, &survivors, active, &mut proof)?;
        let procedures = maintenance(cluster)?;
        let requests = nodes.iter().map(|&node| (node, procedures.restore(node, backup))).collect::<Vec<_>>();
        for (node, request) in requests {
            let failure = answered(cluster, active, request).err();
            proof.require(
                failure.is_none(),
                "restoration",
                Some(node),
                failure.as_deref().unwrap_or("complete"),
            );
        }
        if proof.is_missing() {
            return Ok(proof.receipt());
        }
        // The restored nodes are new machines, so they start even if another fault has killed their predecessors.
        for node in nodes {
            start(cluster, node, active.killed.remove(&node), &mut proof)?;
        }
        Ok(proof.receipt())
    }
}

/// Kills the nodes, deletes their data, and verifies that the data is gone.
fn destroy(
    cluster: &mut dyn Cluster,
    nodes: &[NodeId],
    active: &mut ActiveFault,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    for &node in nodes {
        if let Some((pid, stat)) = running(cluster, node)? {
            let identity = Identity { pid, start_ticks: stat.start_ticks };
            active.killed.insert(node, identity);
            kill(cluster, node, identity, proof)?;
        }
    }
    for &node in nodes {
        let exists = maintenance(cluster)?.destroy(node)?.exists();
        active.wiped.insert(node);
        proof.require(
            !exists,
            "data directory",
            Some(node),
            if exists { "still exists" } else { "does not exist" },
        );
    }
    Ok(())
}
