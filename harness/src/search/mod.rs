//! The search: which scripts to try on a system that is not known, in which order, and what they have covered.
//!
//! Most bugs need one fault at one moment: a crash while a snapshot is installed, or a slow link while a leader is replaced. So
//! scripts are generated from *phase × victim × fault × point*, and `space.toml` lists all four.
//!
//! ```text
//! space ──▶ queue ──▶ (the planner, a run) ──▶ coverage ──▶ grid
//!             ▲                                   │
//!             └──── this series, earlier nights ──┘
//! ```
//!
//! A phase with a fault is a [`Combination`]. Each *visit* of it takes the next victim, the next settings and the next point. It is
//! *covered* only when the record of a run shows both the phase and the fault.
//!
//! The queue chooses which visits run, from what has run before. A plan records its visits, and depends on nothing else of the past.

mod coverage;
pub(crate) mod crash_points;
mod grid;
pub(crate) mod options;
mod queue;
mod space;
#[cfg(test)]
mod tests;

pub use coverage::{Attempt, Coverage};
pub(crate) use grid::Grid;
pub use queue::{Batch, Visit};
pub(crate) use queue::{Demand, Queue};
pub use space::{Combination, phases};
pub(crate) use space::{RowKind, is_special, select, workloads};
