//! A follower appends entries after an entry that the leader does not have.
//!
//! With this bug, a follower compares only the index of the entry before the new entries, not the term. A former leader
//! that rejoins therefore appends the new leader's entries after its own uncommitted entries.

use super::Bug;
use crate::raft::Term;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "skip-prev-log-check",
    id: Some("C9"),
    about: "a follower appends entries without checking the term of the preceding entry (Raft Figure 2)",
    source: "Raft Figure 2",
    breaks: &["log-matching"],
    exposed_by: "--scenario long-tail-campaigns",
    rules: &SkipPrevLogCheck,
};

struct SkipPrevLogCheck;

impl Rules for SkipPrevLogCheck {
    fn prev_log_matches(&self, own: Option<Term>, _prev: Term) -> bool {
        own.is_some()
    }
}
