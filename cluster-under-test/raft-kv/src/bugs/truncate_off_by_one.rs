//! A follower keeps the first conflicting entry and removes only the entries after it.
//!
//! The follower then applies an entry that was never committed.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "truncate-off-by-one",
    id: Some("C10"),
    about: "a follower keeps the first conflicting entry and removes only the entries after it (Raft §5.3)",
    source: "qdrant#2508",
    breaks: &["log-matching", "state-machine-safety", "durable-commit"],
    exposed_by: "--faults partition:leader",
    rules: &TruncateOffByOne,
};

struct TruncateOffByOne;

impl Rules for TruncateOffByOne {
    fn truncates_conflicting_entry(&self) -> bool {
        false
    }
}
