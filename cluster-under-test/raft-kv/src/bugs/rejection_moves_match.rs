//! A leader raises the match index of a follower that has rejected its entries.
//!
//! The leader counts replicas that do not exist, and never sends the missing entries.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "rejection-moves-match",
    id: Some("C6"),
    about: "a leader raises the match index of a follower that has rejected its entries (Raft Figure 2)",
    source: "CCF#5326",
    breaks: &["durable-commit"],
    exposed_by: "--faults kill:follower --nodes 3",
    rules: &RejectionMovesMatch,
};

struct RejectionMovesMatch;

impl Rules for RejectionMovesMatch {
    fn rejection_keeps_match_index(&self) -> bool {
        false
    }
}
