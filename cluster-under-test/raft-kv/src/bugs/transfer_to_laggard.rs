//! A leader transfers leadership to a node that lacks entries.
//!
//! The node that receives the leader's `TimeoutNow` campaigns at once. The campaign deposes the working leader, but
//! nodes with a longer log do not vote for this candidate.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "transfer-to-laggard",
    id: None,
    about: "a leader transfers leadership to a node that does not have its complete log yet (Raft thesis §3.10)",
    source: "Raft thesis §3.10",
    breaks: &["elections"],
    exposed_by: "--scenario transfers-on-slow-links",
    rules: &TransferToLaggard,
};

struct TransferToLaggard;

impl Rules for TransferToLaggard {
    fn transfer_waits_for_catch_up(&self) -> bool {
        false
    }
}
