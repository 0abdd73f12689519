//! The state machine is not deterministic.
//!
//! This bug represents every state machine that uses a clock, a random number or the iteration order of a hash map.
//! With such a state machine, nodes that apply the same log have different states.

use super::Bug;
use crate::raft::NodeId;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "clock-in-apply",
    id: Some("K5"),
    about: "the result of applying an entry depends on the node, as if the state machine read a local clock (Raft §2)",
    source: "Raft §2",
    breaks: &["state-machine-safety", "snapshot-matches-log"],
    exposed_by: "--faults kill",
    rules: &ClockInApply,
};

struct ClockInApply;

impl Rules for ClockInApply {
    fn state_salt(&self, node: NodeId) -> u64 {
        // The salt (a number that the store saves with each key) must be different on each node and must not be 0.
        node.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}
