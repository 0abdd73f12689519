//! A follower acknowledges entries that are not on its disk yet.
//!
//! The leader can therefore commit a write that a majority of the nodes holds only in memory. If all nodes lose power
//! at the same time, the write is lost.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "ack-before-sync",
    id: Some("C2"),
    about: "a follower acknowledges entries before they are synced to disk (Raft Figure 2)",
    source: "etcd#14370",
    breaks: &["durable-commit"],
    exposed_by: "--faults slow-fsync:followers",
    rules: &AckBeforeSync,
};

struct AckBeforeSync;

impl Rules for AckBeforeSync {
    fn syncs_before_ack(&self) -> bool {
        false
    }
}
