//! Boots a Raft cluster as OS processes, injects faults while clients use it, records all events and judges the run.
//!
//! A run has these steps, each in its own module:
//!
//! 1. [`spec`] contains the options that the user sets.
//! 2. [`plan`] draws all random choices, and saves them before the first process starts.
//! 3. [`boot`] starts the processes and links of a [`cluster`].
//! 4. [`drive`] runs the clients and the nemesis, while the [`recorder`] writes the history.
//! 5. [`judge`] reads the evidence from the [`run_dir`] and returns findings and a verdict.
//! 6. [`report`] formats the outcome.
//!
//! [`run`] executes the steps from [`boot`] to [`judge`]. [`series`] performs many runs.

pub mod boot;
mod child;
pub mod cli;
mod clock;
pub mod cluster;
pub mod consent;
mod drive;
mod faults;
mod forward;
mod index;
pub mod judge;
pub mod left_out;
mod limits;
mod logs;
mod maintenance;
mod observer;
mod overload;
mod page;
pub mod plan;
mod queue;
mod recorded;
mod recorder;
pub mod replay;
pub mod report;
pub mod run;
pub mod run_dir;
pub mod saved;
pub mod scenario;
mod self_check;
mod series;
mod shrink;
mod signature;
pub mod simulation;
mod sparse;
pub mod spec;
pub mod statistics;
pub mod stop;
mod swarm;
pub mod workload;
