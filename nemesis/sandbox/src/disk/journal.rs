//! Records the operations on a disk and their results: counts for each file, and details of the latest
//! operations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::rules::DiskOperation;

/// The maximum number of operations whose details are kept. A node that syncs a thousand times per second
/// fills this list in a few seconds. The operations of the last seconds are sufficient to explain a failure.
const RECENT_MAX: usize = 10_000;

/// The maximum number of files with their own counts. All other files share one set of counts. The limit is
/// necessary, because some nodes continuously create new segment and snapshot files.
const FILES_MAX: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperationResult {
    Done,
    /// The operation failed because of a fault.
    Failed,
    /// Because of a fault, a sync succeeded without saving anything. The value is the number of dirty pages
    /// that were dropped.
    Lied(usize),
    /// The operation was delayed by a fault.
    Delayed,
    /// A rule froze the disk before this operation, so that the node can be killed at this point.
    Frozen,
    /// The file system refused the operation. No fault was involved.
    Refused,
}

/// The operation counts of one file or of all files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Completed writes.
    pub writes: u64,
    /// Bytes written.
    pub(crate) written_bytes: u64,
    /// Completed syncs of files and directories.
    pub syncs: u64,
    /// The syncs that the node has begun, which may still be pending. Only the total has them.
    pub begun_syncs: u64,
    /// Operations that failed because of a fault.
    pub failed: u64,
    /// Pages that were dropped by a sync that reported success.
    pub dropped_pages: u64,
    /// Syncs that a fault delayed.
    pub(crate) delayed: u64,
}

#[derive(Debug)]
struct JournalEntry {
    at: Duration,
    operation: DiskOperation,
    path: Arc<str>,
    offset: u64,
    bytes: u64,
    result: OperationResult,
}

#[derive(Debug)]
pub(super) struct Journal {
    began: Instant,
    files: BTreeMap<Arc<str>, Counts>,
    /// The counts of all files that have no counts of their own, summed up.
    others: Counts,
    total: Counts,
    recent: VecDeque<JournalEntry>,
    /// The kinds of operations on each of the `files`.
    uses: BTreeSet<(Arc<str>, DiskOperation)>,
}

impl Journal {
    pub(super) fn new() -> Self {
        let (files, others, total, recent, uses) = Default::default();
        Self { began: Instant::now(), files, others, total, recent, uses }
    }

    pub(super) fn record(
        &mut self,
        operation: DiskOperation,
        path: &Arc<str>,
        offset: u64,
        bytes: u64,
        result: OperationResult,
    ) {
        if self.files.len() < FILES_MAX && !self.files.contains_key(path) {
            self.files.insert(Arc::clone(path), Counts::default());
        }
        if result == OperationResult::Done && self.files.contains_key(path) {
            self.uses.insert((Arc::clone(path), operation));
        }
        self.files.get_mut(path).unwrap_or(&mut self.others).add(operation, bytes, result);
        self.total.add(operation, bytes, result);
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        let at = self.began.elapsed();
        self.recent.push_back(JournalEntry { at, operation, path: Arc::clone(path), offset, bytes, result });
    }

    /// Counts a sync of the node, which is recorded only when it ends.
    pub(super) fn begin_sync(&mut self) {
        self.total.begun_syncs += 1;
    }

    /// Whether a file of the node has been written. Probes write outside of its directory, and to few files.
    pub(super) fn has_written_data(&self) -> bool {
        self.others.writes > 0
            || self.files.iter().any(|(path, counts)| path.starts_with("data/") && counts.writes > 0)
    }

    /// The paths below `data` that the node has used, each with a kind of operation.
    pub(super) fn uses(&self) -> impl Iterator<Item = (&str, DiskOperation)> {
        self.uses.iter().filter_map(|(path, operation)| Some((path.strip_prefix("data/")?, *operation)))
    }

    pub(super) fn total(&self) -> Counts {
        self.total
    }

    /// The journal as human-readable text: a line for each file, followed by the latest operations.
    pub(super) fn to_text(&self) -> String {
        let mut text = String::from("# counts by file\n");
        let others = (self.others != Counts::default()).then_some(("all other files", &self.others));
        for (path, counts) in self.files.iter().map(|(path, counts)| (&**path, counts)).chain(others) {
            let Counts { writes, written_bytes, syncs, failed, dropped_pages, delayed, .. } = counts;
            text += &format!(
                "{path}: writes {writes}, written bytes {written_bytes}, syncs {syncs}, failed {failed}, dropped pages {dropped_pages}, delayed {delayed}\n"
            );
        }
        text.push_str("\n# latest operations: ms since the mount, operation, file, offset, bytes, result\n");
        for JournalEntry { at, operation, path, offset, bytes, result } in &self.recent {
            let ms = at.as_secs_f64() * 1e3;
            text += &format!("{ms:.3} {operation} {path} {offset} {bytes} {result:?}\n");
        }
        text
    }
}

impl Counts {
    fn add(&mut self, operation: DiskOperation, bytes: u64, result: OperationResult) {
        match result {
            OperationResult::Done | OperationResult::Delayed => match operation {
                DiskOperation::Write => {
                    self.writes += 1;
                    self.written_bytes += bytes;
                }
                DiskOperation::Fsync | DiskOperation::FsyncDirectory => self.syncs += 1,
                _ => (),
            },
            OperationResult::Failed => self.failed += 1,
            OperationResult::Lied(pages) => self.dropped_pages += pages as u64,
            OperationResult::Frozen | OperationResult::Refused => (),
        }
        self.delayed += u64::from(result == OperationResult::Delayed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_of_many_files_is_bounded_and_counts_all() {
        let mut journal = Journal::new();
        let files = 3 * RECENT_MAX as u64;
        for number in 0..files {
            journal.record(
                DiskOperation::Write,
                &format!("data/snap-{number}").into(),
                0,
                2,
                OperationResult::Done,
            );
        }
        assert_eq!((journal.files.len(), journal.recent.len()), (FILES_MAX, RECENT_MAX));
        let total = journal.total();
        assert_eq!((total.writes, total.written_bytes), (files, 2 * files));
        assert!(journal.to_text().contains("\nall other files: writes 29000, written bytes 58000, "));
    }
}
