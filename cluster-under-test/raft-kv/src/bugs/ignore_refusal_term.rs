//! A pre-candidate does not adopt the newer term in a refusal.
//!
//! A node with a longer log and a node with a newer term can then refuse each other forever.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "ignore-refusal-term",
    id: Some("P7"),
    about: "a pre-candidate does not adopt the newer term in a refusal (Raft §5.1)",
    source: "openraft#1796",
    breaks: &["pre-vote"],
    exposed_by: "--scenario old-term-meets-new-term",
    rules: &IgnoreRefusalTerm,
};

struct IgnoreRefusalTerm;

impl Rules for IgnoreRefusalTerm {
    fn adopts_term_of_pre_vote_refusal(&self) -> bool {
        false
    }
}
