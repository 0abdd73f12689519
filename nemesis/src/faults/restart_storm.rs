//! Kills nodes repeatedly and restarts them immediately.
//!
//! A restart storm tests two properties that a single kill does not test. First, a node that restarts before the other
//! nodes notice the crash must still have its term, vote and log. Second, if a node is killed while it starts, its next
//! start must succeed.

use std::time::Duration;

use checkers::history::{NodeId, Receipt};

use super::kill::{kill, start};
use super::process::{heal_each, running};
use super::proof::Proof;
use super::{Fault, FaultError, InjectionParams, Model, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, ClusterError, Storm};
use crate::faults::{Param, Params, Range};
use crate::os::proc::Identity;
use crate::target::Target;

/// Restarts each target once per period.
pub(super) struct RestartStorm;

const TARGETS: &[Target] = &[Target::Leader, Target::One, Target::Minority];

const PARAMS: &[Param] = &[Param {
    name: "period_ms",
    about: "the time between two restarts of a node",
    range: Range::Number { min: 50, max: 60_000, usual: &[200, 500, 1_200] },
}];

impl Fault for RestartStorm {
    fn name(&self) -> &'static str {
        "restart-storm"
    }

    fn about(&self) -> &'static str {
        "kill the target nodes with SIGKILL and restart them at once, repeatedly"
    }

    fn needs(&self) -> Needs {
        Needs::Processes
    }

    fn targets(&self) -> &'static [Target] {
        TARGETS
    }

    fn params(&self) -> &'static [Param] {
        PARAMS
    }

    fn period(&self, params: &Params) -> Option<Duration> {
        Some(Duration::from_millis(params.number("period_ms").unsigned_abs()))
    }

    fn takes_down(&self) -> bool {
        true
    }

    fn model(&self, _: &[NodeId], _: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::Restart)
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
                proof.note("processes", Some(node), "down already");
                continue;
            };
            let first = Identity { pid, start_ticks: stat.start_ticks };
            let storm = active.storms.entry(node).or_insert(Storm { processes: vec![first], unconfirmed: 0 });
            restart(cluster, node, storm, &mut proof)?;
        }
        Ok(if active.storms.is_empty() { proof.skipped() } else { proof.receipt() })
    }

    fn pulse(&self, cluster: &mut dyn Cluster, active: &mut ActiveFault) -> Result<(), FaultError> {
        for (&node, storm) in &mut active.storms {
            let mut proof = Proof::default();
            match restart(cluster, node, storm, &mut proof) {
                // The node is down because of another fault or a crash. The heal will start the node.
                Ok(()) | Err(FaultError::Cluster(ClusterError::Down(_))) => (),
                Err(error) => return Err(error),
            }
            storm.unconfirmed += u64::from(proof.is_missing());
        }
        Ok(())
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        // A node that another fault has killed stays down. If another restart storm affects the same node, this heal
        // still starts the node.
        heal_each(&mut active.storms, &others.killed, "stays down", &mut proof, |node, storm, proof| {
            let restarts = storm.processes.len() - 1;
            let seen = format!("restarts: {restarts}, not confirmed: {}", storm.unconfirmed);
            proof.require(storm.unconfirmed == 0, "/proc and waitid", Some(node), seen);
            start(cluster, node, None, proof)
        })?;
        Ok(proof.receipt())
    }
}

/// Kills and starts the node once, and records its new main process.
fn restart(
    cluster: &mut dyn Cluster,
    node: NodeId,
    storm: &mut Storm,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let Some((pid, stat)) = running(cluster, node)? else { return Ok(()) };
    let before = Identity { pid, start_ticks: stat.start_ticks };
    kill(cluster, node, before, proof)?;
    start(cluster, node, Some(before), proof)?;
    if let Some((pid, stat)) = running(cluster, node)? {
        storm.processes.push(Identity { pid, start_ticks: stat.start_ticks });
    }
    Ok(())
}
