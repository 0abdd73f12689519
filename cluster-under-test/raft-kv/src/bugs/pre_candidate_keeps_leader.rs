//! A pre-candidate still considers its old leader alive and refuses the other nodes.
//!
//! When a majority of the nodes are pre-candidates, no node can be elected.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "pre-candidate-keeps-leader",
    id: Some("P8"),
    about: "a pre-candidate still considers its old leader alive and refuses the other nodes (Raft thesis §9.6)",
    source: "etcd#8334",
    breaks: &["pre-vote"],
    exposed_by: "--scenario minority-keeps-asking",
    rules: &PreCandidateKeepsLeader,
};

struct PreCandidateKeepsLeader;

impl Rules for PreCandidateKeepsLeader {
    fn pre_candidate_forgets_leader(&self) -> bool {
        false
    }
}
