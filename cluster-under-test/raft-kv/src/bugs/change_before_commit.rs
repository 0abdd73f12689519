//! A leader changes the membership before it has committed an entry in its term.
//!
//! Until its correction in 2015, the Raft thesis allowed a new leader to change the membership at once. Two successive
//! leaders can each append a change to the same configuration. The majorities of the two new configurations need not
//! overlap, so the second leader can overwrite an entry that the first leader has committed. Real case: openraft#2051.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "change-before-commit",
    id: Some("B1"),
    about: "a new leader changes the membership before it has committed an entry in its term (2015 correction to Raft thesis §4.1)",
    source: "openraft#2051",
    breaks: &["membership"],
    exposed_by: "--scenario changes-during-election",
    rules: &ChangeBeforeCommit,
};

struct ChangeBeforeCommit;

impl Rules for ChangeBeforeCommit {
    fn changes_wait_for_commit_of_term(&self) -> bool {
        false
    }
}
