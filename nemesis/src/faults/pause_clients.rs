//! Pauses clients, as a long garbage collection does, and resumes them.
//!
//! A client that has a lease when it is paused still considers this lease valid when it is resumed. But the lease may
//! have expired during the pause, and another client may have it now. The cluster cannot prevent that two clients
//! consider the same lease valid. So a system is safe only if each write contains a fencing token.
//!
//! As evidence, the switch counters show that the clients no longer send packets.

use std::time::Duration;

use checkers::history::{NodeId, Receipt};

use super::proof::Proof;
use super::wait::wait_for;
use super::{Fault, FaultError, InjectionParams, Model, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::net::{Endpoint, Link};
use crate::target::Target;

/// Pauses the clients of the targets until the heal.
pub(super) struct PauseClients;

/// The clients count as paused if they send no packet for this time. This time is longer than 40 ms, because the kernel
/// may still acknowledge received data up to 40 ms after the clients were paused.
const QUIET: Duration = Duration::from_millis(80);
/// The time limit within which the clients must stop sending packets. If the node is down or cut off, the kernel
/// retransmits data for the paused clients, but after one second retransmissions are rare.
const QUIET_WITHIN: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(5);

impl Fault for PauseClients {
    fn name(&self) -> &'static str {
        "pause-clients"
    }

    fn about(&self) -> &'static str {
        "pause the clients of the target nodes, as a long garbage collection does, then resume them"
    }

    fn needs(&self) -> Needs {
        Needs::Links
    }

    fn group(&self) -> &'static str {
        "process"
    }

    fn targets(&self) -> &'static [Target] {
        &[Target::One, Target::Minority]
    }

    fn max_affected_nodes(&self, _size: usize, _targets: usize) -> usize {
        0
    }

    fn opt_in_reason(&self) -> Option<&'static str> {
        Some("a client that is paused does not notice that its lease has expired")
    }

    fn model(&self, _: &[NodeId], _: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::PauseClients)
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        let Some(clients) = cluster.clients() else {
            proof.note("nemesis", None, "this cluster has no clients that can be paused");
            return Ok(proof.skipped());
        };
        for &node in injection.targets {
            active.clients.insert(node);
            clients.pause(node);
        }
        for &node in injection.targets {
            let is_quiet = becomes_quiet(cluster, node, active)?;
            let seen = if is_quiet {
                format!("no packet for {QUIET:?}")
            } else {
                format!("still sending packets after {QUIET_WITHIN:?}")
            };
            let link = Link::new(Endpoint::Harness, node);
            proof.require(is_quiet, format!("switch counters {link}"), Some(node), seen);
        }
        Ok(proof.receipt())
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        for node in std::mem::take(&mut active.clients) {
            if others.clients.contains(&node) {
                proof.note("nemesis", Some(node), "its clients stay paused because of another fault");
            } else if let Some(clients) = cluster.clients() {
                clients.resume(node);
                proof.note("nemesis", Some(node), "its clients are resumed");
            }
        }
        Ok(proof.receipt())
    }
}

/// Waits until the switch has received no packet from the clients to the node for the duration [`QUIET`]. Returns false
/// if this does not happen within [`QUIET_WITHIN`].
fn becomes_quiet(cluster: &mut dyn Cluster, node: NodeId, active: &ActiveFault) -> Result<bool, FaultError> {
    let sent = |cluster: &mut dyn Cluster| {
        let links = cluster.links().ok_or(FaultError::NoSwitch)?;
        Ok::<_, FaultError>(links.counters(Link::new(Endpoint::Harness, node)).seen)
    };
    let (mut last, mut since) = (sent(cluster)?, cluster.now());
    let quiet = wait_for(cluster, active, QUIET_WITHIN, POLL, |cluster| {
        let now = sent(cluster)?;
        if now != last {
            (last, since) = (now, cluster.now());
        }
        Ok((cluster.now().saturating_sub(since) >= QUIET).then_some(()))
    })?;
    Ok(quiet.is_some())
}
