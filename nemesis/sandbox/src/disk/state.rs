//! The state that the FUSE server shares with the disk faults: the files, the rules, the journal, and the
//! waiting operations.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rand_pcg::Pcg32;

use super::delay::{DelayEnd, Delays};
use super::journal::{Journal, OperationResult};
use super::rules::{ArmedRules, DiskAction, DiskOperation, Pattern};
use super::tree::Tree;
use crate::time::stepper;

/// The directory for the node's data, relative to the root of the disk.
pub(super) const DATA: &str = "data";
/// The directory in which probes create their files. The node does not use this directory.
pub(super) const PROBES: &str = "probe";

/// An empty directory. Its sync stands for `syncfs`, which the kernel does not pass to a FUSE server.
pub(super) const EVERYTHING: &str = "everything";

pub(super) struct SharedDisk {
    state: Mutex<DiskState>,
    /// Wakes the threads that wait until a rule freezes the disk.
    pub(super) frozen: Condvar,
    pub(super) delays: Arc<Delays>,
}

pub(super) struct DiskState {
    pub(super) tree: Tree,
    pub(super) rules: ArmedRules,
    /// Whether the harness is writing, so that the rules do not apply.
    pub(super) are_faults_suspended: bool,
    pub(super) was_synced_after_boot: bool,
    /// Whether the node is starting, and whether it has written to its data at any other time. Each start may
    /// write a PID file.
    pub(super) is_booting: bool,
    pub(super) has_changed_after_boot: bool,
    /// The [postponed](DiskAction::Postpone) syncs, each with its inode.
    pub(super) postponed: Vec<(DiskOperation, u64)>,
    pub(super) journal: Journal,
    /// The operation before which a rule has frozen the disk, and the path of its file; `None` if the disk is
    /// not frozen.
    pub(super) frozen_at: Option<(DiskOperation, String)>,
    /// The patterns of log files, each with the file that receives a copy. A lost line could invent a
    /// violation.
    pub(super) logs: Vec<(Pattern, File)>,
    held: Vec<FailReply>,
    next_writeback: Instant,
    /// The mean time of a sync without a fault, and the random stream for each sync.
    pub(super) sync_time: (Duration, Pcg32),
    /// The calls that programs have made, although the disk does not support them.
    pub(super) unsupported: BTreeSet<String>,
}

/// A function that makes a waiting operation fail with an error.
pub(super) type FailReply = Box<dyn FnOnce(Errno) + Send>;

/// `Ok` if an operation is executed, with the action by which a rule affects it. Only a sync can have an
/// action.
pub(super) type Admission = Result<Option<DiskAction>, NotExecuted>;

/// Why an operation is not executed.
pub(super) enum NotExecuted {
    Failed(Errno),
    /// The operation waits until the disk is thawed.
    Held,
}

impl From<Errno> for NotExecuted {
    fn from(errno: Errno) -> Self {
        Self::Failed(errno)
    }
}

impl SharedDisk {
    pub(super) fn new(tree: Tree, delays: Arc<Delays>) -> Self {
        let rules = ArmedRules::default();
        let journal = Journal::new();
        let state = DiskState {
            tree,
            rules,
            are_faults_suspended: false,
            was_synced_after_boot: false,
            is_booting: true,
            has_changed_after_boot: false,
            postponed: Vec::new(),
            journal,
            frozen_at: None,
            logs: Vec::new(),
            held: Vec::new(),
            next_writeback: Instant::now(),
            sync_time: (Duration::ZERO, Pcg32::new(0, 0)),
            unsupported: BTreeSet::new(),
        };
        Self { state: Mutex::new(state), frozen: Condvar::new(), delays }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock()
    }

    /// Makes all operations that wait because of a freeze fail with EIO.
    pub(super) fn fail_held(&self) {
        let held = std::mem::take(&mut self.lock().held);
        stepper::add_withheld_replies(-(held.len() as i64));
        held.into_iter().for_each(|fail| fail(Errno::EIO));
    }

    /// Makes all waiting operations fail with EIO. Later operations are not affected.
    pub(super) fn abandon(&self) {
        self.fail_held();
        self.delays.run_all(DelayEnd::Abandoned);
    }

    /// Applies the rules to an operation. If a rule makes the operation fail or freezes the disk, the
    /// operation is recorded in the journal.
    pub(super) fn admit(
        &self,
        state: &mut DiskState,
        operation: DiskOperation,
        path: &Arc<str>,
    ) -> Admission {
        self.admit_by(state, operation, path, |rules, within| {
            rules.decide(operation, within, path.starts_with(PROBES))
        })
    }

    /// Like [`admit`](Self::admit), for the writing back of mapped pages.
    pub(super) fn admit_writeback(&self, state: &mut DiskState, path: &Arc<str>) -> Admission {
        self.admit_by(state, DiskOperation::Write, path, ArmedRules::decide_writeback)
    }

    fn admit_by(
        &self,
        state: &mut DiskState,
        operation: DiskOperation,
        path: &Arc<str>,
        decide: impl FnOnce(&mut ArmedRules, &str) -> Option<DiskAction>,
    ) -> Admission {
        if state.are_faults_suspended || state.copy_of(path).is_some() {
            return Ok(None);
        }

        let by_probe = path.starts_with(PROBES);
        let changes = operation != DiskOperation::Read;
        state.write_back();
        if state.frozen_at.is_some() && changes && !by_probe {
            return Err(NotExecuted::Held);
        }

        let within = path.strip_prefix(DATA).and_then(|path| path.strip_prefix('/')).unwrap_or(path);
        let is_sync = matches!(operation, DiskOperation::Fsync | DiskOperation::FsyncDirectory);
        let (admission, result) = match decide(&mut state.rules, within) {
            None => return Ok(None),
            Some(DiskAction::Fail(errno)) => (Err(errno.into()), OperationResult::Failed),
            Some(
                action @ (DiskAction::FailAndForget(_)
                | DiskAction::Lie
                | DiskAction::Postpone
                | DiskAction::Delay(_)),
            ) => {
                // These affect only syncs. Other operations are executed normally.
                return Ok(is_sync.then_some(action));
            }
            Some(DiskAction::Freeze) => {
                state.frozen_at = Some((operation, within.to_owned()));
                self.frozen.notify_all();
                (Err(NotExecuted::Held), OperationResult::Frozen)
            }
        };

        state.journal.record(operation, path, 0, 0, result);
        admission
    }
}

impl DiskState {
    /// Returns the file that receives the lines of a log; `None` for any other path.
    pub(super) fn copy_of(&self, path: &str) -> Option<&File> {
        self.logs.iter().find(|(pattern, _)| pattern.matches(path)).map(|(_, copy)| copy)
    }

    /// Saves old data, as the kernel does about once per second, unless a fault affects the disk.
    pub(super) fn write_back(&mut self) {
        let now = Instant::now();
        if now >= self.next_writeback && self.rules.is_empty() {
            self.next_writeback = now + Duration::from_secs(1);
            self.tree.write_back(now);
        }
    }

    /// Passes the result of an operation to `answer`. An operation that is held fails when the disk is
    /// thawed.
    pub(super) fn answer<T>(
        &mut self,
        result: Result<T, NotExecuted>,
        answer: impl FnOnce(Result<T, Errno>) + Send + 'static,
    ) {
        match result {
            Ok(value) => answer(Ok(value)),
            Err(NotExecuted::Failed(errno)) => answer(Err(errno)),
            Err(NotExecuted::Held) => {
                stepper::add_withheld_replies(1);
                self.held.push(Box::new(move |errno| answer(Err(errno))));
            }
        }
    }
}
