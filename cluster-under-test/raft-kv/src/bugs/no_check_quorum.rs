//! A leader that receives no replies stays leader.
//!
//! If the leader can send but not receive, its heartbeats prevent its followers from electing another leader. No write
//! is then committed until the network recovers. Real case: nebula#5352.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "no-check-quorum",
    id: Some("P12"),
    about: "a leader that receives no replies from a majority does not step down (Raft thesis §6.2)",
    source: "nebula#5352",
    breaks: &["check-quorum", "availability"],
    exposed_by: "--scenario connected-quorum-behind-old-leader",
    rules: &NoCheckQuorum,
};

struct NoCheckQuorum;

impl Rules for NoCheckQuorum {
    fn leader_checks_quorum(&self) -> bool {
        false
    }
}
