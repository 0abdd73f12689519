//! A PreVote request changes the term of the node that receives it.
//!
//! A PreVote should only ask whether the sender could win an election. With this bug, the PreVote request itself
//! deposes the leader. All reads and writes stay linearizable, but the cluster is without a leader more often. Real
//! case: scoutfs#328.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "raise-term-on-pre-vote",
    id: Some("P2"),
    about: "a node that receives a PreVote request adopts the higher term in it (Raft thesis §9.6)",
    source: "scoutfs#328",
    breaks: &["elections"],
    exposed_by: "--faults kill:leader",
    rules: &RaiseTermOnPreVote,
};

struct RaiseTermOnPreVote;

impl Rules for RaiseTermOnPreVote {
    fn pre_vote_keeps_term(&self) -> bool {
        false
    }
}
