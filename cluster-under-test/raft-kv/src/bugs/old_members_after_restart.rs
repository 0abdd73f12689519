//! A restarted node ignores the configurations in the part of its log that it has not applied.
//!
//! The node campaigns with outdated voters, whose majorities need not overlap with the current ones.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "old-members-after-restart",
    id: Some("B2"),
    about: "a restarted node ignores the configurations in the part of its log that it has not applied (Raft thesis §4.1)",
    source: "etcd#7280",
    breaks: &["membership"],
    exposed_by: "--scenario learner-during-elections",
    rules: &OldMembersAfterRestart,
};

struct OldMembersAfterRestart;

impl Rules for OldMembersAfterRestart {
    fn recovers_members_from_log(&self) -> bool {
        false
    }
}
