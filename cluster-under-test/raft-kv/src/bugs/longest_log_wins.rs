//! A voter compares only the lengths of the logs, not their last terms.
//!
//! An old leader with a long uncommitted tail can win an election and overwrite committed entries.

use super::Bug;
use crate::rules::{LogEnd, Rules};

pub(super) const BUG: Bug = Bug {
    name: "longest-log-wins",
    id: Some("M7"),
    about: "a voter compares only the lengths of the logs, not their last terms (Raft §5.4.1)",
    source: "Raft §5.4.1",
    breaks: &["elections", "leader-completeness"],
    exposed_by: "--scenario long-tail-campaigns",
    rules: &LongestLogWins,
};

struct LongestLogWins;

impl Rules for LongestLogWins {
    fn is_up_to_date(&self, candidate: LogEnd, voter: LogEnd) -> bool {
        candidate.index >= voter.index
    }
}
