//! A leader repeats a rejected Append at once and unchanged.
//!
//! The leader and the follower then exchange the same two messages as fast as the network allows.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "retry-without-backing-up",
    id: None,
    about: "a leader repeats a rejected Append at once and unchanged (Raft §5.3)",
    source: "Raft §5.3",
    breaks: &["message-storm"],
    exposed_by: "--faults kill:follower --nodes 3 --time-limit 5 --recovery-limit 8",
    rules: &RetryWithoutBackingUp,
};

struct RetryWithoutBackingUp;

impl Rules for RetryWithoutBackingUp {
    fn backs_up_after_rejection(&self) -> bool {
        false
    }
}
