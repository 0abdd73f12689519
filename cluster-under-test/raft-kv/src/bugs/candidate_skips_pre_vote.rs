//! A candidate that has not won campaigns again without asking for PreVotes.
//!
//! A node that is cut off just after it has won a PreVote raises its term again and again.

use super::Bug;
use crate::raft::Role;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "candidate-skips-pre-vote",
    id: Some("P11"),
    about: "a candidate that has not won campaigns again without asking for PreVotes (Raft thesis §9.6)",
    source: "canonical/raft#196",
    breaks: &["pre-vote"],
    exposed_by: "--scenario votes-arrive-late",
    rules: &CandidateSkipsPreVote,
};

struct CandidateSkipsPreVote;

impl Rules for CandidateSkipsPreVote {
    fn asks_for_pre_votes(&self, role: Role) -> bool {
        role != Role::Candidate
    }
}
