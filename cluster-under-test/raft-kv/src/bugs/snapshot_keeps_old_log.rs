//! An installed snapshot replaces the log in memory, but not the log on disk.
//!
//! The next entries do not continue the stored log, so the node cannot start again.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "snapshot-keeps-old-log",
    id: Some("S4"),
    about: "an installed snapshot replaces the log in memory, but not the log on disk (Raft Figure 13)",
    source: "openraft#559",
    breaks: &["recovery"],
    exposed_by: "--faults kill:n1 --snapshot-entries 20",
    rules: &SnapshotKeepsOldLog,
};

struct SnapshotKeepsOldLog;

impl Rules for SnapshotKeepsOldLog {
    fn snapshot_resets_stored_log(&self) -> bool {
        false
    }
}
