//! Kills or pauses one named process of a node, such as the sentinel beside a server. The other processes
//! keep running.

use std::mem::take;

use evidence::history::NodeId;
use evidence::history::Source::{File, Nemesis, Processes};
use nix::sys::signal::Signal;
use sandbox::os::proc::{self, Stat};

use super::look;
use super::pause::eventually;
use crate::cluster::{ActiveFault, ClusterError};
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::{Param, Range};

/// The parameter of `kill` and `pause` that selects a process.
pub const NAMED_PROCESS: Param = Param::new("process", Range::OptionalWord(&[])).about(
    "only this process of a node with several: `main`, or a name under [processes] in its description",
);

pub(super) fn inject(cx: &mut FaultContext<'_>, nodes: &[NodeId], name: &str, signal: Signal) -> FaultResult {
    for &node in nodes {
        if control(cx, node, name, signal)? {
            cx.active.processes.insert((node, name.to_owned()));
        }
    }
    Ok(())
}

pub(in crate::faults) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    for process @ (node, name) in &take(&mut cx.active.processes) {
        if others.processes.contains(process) {
            cx.proof.note(Nemesis.saw(format!("{name} is still affected by another fault")).on(*node));
        } else {
            control(cx, *node, name, Signal::SIGCONT)?;
        }
    }
    Ok(())
}

/// Sends the signal, and verifies its effect. Returns false if there is no such process.
fn control(cx: &mut FaultContext<'_>, node: NodeId, name: &str, signal: Signal) -> FaultResult<bool> {
    let pids = match cx.cluster.processes().control(node, name, signal) {
        Err(ClusterError::Down(_)) => Vec::new(),
        pids => pids?,
    };
    if pids.is_empty() {
        cx.proof.note(Processes.saw(format!("{name} is down")).on(node));
    }
    for &pid in &pids {
        let mut state = None;
        let has_effect = eventually(|| {
            state = look(node, pid)?.filter(|stat| stat.is_alive());
            Ok(match signal {
                Signal::SIGKILL => state.is_none(),
                // A child may have ended just before the signal.
                Signal::SIGSTOP => state.is_none_or(Stat::is_stopped),
                _ => state.is_none_or(|stat| !stat.is_stopped()),
            })
        })?;
        let seen =
            state.map_or(format!("{name} has ended"), |stat| format!("{name} is in state {}", stat.state));
        cx.proof.require(has_effect, File.saw(seen).about(proc::stat_path(pid).display()).on(node));
    }
    Ok(!pids.is_empty())
}
