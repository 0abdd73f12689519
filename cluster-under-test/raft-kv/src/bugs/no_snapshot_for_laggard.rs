//! A leader sends nothing to a follower that needs compacted entries.
//!
//! After a long outage, the follower never catches up.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "no-snapshot-for-laggard",
    id: Some("S6"),
    about: "a leader sends nothing to a follower that needs compacted entries (Raft §7)",
    source: "openraft#1828",
    breaks: &["recovery", "replication"],
    exposed_by: "--faults kill:follower --snapshot-entries 20",
    rules: &NoSnapshotForLaggard,
};

struct NoSnapshotForLaggard;

impl Rules for NoSnapshotForLaggard {
    fn sends_snapshots(&self) -> bool {
        false
    }
}
