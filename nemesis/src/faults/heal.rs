//! Heals faults. A heal undoes what the injection has recorded in its [`ActiveFault`], so faults have no heal
//! of their own.
//!
//! The final heal restores every link, clock, disk and process, even if no fault has recorded a change. So
//! the final heal also repairs the effects of a failed injection, a failed heal or a crash.

use std::collections::BTreeSet;

use evidence::history::Source::{DiskJournal, Nemesis, UnusedDisk};
use evidence::history::{NodeId, Outcome, Receipt};
use sandbox::disk::Pattern;
use sandbox::net::Rule;

use super::context::FaultContext;
use super::disk::rules::require_sound;
use super::error::FaultResult;
use super::members::changes::{APPLIED_WITHIN, is_voter_everywhere, make_voter};
use super::partitions::{self, all_links, client_links, require_open};
use super::process::kill::start;
use super::process::pause::resume;
use super::process::{self, running};
use super::{clock, connections, disk, maintenance, members, packets};
use crate::cluster::{ActiveFault, Cluster};

/// Undoes the changes in `active`, and removes them from `active`. `others` contains the changes of all other
/// faults in force. A change that is in both `active` and `others` is not undone.
///
/// # Errors
///
/// The cluster refused to undo a change. `active` then contains only the changes that could not be undone.
pub fn changes(
    cluster: &mut dyn Cluster,
    active: &mut ActiveFault,
    others: &ActiveFault,
) -> FaultResult<Receipt> {
    // Disks are repaired and failpoints are disarmed before nodes start. Members are added when their nodes
    // run.
    const PARTS: &[fn(&mut FaultContext<'_>, &ActiveFault) -> FaultResult] = &[
        super::hold::restore,
        connections::restore,
        partitions::restore,
        packets::restore,
        clock::restore,
        disk::restore,
        process::pause_clients::restore,
        process::pause_writes::restore,
        process::crash_at::disarm,
        process::pause_thread::restore,
        process::pause::restore,
        process::named::restore,
        process::slow::restore,
        process::new_address::await_caches,
        process::rollback::restore,
        process::kill::restore,
        maintenance::restore,
        members::restore,
    ];

    let mut cx = FaultContext::new(cluster, active);
    if cx.active.is_empty() {
        cx.proof.note(Nemesis.saw("there is nothing to heal"));
    }

    for restore in PARTS {
        restore(&mut cx, others)?;
    }
    Ok(cx.proof.receipt(Outcome::Installed))
}

/// The final heal. Resumes every node, starts the nodes that are down, restores all links, clocks and disks,
/// and makes the nodes that faults have `removed` voters again.
///
/// # Errors
///
/// A part of the cluster could not be healed. The other parts are still healed, and the first error is
/// returned.
pub fn everything(cluster: &mut dyn Cluster, removed: &BTreeSet<NodeId>) -> FaultResult<Receipt> {
    let mut active = ActiveFault::default();
    let mut cx = FaultContext::new(cluster, &mut active);
    let mut healed = open_links(&mut cx).and(disarm(cx.cluster)).and(clock::restore_all(&mut cx));
    for node in cx.cluster.nodes() {
        if let Some(clients) = cx.cluster.clients() {
            clients.resume(node);
            clients.set_only_reads(false);
        }
        // The disk is repaired before the node is started, because the node reads its data at the start.
        healed = healed.and(restore_disk(&mut cx, node)).and(revive(&mut cx, node));
    }
    if cx.cluster.disks().is_some_and(|disks| disks.are_faults_in_vain()) {
        cx.proof.note(UnusedDisk.saw("no file has changed except during a boot"));
    }
    // Removed nodes are added last, because a membership change requires a working cluster. All removed nodes
    // share one time limit, because the reason why one node cannot be added usually applies to the other
    // nodes too.
    let deadline = cx.cluster.now() + APPLIED_WITHIN;
    for &node in removed {
        healed = healed.and(make_voter(&mut cx, node, deadline, is_voter_everywhere));
        if cx.proof.is_missing() && cx.cluster.now() >= deadline {
            break;
        }
    }
    healed.map(|()| cx.proof.receipt(Outcome::Installed))
}

/// Disarms all failpoints. The failpoints must be disarmed before any node is started, because an armed
/// failpoint would also crash the new process.
fn disarm(cluster: &mut dyn Cluster) -> FaultResult {
    let nodes = cluster.nodes();
    let Some(failpoints) = cluster.failpoints() else { return Ok(()) };
    Ok(nodes.into_iter().try_for_each(|node| failpoints.disarm(node))?)
}

fn open_links(cx: &mut FaultContext<'_>) -> FaultResult {
    let nodes = cx.cluster.nodes();
    let all = all_links(&nodes).chain(client_links(&nodes)).collect::<Vec<_>>();
    // Without a switch, no link can be cut, so nothing has to be restored.
    let Some(links) = cx.cluster.links() else { return Ok(()) };
    for &link in &all {
        links.set(link, Rule::OPEN);
        for port in links.ports() {
            links.set(link.on(Some(port)), Rule::OPEN);
        }
    }
    require_open(links, &all, &mut cx.proof)
}

fn restore_disk(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult {
    // If the disks cannot inject faults, nothing has to be restored.
    let Some(disks) = cx.cluster.disks() else { return Ok(()) };
    let disk = disks.disk(node);
    let left = disk.disarm_all();
    disk.thaw();
    if left > 0 {
        cx.proof.note(DiskJournal.saw(format!("remaining disk faults that were removed: {left}")).on(node));
    }
    require_sound(&*disk, node, &Pattern::new("*"), left > 0, &mut cx.proof)
}

fn revive(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult {
    match running(cx.cluster, node)? {
        // SIGCONT does not disturb a running process, and it cancels a pending SIGSTOP.
        Some(_) => resume(cx, node),
        None => start(cx, node, None),
    }
}
