//! Pauses nodes with SIGSTOP and resumes them with SIGCONT.
//!
//! A paused node keeps its memory and its sockets. So when a leader is resumed, it still considers itself the leader.
//! Until the socket buffers are full, the kernel continues to acknowledge messages to the paused node. So the paused
//! node seems slow and not dead to the other nodes.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use checkers::history::{NodeId, Receipt};
use nix::unistd::Pid;

use super::process::{all_running, heal_each, running, stat_source};
use super::proof::Proof;
use super::{Fault, FaultError, InjectionParams, Model, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, Paused};
use crate::os::proc::{self, Identity, Stat};
use crate::target::Target;

/// Pauses the targets. The heal resumes them.
pub(super) struct Pause;

const TARGETS: &[Target] = &[Target::Leader, Target::One, Target::Minority, Target::Majority];

/// The time limit within which a signal must take effect. This time limit is long, because on a busy machine the kernel
/// may schedule a thread late.
const SIGNAL_EFFECT_MAX: Duration = Duration::from_millis(500);

impl Fault for Pause {
    fn name(&self) -> &'static str {
        "pause"
    }

    fn about(&self) -> &'static str {
        "pause the target nodes with SIGSTOP, then resume them with SIGCONT"
    }

    fn needs(&self) -> Needs {
        Needs::Processes
    }

    fn targets(&self) -> &'static [Target] {
        TARGETS
    }

    fn model(&self, _: &[NodeId], _: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::Pause)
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
                proof.note("processes", Some(node), "down");
                continue;
            };
            if stat.is_stopped() && stays_stopped(cluster, node)? {
                proof.note(stat_source(pid), Some(node), "already paused");
                continue;
            }
            let identity = Identity { pid, start_ticks: stat.start_ticks };
            active.paused.insert(node, Paused { identity, cpu_ticks: cpu_ticks(cluster, node)? });
            // SIGSTOP is sent repeatedly until all processes are stopped, because the first signal may miss a process
            // that is just being started.
            let all = eventually(|| {
                cluster.processes().pause(node)?;
                stays_stopped(cluster, node)
            })?;
            let (pids, threads) = threads(cluster, node)?;
            let stopped = threads.iter().filter(|thread| thread.is_stopped()).count();
            // A thread that waits for a slow disk stops only when its system call returns, but cannot run before.
            let waiting = threads.iter().filter(|thread| thread.state == 'D').count();
            let is_held = stopped > 0 && waiting > 0 && stopped + waiting == threads.len();
            let others = if is_held { ", the others wait for the disk" } else { "" };
            let seen = format!("{stopped} of {} threads in state T{others}", threads.len());
            proof.require(all || is_held, task_source(&pids), Some(node), seen);
            active.paused.insert(node, Paused { identity, cpu_ticks: cpu_ticks(cluster, node)? });
        }
        Ok(if active.paused.is_empty() { proof.skipped() } else { proof.receipt() })
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        heal_each(&mut active.paused, &others.paused, "stays paused", &mut proof, |node, paused, proof| {
            resume_held(cluster, node, paused, proof)
        })?;
        Ok(proof.receipt())
    }
}

/// Verifies that the node has been paused since the injection, and then resumes it.
fn resume_held(
    cluster: &mut dyn Cluster,
    node: NodeId,
    paused: Paused,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let Some((pid, stat)) = running(cluster, node)? else {
        proof.note("processes", Some(node), "down; nothing to resume");
        return Ok(());
    };
    if (Identity { pid, start_ticks: stat.start_ticks }) == paused.identity {
        // The process state `T` does not show for how long the node has been stopped. But the CPU time shows whether
        // the node has run since the injection.
        let ran = cpu_ticks(cluster, node)?.saturating_sub(paused.cpu_ticks);
        let seen = format!("state {}, {ran} ticks of CPU time while paused", stat.state);
        let was_paused = stat.is_stopped() && ran == 0;
        proof.require(was_paused, stat_source(pid), Some(node), seen);
    } else {
        proof.note("processes", Some(node), "was restarted and has a new process");
    }
    resume(cluster, node, proof)
}

/// Sends SIGCONT to all processes of a node, and verifies that each of their threads has resumed.
pub(super) fn resume(cluster: &mut dyn Cluster, node: NodeId, proof: &mut Proof) -> Result<(), FaultError> {
    cluster.processes().resume(node)?;
    let (mut pids, mut after) = (Vec::new(), Vec::new());
    // A traced thread stops briefly at each wait, so a busy node may have some stopped thread at every instant.
    let (mut resumed, mut stopped) = (BTreeSet::new(), 0);
    let all = eventually(|| {
        (pids, after) = threads(cluster, node)?;
        resumed.extend(after.iter().filter(|thread| !thread.is_stopped()).map(|thread| thread.id));
        stopped = after.iter().filter(|thread| !resumed.contains(&thread.id)).count();
        Ok(!after.is_empty() && stopped == 0)
    })?;
    let seen = format!("{stopped} of {} threads in state T after SIGCONT", after.len());
    proof.require(all, task_source(&pids), Some(node), seen);
    Ok(())
}

/// The total CPU time of all processes of the node, in clock ticks.
fn cpu_ticks(cluster: &mut dyn Cluster, node: NodeId) -> Result<u64, FaultError> {
    Ok(all_running(cluster, node)?.iter().map(|(_, stat)| stat.cpu_ticks).sum())
}

/// All processes of the node, and the state of all their threads.
fn threads(cluster: &mut dyn Cluster, node: NodeId) -> Result<(Vec<Pid>, Vec<Stat>), FaultError> {
    let pids = cluster.processes().pids(node)?;
    let threads = pids.iter().map(|&pid| proc::threads(pid)).collect::<std::io::Result<Vec<_>>>();
    let threads = threads.map_err(|source| FaultError::Proc { node, source })?;
    Ok((pids, threads.concat()))
}

/// Calls `holds` repeatedly until it returns true, but at most for [`SIGNAL_EFFECT_MAX`]. Returns the last result.
fn eventually(mut holds: impl FnMut() -> Result<bool, FaultError>) -> Result<bool, FaultError> {
    let deadline = Instant::now() + SIGNAL_EFFECT_MAX;
    loop {
        let answer = holds()?;
        if answer || Instant::now() >= deadline {
            return Ok(answer);
        }
        thread::sleep(Duration::from_millis(1));
    }
}

fn are_stopped(threads: &[Stat]) -> bool {
    !threads.is_empty() && threads.iter().all(|thread| thread.is_stopped())
}

/// Whether all threads are stopped in three successive checks. A single check is not enough: if the waits of a process
/// are traced, its threads are also stopped for some microseconds at each wait.
fn stays_stopped(cluster: &mut dyn Cluster, node: NodeId) -> Result<bool, FaultError> {
    for _ in 0..3 {
        if !are_stopped(&threads(cluster, node)?.1) {
            return Ok(false);
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(true)
}

fn task_source(pids: &[Pid]) -> String {
    pids.iter().map(|pid| format!("/proc/{pid}/task/*/stat")).collect::<Vec<_>>().join(", ")
}
