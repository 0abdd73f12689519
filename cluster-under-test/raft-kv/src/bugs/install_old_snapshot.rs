//! A follower installs a snapshot that is older than its state.
//!
//! An InstallSnapshot message can be delayed or duplicated and arrive after the follower has committed later entries.
//! Real case: openraft#543.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "install-old-snapshot",
    id: Some("S3"),
    about: "a follower replaces its state and log with an older snapshot (Raft §7)",
    source: "openraft#543",
    breaks: &["monotone"],
    exposed_by: "--scenario snapshot-arrives-twice",
    rules: &InstallOldSnapshot,
};

struct InstallOldSnapshot;

impl Rules for InstallOldSnapshot {
    fn keeps_newer_state(&self) -> bool {
        false
    }
}
