//! Releases the nodes of a frozen run, so that a debugger can attach: a thread can have only one tracer.
//!
//! A released node can be read, but cannot run on. Its seccomp filter still refers its waits to a tracer, and
//! without one they fail with ENOSYS. So each thread is left stopped.

use std::time::{Duration, Instant};

use nix::sys::ptrace;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::HARNESS;
use super::idle::ThreadTable;
use crate::os::proc;
use crate::time::probe;
use crate::time::skew::unhooked::name;

/// The real time that threads get to stop. One that waits for a frozen disk never does, and stays traced.
const STOP_MAX: Duration = Duration::from_secs(5);
/// This many processes fit into one answer of the stepper.
const LISTED_MAX: usize = 24;

/// A process of a node, as a debugger outside the sandbox sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostProcess {
    /// Its pid outside the run's pid namespace.
    pub pid: i32,
    /// The name of its program, in backquotes.
    pub name: String,
    /// Whether the stepper has let go of all its threads. Otherwise, no debugger can attach.
    pub is_released: bool,
}

/// Stops the threads of all nodes, detaches from them, and removes them from the table. Their processes stay
/// in it, so that they are killed in the end.
pub(super) fn release_nodes(table: &mut ThreadTable) {
    let mut traced = Vec::new();
    for (&id, thread) in &table.threads {
        if table.machine_of(id) == HARNESS {
            continue;
        }
        // With a signal of its own, no thread executes another instruction after its release.
        // SAFETY: the call takes only integers.
        unsafe { libc::syscall(libc::SYS_tgkill, thread.process.as_raw(), id.as_raw(), libc::SIGSTOP) };
        // A paused node does not react to that signal. Both calls fail only if the thread has ended.
        let _ = ptrace::interrupt(id);
        traced.push(id);
    }
    let began = Instant::now();
    while !traced.is_empty() && began.elapsed() < STOP_MAX {
        std::thread::sleep(Duration::from_millis(1));
        // Detaching fails until the thread has stopped. If it has stopped to receive the signal, the tracer
        // must pass that on.
        for id in traced.extract_if(.., |id| ptrace::detach(*id, nix::sys::signal::SIGSTOP).is_ok()) {
            table.threads.remove(&id);
            table.pollers.forget(id);
        }
    }
}

/// Lists the processes of a node.
pub(super) fn processes(table: &ThreadTable, machine: usize) -> Vec<HostProcess> {
    let is_traced = |pid: Pid| table.threads.values().any(|thread| thread.process == pid);
    let mut processes = Vec::new();
    for (&pid, process) in &table.processes {
        if process.machine == machine && !is_clock_probe(pid) && processes.len() < LISTED_MAX {
            processes.push(HostProcess { pid: pid.as_raw(), name: name(pid), is_released: !is_traced(pid) });
        }
    }
    processes
}

/// The probe shares the clocks of a node, but belongs to the harness.
fn is_clock_probe(pid: Pid) -> bool {
    let arguments = proc::text(pid, "cmdline").ok().flatten().unwrap_or_default();
    arguments.split('\0').next() == Some(probe::ARGUMENT)
}
