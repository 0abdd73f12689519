//! A node deletes its damaged data and starts with an empty disk under its old id.
//!
//! The node has lost its votes and entries, but still counts towards majorities.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "restart-empty",
    id: Some("D4"),
    about: "a node deletes its damaged data and starts with an empty disk under its old id (Raft thesis §3.8)",
    source: "Raft thesis §3.8",
    breaks: &["durable-votes", "monotone"],
    exposed_by: "--scenario damaged-first-segment --param segment_bytes=500",
    rules: &RestartEmpty,
};

struct RestartEmpty;

impl Rules for RestartEmpty {
    fn keeps_damaged_directory(&self) -> bool {
        false
    }
}
