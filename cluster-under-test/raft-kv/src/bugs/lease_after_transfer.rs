//! A leader keeps its read lease during a leadership transfer.
//!
//! A lease relies on the rule that followers vote for no candidate while they receive heartbeats. During a leadership
//! transfer, followers vote although they receive heartbeats, so the lease must end when the transfer starts. Real
//! cases: openraft#1747, etcd-io/raft#99.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "lease-after-transfer",
    id: Some("R6"),
    about: "a leader continues to serve reads under its lease after it has started a leadership transfer (Raft thesis §6.4.1)",
    source: "openraft#1747",
    breaks: &["reads", "linearizable"],
    exposed_by: "--reads lease --scenario transfers-on-slow-links",
    rules: &LeaseAfterTransfer,
};

struct LeaseAfterTransfer;

impl Rules for LeaseAfterTransfer {
    fn transfer_ends_lease(&self) -> bool {
        false
    }
}
