//! Tests the tester: would the plans and checkers of the harness notice a bug, and do they pass a correct
//! system?
//!
//! The answer needs thousands of runs, and one on real processes takes seconds. So this crate runs raft-kv in
//! a [`Simulation`], which takes milliseconds. The planner, the nemesis, the clients and the checkers are
//! those of real runs. The kill [`matrix`] searches for each planted bug. None of this is part of the program
//! `harness`.
//!
//! ```
//! let options = "--bug forget-vote --faults kill:all --nodes 3 --time-limit 5 --rate 30";
//! let findings = self_test::Simulator::from_words(options)?.draw(1)?.run()?.judge();
//! assert_eq!(checkers::verdict(&findings), checkers::Verdict::Invalid);
//! # Ok::<(), systems::error::Error>(())
//! ```

pub mod matrix;
mod simulation;
mod simulator;

pub use simulation::{Environment, SimulatedRun, Simulation};
pub use simulator::Simulator;

// Here, so that the tests have it as well as the program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
