//! A leader ignores a newer term in the replies of its followers.
//!
//! Rejections then confirm the reads of a deposed leader, and a node with a newer term can never follow again.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "ignore-reply-term",
    id: Some("M11"),
    about: "a leader ignores a newer term in the replies of its followers (Raft Figure 2)",
    source: "Raft Figure 2",
    breaks: &["linearizable", "recovery", "replication"],
    exposed_by: "--faults partition:follower --pre-vote off",
    rules: &IgnoreReplyTerm,
};

struct IgnoreReplyTerm;

impl Rules for IgnoreReplyTerm {
    fn adopts_term_of_append_reply(&self) -> bool {
        false
    }
}
