//! A snapshot omits the session table.
//!
//! A node that restores the snapshot executes a retried request that the other nodes skip.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "snapshot-without-sessions",
    id: Some("S5"),
    about: "a snapshot omits the session table (Raft thesis §6.3)",
    source: "Raft thesis §6.3",
    breaks: &["snapshot-matches-log", "at-most-once"],
    exposed_by: "--faults kill --snapshot-entries 20 --param retry_writes=on",
    rules: &SnapshotWithoutSessions,
};

struct SnapshotWithoutSessions;

impl Rules for SnapshotWithoutSessions {
    fn snapshots_contain_sessions(&self) -> bool {
        false
    }
}
