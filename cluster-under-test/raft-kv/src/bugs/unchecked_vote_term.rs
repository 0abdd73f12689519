//! A candidate counts votes of an earlier term.
//!
//! A vote from the previous election can arrive after the next election has started. The sender of such an old vote may
//! have voted for another candidate in the new term. Real cases: little-raft#44, akka-raft#47.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "unchecked-vote-term",
    id: Some("M4"),
    about: "a candidate counts votes that were granted in an earlier term (Raft §5.1)",
    source: "akka-raft#47",
    breaks: &["elections"],
    exposed_by: "--scenario votes-arrive-late --pre-vote off",
    rules: &UncheckedVoteTerm,
};

struct UncheckedVoteTerm;

impl Rules for UncheckedVoteTerm {
    fn checks_term_of_votes(&self) -> bool {
        false
    }
}
