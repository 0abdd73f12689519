//! A candidate counts two votes from the same voter.
//!
//! A candidate repeats its vote request until it receives a reply, and the voter answers each request. The candidate
//! can therefore receive several votes from one voter, although TCP does not deliver a reply twice.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "double-count-votes",
    id: Some("M5"),
    about: "a candidate counts a vote twice if the reply arrives twice (Raft §5.2)",
    source: "coyote-samples#8",
    breaks: &["elections"],
    exposed_by: "--scenario elections-on-slow-links",
    rules: &DoubleCountVotes,
};

struct DoubleCountVotes;

impl Rules for DoubleCountVotes {
    fn counts_voter_once(&self) -> bool {
        false
    }
}
