//! A leader that has removed itself still counts its own replica.
//!
//! The leader must replicate its own removal, but it must not count itself towards the majority. If the removed leader
//! counts itself, a minority of the remaining members is enough to commit an entry.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "removed-leader-counts-itself",
    id: None,
    about: "a leader that has removed itself counts its own replica towards commits and does not step down (Raft thesis §4.2.2)",
    source: "Raft thesis §4.2.2",
    breaks: &["durable-commit"],
    exposed_by: "--faults remove-member:leader",
    rules: &RemovedLeaderCountsItself,
};

struct RemovedLeaderCountsItself;

impl Rules for RemovedLeaderCountsItself {
    fn counts_itself_when_removed(&self) -> bool {
        true
    }
}
