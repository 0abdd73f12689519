//! Pauses nodes with SIGSTOP and resumes them with SIGCONT.
//!
//! A paused node keeps its memory and its sockets, so a resumed leader still considers itself the leader. The
//! kernel acknowledges messages to a paused node until its socket buffers are full, so to the other nodes it
//! seems slow rather than dead.

use std::thread;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use evidence::history::Source::{File, Processes};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use sandbox::os::proc::{self, Stat};
use sandbox::time::stepper::{ThreadCommand, ThreadReport};

use super::named::{self, NAMED_PROCESS};
use super::{PROCESS, all_running, heal_each, in_stat, running, running_target};
use crate::Rng;
use crate::cluster::ClusterError;
use crate::cluster::{ActiveFault, Cluster, Paused};
use crate::faults::context::FaultContext;
use crate::faults::error::{FaultError, FaultResult};
use crate::faults::{Fault, FaultModel, InjectionParams, Mechanism, Needs};
use crate::targets::Target;

/// The fault `pause`, which `until rejoined` uses too.
pub const PAUSE: Fault = Fault {
    name: "pause",
    noun: "pause",
    about: "pause the target nodes with SIGSTOP, then resume them with SIGCONT",
    targets: &[Target::Leader, Target::One, Target::Minority, Target::Majority],
    params: &[NAMED_PROCESS],
    mechanism: Mechanism::Custom(pause, Some(|_, _, _| FaultModel::Pause)),
    ..PROCESS
};

/// The time limit within which a signal must take effect. It is long, because a busy machine may schedule a
/// thread late.
const SIGNAL_EFFECT_MAX: Duration = Duration::from_millis(500);
/// The limit instead, as long as the kernel shows that the node is only waiting for a CPU.
const CPU_WAIT_MAX: Duration = Duration::from_secs(30);

fn pause(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _rng: &mut Rng) -> FaultResult {
    if let Some(name) = injection.params.optional_word(NAMED_PROCESS.name) {
        return named::inject(cx, injection.targets, name, Signal::SIGSTOP);
    }
    for &node in injection.targets {
        let Some((identity, stat)) = running_target(cx, node)? else { continue };
        if stat.is_stopped() && stays_stopped(cx.cluster, node)? {
            cx.proof.note(in_stat(node, identity, "already paused"));
            continue;
        }
        cx.active.paused.insert(node, Paused { identity, cpu_ticks: cpu_ticks(cx.cluster, node)? });
        let all = stop(cx.cluster, node)?;
        let (pids, threads) = threads(cx.cluster, node)?;
        let stopped = threads.iter().filter(|thread| thread.is_stopped()).count();
        // A thread that waits for a slow disk stops only when its system call returns, but cannot run before.
        let waiting = threads.iter().filter(|thread| thread.state == 'D').count();
        let is_held = stopped > 0 && waiting > 0 && stopped + waiting == threads.len();
        let others = if is_held { ", the others wait for the disk" } else { "" };
        let seen = format!("{stopped} of {} threads in state T{others}", threads.len());
        cx.proof.require(all || is_held, File.saw(seen).about(task_source(&pids)).on(node));
        cx.active.paused.insert(node, Paused { identity, cpu_ticks: cpu_ticks(cx.cluster, node)? });
    }
    Ok(())
}

/// Sends SIGSTOP until all processes of the node are stopped, because the first signal may miss a process
/// that is just being started. Returns whether they have stopped.
fn stop(cluster: &mut dyn Cluster, node: NodeId) -> FaultResult<bool> {
    let began = Instant::now();
    loop {
        cluster.processes().pause(node)?;
        let waited = began.elapsed();
        let is_last =
            waited >= SIGNAL_EFFECT_MAX && (waited >= CPU_WAIT_MAX || !needs_cpu_to_stop(cluster, node)?);
        let has_stopped = stays_stopped(cluster, node)?;
        if has_stopped || is_last {
            return Ok(has_stopped);
        }
        thread::sleep(Duration::from_millis(1));
    }
}

/// Whether SIGSTOP has reached the node, but one of its threads has not yet got a CPU to act on it.
fn needs_cpu_to_stop(cluster: &mut dyn Cluster, node: NodeId) -> FaultResult<bool> {
    let (pids, threads) = threads(cluster, node)?;
    Ok(threads.iter().any(|thread| thread.state == 'R') && pids.into_iter().any(proc::has_pending_stop))
}

pub(in crate::faults) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    heal_each(cx, |active| &mut active.paused, &others.paused, "paused", &resume_held)
}

/// Verifies that the node has been paused since the injection, and then resumes it.
fn resume_held(cx: &mut FaultContext<'_>, node: NodeId, paused: Paused) -> FaultResult {
    let Some((identity, stat)) = running(cx.cluster, node)? else {
        cx.proof.note(Processes.saw("down; nothing to resume").on(node));
        // Otherwise the node's next start would be paused.
        return match cx.cluster.processes().resume(node) {
            Ok(()) | Err(ClusterError::Down(_)) => Ok(()),
            Err(error) => Err(error.into()),
        };
    };
    if identity == paused.identity {
        // The process state `T` does not show for how long the node has been stopped. But the CPU time shows
        // whether the node has run since the injection.
        let ran = cpu_ticks(cx.cluster, node)?.saturating_sub(paused.cpu_ticks);
        let seen = format!("state {}, {ran} ticks of CPU time while paused", stat.state);
        let was_paused = stat.is_stopped() && ran == 0;
        cx.proof.require(was_paused, in_stat(node, identity, seen));
    } else {
        cx.proof.note(Processes.saw("was restarted and has a new process").on(node));
    }
    resume(cx, node)
}

/// Sends SIGCONT to all processes of a node, and verifies that each of their threads has resumed.
pub(in crate::faults) fn resume(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult {
    cx.cluster.processes().resume(node)?;
    let (pids, after) = threads(cx.cluster, node)?;
    if after.is_empty() {
        // It may have met a disk error at once. The checker `crashes` judges its exit.
        cx.proof.require(true, Processes.saw("has exited after SIGCONT").on(node));
        return Ok(());
    }
    // A traced thread stops at each wait, so a busy one can be stopped whenever it is read. But its switches
    // show that it runs.
    let switches = |thread: &Stat| Some((thread.id, proc::switches_if_stopped(thread.id)?));
    let mut stopped = after.iter().filter_map(switches).collect::<Vec<_>>();
    let all = eventually(|| {
        stopped.retain(|(id, before)| proc::switches_if_stopped(*id).as_ref() == Some(before));
        Ok(stopped.is_empty())
    })?;
    let has_resumed = all || (stopped.len() == 1 && has_paused_thread(cx.cluster, node));
    let seen = format!("{} of {} threads in state T after SIGCONT", stopped.len(), after.len());
    cx.proof.require(has_resumed, File.saw(seen).about(task_source(&pids)).on(node));
    Ok(())
}

/// Whether `pause-thread` holds a thread of the node. SIGCONT does not end that fault.
fn has_paused_thread(cluster: &mut dyn Cluster, node: NodeId) -> bool {
    let report = cluster.steps().map(|steps| steps.command_thread(node, &ThreadCommand::Look));
    matches!(report, Some(ThreadReport::Paused(_)))
}

/// The total CPU time of all processes of the node, in clock ticks.
fn cpu_ticks(cluster: &mut dyn Cluster, node: NodeId) -> FaultResult<u64> {
    Ok(all_running(cluster, node)?.iter().map(|(_, stat)| stat.cpu_ticks).sum())
}

/// All processes of the node, and the state of all their threads.
pub(super) fn threads(cluster: &mut dyn Cluster, node: NodeId) -> FaultResult<(Vec<Pid>, Vec<Stat>)> {
    let pids = cluster.processes().pids(node)?;
    let threads = pids.iter().map(|&pid| proc::threads(pid)).collect::<std::io::Result<Vec<_>>>();
    let threads = threads.map_err(FaultError::examining(Needs::Processes, node))?;
    Ok((pids, threads.concat()))
}

/// Calls `holds` repeatedly until it returns true, but at most for [`SIGNAL_EFFECT_MAX`]. Returns the last
/// result.
pub(super) fn eventually(mut holds: impl FnMut() -> FaultResult<bool>) -> FaultResult<bool> {
    let deadline = Instant::now() + SIGNAL_EFFECT_MAX;
    loop {
        let is_last = Instant::now() >= deadline;
        let answer = holds()?;
        if answer || is_last {
            return Ok(answer);
        }
        thread::sleep(Duration::from_millis(1));
    }
}

/// Whether all threads are stopped in three successive checks. A single check is not enough: if the waits of
/// a process are traced, its threads are also stopped for some microseconds at each wait.
fn stays_stopped(cluster: &mut dyn Cluster, node: NodeId) -> FaultResult<bool> {
    for _ in 0..3 {
        let (_, threads) = threads(cluster, node)?;
        if threads.is_empty() || !threads.iter().all(|thread| thread.is_stopped()) {
            return Ok(false);
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(true)
}

pub(super) fn task_source(pids: &[Pid]) -> String {
    pids.iter().map(|pid| format!("/proc/{pid}/task/*/stat")).collect::<Vec<_>>().join(", ")
}
