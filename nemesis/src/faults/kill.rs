//! Kills nodes with SIGKILL and restarts them.
//!
//! A killed node loses its memory, but keeps all data that it has written. Even unsynced data is kept, because the page
//! cache belongs to the kernel. The kernel closes the connections of the killed node, so the other nodes notice the
//! crash.

use checkers::history::{NodeId, Receipt};

use super::process::{all_running, heal_each, require_ended, running, stat_source};
use super::proof::Proof;
use super::{Fault, FaultError, InjectionParams, Model, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, ClusterError};
use crate::os::proc::Identity;
use crate::target::Target;

/// Kills the targets. The heal restarts them.
pub(super) struct Kill;

const TARGETS: &[Target] = &[Target::Leader, Target::One, Target::Minority, Target::Majority, Target::All];

impl Fault for Kill {
    fn name(&self) -> &'static str {
        "kill"
    }

    fn about(&self) -> &'static str {
        "kill the target nodes with SIGKILL, then restart them"
    }

    fn needs(&self) -> Needs {
        Needs::Processes
    }

    fn targets(&self) -> &'static [Target] {
        TARGETS
    }

    fn takes_down(&self) -> bool {
        true
    }

    fn model(&self, _: &[NodeId], _: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::Kill)
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        if crate::mutant::is("nemesis-only-reports-success") {
            return Ok(proof.receipt());
        }
        for &node in injection.targets {
            let Some((pid, stat)) = running(cluster, node)? else {
                proof.note("processes", Some(node), "already down");
                continue;
            };
            let identity = Identity { pid, start_ticks: stat.start_ticks };
            active.killed.insert(node, identity);
            kill(cluster, node, identity, &mut proof)?;
        }
        Ok(if active.killed.is_empty() { proof.skipped() } else { proof.receipt() })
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
        Ok(proof.receipt())
    }
}

/// Kills a node. Verifies that SIGKILL ended the main process of the node, and that all other processes of the node
/// have ended as well.
pub(super) fn kill(
    cluster: &mut dyn Cluster,
    node: NodeId,
    process: Identity,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let others = all_running(cluster, node)?.into_iter().map(|(other, _)| other);
    let all = std::iter::once(process).chain(others.filter(|&other| other != process)).collect::<Vec<_>>();
    let status = cluster.processes().kill(node)?;
    // If the node crashed just before the kill, it is down, but SIGKILL did not end it.
    proof.require(status.contains("SIGKILL"), "waitid", Some(node), status);
    require_ended(node, &all, proof)
}

/// Starts a node if it is down. Verifies that the new main process of the node is not the former process `before`.
pub(super) fn start(
    cluster: &mut dyn Cluster,
    node: NodeId,
    before: Option<Identity>,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let mut started = cluster.processes().start(node);
    if matches!(started, Err(ClusterError::Up(_))) && running(cluster, node)?.is_none() {
        // The node is exiting: its main thread has ended, but not yet all others. `kill` waits for them.
        match cluster.processes().kill(node) {
            Ok(_) | Err(ClusterError::Down(_)) => started = cluster.processes().start(node),
            Err(error) => return Err(error.into()),
        }
    }
    match started {
        Ok(_) | Err(ClusterError::Up(_)) => (),
        Err(error) => return Err(error.into()),
    }
    let Some((pid, stat)) = running(cluster, node)? else {
        proof.require(false, "processes", Some(node), "not running after its start");
        return Ok(());
    };
    let now = Identity { pid, start_ticks: stat.start_ticks };
    let seen = format!("state {}, started at tick {}", stat.state, stat.start_ticks);
    let seen = match before {
        Some(before) => format!("{seen}; before: pid {}, tick {}", before.pid, before.start_ticks),
        None => seen,
    };
    proof.require(before != Some(now), stat_source(pid), Some(node), seen);
    Ok(())
}
