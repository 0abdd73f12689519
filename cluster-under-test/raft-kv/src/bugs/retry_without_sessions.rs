//! Nodes retry writes, but the state machine does not detect duplicates.
//!
//! A write that the old leader has replicated is executed twice.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "retry-without-sessions",
    id: Some("K1"),
    about: "nodes retry writes, but the state machine does not detect duplicates (Raft thesis §6.3)",
    source: "etcd#18424",
    breaks: &["at-most-once"],
    exposed_by: "--scenario elections-on-slow-links --param retry_writes=on --operation-timeout 4s",
    rules: &RetryWithoutSessions,
};

struct RetryWithoutSessions;

impl Rules for RetryWithoutSessions {
    fn detects_duplicates(&self) -> bool {
        false
    }
}
