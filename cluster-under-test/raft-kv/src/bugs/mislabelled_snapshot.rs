//! The index of a snapshot is lower than the last entry in its state.
//!
//! A node that restores a snapshot with a lower index applies an entry twice.

use super::Bug;
use crate::raft::Index;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "mislabelled-snapshot",
    id: Some("S1"),
    about: "the index of a snapshot is lower than the last entry in its state (Raft §7)",
    source: "d-engine#418",
    breaks: &["snapshot-matches-log"],
    exposed_by: "--faults kill --snapshot-entries 20",
    rules: &MislabelledSnapshot,
};

struct MislabelledSnapshot;

impl Rules for MislabelledSnapshot {
    fn snapshot_index(&self, applied: Index) -> Index {
        applied - 1
    }
}
