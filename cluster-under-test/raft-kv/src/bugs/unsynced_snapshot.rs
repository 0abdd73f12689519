//! A node renames a snapshot and deletes the log without syncing the snapshot.
//!
//! A power loss then leaves an empty snapshot, and the node cannot start again.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "unsynced-snapshot",
    id: Some("S7"),
    about: "a node renames a snapshot and deletes the log without syncing the snapshot (Raft thesis §5.1)",
    source: "redisraft#654",
    breaks: &["recovery"],
    exposed_by: "--faults power-loss:one --snapshot-entries 20",
    rules: &UnsyncedSnapshot,
};

struct UnsyncedSnapshot;

impl Rules for UnsyncedSnapshot {
    fn syncs_snapshots(&self) -> bool {
        false
    }
}
