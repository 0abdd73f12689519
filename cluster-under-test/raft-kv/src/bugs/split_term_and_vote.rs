//! A node stores its new term and its vote in two writes.
//!
//! After a crash between the two writes, the disk contains a vote that the node never cast.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "split-term-and-vote",
    id: Some("M2"),
    about: "a node stores its new term and its vote in two writes, so a crash can pair the new term with the old vote (Raft Figure 2)",
    source: "hashicorp/raft#661",
    breaks: &["elections"],
    exposed_by: "--scenario crash-while-voting --pre-vote off",
    rules: &SplitTermAndVote,
};

struct SplitTermAndVote;

impl Rules for SplitTermAndVote {
    fn writes_term_and_vote_together(&self) -> bool {
        false
    }
}
