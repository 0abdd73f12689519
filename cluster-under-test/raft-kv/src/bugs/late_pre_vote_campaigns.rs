//! A PreVote that arrives late makes the elected leader campaign again.
//!
//! A slow link to one follower then causes an additional election.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "late-pre-vote-campaigns",
    id: Some("P10"),
    about: "a PreVote that arrives late makes the elected leader campaign again (Raft thesis §9.6)",
    source: "openraft 511f33c7",
    breaks: &["pre-vote"],
    exposed_by: "--scenario elections-on-slow-links",
    rules: &LatePreVoteCampaigns,
};

struct LatePreVoteCampaigns;

impl Rules for LatePreVoteCampaigns {
    fn ignores_late_pre_votes(&self) -> bool {
        false
    }
}
