//! A follower commits entries that it has not compared with the leader's log.
//!
//! The follower does not limit its commit index to the last entry that is known to match the leader's log. A former
//! leader can rejoin with uncommitted entries at the end of its log. With this bug, the former leader applies these
//! uncommitted entries if the commit index in the first heartbeat is high enough.

use super::Bug;
use crate::raft::Index;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "commit-past-match",
    id: Some("C4"),
    about: "a follower adopts the leader's commit index for entries that it has not compared with the leader's log (Raft Figure 2)",
    source: "Raft Figure 2",
    breaks: &["state-machine-safety", "durable-commit"],
    exposed_by: "--faults partition:leader --rate 300",
    rules: &CommitPastMatch,
};

struct CommitPastMatch;

impl Rules for CommitPastMatch {
    fn follower_commit(&self, leader: Index, checked: Index, last: Index) -> Index {
        leader.min(last.max(checked))
    }
}
