//! A follower removes the entries after a received snapshot, although they match it.
//!
//! A delayed or repeated snapshot then removes entries that the follower has acknowledged.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "snapshot-truncates-log",
    id: Some("S2"),
    about: "a follower removes the entries after a received snapshot, although they match it (Raft Figure 13)",
    source: "camunda#6092",
    breaks: &["log-matching", "monotone"],
    exposed_by: "--scenario snapshot-arrives-twice",
    rules: &SnapshotTruncatesLog,
};

struct SnapshotTruncatesLog;

impl Rules for SnapshotTruncatesLog {
    fn snapshot_keeps_later_entries(&self) -> bool {
        false
    }
}
