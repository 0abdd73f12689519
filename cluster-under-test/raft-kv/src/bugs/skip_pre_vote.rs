//! PreVote is on, but a node campaigns without asking for PreVotes.
//!
//! A node that is cut off raises its term, and deposes the leader when it returns.

use super::Bug;
use crate::raft::Role;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "skip-pre-vote",
    id: Some("P1"),
    about: "PreVote is on, but a node campaigns without asking for PreVotes (Raft thesis §9.6)",
    source: "etcd#14027",
    breaks: &["pre-vote"],
    exposed_by: "--faults partition:follower",
    rules: &SkipPreVote,
};

struct SkipPreVote;

impl Rules for SkipPreVote {
    fn asks_for_pre_votes(&self, _role: Role) -> bool {
        false
    }
}
