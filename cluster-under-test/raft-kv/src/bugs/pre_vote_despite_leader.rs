//! A node grants a PreVote although it receives messages from a working leader.
//!
//! If one node no longer receives the leader's messages, the other nodes grant its PreVote although the leader works.
//! The node without the leader's messages then campaigns and deposes the working leader, again and again until the link
//! is restored.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "pre-vote-despite-leader",
    id: Some("P3"),
    about: "a node grants a PreVote request although it receives heartbeats from a leader (Raft thesis §9.6)",
    source: "Raft thesis §9.6",
    breaks: &["pre-vote"],
    exposed_by: "--scenario impatient-follower",
    rules: &PreVoteDespiteLeader,
};

struct PreVoteDespiteLeader;

impl Rules for PreVoteDespiteLeader {
    fn refuses_pre_vote_despite_leader(&self) -> bool {
        false
    }
}
