//! Boots a Raft cluster as OS processes, injects faults while clients use it, records all events and judges
//! the run.
//!
//! This library is internal to the program `harness`, and its interface may change in any release. To test a
//! cluster from your own tests, start the program: a run needs a process of its own for its sandbox.
//!
//! The data passes through these modules:
//!
//! 1. [`spec`] contains the options that the user sets, and the scenarios.
//! 2. [`plan`] draws all random choices before the first process starts.
//! 3. [`run`] boots the cluster, drives it with a [`workload`] and the nemesis, and records the history.
//! 4. [`results`] reads the evidence from the run directory, and returns findings and a verdict.
//! 5. [`report`] formats the outcome.
//!
//! [`reproduce`] repeats and shrinks a failed run, `series` performs many runs, and [`search`] chooses their
//! scripts. `failures` decides which of their violations make a night red, and `check` judges a record again.
//!
//! This example draws the plan of a run in which all nodes are killed and restarted:
//!
//! ```
//! let planner = harness::search::planner_from_words("--faults kill:all --nodes 3 --time-limit 5")?;
//! let plan = planner.plan(1)?;
//! assert_eq!(plan.schedule.injections().next().map(|injection| injection.fault.name), Some("kill"));
//! assert_eq!(plan, planner.plan(1)?);
//! # Ok::<(), systems::error::Error>(())
//! ```

mod check;
pub mod cli;
pub mod exit;
mod failures;
mod formats;
pub mod os;
pub mod plan;
pub mod report;
pub mod reproduce;
pub mod results;
pub mod run;
pub mod search;
mod series;
pub mod spec;
pub mod workload;
