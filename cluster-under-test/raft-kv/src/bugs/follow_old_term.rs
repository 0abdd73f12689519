//! A follower adopts the lower term of a delayed Append.
//!
//! The follower can then enter the newer term a second time, and vote in it again.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "follow-old-term",
    id: Some("M9"),
    about: "a follower adopts the lower term of a delayed Append (Raft §5.1)",
    source: "nebula#2405",
    breaks: &["monotone"],
    exposed_by: "--faults pause:leader,partition:leader --check-quorum off",
    rules: &FollowOldTerm,
};

struct FollowOldTerm;

impl Rules for FollowOldTerm {
    fn term_never_decreases(&self) -> bool {
        false
    }
}
