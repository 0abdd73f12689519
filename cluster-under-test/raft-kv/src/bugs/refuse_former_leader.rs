//! A follower refuses the PreVote of its former leader, however long ago it last led.
//!
//! A leader that has restarted or stepped down cannot be elected until its followers time out.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "refuse-former-leader",
    id: Some("P5"),
    about: "a follower refuses the PreVote of its former leader, however long ago it last led (Raft thesis §9.6)",
    source: "hashicorp/raft#605",
    breaks: &["pre-vote"],
    exposed_by: "--scenario leader-restarts-at-once",
    rules: &RefuseFormerLeader,
};

struct RefuseFormerLeader;

impl Rules for RefuseFormerLeader {
    fn grants_pre_vote_to_former_leader(&self) -> bool {
        false
    }
}
