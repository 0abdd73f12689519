//! A node does not answer a PreVote request of an old term.
//!
//! This bug can block elections permanently. If the node with the only complete log has an old term, the other nodes
//! ignore its requests. But no other node can win an election without the vote of this node. Real cases: etcd#8243,
//! canonical/raft#279.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "silent-pre-vote-refusal",
    id: Some("P6"),
    about: "a node ignores PreVote requests of an old term, so the sender never learns the current term (Raft thesis §9.6)",
    source: "etcd#8243",
    breaks: &["pre-vote"],
    exposed_by: "--scenario old-term-meets-new-term",
    rules: &SilentPreVoteRefusal,
};

struct SilentPreVoteRefusal;

impl Rules for SilentPreVoteRefusal {
    fn answers_stale_pre_vote(&self) -> bool {
        false
    }
}
