//! Injects faults into clusters, and provides the sandbox in which the clusters run.
//!
//! This example draws a schedule of faults from a seed. [`actor::run`] executes a schedule on a [`cluster::Cluster`].
//!
//! ```
//! use nemesis::draw::{ScheduleSpec, draw};
//!
//! let spec = ScheduleSpec {
//!     faults: &nemesis::faults::selection::parse("kill:leader,partition")?,
//!     mix: false,
//!     time_limit_ms: 30_000,
//!     nodes: 5,
//!     election_ms: 1_000,
//!     max_concurrent_faults: 1,
//!     allow_quorum_loss: false,
//!     is_leader_seen: true,
//! };
//! assert!(draw(&spec, 7)?.steps.iter().any(|step| step.fault == "kill"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The data flows from [`draw`] to [`schedule`], [`actor`], [`faults`] and [`cluster`]. The modules [`os`], [`net`],
//! [`disk`] and [`clock`] contain the mechanisms with which a cluster of real processes implements the faults.

pub mod actor;
pub mod capability;
pub mod clock;
pub mod cluster;
pub mod disk;

pub mod faults;
pub mod mutant;
pub mod net;
pub mod os;
pub mod script;
pub mod target;

/// The random number generator for all choices. The algorithm of this generator is fixed, so a seed always gives the
/// same choices.
pub type Rng = rand_pcg::Pcg32;
