//! Runs a plan on a simulated raft-kv cluster, in virtual time. The same plan always gives the same run.
//!
//! ```text
//! the code of real runs   nemesis schedule ─ workload ─ client ─ API ─ node ─ protocol ─ storage ─ framing ─ checkers
//! simulated               faults             time       HTTP           main loop, clocks  disk      TCP
//! ```
//!
//! A run has the phases of a real run, and takes milliseconds. It uses one thread, and [`sweep`] uses all cores.

mod agenda;
mod clients;
mod clock;

mod disk;
mod faults;
mod injector;
mod machine;
mod network;
mod operator;

mod saved;
mod tracer;
mod world;

use std::time::Duration;

use checkers::{Budget, CHECKERS, Evidence, Finding};

pub use saved::{is_same, save, save_in};

use crate::error::Result;
pub use crate::os::pool::sweep;
use crate::plan::{Environment, Plan};

/// The result of a simulated run.
#[derive(Clone, Debug)]
pub struct SimulatedRun {
    /// The input of the checkers.
    pub evidence: Evidence,
    /// The history and the traces, each with its path in a run directory. Only [`simulate_with_files`] returns them.
    pub files: Vec<(String, String)>,
    /// The virtual time of the run.
    pub duration: Duration,
    /// The number of messages between nodes.
    pub messages: u64,
}

impl SimulatedRun {
    /// Runs all checkers.
    pub fn judge(&self) -> Vec<Finding> {
        checkers::check(CHECKERS, &self.evidence, Budget::default())
    }
}

/// Simulates a plan, which must have an [`Environment`].
///
/// # Errors
///
/// Returns a usage error if the plan is invalid, or is for another system than raft-kv.
pub fn simulate(plan: &Plan) -> Result<SimulatedRun> {
    world::run(plan, false)
}

/// Like [`simulate`], but also returns the text of the files of the run, which takes several times as long.
///
/// # Errors
///
/// As for [`simulate`].
pub fn simulate_with_files(plan: &Plan) -> Result<SimulatedRun> {
    world::run(plan, true)
}
