//! Failpoints: places in the code at which a running node can be made to crash.
//!
//! A SIGKILL from outside arrives at a random moment. A SIGKILL therefore rarely hits a short interval, such
//! as the few microseconds between a sync and the reply that depends on the sync. A failpoint crashes the
//! node exactly at a chosen place in the code.
//!
//! # File format
//!
//! The option `--failpoints PATH` of a node specifies the failpoint file, which need not exist. The node
//! reads this file when it starts, and again before its first step in each tick (10 ms on the node's own
//! clock). Failpoints can therefore be armed while the node is cut off from the network. The failpoint file
//! contains one line for each armed failpoint:
//!
//! ```text
//! before-append-sync=crash          crash the next time that this point is reached
//! before-apply=crash@3              crash the third time that it is reached from now on
//! ```
//!
//! When the failpoint file changes, its new content replaces all armed failpoints and resets their counts. An
//! empty or missing file disarms all failpoints. Write the file under another name and rename it, or write it
//! with a single `write` call. Otherwise, the node could read an incomplete line of the failpoint file. The
//! node ignores an invalid line and reports it on standard error.
//!
//! At an armed failpoint, the node writes `failpoint NAME: crash` to standard error and
//! `{"event":"failpoint","name":NAME}` to its trace. The node then ends with exit status [`EXIT_FAILPOINT`]
//! by `_exit`, without destructors or flushes. Written data remains in the kernel's page cache, so unsynced
//! data is lost only if a power loss follows. Disarm the failpoint before you start the node again.
//! Otherwise, the node can crash at the same failpoint again.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use evidence::trace::TraceEvent;

use crate::trace::TraceWriter;

/// The exit status of a node that crashed at a failpoint.
pub const EXIT_FAILPOINT: i32 = 86;

/// A place in the code at which a running node can be made to crash.
#[derive(Debug)]
pub struct Failpoint {
    /// The name of the failpoint in the failpoint file.
    pub name: &'static str,
}

/// The node has started and recovered its state from disk, but has not sent a message.
pub(crate) const AFTER_RECOVERY: &Failpoint = &Failpoint { name: "after-recovery" };
/// Log records are written, but not synced.
pub(crate) const BEFORE_APPEND_SYNC: &Failpoint = &Failpoint { name: "before-append-sync" };
/// Log records are synced, but the protocol does not know it yet.
pub(crate) const AFTER_APPEND_SYNC: &Failpoint = &Failpoint { name: "after-append-sync" };
/// A snapshot is written and synced, but still has its temporary name.
pub(crate) const BEFORE_SNAPSHOT_RENAME: &Failpoint = &Failpoint { name: "before-snapshot-rename" };
/// A snapshot has its final name, but the log does not refer to it yet.
pub(crate) const AFTER_SNAPSHOT_RENAME: &Failpoint = &Failpoint { name: "after-snapshot-rename" };
/// A granted vote is durable, but not sent to the candidate.
pub(crate) const BEFORE_VOTE_REPLY: &Failpoint = &Failpoint { name: "before-vote-reply" };
/// Entries are durable, but not acknowledged to the leader.
pub(crate) const BEFORE_APPEND_REPLY: &Failpoint = &Failpoint { name: "before-append-reply" };
/// An entry is committed, but not applied on this node.
pub(crate) const BEFORE_APPLY: &Failpoint = &Failpoint { name: "before-apply" };
/// A write is committed and applied, but its client has no reply.
pub(crate) const BEFORE_CLIENT_REPLY: &Failpoint = &Failpoint { name: "before-client-reply" };
/// The last chunk of a leader's snapshot has arrived, but the snapshot is not installed.
pub(crate) const BEFORE_SNAPSHOT_INSTALL: &Failpoint = &Failpoint { name: "before-snapshot-install" };
/// The node has won an election, but has not sent a message as leader.
pub(crate) const AFTER_LEADER_ELECTED: &Failpoint = &Failpoint { name: "after-leader-elected" };
/// A new membership configuration is in the log in memory, but not written to disk.
pub(crate) const AFTER_MEMBERS_APPENDED: &Failpoint = &Failpoint { name: "after-members-appended" };
/// The target of a leadership transfer has caught up, but has not received `TimeoutNow`.
pub(crate) const BEFORE_TIMEOUT_NOW: &Failpoint = &Failpoint { name: "before-timeout-now" };

/// All failpoints, in the order in which a node usually reaches them.
pub const FAILPOINTS: &[&Failpoint] = &[
    AFTER_RECOVERY,
    BEFORE_APPEND_SYNC,
    AFTER_APPEND_SYNC,
    BEFORE_SNAPSHOT_RENAME,
    AFTER_SNAPSHOT_RENAME,
    BEFORE_VOTE_REPLY,
    BEFORE_APPEND_REPLY,
    BEFORE_APPLY,
    BEFORE_CLIENT_REPLY,
    BEFORE_SNAPSHOT_INSTALL,
    AFTER_LEADER_ELECTED,
    AFTER_MEMBERS_APPENDED,
    BEFORE_TIMEOUT_NOW,
];

/// The failpoints that nodes reach repeatedly while clients write.
pub const USUAL: &[&Failpoint] =
    &[BEFORE_APPEND_SYNC, AFTER_APPEND_SYNC, BEFORE_APPEND_REPLY, BEFORE_APPLY, BEFORE_CLIENT_REPLY];

/// Returns the failpoint with this name.
pub(crate) fn find(name: &str) -> Option<&'static Failpoint> {
    FAILPOINTS.iter().copied().find(|point| point.name == name)
}

/// The armed failpoints of one node, shared by all clones of this value. With the default value, no failpoint
/// can be armed.
#[derive(Clone, Debug, Default)]
pub struct ArmedFailpoints(Option<Arc<FailpointFile>>);

/// The payload with which a simulated node unwinds when it crashes at this failpoint.
#[derive(Debug)]
pub struct Crashed(pub &'static Failpoint);

#[derive(Debug)]
struct FailpointFile {
    /// The failpoint file; `None` in the simulation.
    path: Option<PathBuf>,
    /// Whether any failpoint is armed. If no failpoint is armed, reaching a failpoint costs only one atomic
    /// load.
    any: AtomicBool,
    state: Mutex<ArmedPoints>,
}

#[derive(Debug)]
struct ArmedPoints {
    /// The content of the file when it was last read.
    text: String,
    armed: Vec<ArmedPoint>,
    trace: TraceWriter,
}

#[derive(Debug, PartialEq, Eq)]
struct ArmedPoint {
    name: &'static str,
    /// The number of hits until the node crashes, including the hit at which it crashes.
    hits_left: u64,
}

impl ArmedFailpoints {
    /// Arms the failpoints that the file at `path` lists. `trace` is a separate handle of the trace file,
    /// because the thread that reaches a failpoint may not own the node's main handle.
    pub(crate) fn watch(path: &Path, trace: TraceWriter) -> Self {
        let failpoints = Self::new(Some(path.to_owned()), trace);
        failpoints.refresh();
        failpoints
    }

    /// Returns failpoints for a simulated node. An armed failpoint unwinds with [`Crashed`] and does not end
    /// the process.
    pub fn unwinding() -> Self {
        Self::new(None, TraceWriter::none(0))
    }

    fn new(path: Option<PathBuf>, trace: TraceWriter) -> Self {
        let state = Mutex::new(ArmedPoints { text: String::new(), armed: Vec::new(), trace });
        Self(Some(Arc::new(FailpointFile { path, any: AtomicBool::new(false), state })))
    }

    /// Reads the failpoint file again and updates the armed failpoints.
    pub(crate) fn refresh(&self) {
        let Some(path) = self.0.as_ref().and_then(|shared| shared.path.as_ref()) else { return };
        // A missing file counts as empty. The file is small, so reading it costs hardly more than checking
        // its modification time.
        self.arm(std::fs::read_to_string(path).unwrap_or_default());
    }

    /// Replaces the armed failpoints. `text` has the format of the failpoint file.
    pub fn arm(&self, text: String) {
        let Some(shared) = &self.0 else { return };
        let mut state = shared.state.lock().expect("no thread panics with the failpoints locked");
        if text == state.text {
            return;
        }
        state.armed = parse(&text);
        state.text = text;
        shared.any.store(!state.armed.is_empty(), Ordering::Release);
    }

    /// Whether any failpoint is armed.
    pub(crate) fn is_any_armed(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.any.load(Ordering::Acquire))
    }

    /// Crashes the process if this failpoint is armed and its count is reached.
    pub(crate) fn hit(&self, point: &'static Failpoint) {
        let Some(shared) = &self.0 else { return };
        if !shared.any.load(Ordering::Acquire) {
            return;
        }
        let mut state = shared.state.lock().expect("no thread panics with the failpoints locked");
        let Some(armed) = state.armed.iter_mut().find(|armed| armed.name == point.name) else { return };
        armed.hits_left -= 1;
        if armed.hits_left == 0 {
            if shared.path.is_none() {
                state.armed.clear();
                drop(state);
                std::panic::resume_unwind(Box::new(Crashed(point)));
            }
            state.trace.push(TraceEvent::Failpoint { name: point.name.to_owned() });
            if let Err(error) = state.trace.flush() {
                eprintln!("failpoint {}: write the trace: {error}", point.name);
            }
            eprintln!("failpoint {}: crash", point.name);
            // SAFETY: _exit takes no pointer, ends all threads immediately and does not return.
            unsafe { libc::_exit(EXIT_FAILPOINT) }
        }
    }
}

fn parse(text: &str) -> Vec<ArmedPoint> {
    let mut names = BTreeSet::new();
    let mut armed = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        match parse_line(line) {
            Ok(point) if names.insert(point.name) => armed.push(point),
            Ok(point) => eprintln!("failpoint {}: armed twice, using the first line", point.name),
            Err(what) => eprintln!("failpoint line {line:?} is ignored: {what}"),
        }
    }
    armed
}

fn parse_line(line: &str) -> Result<ArmedPoint, String> {
    let (name, action) = line.split_once('=').ok_or("expected NAME=crash or NAME=crash@N")?;
    let name = find(name).ok_or_else(|| format!("there is no failpoint {name}"))?.name;
    let hits_left = match action.split_once('@') {
        None if action == "crash" => 1,
        Some(("crash", nth)) => {
            nth.parse().ok().filter(|nth| *nth > 0).ok_or("the number after @ must be at least 1")?
        }
        None | Some(_) => return Err(format!("there is no action {action}, expected crash")),
    };
    Ok(ArmedPoint { name, hits_left })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_failpoint_is_found_by_its_name() {
        let names: BTreeSet<_> = FAILPOINTS.iter().map(|point| point.name).collect();
        assert_eq!(names.len(), FAILPOINTS.len(), "names are unique");
        for point in FAILPOINTS {
            assert!(find(point.name).is_some(), "{}", point.name);
        }
    }

    #[test]
    fn invalid_lines_are_ignored() {
        let armed = parse("before-apply=crash@3\n\n nonsense\nbefore-apply=crash\nbefore-vote-reply=crash\n");
        let expected = [("before-apply", 3), ("before-vote-reply", 1)];
        assert_eq!(armed, expected.map(|(name, hits_left)| ArmedPoint { name, hits_left }));
        for line in
            ["x=crash", "before-apply", "before-apply=sleep", "before-apply=crash@0", "before-apply=crash@x"]
        {
            assert!(parse_line(line).is_err(), "{line}");
        }
    }

    #[test]
    fn points_that_are_not_armed_are_passed() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("failpoints");
        ArmedFailpoints::default().hit(BEFORE_APPLY);
        let failpoints = ArmedFailpoints::watch(&path, TraceWriter::none(1));
        failpoints.hit(BEFORE_APPLY);
        std::fs::write(&path, "before-vote-reply=crash\nbefore-apply=crash@2\n").unwrap();
        failpoints.refresh();
        failpoints.hit(BEFORE_APPLY);
        failpoints.hit(AFTER_APPEND_SYNC);
        std::fs::remove_file(&path).unwrap();
        failpoints.refresh();
        failpoints.hit(BEFORE_APPLY);
        failpoints.hit(BEFORE_VOTE_REPLY);
    }
}
