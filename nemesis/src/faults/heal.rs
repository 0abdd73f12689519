//! The final heal, after which every link is open, every clock is correct, every disk works and every node runs.
//!
//! The final heal restores every link, clock, disk and process, even if no fault has recorded a change. So the final
//! heal also repairs the effects of a failed injection, a failed heal or a crash.

use std::collections::BTreeSet;

use checkers::history::{NodeId, Receipt};

use super::disk::require_sound;
use super::kill::start;
use super::links::require_open;
use super::members::{APPLIED_WITHIN, restore};
use super::pause::resume;
use super::process::running;
use super::proof::Proof;
use super::shape::{all_links, client_links};
use super::{FaultError, clock};
use crate::cluster::{ActiveFault, Cluster};
use crate::disk::Pattern;
use crate::net::Rule;

/// The name of the final heal in histories.
pub const FINAL_HEAL: &str = "heal";

/// Resumes every node, starts the nodes that are down, and restores all links, clocks and disks.
///
/// # Errors
///
/// As for [`everything_and_members`].
pub fn everything(cluster: &mut dyn Cluster) -> Result<Receipt, FaultError> {
    everything_and_members(cluster, &BTreeSet::new())
}

/// Like [`everything`], but also makes the `removed` nodes voters again. `removed` contains the nodes that faults
/// removed from the cluster during the run. If one part of the cluster cannot be healed, the other parts are still
/// healed.
///
/// # Errors
///
/// A part of the cluster could not be healed. If there are several errors, the first one is returned.
pub fn everything_and_members(
    cluster: &mut dyn Cluster,
    removed: &BTreeSet<NodeId>,
) -> Result<Receipt, FaultError> {
    let mut proof = Proof::default();
    let mut first_error = open_links(cluster, &mut proof).err();
    first_error = first_error.or(disarm(cluster).err());
    first_error = first_error.or(clock::restore_all(cluster, &mut proof).err());
    for node in cluster.nodes() {
        if let Some(clients) = cluster.clients() {
            clients.resume(node);
        }
        // The disk is repaired before the node is started, because the node reads its data at the start.
        if let Err(error) = restore_disk(cluster, node, &mut proof) {
            first_error.get_or_insert(error);
        }
        if let Err(error) = revive(cluster, node, &mut proof) {
            first_error.get_or_insert(error);
        }
    }
    // Removed nodes are added last, because a membership change requires a working cluster. All removed nodes share one
    // time limit, because the reason why one node cannot be added usually applies to the other nodes too.
    let deadline = cluster.now() + APPLIED_WITHIN;
    for &node in removed {
        let left = deadline.saturating_sub(cluster.now());
        if let Err(error) = restore(cluster, node, &ActiveFault::default(), left, &mut proof) {
            first_error.get_or_insert(error);
        }
    }
    first_error.map_or(Ok(proof.receipt()), Err)
}

/// Disarms all failpoints. The failpoints must be disarmed before any node is started, because an armed failpoint would
/// also crash the new process.
fn disarm(cluster: &mut dyn Cluster) -> Result<(), FaultError> {
    let nodes = cluster.nodes();
    let Some(failpoints) = cluster.failpoints() else {
        return Ok(());
    };
    Ok(nodes.into_iter().try_for_each(|node| failpoints.disarm(node))?)
}

fn open_links(cluster: &mut dyn Cluster, proof: &mut Proof) -> Result<(), FaultError> {
    let nodes = cluster.nodes();
    let all = all_links(&nodes).chain(client_links(&nodes)).collect::<Vec<_>>();
    // Without a switch, no link can be cut, so nothing has to be restored.
    let Some(links) = cluster.links() else {
        return Ok(());
    };
    for &link in &all {
        links.set(link, Rule::default());
    }
    require_open(links, &all, proof)
}

fn restore_disk(cluster: &mut dyn Cluster, node: NodeId, proof: &mut Proof) -> Result<(), FaultError> {
    // If the disks cannot inject faults, nothing has to be restored.
    let Some(disks) = cluster.disks() else { return Ok(()) };
    let disk = disks.disk(node);
    let left = disk.disarm_all();
    disk.thaw();
    if left > 0 {
        proof.note("disk journal", Some(node), format!("remaining fault rules that were removed: {left}"));
    }
    require_sound(&*disk, node, &Pattern::new("*"), proof)
}

fn revive(cluster: &mut dyn Cluster, node: NodeId, proof: &mut Proof) -> Result<(), FaultError> {
    match running(cluster, node)? {
        // SIGCONT does not disturb a running process, and it cancels a pending SIGSTOP.
        Some(_) => resume(cluster, node, proof),
        None => start(cluster, node, None, proof),
    }
}
