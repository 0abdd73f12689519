//! Recovery treats a damaged record as the end of the log, although later records were synced.
//!
//! The node silently loses votes and entries that it has acknowledged.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "drop-damaged-log",
    id: Some("D2"),
    about: "recovery treats a damaged record as the end of the log, although later records were synced (Raft Figure 2)",
    source: "Alagappan and others, FAST 2018",
    breaks: &["monotone", "durable-votes"],
    exposed_by: "--scenario damaged-first-segment --param segment_bytes=500",
    rules: &DropDamagedLog,
};

struct DropDamagedLog;

impl Rules for DropDamagedLog {
    fn refuses_damaged_log(&self) -> bool {
        false
    }
}
