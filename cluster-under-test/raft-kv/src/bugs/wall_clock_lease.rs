//! A leader measures its lease with the time of day.
//!
//! If the time of day steps back, the lease is still valid after another leader was elected.

use super::Bug;
use crate::node::Host;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "wall-clock-lease",
    id: Some("R4"),
    about: "a leader measures its lease with the time of day (Raft thesis §6.4.1)",
    source: "nebula#2723",
    breaks: &["linearizable"],
    exposed_by: "--reads lease --scenario paused-leader-is-cut-off",
    rules: &WallClockLease,
};

struct WallClockLease;

impl Rules for WallClockLease {
    fn lease_clock_ms(&self, host: &dyn Host, _ticks: u64) -> u64 {
        host.realtime_ms()
    }
}
