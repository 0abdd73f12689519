//! What a stepped run records about itself, so that a replay can be compared with it.

use serde::{Deserialize, Serialize};

use super::Time;

/// The content of an [`Event::Stepped`](super::Event::Stepped): whatever decides the course of a stepped run
/// besides its plan. No checker uses it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stepping {
    /// Why the run cannot be expected to repeat exactly; `None` if no reason is known.
    pub inexact: Option<String>,
    /// When an early end was requested, by a signal or because of a violation.
    pub stopped: Option<Time>,
    /// Whether the run went on after a violation of linearizability.
    pub keep_going: bool,
    /// The violation that the run was watching for, in a form that only the harness reads.
    pub watched: Option<String>,
    /// The first digits of the SHA-256 of the harness program.
    pub harness: String,
    /// The same of the `PATH` that the harness had.
    pub path: String,
    /// The release of the kernel.
    pub kernel: String,
    /// The model of the CPU.
    pub cpu: String,
}
