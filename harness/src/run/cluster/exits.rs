//! Detects and records each [`UnexpectedExit`] of a node, and decides whether each was a
//! crash.
//!
//! Not every exit is a bug: a node may stop deliberately after a disk error, after its removal from the
//! cluster, or because its clock is skewed. So this module combines the exit status with the end of the log
//! and with the faults on the node.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use evidence::history::{Event, ExitIntent, NodeId, Resource};
use nemesis::cluster::{ClusterError, Processes};
use nix::sys::signal::Signal;
use parking_lot::MutexGuard;
use regex::Regex;
use sandbox::disk::FaultyDisk;
use sandbox::net::SandboxKind;
use sandbox::os::memory;
use sandbox::time::{NodeClock, Notice};
use systems::error::Result;

use super::RunningCluster;
use super::crash_report::Severity;
use super::errors::{Errors, LoggedEnd, is_crash_signal};
use super::machine::{NodeEnd, RunningNode};
use crate::os::periodic::Periodic;
use crate::run::history_writer::Recorder;

/// Time between two checks for nodes that ended by themselves.
pub(crate) const SUPERVISION_PERIOD: Duration = Duration::from_millis(50);
/// Time between the end of a node and its restart. This delay limits the restart rate of a node that ends as
/// soon as it starts.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// The ways in which a node says that it is no longer a member.
static REMOVAL: LazyLock<Regex> = LazyLock::new(|| {
    let ways = [
        r"\b(node|member|server|peer|replica|self)\b.{0,30}\b(removed|evicted|expelled)\W*$",
        r"(removed|evicted|expelled) from (\w+ ){0,2}(cluster|group|config|quorum|ensemble)",
        r"(not|no longer) (\w+ ){0,2}member\b",
        // etcd ends like this if it learns of its removal while it starts.
        r"\bserver is stopping\b",
    ];
    Regex::new(&format!("(?i){}", ways.join("|"))).expect("a test compiles the pattern")
});

/// The ways in which a program reports `EINTR`.
static INTERRUPTION: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i)interrupted system call|\bEINTR\b").expect("a test compiles the pattern")
});

const FROM_RELAY: &str = ", perhaps because of the relay (repeat the run with namespaces)";

/// The end of a node that was not killed by the harness.
#[derive(Clone, Debug)]
pub(crate) struct UnexpectedExit {
    /// The node that ended.
    pub node: NodeId,
    /// The exit status as text, such as `signal 9 (SIGKILL)`.
    pub status: String,
    /// Whether the node panicked or crashed.
    pub crash: bool,
    /// Whether it may only have rejected its configuration: it exited without a signal or a panic, at most
    /// with a fatal log message.
    may_be_refusal: bool,
    /// The message and the place with which the node ended; empty if its log shows none.
    pub cause: String,
    /// Why the node may have ended on purpose.
    pub intent: Option<ExitIntent>,
    /// Whether the disk of the node had just returned an error.
    pub after_disk_error: bool,
    /// The last lines that this process has logged.
    pub log: Vec<String>,
}

impl RunningCluster {
    /// Returns the nodes that ended by themselves since the last call. If a system normally runs under a
    /// service manager, this function also restarts ended nodes after a short delay.
    pub(crate) fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.reap();
        let due = self.states().restarts.extract_if(.., |_, at| *at <= Instant::now()).collect::<Vec<_>>();
        due.into_iter().for_each(|(node, _)| self.restart(node));
        std::mem::take(&mut self.states().unreported)
    }

    fn restart(&self, node: NodeId) {
        match self.clone().start(node) {
            // `Up` means that the nemesis has already restarted the node to heal a fault.
            Ok(_) | Err(ClusterError::Up(_)) => (),
            Err(error) => tracing::warn!(%node, %error, "failed to restart a node that had ended"),
        }
    }

    /// Like [`unexpected_exits`](Self::unexpected_exits), before the history is recorded. The unexpected
    /// exits are kept, so that the supervisor records them.
    pub(crate) fn exits_while_booting(&self) -> Vec<UnexpectedExit> {
        let exits = self.unexpected_exits();
        let kept =
            exits.iter().map(|exit| UnexpectedExit { intent: Some(ExitIntent::Booting), ..exit.clone() });
        self.states().boot_exits.extend(kept);
        exits
    }

    /// Records the exits and errors of the nodes after a failed boot. Nothing has shown that the description
    /// is correct, so a node that only refuses to start does not count as a crash.
    pub(crate) fn record_failed_boot(&self, recorder: Arc<Recorder>) -> Result<()> {
        self.exits_while_booting();
        // Measure while the other nodes still hold their resources.
        for node in self.node_ids() {
            drop(self.errors(node, false));
        }
        let exited = Vec::from_iter(self.states().boot_exits.iter().map(|exit| exit.node));
        self.record_shortages(&recorder, &exited);
        // Stop all nodes now. A later exit would be recorded like that of a node which had booted.
        self.states().restarts.clear();
        self.stop_all();
        for exit in &mut self.states().boot_exits {
            exit.crash &= !exit.may_be_refusal;
            exit.intent = None;
        }
        // A supervisor checks the nodes when it is dropped.
        self.supervise(recorder).map(drop)
    }

    /// Returns whether any node has ended or logged a panic during the boot.
    pub(crate) fn has_failed_while_booting(&self) -> bool {
        let has_panicked = |node| self.errors(node, true).has_unreported_panic();
        self.node_ids().into_iter().any(has_panicked) || !self.states().boot_exits.is_empty()
    }

    /// The nodes that have ended by themselves and stay down, so that no wait for them can succeed.
    pub(crate) fn exited(&self) -> BTreeSet<NodeId> {
        self.states().exited.clone()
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

    /// Returns whether a node has ended by itself, and if so, handles its end. The caller must then remove
    /// the machine.
    pub(super) fn has_ended(&self, node: NodeId, machine: &mut RunningNode) -> std::io::Result<bool> {
        let Some(end) = machine.try_wait()? else { return Ok(false) };
        self.shared.observer.down(node);
        self.ended_by_itself(node, end);
        Ok(true)
    }

    /// Handles a node that ended although the harness did not kill it. An exit at an armed failpoint belongs
    /// to its fault. So does an orderly end after SIGTERM. Any other end is recorded as an unexpected exit.
    pub(super) fn ended_by_itself(&self, node: NodeId, end: NodeEnd) {
        let _span = tracing::info_span!("node", %node).entered();
        let NodeEnd { status, in_background, was_stopped } = end;
        let system = self.system_of(node);
        let logged = self.errors(node, true).end(status.code() == Some(system.node.panic_status));
        let intent = self.intent(node, status, &logged);
        let may_abort = logged.after_disk_error && !system.node.handles_disk_errors;
        let is_reported = logged.report.as_ref().is_some_and(|(severity, _)| match severity {
            Severity::MemoryError | Severity::Survived => true,
            Severity::Panic | Severity::Signal => !may_abort,
            // Python exits with a status after an exception that nothing handled.
            Severity::Traceback if signal(status).is_some() => false,
            // Many programs log every exit as fatal, including a deliberate one.
            Severity::Fatal | Severity::Traceback => {
                intent.is_none()
                    && !(was_stopped && (status.success() || signal(status) == Some(Signal::SIGTERM)))
            }
        });
        let crash = is_reported || is_crash(status, system.node.panic_status, may_abort);
        // The tracer has seen the same signal end a process of the node. Report it only once, as the exit of
        // the node.
        if let Some(signal) = signal(status) {
            self.errors(node, true).forget_children(signal);
        }
        if was_stopped {
            self.states().terminated.insert(node, describe_status(status));
            if !crash {
                return;
            }
        } else if intent == Some(ExitIntent::Retry)
            || (system.node.restart && intent != Some(ExitIntent::Removed))
        {
            self.states().restarts.insert(node, Instant::now() + RESTART_DELAY);
        }
        let at_point = system.failpoints.as_ref().map(|points| points.exit_status);
        if at_point.is_some() && status.code() == at_point && self.states().armed.contains(&node) {
            self.states().at_failpoint.insert(node, describe_status(status));
            return;
        }
        if intent.is_none() && !may_abort && !was_stopped && !system.node.restart {
            self.states().exited.insert(node);
        }
        let mut status_seen = describe_status(status);
        if in_background {
            status_seen = format!(
                "an unknown status, while running in the background (its main process had ended with {status_seen})"
            );
        }
        let may_be_refusal = signal(status).is_none()
            && matches!(logged.report, None | Some((Severity::Fatal | Severity::Traceback, _)));
        let log = logged.log.clone();
        let cause = cause(status, logged);
        let may_be_ours = self.may_be_from_relay(&cause);
        if may_be_ours {
            status_seen += FROM_RELAY;
        }
        let lack = memory::lack().filter(|_| signal(status) == Some(Signal::SIGKILL));
        if let Some(reason) = &lack {
            status_seen += &format!(", {reason}");
            self.errors(node, true).refusals.insert(Resource::Memory, Instant::now());
        }
        let exit = UnexpectedExit {
            node,
            status: status_seen,
            crash: crash && !may_be_ours && lack.is_none(),
            may_be_refusal,
            intent,
            after_disk_error: may_abort,
            cause,
            log,
        };
        self.states().unreported.push(exit);
    }

    /// A signal can interrupt a call that waits for the relay, such as `bind`, which never happens on a real
    /// machine.
    fn may_be_from_relay(&self, cause: &str) -> bool {
        self.network().kind() == SandboxKind::Loopback && INTERRUPTION.is_match(cause)
    }

    /// Returns why a node may have ended on purpose.
    fn intent(&self, node: NodeId, status: ExitStatus, logged: &LoggedEnd) -> Option<ExitIntent> {
        let system = self.system_of(node);
        let is_orderly = signal(status).is_none() && status.code() != Some(system.node.panic_status);
        // The kernel sends SIGKILL when memory runs out.
        if logged.after_disk_error && signal(status) != Some(Signal::SIGKILL) {
            return Some(ExitIntent::DiskError);
        }
        // A node may announce a deliberate exit as fatal, but a fatal error about anything else is a crash.
        let is_about = |topic: &Regex| logged.report.as_ref().is_none_or(|(_, text)| topic.is_match(text));
        if is_orderly && self.states().removed.contains(&node) && is_about(&REMOVAL) {
            return Some(ExitIntent::Removed);
        }

        let compiled = |pattern| Regex::new(pattern).expect("descriptions are checked when they are read");
        if let Some(retry) = system.node.retry.as_deref().map(compiled)
            && is_orderly
            && logged.lines.iter().any(|line| retry.is_match(line))
            && is_about(&retry)
        {
            return Some(ExitIntent::Retry);
        }
        None
    }

    /// Starts a thread that records the errors of the nodes, and each node that ends by itself.
    pub(crate) fn supervise(&self, recorder: Arc<Recorder>) -> Result<Periodic> {
        let (cluster, mut stopped) = (self.clone(), Vec::new());
        let check = move |is_last| {
            if is_last {
                // The crash of a main process must not count as that of a child.
                cluster.reap();
            }
            let mut exits = std::mem::take(&mut cluster.states().boot_exits);
            exits.extend(cluster.unexpected_exits());
            let is_due = cluster.states().shortages.is_due();
            if is_due || !exits.is_empty() {
                cluster.record_shortages(&recorder, &Vec::from_iter(exits.iter().map(|exit| exit.node)));
            }
            for node in cluster.node_ids() {
                cluster.record_errors(node, &recorder, is_last);
            }
            for UnexpectedExit { node, status, crash, cause, intent, after_disk_error, log, .. } in exits {
                tracing::warn!(%node, status, "node died by itself");
                recorder.record(|time| Event::UnexpectedExit {
                    time,
                    node,
                    status,
                    crash,
                    cause,
                    intent,
                    log,
                });
                if after_disk_error {
                    stopped.push(node);
                }
            }
            let obstacle = cluster.states().obstacle_to_stepping.take();
            if let Some(text) = obstacle {
                recorder.record_and_stop(|time| Event::NotSteppable { time, text });
            }
            // Restart nodes that stopped deliberately, once their faults are healed. The heal of a disk fault
            // restarts only nodes that had stopped by then.
            let is_healed = |node: &mut NodeId| {
                !is_last && recorder.in_force().iter().all(|(_, nodes)| !nodes.contains(node))
            };
            for node in stopped.extract_if(.., is_healed) {
                cluster.restart(node);
            }
        };
        Periodic::start("supervisor", SUPERVISION_PERIOD, Box::new(check))
    }

    /// Records the errors that a node has logged since the previous call, and the crashes of its children.
    fn record_errors(&self, node: NodeId, recorder: &Recorder, is_last: bool) {
        let mut errors = self.errors(node, is_last);
        let children = errors.take_crashed_children(is_last);
        let lines = errors.take(is_last);
        drop(errors);
        if !children.is_empty() || lines.iter().any(|&(panic, _)| panic) {
            self.record_shortages(recorder, &[node]);
        }
        for text in children {
            recorder.record(|time| Event::ChildCrash { time, node, text });
        }
        for (panic, text) in lines {
            if panic && self.may_be_from_relay(&text) {
                // A part of the node has ended, so the run is neither valid nor a proof of a crash.
                let status = format!("a panic of one of its threads or processes{FROM_RELAY}");
                recorder.record(|time| Event::UnexpectedExit {
                    time,
                    node,
                    status,
                    crash: false,
                    cause: text,
                    intent: None,
                    log: Vec::new(),
                });
            } else {
                recorder.record(|time| Event::NodeError { time, node, panic, text });
            }
        }
    }

    /// Returns the errors of a node, after reading its logs to their end. See [`Errors::read`] for
    /// `has_ended`.
    pub(super) fn errors(&self, node: NodeId, has_ended: bool) -> MutexGuard<'_, Errors> {
        // A process logs its last message before it exits. So collect the exits first, and read the logs
        // afterwards.
        let signalled = self.signalled_processes(node);
        let mut errors = self.shared.errors[&node].lock();
        errors.read(has_ended, || self.shared.disks.get(&node).map_or(0, |disk| disk.counts().failed));
        for (program, signal) in signalled {
            errors.add_child(program, signal);
        }
        errors
    }

    /// Reads the notices of the node's tracer, if it has one. Returns the names of the processes that a
    /// signal has ended.
    pub(super) fn signalled_processes(&self, node: NodeId) -> Vec<(String, Signal)> {
        let mut signalled = Vec::new();
        for notice in self.shared.clocks.get(&node).into_iter().flat_map(NodeClock::notices) {
            match notice {
                Notice::Signalled { program, signal } => {
                    signalled.extend(Signal::try_from(signal).map(|signal| (program, signal)));
                }
                Notice::TracerFailed(error) => {
                    self.shared
                        .tracer_failure
                        .send_replace(Some(format!("failed to trace the clocks of {node}: {error}")));
                }
                Notice::NotSteppable(reason) => self.states().obstacle_to_stepping = Some(reason),
            }
        }
        signalled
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

/// The signal that ended a process, or the program below a start script: a shell then exits with 128 plus its
/// number.
fn signal(status: ExitStatus) -> Option<Signal> {
    let number = status.signal().or(status.code().map(|code| code - 128))?;
    Signal::try_from(number).ok()
}

/// Returns the message and the place with which a node ended. A signal other than SIGABRT comes without
/// warning, so earlier log lines do not explain it, unless they report that signal.
fn cause(status: ExitStatus, logged: LoggedEnd) -> String {
    let is_announced = signal(status).is_none_or(|signal| signal == Signal::SIGABRT);
    match logged.report {
        Some((Severity::MemoryError | Severity::Signal, text)) => text,
        _ if !is_announced => String::new(),
        Some((_, text)) => text,
        None => logged.last_message.unwrap_or_default(),
    }
}

/// Returns `true` if the node panicked, or if a signal that indicates a crash ended the node. A node that
/// panics exits with `panic_status`. SIGKILL does not indicate a crash: if the harness did not send this
/// signal, it usually comes from the kernel's out-of-memory killer. Any other exit status means that the node
/// itself reported an error, such as an invalid configuration. With `may_abort`, a panic or an abort is a
/// deliberate stop.
fn is_crash(status: ExitStatus, panic_status: i32, may_abort: bool) -> bool {
    (status.code() == Some(panic_status) && !may_abort)
        || signal(status).is_some_and(|signal| is_crash_signal(signal, may_abort))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_removal_explains_the_exit_of_a_node() {
        for text in [
            "the member has been permanently removed from the cluster",
            "FATAL: node 3 was removed",
            "no longer a member",
        ] {
            assert!(REMOVAL.is_match(text), "{text}");
        }
        for text in
            ["failed to remove a segment", "the table of members is corrupt", "a committed entry was removed"]
        {
            assert!(!REMOVAL.is_match(text), "{text}");
        }
    }

    #[test]
    fn only_panics_and_crash_signals_are_crashes() {
        let ends = |shell: &str| {
            std::process::Command::new("sh").args(["-c", shell]).status().expect("a shell exists")
        };
        let aborted = ends("kill -ABRT $$");
        assert_eq!(describe_status(aborted), "signal 6 (SIGABRT)");
        assert!(is_crash(aborted, 101, false));
        assert!(!is_crash(aborted, 101, true) && is_crash(ends("kill -SEGV $$"), 101, true));
        assert!(is_crash(ends("exit 139"), 101, true));
        assert!(is_crash(ends("exit 101"), 101, false));
        assert!(!is_crash(ends("exit 74"), 101, false));
        assert!(!is_crash(ends("kill -KILL $$"), 101, false));
    }
}
