//! Decides whether the end of a node is an [`UnexpectedExit`], whether it is a crash, and whether the node is
//! restarted. The [supervisor](super::supervisor) records and restarts.
//!
//! Not every exit is a bug: a node may stop deliberately after a disk error, after its removal from the
//! cluster, or because its clock is skewed. So this module combines the exit status with the end of the log
//! and with the faults on the node.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use evidence::history::{ExitIntent, NodeId, Resource};
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use regex::Regex;
use sandbox::net::SandboxKind;
use sandbox::os::memory;

use super::crash_report::Severity;
use super::error_logs::ErrorLogs;
use super::errors::{LoggedEnd, is_crash_signal};
use crate::run::cluster::faults::removals::Removals;
use crate::run::cluster::nodes::machine::NodeEnd;
use crate::run::cluster::nodes::specs::NodeSpecs;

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

/// The ways in which a program reports the errors of a faulty disk, `EIO` and `ENOSPC`.
static DISK_ERROR: LazyLock<Regex> = LazyLock::new(|| {
    let ways = r"input/output error|i/?o ?(error|exception)|no space left|\b(EIO|ENOSPC|OSError)\b|(os error|errno|code:) (5|28)\b|\bf(data)?sync\b|\bdisk\b";
    Regex::new(&format!("(?i){ways}")).expect("a test compiles the pattern")
});

/// The ways in which a runtime reports a mistake in the program itself.
static MISTAKE: LazyLock<Regex> = LazyLock::new(|| {
    let ways = [
        r"\b(Attribute|Type|Name|Key|Index|Value|UnboundLocal|ZeroDivision|Recursion|Reference|Range)Error\b",
        r"\b(NullPointer|\w*IndexOutOfBounds|ClassCast|ConcurrentModification)Exception\b",
        r"runtime error:|on a `None` value|index out of bounds|attempt to \w+ with overflow",
    ];
    Regex::new(&ways.join("|")).expect("a test compiles the pattern")
});

/// The ways in which a program reports `EINTR`.
static INTERRUPTION: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i)interrupted system call|\bEINTR\b").expect("a test compiles the pattern")
});

pub(crate) const FROM_RELAY: &str = ", perhaps because of the relay (repeat the run with namespaces)";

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
    pub may_be_refusal: bool,
    /// The message and the place with which the node ended; empty if its log shows none.
    pub cause: String,
    /// Why the node may have ended on purpose.
    pub intent: Option<ExitIntent>,
    /// Whether the disk of the node had just returned an error.
    pub after_disk_error: bool,
    /// The last lines that this process has logged.
    pub log: Vec<String>,
}

/// The ends of nodes that the harness has not killed.
pub(crate) struct Exits {
    specs: Arc<NodeSpecs>,
    errors: Arc<ErrorLogs>,
    removals: Arc<Removals>,
    sandbox: SandboxKind,
    state: Mutex<ExitState>,
}

#[derive(Default)]
struct ExitState {
    /// The unexpected exits that the supervisor has not taken yet.
    unreported: Vec<UnexpectedExit>,
    /// The nodes that will be restarted as by a service manager, each with the time of its restart.
    restarts: BTreeMap<NodeId, Instant>,
    /// The nodes that have ended by themselves, and that no service manager restarts.
    exited: BTreeSet<NodeId>,
    /// The nodes that have ended after SIGTERM, each with its exit status.
    terminated: BTreeMap<NodeId, String>,
    /// The nodes with armed failpoints.
    armed: BTreeSet<NodeId>,
    /// The nodes that exited at a failpoint, each with its exit status.
    at_failpoint: BTreeMap<NodeId, String>,
}

impl Exits {
    pub(crate) fn new(
        specs: &Arc<NodeSpecs>,
        errors: &Arc<ErrorLogs>,
        removals: &Arc<Removals>,
        sandbox: SandboxKind,
    ) -> Self {
        Self {
            specs: Arc::clone(specs),
            errors: Arc::clone(errors),
            removals: Arc::clone(removals),
            sandbox,
            state: Mutex::default(),
        }
    }

    /// Handles a node that ended although the harness did not kill it. An exit at an armed failpoint belongs
    /// to its fault. So does an orderly end after SIGTERM. Any other end is recorded as an unexpected exit.
    pub(crate) fn ended_by_itself(&self, node: NodeId, end: NodeEnd) {
        let _span = tracing::info_span!("node", %node).entered();
        let NodeEnd { status, was_stopped, .. } = end;
        let system = self.specs.system_of(node);
        let logged = self.errors.read(node, true).end(status.code() == Some(system.node.panic_status));
        let intent = self.intent(node, status, &logged);
        let may_abort = logged.after_disk_error && !system.node.handles_disk_errors;
        let crash = reports_crash(&logged, end, intent, may_abort)
            || is_crash(status, system.node.panic_status, may_abort);
        // An exit after a disk error is no crash, because the node may stop. But the error excuses only an
        // exit that it explains.
        let intent = intent.filter(|&intent| intent != ExitIntent::DiskError || !shows_other_cause(&logged));
        // The tracer has seen the same signal end a process of the node. Report it only once, as the exit of
        // the node.
        if let Some(signal) = signal(status) {
            self.errors.read(node, true).forget_children(signal);
        }
        if intent == Some(ExitIntent::Removed) && !was_stopped {
            self.removals.note_exit(node);
        }
        if was_stopped {
            self.state.lock().terminated.insert(node, describe_status(status));
            if !crash {
                return;
            }
        } else if intent == Some(ExitIntent::Retry)
            || (system.node.restart && intent != Some(ExitIntent::Removed))
        {
            self.state.lock().restarts.insert(node, Instant::now() + RESTART_DELAY);
        }
        let at_point = system.failpoints.as_ref().map(|points| points.exit_status);
        if at_point.is_some() && status.code() == at_point && self.state.lock().armed.contains(&node) {
            self.state.lock().at_failpoint.insert(node, describe_status(status));
            return;
        }
        if intent.is_none() && !may_abort && !was_stopped && !system.node.restart {
            self.state.lock().exited.insert(node);
        }

        let may_be_refusal = signal(status).is_none()
            && matches!(logged.report, None | Some((Severity::Fatal | Severity::Traceback, _)));
        let mut exit = UnexpectedExit {
            node,
            status: describe_end(end),
            crash,
            may_be_refusal,
            intent,
            after_disk_error: may_abort,
            log: logged.log.clone(),
            cause: cause(status, logged),
        };
        self.excuse_outside_causes(&mut exit, status);
        self.state.lock().unreported.push(exit);
    }

    /// An exit is no crash if the relay or the kernel's out-of-memory killer may have caused it.
    fn excuse_outside_causes(&self, exit: &mut UnexpectedExit, status: ExitStatus) {
        if self.may_be_from_relay(&exit.cause) {
            exit.status += FROM_RELAY;
            exit.crash = false;
        }
        if let Some(reason) = memory::lack()
            && signal(status) == Some(Signal::SIGKILL)
        {
            exit.status += &format!(", {reason}");
            exit.crash = false;
            self.errors.read(exit.node, true).refusals.insert(Resource::Memory, Instant::now());
        }
    }

    /// A signal can interrupt a call that waits for the relay, such as `bind`, which never happens on a real
    /// machine.
    pub(crate) fn may_be_from_relay(&self, cause: &str) -> bool {
        self.sandbox == SandboxKind::Loopback && INTERRUPTION.is_match(cause)
    }

    /// Returns why a node may have ended on purpose.
    fn intent(&self, node: NodeId, status: ExitStatus, logged: &LoggedEnd) -> Option<ExitIntent> {
        let system = self.specs.system_of(node);
        let is_orderly = signal(status).is_none() && status.code() != Some(system.node.panic_status);
        // The kernel sends SIGKILL when memory runs out.
        let may_be_disk = logged.after_disk_error && signal(status) != Some(Signal::SIGKILL);
        if may_be_disk && !shows_other_cause(logged) {
            return Some(ExitIntent::DiskError);
        }
        // A node may announce a deliberate exit as fatal, but a fatal error about anything else is a crash.
        let is_about = |topic: &Regex| logged.report.as_ref().is_none_or(|(_, text)| topic.is_match(text));
        if is_orderly && self.removals.is_removed(node) && is_about(&REMOVAL) {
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
        may_be_disk.then_some(ExitIntent::DiskError)
    }

    /// The nodes that have ended by themselves and stay down, so that no wait for them can succeed.
    pub(crate) fn exited(&self) -> BTreeSet<NodeId> {
        self.state.lock().exited.clone()
    }

    /// Notes that a node no longer stays down.
    pub(crate) fn note_start(&self, node: NodeId) {
        self.state.lock().exited.remove(&node);
    }

    pub(crate) fn take_unreported(&self) -> Vec<UnexpectedExit> {
        std::mem::take(&mut self.state.lock().unreported)
    }

    /// Returns the nodes that the caller must restart now.
    pub(crate) fn take_due_restarts(&self) -> Vec<NodeId> {
        let restarts = &mut self.state.lock().restarts;
        restarts.extract_if(.., |_, at| *at <= Instant::now()).map(|(node, _)| node).collect()
    }

    pub(crate) fn awaits_restart(&self, node: NodeId) -> bool {
        self.state.lock().restarts.contains_key(&node)
    }

    pub(crate) fn cancel_restarts(&self) {
        self.state.lock().restarts.clear();
    }

    /// Returns the exit status of a node that has ended after SIGTERM.
    pub(crate) fn take_terminated(&self, node: NodeId) -> Option<String> {
        self.state.lock().terminated.remove(&node)
    }

    /// From now on, an exit of this node at a failpoint belongs to a fault.
    pub(crate) fn expect_failpoint_exit(&self, node: NodeId) {
        let mut state = self.state.lock();
        state.armed.insert(node);
        state.at_failpoint.remove(&node);
    }

    /// Returns the exit status of a node that has exited at a failpoint.
    pub(crate) fn take_failpoint_exit(&self, node: NodeId) -> Option<String> {
        self.state.lock().at_failpoint.remove(&node)
    }
}

/// Whether the log of a node shows that it has crashed. With `may_abort`, a panic is a deliberate stop.
fn reports_crash(logged: &LoggedEnd, end: NodeEnd, intent: Option<ExitIntent>, may_abort: bool) -> bool {
    let Some((severity, _)) = &logged.report else { return false };
    let NodeEnd { status, was_stopped, .. } = end;
    match severity {
        Severity::MemoryError | Severity::Survived => true,
        Severity::Panic | Severity::Signal => !may_abort,
        // Python exits with a status after an exception that nothing handled.
        Severity::Traceback if signal(status).is_some() => false,
        // Many programs log every exit as fatal, including a deliberate one.
        Severity::Fatal | Severity::Traceback => {
            intent.is_none()
                && !(was_stopped && (status.success() || signal(status) == Some(Signal::SIGTERM)))
        }
    }
}

/// Whether a node that has ended after a disk error has reported something else as the reason. The error
/// itself may stand in the lines before a report such as "cannot continue".
fn shows_other_cause(logged: &LoggedEnd) -> bool {
    let Some((_, text)) = &logged.report else { return false };
    MISTAKE.is_match(text) || !std::iter::once(text).chain(&logged.log).any(|line| DISK_ERROR.is_match(line))
}

fn describe_end(end: NodeEnd) -> String {
    let status = describe_status(end.status);
    if end.in_background {
        format!(
            "an unknown status, while running in the background (its main process had ended with {status})"
        )
    } else {
        status
    }
}

/// The exit status as text, such as `signal 9 (SIGKILL)`.
pub(crate) fn describe_status(status: ExitStatus) -> String {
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
    fn a_disk_error_explains_only_an_exit_that_reports_it() {
        let eio = "OSError: [Errno 5] Input/output error";
        for (report, earlier, is_other) in [
            ("failed to save the term: sync wal: input/output error", "", false),
            ("called `Result::unwrap()` on an `Err` value: Os { code: 28, kind: StorageFull }", "", false),
            ("cannot continue", eio, false),
            ("cannot continue", "elected", true),
            ("AttributeError: 'Storage' object has no attribute 'reopn'", eio, true),
            ("runtime error: invalid memory address or nil pointer dereference", eio, true),
        ] {
            let report = Some((Severity::Panic, report.to_owned()));
            let log = vec![earlier.to_owned()];
            let logged =
                LoggedEnd { report, last_message: None, lines: Vec::new(), log, after_disk_error: true };
            assert_eq!(shows_other_cause(&logged), is_other, "{:?}", logged.report.map(|(_, text)| text));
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
