//! A leader calculates the commit index from an unsorted list of match indexes.
//!
//! The calculated commit index is correct if all followers have the same match index. If one follower is ahead, the
//! leader can commit an entry that only two of five nodes have. Real case: openraft#1802.

use super::Bug;
use crate::raft::Index;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "unsorted-quorum",
    id: Some("C13"),
    about: "a leader calculates the commit index from unsorted match indexes, so it can commit without a majority (Raft Figure 2)",
    source: "openraft#1802",
    breaks: &["durable-commit"],
    exposed_by: "--faults delay:minority",
    rules: &UnsortedQuorum,
};

struct UnsortedQuorum;

impl Rules for UnsortedQuorum {
    fn quorum_index(&self, matched: &[Index]) -> Index {
        matched[matched.len() / 2]
    }
}
