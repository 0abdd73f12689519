//! A follower acknowledges entries that the leader did not send.
//!
//! A former leader can have uncommitted entries at the end of its log. If the former leader acknowledges these entries
//! in reply to a heartbeat, the new leader mistakes them for replicas of its own entries. The new leader then never
//! sends the correct entries. Real case: CCF#6016.

use super::Bug;
use crate::raft::Index;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "ack-last-index",
    id: Some("C5"),
    about: "a follower acknowledges its last log index instead of the last index that matches the leader's log (Raft Figure 2)",
    source: "CCF#6016",
    breaks: &["durable-commit", "recovery", "replication"],
    exposed_by: "--scenario returning-leader --snapshot-entries 100000 --rate 100 --recovery-limit 10",
    rules: &AckLastIndex,
};

struct AckLastIndex;

impl Rules for AckLastIndex {
    fn match_index(&self, checked: Index, last: Index) -> Index {
        checked.max(last)
    }
}
