//! The transport sends its last messages again after it has reconnected.
//!
//! A forwarded write that had already arrived is appended and executed twice.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "resend-after-reconnect",
    id: None,
    about: "the transport sends its last messages again after it has reconnected (Raft thesis §6.3)",
    source: "Raft thesis §6.3",
    breaks: &["at-most-once"],
    exposed_by: "--faults corrupt-data:follower",
    rules: &ResendAfterReconnect,
};

struct ResendAfterReconnect;

impl Rules for ResendAfterReconnect {
    fn messages_resent_after_reconnect(&self) -> usize {
        32
    }
}
