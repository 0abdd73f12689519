//! A delayed AppendEntries request removes newer entries.
//!
//! The follower has already acknowledged the removed entries, so the leader counts replicas that no longer exist.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "truncate-always",
    id: Some("C8"),
    about: "a follower removes all entries after those of an AppendEntries request, even if they do not conflict (Raft Figure 2)",
    source: "Raft Figure 2",
    breaks: &["log-matching", "monotone"],
    exposed_by: "--scenario snapshot-arrives-twice",
    rules: &TruncateAlways,
};

struct TruncateAlways;

impl Rules for TruncateAlways {
    fn truncates_only_at_conflict(&self) -> bool {
        false
    }
}
