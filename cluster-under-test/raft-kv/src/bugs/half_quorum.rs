//! Half of the voters count as a quorum, so two quorums need not overlap.
//!
//! With this bug, two of five nodes are a quorum. If a partition separates two nodes from the other three, each side
//! elects a leader and commits entries.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "half-quorum",
    id: Some("M6"),
    about: "half of the voters, rounded down, count as a majority, so both sides of a partition can elect a leader (Raft §5.2)",
    source: "Raft §5.2",
    breaks: &["elections", "durable-commit"],
    exposed_by: "--faults partition-halves --nodes 4",
    rules: &HalfQuorum,
};

struct HalfQuorum;

impl Rules for HalfQuorum {
    fn is_quorum(&self, votes: usize, voters: usize) -> bool {
        votes >= (voters / 2).max(1)
    }
}
