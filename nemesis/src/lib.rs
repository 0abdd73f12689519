//! Injects faults into clusters: the faults, their targets, the scripts that combine them, and their
//! executor.
//!
//! This crate is internal to the program `harness`, and its interface may change in any release.
//!
//! This example draws an instruction from a line of a scenario. [`actor::run`] executes such instructions on
//! a [`cluster::Cluster`].
//!
//! ```
//! let lines = nemesis::script::alternatives("{kill|delay:delay_ms=0.5t} leader")?;
//! let timers = nemesis::Timers::usual(1000);
//! let step = lines[1].draw(timers, &mut nemesis::Rng::new(7, 0)).expect("a fault is a step");
//! assert_eq!(step.to_string(), "delay:delay_ms=500 leader");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The data flows from [`script`] to [`actor`], [`faults`] and [`cluster`]. A cluster of real processes
//! implements the faults with the mechanisms of the crate [`sandbox`].

#![forbid(unsafe_code)]

pub mod actor;
pub mod capability;
pub mod cluster;
pub mod faults;
pub mod script;
pub mod targets;
mod timers;

pub use timers::Timers;

/// The random number generator for all choices. The algorithm of this generator is fixed, so a seed always
/// gives the same choices.
pub type Rng = rand_pcg::Pcg32;
