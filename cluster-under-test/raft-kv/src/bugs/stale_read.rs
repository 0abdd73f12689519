//! A leader serves reads without confirming that it is still the leader.
//!
//! With this bug, reads need no round trip, and are correct as long as no other leader exists. A leader that was cut
//! off or paused lacks the writes that the new leader has accepted, and returns old values. Real case: consul#54.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "stale-read",
    id: Some("R1"),
    about: "a leader serves reads without confirming with a majority that it is still the leader (Raft thesis §6.4)",
    source: "consul#54",
    breaks: &["linearizable", "read-quorum"],
    exposed_by: "--faults partition:leader --check-quorum off",
    rules: &StaleRead,
};

struct StaleRead;

impl Rules for StaleRead {
    fn confirms_leadership_for_reads(&self) -> bool {
        false
    }
}
