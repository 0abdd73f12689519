//! A node removes a log entry that contains a membership configuration, but keeps using this configuration.
//!
//! A configuration takes effect when its log entry is appended, so a node must revert the configuration when the entry
//! is removed. With this bug, the node counts votes and replicas of members that no other node knows.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "members-not-rolled-back",
    id: None,
    about: "a node keeps using a membership configuration after the log entry that contains it was removed (Raft thesis §4.1)",
    source: "Raft thesis §4.1",
    breaks: &["membership"],
    exposed_by: "--scenario change-at-isolated-leader",
    rules: &MembersNotRolledBack,
};

struct MembersNotRolledBack;

impl Rules for MembersNotRolledBack {
    fn truncation_restores_members(&self) -> bool {
        false
    }
}
