//! A pre-candidate adds up the PreVotes of all its rounds.
//!
//! The node then campaigns although no majority supports it at the same time.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "keep-old-pre-votes",
    id: Some("P9"),
    about: "a pre-candidate adds up the PreVotes of all its rounds (Raft thesis §9.6)",
    source: "raft-rs#83",
    breaks: &["pre-vote"],
    exposed_by: "--scenario pre-votes-one-by-one",
    rules: &KeepOldPreVotes,
};

struct KeepOldPreVotes;

impl Rules for KeepOldPreVotes {
    fn discards_old_pre_votes(&self) -> bool {
        false
    }
}
