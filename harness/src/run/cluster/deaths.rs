//! Detects nodes that end by themselves, reports them, and decides whether the end was a crash.

use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use checkers::history::NodeId;
use nemesis::cluster::{ClusterError, Processes};
use nemesis::disk::FaultyDisk;
use nix::sys::signal::Signal;
use systems::Observe;

use super::errors::Errors;
use super::machine::End;
use super::{Cluster, Process};
use crate::error::{Error, Result};
use crate::os::logs;
use crate::run::recorder::Recorder;

/// Time between two checks for nodes that ended by themselves.
const SUPERVISION_PERIOD: Duration = Duration::from_millis(50);
/// Number of log lines that the report of a death contains. The reason often precedes a stack trace.
const LOG_LINES: usize = 30;

/// The end of a node that was not killed by the harness.
#[derive(Clone, Debug)]
pub struct Death {
    /// The node that ended.
    pub node: NodeId,
    /// The exit status as text, such as `signal 9 (SIGKILL)`.
    pub status: String,
    /// Whether the node panicked or crashed.
    pub crash: bool,
    /// Whether the disk of the node had just returned an error.
    pub after_disk_error: bool,
    /// The last lines of the node's log.
    pub log: Vec<String>,
}

/// A death that was detected but not reported yet. The log of the node has not been read.
pub(super) struct UnreportedDeath {
    death: Death,
    /// The length of the log when the death was detected, in bytes. The restarted node appends to the same log.
    log_bytes: u64,
}

impl Cluster {
    /// Returns the nodes that ended by themselves since the last call. If a system normally runs under a service
    /// manager, this function also restarts ended nodes after a short delay.
    pub fn deaths(&self) -> Vec<Death> {
        self.reap();
        self.shared.restarts.due().into_iter().for_each(|node| self.restart(node));
        let deaths = std::mem::take(&mut *self.unreported());
        let report = |UnreportedDeath { death, log_bytes }| Death {
            log: self.last_lines(death.node, log_bytes),
            ..death
        };
        deaths.into_iter().map(report).collect()
    }

    fn restart(&self, node: NodeId) {
        match self.clone().start(node) {
            // `Up` means that the nemesis has already restarted the node to heal a fault.
            Ok(_) | Err(ClusterError::Up(_)) => (),
            Err(error) => tracing::warn!(%node, %error, "failed to restart a node that had ended"),
        }
    }

    /// Like [`deaths`](Self::deaths), before the history is recorded. A node may exit while it waits for the others, but a crash
    /// is kept, so that the supervisor records it.
    pub fn deaths_while_booting(&self) -> Vec<Death> {
        let deaths = self.deaths();
        self.boot_crashes().extend(deaths.iter().filter(|death| death.crash).cloned());
        deaths
    }

    fn boot_crashes(&self) -> MutexGuard<'_, Vec<Death>> {
        self.shared.boot_crashes.lock().expect("no thread panics while holding this lock")
    }

    /// Detects nodes that ended by themselves.
    pub(super) fn reap(&self) {
        for (&node, process) in self.processes().iter_mut() {
            let Process::Up(machine) = process else { continue };
            match machine.try_wait() {
                Ok(None) => (),
                Ok(Some(end)) => {
                    *process = Process::Down;
                    self.shared.observer.down(node);
                    self.ended_by_itself(node, end);
                }
                Err(error) => tracing::warn!(%node, %error, "failed to check the processes of a node"),
            }
        }
    }

    /// Handles a node that ended although the harness did not kill it. If the node exited at an armed failpoint, the
    /// fault that armed the failpoint gets the exit status. Otherwise, the death is recorded in the history, unless the
    /// node ended because it was removed from the cluster.
    pub(super) fn ended_by_itself(&self, node: NodeId, end: End) {
        let End { status, in_background } = end;
        let may_abort = self.errors(node).end();
        if self.exited_because_removed(node, status) {
            return;
        }
        let at_point = self.shared.system.facts().failpoints.map(|points| points.exit_status);
        if self.shared.system.facts().restarts {
            self.shared.restarts.ended(node);
        }
        if !self.shared.armed_failpoints.explains(node, status, at_point) {
            let status_seen = match in_background {
                false => describe_status(status),
                true => format!(
                    "an unknown status, while running in the background (its main process had ended with {})",
                    describe_status(status)
                ),
            };
            let death = Death {
                node,
                status: status_seen,
                crash: is_crash(status, self.shared.system.facts().panic_status, may_abort),
                after_disk_error: may_abort,
                log: Vec::new(),
            };
            // Read the log later: the caller holds the lock on the processes, and the nemesis also needs this lock.
            let log_bytes = std::fs::metadata(self.log_path(node)).map_or(0, |log| log.len());
            self.unreported().push(UnreportedDeath { death, log_bytes });
        }
    }

    /// Starts a thread that records the errors of the nodes, and each node that ends by itself. The thread runs until the returned guard is dropped.
    pub fn supervise(&self, recorder: Arc<Recorder>) -> Result<Supervisor> {
        let end = Arc::new(AtomicBool::new(false));
        let thread = thread::Builder::new().name("supervisor".into()).spawn({
            let (cluster, end) = (self.clone(), Arc::clone(&end));
            move || {
                let mut stopped = Vec::new();
                loop {
                    // Load the stop flag first, so that the thread checks the nodes once more after the request to
                    // stop.
                    let last = end.load(Ordering::Relaxed);
                    for node in cluster.node_ids() {
                        let lines = cluster.errors(node).take(last);
                        lines.into_iter().for_each(|(panic, text)| recorder.node_error(node, panic, text));
                    }
                    let earlier = std::mem::take(&mut *cluster.boot_crashes());
                    for death in earlier.into_iter().chain(cluster.deaths()) {
                        tracing::warn!(node = %death.node, status = death.status, "node died by itself");
                        recorder.death(death.node, &death.status, death.crash, &death.log);
                        stopped.extend(death.after_disk_error.then_some(death.node));
                    }
                    if last {
                        return;
                    }
                    // The heal of a disk fault starts only the nodes that have stopped by then.
                    let is_healed = |node: &mut NodeId| {
                        recorder.in_force().iter().all(|(_, nodes)| !nodes.contains(node))
                    };
                    stopped.extract_if(.., is_healed).for_each(|node| cluster.restart(node));
                    thread::sleep(SUPERVISION_PERIOD);
                }
            }
        });
        let thread =
            thread.map_err(|error| Error::harness(format!("failed to start the supervisor: {error}")))?;
        Ok(Supervisor { end, thread: Some(thread) })
    }

    /// Returns the errors of a node, after reading its logs to their end.
    pub(super) fn errors(&self, node: NodeId) -> MutexGuard<'_, Errors> {
        let mut errors = self.shared.errors[&node].lock().expect("no thread panics while holding this lock");
        errors.read(|| self.shared.disks.get(&node).map_or(0, |disk| disk.counts().failed));
        errors
    }

    /// Returns the last lines of the node's log. Ignores text after the first `log_bytes` bytes.
    fn last_lines(&self, node: NodeId, log_bytes: u64) -> Vec<String> {
        let path = self.log_path(node);
        logs::last_lines(&path, log_bytes, LOG_LINES)
            .unwrap_or_else(|error| vec![format!("failed to read {}: {error}", path.display())])
    }

    /// The path of the log in which the cause of a node's death is expected.
    fn log_path(&self, node: NodeId) -> PathBuf {
        let spec = &self.shared.specs[&node];
        match self.shared.system.observe(spec) {
            Observe::Trace(_) => spec.stderr(),
            Observe::Log { log, .. } => log,
        }
    }

    fn unreported(&self) -> MutexGuard<'_, Vec<UnreportedDeath>> {
        self.shared.unreported.lock().expect("no thread panics while holding this lock")
    }
}

/// Detects and records deaths of nodes until this value is dropped.
pub struct Supervisor {
    end: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.end.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The supervisor thread panics only if a lock is poisoned, that is, after another thread panicked.
            let _ = thread.join();
        }
    }
}

/// The exit status as text, such as `signal 9 (SIGKILL)`.
pub(super) fn describe_status(status: ExitStatus) -> String {
    match status.signal() {
        Some(number) => match Signal::try_from(number) {
            Ok(signal) => format!("signal {number} ({signal})"),
            Err(_) => format!("signal {number}"),
        },
        None => {
            format!("exit status {}", status.code().expect("a process ends by a signal or with a status"))
        }
    }
}

/// Returns `true` if the node panicked, or if a signal that indicates a crash ended the node. A node that panics exits
/// with `panic_status`. SIGKILL does not indicate a crash: if the harness did not send this signal, it usually comes
/// from the kernel's out-of-memory killer. Any other exit status means that the node itself reported an error, such as
/// an invalid configuration. With `may_abort`, a panic or an abort is a deliberate stop.
fn is_crash(status: ExitStatus, panic_status: i32, may_abort: bool) -> bool {
    const CRASH_SIGNALS: [Signal; 5] =
        [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGILL, Signal::SIGFPE, Signal::SIGTRAP];
    let is_ended_by = |signal: Signal| status.signal() == Some(signal as i32);
    let is_aborted = status.code() == Some(panic_status) || is_ended_by(Signal::SIGABRT);
    (is_aborted && !may_abort) || CRASH_SIGNALS.into_iter().any(is_ended_by)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_panics_and_crash_signals_are_crashes() {
        let ends = |shell: &str| {
            std::process::Command::new("sh").args(["-c", shell]).status().expect("a shell exists")
        };
        let aborted = ends("kill -ABRT $$");
        assert_eq!(describe_status(aborted), "signal 6 (SIGABRT)");
        assert!(is_crash(aborted, 101, false));
        assert!(!is_crash(aborted, 101, true) && is_crash(ends("kill -SEGV $$"), 101, true));
        assert!(is_crash(ends("exit 101"), 101, false));
        assert!(!is_crash(ends("exit 74"), 101, false));
        assert!(!is_crash(ends("kill -KILL $$"), 101, false));
    }
}
