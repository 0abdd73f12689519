//! Functions for all process faults: they read the state of a node's processes from `/proc`, and heal the nodes one by
//! one.

use std::collections::BTreeMap;

use checkers::history::NodeId;
use nix::unistd::Pid;

use super::FaultError;
use super::proof::Proof;
use crate::cluster::Cluster;
use crate::os::proc::{self, Identity, Stat};

/// The main process of the node and its state in `/proc`; `None` if the main process is not alive.
pub(super) fn running(cluster: &mut dyn Cluster, node: NodeId) -> Result<Option<(Pid, Stat)>, FaultError> {
    let mut ended = None;
    loop {
        let pid = cluster.processes().pid(node).filter(|&pid| ended != Some(pid));
        let Some(pid) = pid else { return Ok(None) };
        if let Some(stat) = look(node, pid)?.filter(|stat| stat.is_alive()) {
            return Ok(Some((pid, stat)));
        }
        // The node may still be running, because a program that daemonizes starts a new process and exits. The new
        // process is then the main process of the node.
        ended = Some(pid);
    }
}

/// The state of this process in `/proc`; `None` if it has ended.
pub(super) fn look(node: NodeId, pid: Pid) -> Result<Option<Stat>, FaultError> {
    proc::stat(pid).map_err(|source| FaultError::Proc { node, source })
}

/// All living processes of the node, with their state in `/proc`.
pub(super) fn all_running(
    cluster: &mut dyn Cluster,
    node: NodeId,
) -> Result<Vec<(Identity, Stat)>, FaultError> {
    let mut running = Vec::new();
    for pid in cluster.processes().pids(node)? {
        let stat = look(node, pid)?.filter(|stat| stat.is_alive());
        running.extend(stat.map(|stat| (Identity { pid, start_ticks: stat.start_ticks }, stat)));
    }
    Ok(running)
}

/// Verifies that all of these processes have ended.
pub(super) fn require_ended(
    node: NodeId,
    processes: &[Identity],
    proof: &mut Proof,
) -> Result<(), FaultError> {
    for process in processes {
        // A zombie counts as ended, because it only waits until its parent or pid 1 reaps it.
        let running = look(node, process.pid)?
            .filter(|stat| stat.start_ticks == process.start_ticks && stat.is_alive());
        let seen = running.map_or("ended".to_owned(), |stat| format!("still running, state {}", stat.state));
        proof.require(running.is_none(), stat_source(process.pid), Some(node), seen);
    }
    Ok(())
}

/// The path of the `stat` file of a process. Receipts contain this path as the source of the evidence.
pub(super) fn stat_source(pid: Pid) -> String {
    proc::stat_path(pid).display().to_string()
}

/// Calls `undo` for each node in `affected`. Nodes in `others` are skipped, because other faults still affect them. All
/// nodes that were healed or skipped are removed from `affected`.
///
/// # Errors
///
/// A node could not be healed. The other nodes are still healed. If there are several errors, the first one is
/// returned.
pub(super) fn heal_each<T: Clone, U>(
    affected: &mut BTreeMap<NodeId, T>,
    others: &BTreeMap<NodeId, U>,
    stays: &str,
    proof: &mut Proof,
    mut undo: impl FnMut(NodeId, T, &mut Proof) -> Result<(), FaultError>,
) -> Result<(), FaultError> {
    let mut first_error = None;
    for (node, change) in affected.clone() {
        if others.contains_key(&node) {
            proof.note("nemesis", Some(node), format!("{stays} because of another fault"));
            affected.remove(&node);
            continue;
        }
        match undo(node, change, proof) {
            Ok(()) => drop(affected.remove(&node)),
            Err(error) => drop(first_error.get_or_insert(error)),
        }
    }
    first_error.map_or(Ok(()), Err)
}
