//! The transport does not verify the checksums of messages, although Raft tolerates no corrupted message.
//!
//! A flipped bit that TCP does not detect changes an entry, a term or an index.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "no-frame-checksum",
    id: None,
    about: "the transport does not verify the checksums of messages, although Raft tolerates no corrupted message (Raft §2)",
    source: "Stone and Partridge, SIGCOMM 2000",
    breaks: &["log-matching", "state-machine-safety", "elections"],
    exposed_by: "--faults corrupt-data:leader",
    rules: &NoFrameChecksum,
};

struct NoFrameChecksum;

impl Rules for NoFrameChecksum {
    fn verifies_frames(&self) -> bool {
        false
    }
}
