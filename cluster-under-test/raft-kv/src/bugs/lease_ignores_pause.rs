//! A leader counts ticks for its lease, and does not read the clock before it serves a read.
//!
//! A paused process receives no ticks, so a lease that was valid before a pause still seems valid after it.

use super::Bug;
use crate::node::{Host, TICK};
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "lease-ignores-pause",
    id: Some("R9"),
    about: "a leader counts ticks for its lease, and does not read the clock before it serves a read (Raft thesis §6.4.1)",
    source: "Raft thesis §6.4.1",
    breaks: &["linearizable"],
    exposed_by: "--reads lease --scenario paused-leader-is-cut-off",
    rules: &LeaseIgnoresPause,
};

struct LeaseIgnoresPause;

impl Rules for LeaseIgnoresPause {
    fn lease_clock_ms(&self, _host: &dyn Host, ticks: u64) -> u64 {
        ticks * u64::from(TICK.subsec_millis())
    }
}
