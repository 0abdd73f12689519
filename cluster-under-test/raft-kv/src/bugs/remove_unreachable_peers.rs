//! An isolated leader removes the members that it cannot reach and commits alone.
//!
//! Both sides of a partition then commit different entries.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "remove-unreachable-peers",
    id: Some("B3"),
    about: "an isolated leader removes the members that it cannot reach and commits alone (Raft thesis §4.1)",
    source: "redisraft#17",
    breaks: &["membership"],
    exposed_by: "--faults partition:leader",
    rules: &RemoveUnreachablePeers,
};

struct RemoveUnreachablePeers;

impl Rules for RemoveUnreachablePeers {
    fn keeps_unreachable_members(&self) -> bool {
        false
    }
}
