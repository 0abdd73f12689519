//! A leader counts replicas on learners towards a commit.
//!
//! Learners do not vote in elections. An entry that is committed with the help of a learner can be missing on all
//! voters that elect the next leader.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "learner-counts",
    id: Some("C14"),
    about: "a leader counts replicas on learners (members without a vote) towards a commit (Raft thesis §4.2.1)",
    source: "Raft thesis §4.2.1",
    breaks: &["durable-commit"],
    exposed_by: "--scenario learner-during-elections",
    rules: &LearnerCounts,
};

struct LearnerCounts;

impl Rules for LearnerCounts {
    fn counts_learners(&self) -> bool {
        true
    }
}
