//! A read lease lasts longer than the period in which the followers grant no votes.
//!
//! A replaced leader can return old values for up to two election timeouts after a new leader has started to accept
//! writes. Real case: tikv#964.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "long-lease",
    id: Some("R5"),
    about: "a read lease lasts three election timeouts, but followers refuse to vote for only one (Raft thesis §6.4.1)",
    source: "tikv#964",
    breaks: &["linearizable", "read-quorum"],
    exposed_by: "--reads lease --scenario paused-leader-is-cut-off",
    rules: &LongLease,
};

struct LongLease;

impl Rules for LongLease {
    fn lease_ms(&self, granted_ms: u64) -> u64 {
        3 * granted_ms
    }
}
