//! The election timers of a system, in which scripts and step commands count their times.

use serde::{Deserialize, Serialize};

/// What is known about the election timers of the nodes, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Timers {
    /// The shortest election timeout.
    pub shortest_ms: u64,
    /// The longest one, apart from one tick of the node's timer.
    pub longest_ms: u64,
    /// The time after its start from which a node answers candidates. It is at least the shortest timeout.
    pub start_ms: u64,
}

impl Timers {
    /// The timers that the Raft paper suggests for this shortest timeout (§5.2).
    pub fn usual(shortest_ms: u64) -> Self {
        Self { shortest_ms, longest_ms: shortest_ms.saturating_mul(2), start_ms: shortest_ms }
    }

    /// Returns a time limit that holds as many elections as this number of [usual](Self::usual) timeouts.
    /// A narrow range does not shorten it, because it causes more split votes.
    pub fn limit_ms(self, timeouts: u64) -> u64 {
        self.shortest_ms.max(self.longest_ms / 2).saturating_mul(timeouts)
    }
}
