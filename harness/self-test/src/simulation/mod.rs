//! Runs a plan on a simulated raft-kv cluster, in virtual time. The same plan always gives the same run.
//!
//! ```text
//! real code   nemesis schedule ─ workload ─ client ─ API ─ node ─ protocol ─ storage ─ framing ─ checkers
//! simulated   faults             time       HTTP           main loop, clocks  disk      TCP
//! ```
//!
//! A run has the stages of a real run, and takes milliseconds. It uses one thread.

mod agenda;
mod clients;
mod clock;
mod disk;
mod faults;
mod injector;
mod machine;
mod network;
mod operator;
mod steps;
mod tracer;
mod world;

use std::path::Path;

use checkers::{Budget, CHECKERS, Finding};
use evidence::Evidence;
use harness::plan::Plan;
use harness::plan::plan_file;
use harness::report::files::judge_run;
use harness::results::appendix;
use harness::results::run_dir::{RunDir, dated_directory};
use systems::error::Result;

/// Everything that determines a simulated run.
#[derive(Clone, Debug)]
pub struct Simulation {
    /// The cluster, the clients, the faults and the seed.
    pub plan: Plan,
    /// The machines and links.
    pub environment: Environment,
}

/// The speed of the simulated machines and links while no fault affects them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Environment {
    /// The maximum time of a message between two nodes. The minimum is a quarter of this time.
    pub latency_us: u32,
    /// The maximum time of a sync. The minimum is a quarter of this time.
    pub sync_us: u32,
    /// The time of one step of a node.
    pub step_us: u32,
    /// Whether faults lose, duplicate and reorder messages. Otherwise, they only delay them, as with TCP.
    pub datagrams: bool,
}

impl Default for Environment {
    /// An environment like that of a real run.
    fn default() -> Self {
        Self { latency_us: 400, sync_us: 1500, step_us: 50, datagrams: false }
    }
}

/// The result of a simulated run.
#[derive(Clone, Debug)]
pub struct SimulatedRun {
    /// The input of the checkers.
    pub evidence: Evidence,
    /// The history and the traces, each with its path in a run directory. Only [`Simulation::run_with_files`]
    /// returns them.
    pub files: Vec<(String, String)>,
    /// The number of messages between nodes.
    pub(crate) messages: u64,
}

impl SimulatedRun {
    /// Runs all checkers.
    pub fn judge(&self) -> Vec<Finding> {
        checkers::check(CHECKERS, &self.evidence, Budget::default())
    }
}

impl Simulation {
    /// Performs the run.
    ///
    /// # Errors
    ///
    /// Returns a usage error if the plan is invalid.
    pub fn run(&self) -> Result<SimulatedRun> {
        world::run(self, false)
    }

    /// Like [`run`](Self::run), but also returns the text of the files of the run, which takes several times
    /// as long.
    ///
    /// # Errors
    ///
    /// As for [`run`](Self::run).
    pub fn run_with_files(&self) -> Result<SimulatedRun> {
        world::run(self, true)
    }

    /// Writes the run into a new run directory in `parent`, and judges it. `harness explain` and
    /// `harness check` can read it.
    ///
    /// # Errors
    ///
    /// Fails if the plan is invalid, or if a file cannot be written.
    pub fn save_in(&self, parent: &Path) -> Result<RunDir> {
        let directory = dated_directory(parent, self.plan.seed)?;
        let SimulatedRun { evidence, files, .. } = self.run_with_files()?;
        for (name, text) in files {
            harness::os::write(&directory.join(name), &text)?;
        }
        plan_file::write(&self.plan, &directory.join("plan.json"))?;
        let run = RunDir::open(&directory)?;
        appendix::append(&run, &evidence, &judge_run(&run)?.findings).map(|()| run)
    }
}
