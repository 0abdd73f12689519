//! How late a correct node may be although no fault acts on it.

use serde::{Deserialize, Serialize};

/// The worst cause of lateness that the checkers of timers must allow for. Each includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Tolerance {
    /// A message or a sync takes up to a twentieth of an election timeout. Nothing else is late, as in a
    /// simulation.
    Latency,
    /// After a fault, a connection may stay silent until its next attempt, as between real processes in
    /// stepped time.
    Backoff,
    /// Nodes may wait for a CPU, as in real time. So a single late timer proves nothing.
    #[default]
    Load,
}
