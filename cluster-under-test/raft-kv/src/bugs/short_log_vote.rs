//! A voter ignores the election restriction: it does not compare the candidate's log with its own.
//!
//! A candidate can therefore win although it lacks committed entries. As the new leader, this candidate then overwrites
//! the committed entries on the other nodes.

use super::Bug;
use crate::rules::{LogEnd, Rules};

pub(super) const BUG: Bug = Bug {
    name: "short-log-vote",
    id: Some("M8"),
    about: "a voter does not compare logs, so a candidate that lacks committed entries can win the election (Raft §5.4.1)",
    source: "Raft §5.4.1",
    breaks: &["elections", "leader-completeness"],
    exposed_by: "--faults constrained-election:leader",
    rules: &ShortLogVote,
};

struct ShortLogVote;

impl Rules for ShortLogVote {
    fn is_up_to_date(&self, _candidate: LogEnd, _voter: LogEnd) -> bool {
        true
    }
}
