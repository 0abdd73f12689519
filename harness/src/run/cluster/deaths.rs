//! Detects nodes that end by themselves, reports them, and decides whether the end was a crash.

use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

use checkers::history::{Event, NodeId};
use nemesis::cluster::{ClusterError, Processes};
use nemesis::disk::FaultyDisk;
use nix::sys::signal::Signal;
use parking_lot::MutexGuard;
use regex::Regex;

use super::RunningCluster;
use super::errors::Errors;
use super::machine::{NodeEnd, RunningNode};
use crate::error::Result;
use crate::os::logs;
use crate::os::periodic::Periodic;
use crate::run::recorder::Recorder;

/// Time between two checks for nodes that ended by themselves.
const SUPERVISION_PERIOD: Duration = Duration::from_millis(50);
/// Time between the end of a node and its restart. This delay limits the restart rate of a node that ends as soon as it
/// starts.
const RESTART_DELAY: Duration = Duration::from_millis(500);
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

impl RunningCluster {
    /// Returns the nodes that ended by themselves since the last call. If a system normally runs under a service
    /// manager, this function also restarts ended nodes after a short delay.
    pub fn deaths(&self) -> Vec<Death> {
        self.reap();
        let due = self.states().restarts.extract_if(.., |_, at| *at <= Instant::now()).collect::<Vec<_>>();
        due.into_iter().for_each(|(node, _)| self.restart(node));
        let deaths = std::mem::take(&mut self.states().unreported);
        let report = |(death, path, bytes): (Death, PathBuf, u64)| {
            let unreadable = |error| vec![format!("failed to read {}: {error}", path.display())];
            Death { log: logs::last_lines(&path, bytes, LOG_LINES).unwrap_or_else(unreadable), ..death }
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
        self.states().boot_crashes.extend(deaths.iter().filter(|death| death.crash).cloned());
        deaths
    }

    /// Detects nodes that ended by themselves.
    pub(super) fn reap(&self) {
        self.shared.machines.lock().retain(|&node, machine| {
            let has_ended = self.has_ended(node, machine);
            !has_ended
                .inspect_err(|error| tracing::warn!(%node, %error, "failed to check the processes of a node"))
                .unwrap_or(false)
        });
    }

    /// Returns whether a node has ended by itself, and if so, handles its end. The caller must then remove the machine.
    pub(super) fn has_ended(&self, node: NodeId, machine: &mut RunningNode) -> std::io::Result<bool> {
        let Some(end) = machine.try_wait()? else { return Ok(false) };
        self.shared.observer.down(node);
        self.ended_by_itself(node, end);
        Ok(true)
    }

    /// Handles a node that ended although the harness did not kill it. An exit at an armed failpoint belongs to its fault.
    /// Any other end is recorded as a death, unless the node was removed from the cluster or asks for a retry.
    pub(super) fn ended_by_itself(&self, node: NodeId, end: NodeEnd) {
        let NodeEnd { status, in_background, was_stopped } = end;
        let (facts, may_abort) = (self.shared.system.facts(), self.errors(node).end());
        let crash = is_crash(status, facts.panic_status, may_abort);
        if was_stopped {
            self.states().terminated.insert(node, describe_status(status));
        }
        let is_orderly = status.code().is_some_and(|code| code != facts.panic_status);
        if (was_stopped && !crash) || (is_orderly && self.states().removed.contains(&node)) {
            return;
        }
        let at_point = facts.failpoints.map(|points| points.exit_status);
        let retries = is_orderly && self.asks_for_retry(node) == Some(true);
        if (facts.restarts || retries) && !was_stopped {
            self.states().restarts.insert(node, Instant::now() + RESTART_DELAY / self.shared.plan.speed());
        }
        if at_point.is_some() && status.code() == at_point && self.states().armed.contains(&node) {
            self.states().at_failpoint.insert(node, describe_status(status));
        } else if !retries {
            let status_seen = match in_background {
                false => describe_status(status),
                true => format!(
                    "an unknown status, while running in the background (its main process had ended with {})",
                    describe_status(status)
                ),
            };
            let death =
                Death { node, status: status_seen, crash, after_disk_error: may_abort, log: Vec::new() };
            // Read the log later: the caller holds the lock on the processes, and the nemesis also needs this lock.
            let (path, bytes) = self.log(node);
            self.states().unreported.push((death, path, bytes));
        }
    }

    /// Whether the last line of a node's log matches `node.retry`; `None` without that field or without a log.
    fn asks_for_retry(&self, node: NodeId) -> Option<bool> {
        let pattern = self.shared.system.facts().described?.description.node.retry.as_deref()?;
        let (path, bytes) = self.log(node);
        Some(Regex::new(pattern).ok()?.is_match(&logs::last_lines(&path, bytes, 1).ok()?.pop()?))
    }

    /// Starts a thread that records the errors of the nodes, and each node that ends by itself.
    pub(crate) fn supervise(&self, recorder: Arc<Recorder>) -> Result<Periodic> {
        let (cluster, mut stopped) = (self.clone(), Vec::new());
        let check = move |is_last| {
            for node in cluster.node_ids() {
                let lines = cluster.errors(node).take(is_last);
                for (panic, text) in lines {
                    recorder.record(|time| Event::NodeError { time, node, panic, text });
                }
            }
            let earlier = std::mem::take(&mut cluster.states().boot_crashes);
            for Death { node, status, crash, after_disk_error, log } in
                earlier.into_iter().chain(cluster.deaths())
            {
                tracing::warn!(%node, status, "node died by itself");
                recorder.record(|time| Event::Death {
                    time,
                    node,
                    status,
                    crash,
                    cause: String::new(),
                    intent: None,
                    log,
                });
                stopped.extend(after_disk_error.then_some(node));
            }
            // The heal of a disk fault starts only the nodes that have stopped by then.
            let is_healed = |node: &mut NodeId| {
                !is_last && recorder.in_force().iter().all(|(_, nodes)| !nodes.contains(node))
            };
            stopped.extract_if(.., is_healed).for_each(|node| cluster.restart(node));
        };
        Periodic::start("supervisor", SUPERVISION_PERIOD, Box::new(check))
    }

    /// Returns the errors of a node, after reading its logs to their end.
    pub(super) fn errors(&self, node: NodeId) -> MutexGuard<'_, Errors> {
        let mut errors = self.shared.errors[&node].lock();
        errors.read(|| self.shared.disks.get(&node).map_or(0, |disk| disk.counts().failed));
        errors
    }

    /// The path and the length of the log in which the cause of a node's death is expected: the one that was written last.
    fn log(&self, node: NodeId) -> (PathBuf, u64) {
        let logs = [self.spec(node).stdout(), self.spec(node).stderr()].into_iter();
        let written =
            logs.filter_map(|path| Some((std::fs::metadata(&path).ok().filter(|log| log.len() > 0)?, path)));
        let last = written.max_by_key(|(log, _)| log.modified().ok());
        last.map_or((self.spec(node).stderr(), 0), |(log, path)| (path, log.len()))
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
