//! What happens to a failure after its run: it is replayed, shrunk to a small scenario, and kept in a file.
//!
//! ```text
//! failed run ──▶ failure ──▶ shrink ──▶ record: a file, which nights replay and a person can accept
//!                   └──────▶ replay ◀─────┘
//! ```
//!
//! Real processes are not deterministic, so the same plan fails only in some of its runs, and one passing run proves nothing.
//! Each claim here is therefore statistical: `rate` says how many runs must pass before a fault is called a cause, or a failure
//! fixed.
//!
//! `local` adapts a recorded plan to the programs of this checkout. `saved` keeps failed runs as regression tests of the
//! checkers.

pub(crate) mod failure;
pub(crate) mod local;
pub(crate) mod rate;
pub(crate) mod record;
pub(crate) mod replay;
pub mod saved;
pub(crate) mod shrink;
