//! What happens to a failure after its run: it is replayed, and shrunk to a small scenario.
//!
//! ```text
//! failed run ──▶ failure ──▶ shrink ──▶ scenario ──▶ replay
//! ```
//!
//! A stepped run repeats exactly, but only with the same programs. After any change, the same plan fails only
//! in some of its runs, and no number of passing runs proves a fix. This module counts runs, and leaves the
//! conclusion to a person.
//!
//! `named` opens what the user passes to a command, and `listing` the report that lists it. `local` adapts a
//! recorded plan to the programs of this checkout, and `settings` gives it other options. `saved` keeps
//! failed runs as regression tests of the checkers.
//!
//! `harness replay` takes the scenario that is `shrunk` furthest, makes its `plans`, and either tests for a
//! `recurrence`, or runs `until` the moment that a person wants to see. `replay` judges each single run.

pub(crate) mod failure;
pub(crate) mod listing;
pub(crate) mod local;
pub(crate) mod named;
pub(crate) mod plans;
pub(crate) mod recurrence;
pub(crate) mod replay;
pub mod saved;
pub(crate) mod scenario;
pub(crate) mod settings;
pub(crate) mod shrink;
pub(crate) mod shrunk;
pub(crate) mod until;
