//! Followers do not execute committed commands.
//!
//! All writes are lost when a follower becomes the leader.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "followers-never-apply",
    id: Some("D5"),
    about: "followers do not execute committed commands (Raft Figure 2)",
    source: "redisraft#14",
    breaks: &["state-machine-safety"],
    exposed_by: "--faults kill:leader",
    rules: &FollowersNeverApply,
};

struct FollowersNeverApply;

impl Rules for FollowersNeverApply {
    fn followers_apply(&self) -> bool {
        false
    }
}
