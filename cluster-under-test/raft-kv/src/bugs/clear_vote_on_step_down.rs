//! A candidate forgets its vote in the term in which it voted.
//!
//! A candidate votes for itself, and becomes a follower when it receives a message from the leader of its term. With
//! this bug, the former candidate then forgets its vote and can vote again in the same term. Real cases: CCF#8094,
//! CCF#5891.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "clear-vote-on-step-down",
    id: Some("M3"),
    about: "a candidate that becomes a follower in the same term forgets its vote and can vote again (Raft §5.2)",
    source: "CCF#8094",
    breaks: &["durable-votes", "election-safety"],
    exposed_by: "--scenario deposed-leader-restarts",
    rules: &ClearVoteOnStepDown,
};

struct ClearVoteOnStepDown;

impl Rules for ClearVoteOnStepDown {
    fn keeps_vote_on_step_down(&self) -> bool {
        false
    }
}
