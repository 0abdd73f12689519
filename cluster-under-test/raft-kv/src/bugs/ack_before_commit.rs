//! A leader acknowledges a write that only its own log contains.
//!
//! If the leader is cut off or crashes after the acknowledgement, the next leader does not have the entry and the
//! write is lost.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "ack-before-commit",
    id: Some("C3"),
    about: "a leader acknowledges a write as soon as its own log contains it, before a majority has it (Raft §5.3)",
    source: "Raft §5.3",
    breaks: &["linearizable", "lost-writes"],
    exposed_by: "--faults partition:leader",
    rules: &AckBeforeCommit,
};

struct AckBeforeCommit;

impl Rules for AckBeforeCommit {
    fn answers_after_commit(&self) -> bool {
        false
    }
}
