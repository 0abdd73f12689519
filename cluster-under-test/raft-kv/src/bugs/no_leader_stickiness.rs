//! A node considers vote requests although its leader is alive.
//!
//! A removed node receives no heartbeats, and deposes one leader after another.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "no-leader-stickiness",
    id: Some("P13"),
    about: "a node considers vote requests although its leader is alive (Raft thesis §4.2.3)",
    source: "Raft thesis §4.2.3",
    breaks: &["disturbance", "bounds"],
    exposed_by: "--scenario removed-server-campaigns --pre-vote off",
    rules: &NoLeaderStickiness,
};

struct NoLeaderStickiness;

impl Rules for NoLeaderStickiness {
    fn sticks_to_leader(&self) -> bool {
        false
    }
}
