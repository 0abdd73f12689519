//! A candidate also counts the votes of nodes that are not voters.
//!
//! Two candidates can then win with sets of nodes that do not overlap.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "learner-votes",
    id: Some("M12"),
    about: "a candidate also counts the votes of nodes that are not voters (Raft thesis §4.2.1)",
    source: "openraft#1805",
    breaks: &["elections"],
    exposed_by: "--scenario learner-during-elections",
    rules: &LearnerVotes,
};

struct LearnerVotes;

impl Rules for LearnerVotes {
    fn only_voters_elect(&self) -> bool {
        false
    }
}
