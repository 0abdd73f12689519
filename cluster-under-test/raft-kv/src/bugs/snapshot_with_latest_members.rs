//! A snapshot contains the latest membership, not the membership of its own index.
//!
//! If the later configuration is never committed, a node that restores the snapshot cannot revert it.

use super::Bug;
use crate::raft::Index;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "snapshot-with-latest-members",
    id: None,
    about: "a snapshot contains the latest membership, not the membership of its own index (Raft §7)",
    source: "Raft §7",
    breaks: &["snapshot-matches-log"],
    exposed_by: "--faults remove-member --snapshot-entries 1 --rate 300",
    rules: &SnapshotWithLatestMembers,
};

struct SnapshotWithLatestMembers;

impl Rules for SnapshotWithLatestMembers {
    fn snapshot_members_index(&self, _index: Index, last: Index) -> Index {
        last
    }
}
