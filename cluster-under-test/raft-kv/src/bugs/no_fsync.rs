//! A node writes its log but never syncs it.
//!
//! When a node is killed, the kernel's page cache keeps the written data. Only a power loss exposes this bug: a
//! majority of the nodes can then lose entries that they have acknowledged.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "no-fsync",
    id: None,
    about: "a node writes its log but never syncs it, so a power loss can destroy acknowledged entries (Raft Figure 2)",
    source: "Raft Figure 2",
    breaks: &["monotone", "durable-votes"],
    exposed_by: "--faults power-loss",
    rules: &NoFsync,
};

struct NoFsync;

impl Rules for NoFsync {
    fn syncs_writes(&self) -> bool {
        false
    }
}
