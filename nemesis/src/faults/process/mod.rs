//! The faults on processes, and the functions with which faults read the state of a node's processes from
//! `/proc`.

use std::collections::BTreeMap;

use evidence::history::Source::{File, Nemesis, Processes};
use evidence::history::{NodeId, Observation};
use nix::unistd::Pid;
use sandbox::os::proc::{self, Identity, Stat};

use super::context::{FaultContext, ReceiptBuilder};
use super::error::{FaultError, FaultResult};
use super::{Fault, Needs};
use crate::cluster::{ActiveFault, Cluster};
use crate::targets::Target;

pub(super) mod crash_at;
pub(super) mod kill;
pub(super) mod named;
pub(super) mod new_address;
pub(super) mod pause;
pub(super) mod pause_clients;
pub(super) mod pause_thread;
pub(super) mod pause_writes;
pub(super) mod rollback;
pub(super) mod slow;

/// The defaults of the faults on processes.
const PROCESS: Fault =
    Fault { targets: &[Target::Leader, Target::One, Target::Minority], ..Fault::on(Needs::Processes) };

/// The main process of the node and its state in `/proc`; `None` if the main process is not alive.
pub(super) fn running(cluster: &mut dyn Cluster, node: NodeId) -> FaultResult<Option<(Identity, Stat)>> {
    let mut ended = None;
    loop {
        let pid = cluster.processes().pid(node).filter(|&pid| ended != Some(pid));
        let Some(pid) = pid else { return Ok(None) };
        if let Some(stat) = look(node, pid)?.filter(|stat| stat.is_alive()) {
            return Ok(Some((Identity { pid, start_ticks: stat.start_ticks }, stat)));
        }
        // The node may still be running, because a program that daemonizes starts a new process and exits.
        // The new process is then the main process of the node.
        ended = Some(pid);
    }
}

/// Like [`running`]. If the node is down, the receipt records this.
pub(super) fn running_target(
    cx: &mut FaultContext<'_>,
    node: NodeId,
) -> FaultResult<Option<(Identity, Stat)>> {
    let process = running(cx.cluster, node)?;
    if process.is_none() {
        cx.proof.note(Processes.saw("already down").on(node));
    }
    Ok(process)
}

/// The state of this process in `/proc`; `None` if it has ended.
fn look(node: NodeId, pid: Pid) -> FaultResult<Option<Stat>> {
    proc::stat(pid).map_err(FaultError::examining(Needs::Processes, node))
}

/// All living processes of the node, with their state in `/proc`.
fn all_running(cluster: &mut dyn Cluster, node: NodeId) -> FaultResult<Vec<(Identity, Stat)>> {
    let mut running = Vec::new();
    for pid in cluster.processes().pids(node)? {
        let stat = look(node, pid)?.filter(|stat| stat.is_alive());
        running.extend(stat.map(|stat| (Identity { pid, start_ticks: stat.start_ticks }, stat)));
    }
    Ok(running)
}

/// Verifies that all of these processes have ended.
fn require_ended(node: NodeId, processes: &[Identity], proof: &mut ReceiptBuilder) -> FaultResult {
    for process in processes {
        // A zombie counts as ended, because it only waits until its parent or pid 1 reaps it.
        let running = look(node, process.pid)?
            .filter(|stat| stat.start_ticks == process.start_ticks && stat.is_alive());
        let seen = running.map_or("ended".to_owned(), |stat| format!("still running, state {}", stat.state));
        proof.require(running.is_none(), in_stat(node, *process, seen));
    }
    Ok(())
}

/// An observation in the `stat` file of a process.
fn in_stat(node: NodeId, process: Identity, seen: impl Into<String>) -> Observation {
    File.saw(seen).about(proc::stat_path(process.pid).display()).on(node)
}

/// Calls `undo` for each node in `affected`. Nodes in `others` are skipped, because other faults still affect
/// them. All nodes that were healed or skipped are removed from `affected`. After an error, the other nodes
/// are still healed, and the first error is returned.
fn heal_each<T: Clone, U>(
    cx: &mut FaultContext<'_>,
    affected: fn(&mut ActiveFault) -> &mut BTreeMap<NodeId, T>,
    others: &BTreeMap<NodeId, U>,
    stays: &str,
    undo: &dyn Fn(&mut FaultContext<'_>, NodeId, T) -> FaultResult,
) -> FaultResult {
    let mut healed = Ok(());
    for (node, change) in affected(cx.active).clone() {
        if others.contains_key(&node) {
            cx.proof.note(Nemesis.saw(format!("stays {stays} because of another fault")).on(node));
        } else if let Err(error) = undo(cx, node, change) {
            healed = healed.and(Err(error));
            continue;
        }
        affected(cx.active).remove(&node);
    }
    healed
}
