//! A node resets its election timer when it grants a PreVote.
//!
//! A pre-candidate that cannot win then prevents all other nodes from campaigning.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "pre-vote-resets-timer",
    id: Some("P4"),
    about: "a node resets its election timer when it grants a PreVote (Raft thesis §9.6)",
    source: "hashicorp/raft#609",
    breaks: &["pre-vote"],
    exposed_by: "--scenario minority-keeps-asking",
    rules: &PreVoteResetsTimer,
};

struct PreVoteResetsTimer;

impl Rules for PreVoteResetsTimer {
    fn pre_vote_keeps_timer(&self) -> bool {
        false
    }
}
