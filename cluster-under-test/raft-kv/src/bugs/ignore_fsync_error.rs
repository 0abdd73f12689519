//! A node acknowledges entries although their fsync has failed.
//!
//! Linux does not write the pages of a failed sync later, so a power loss destroys the entries.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "ignore-fsync-error",
    id: Some("D3"),
    about: "a node acknowledges entries although their fsync has failed (Raft Figure 2)",
    source: "Rebello and others, ATC 2020",
    breaks: &["monotone", "durable-votes"],
    exposed_by: "--scenario failed-sync-then-power-loss",
    rules: &IgnoreFsyncError,
};

struct IgnoreFsyncError;

impl Rules for IgnoreFsyncError {
    fn stops_after_failed_sync(&self) -> bool {
        false
    }
}
