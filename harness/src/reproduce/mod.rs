//! What can be done with a failure: replay it, find the smallest scenario that shows it, and keep it.
//!
//! ```text
//! failed run ──▶ failure ──▶ shrink ──▶ record: a file, which nights replay and a person can accept
//!                   └──────▶ replay ◀─────┘
//! ```

pub(crate) mod failure;
pub(crate) mod local;
pub(crate) mod rate;
pub(crate) mod record;
pub(crate) mod replay;
pub mod saved;
pub(crate) mod shrink;
