//! The search: which scripts to run against an unfamiliar system, in which order, and what they have covered.
//!
//! Most bugs need one fault at one moment: a crash while a snapshot is installed, or a slow link while a
//! leader is replaced. Random faults rarely hit such moments. So the search drives the cluster into a chosen
//! phase, and injects the fault there. `harness/suites/scenarios/search.toml` lists the ingredients, and
//! every script is generated from them:
//!
//! - A *phase* is something that the cluster does, such as installing a snapshot, with a script template that
//!   provokes it.
//! - A `Combination` is one phase with one fault, such as `installing+power-loss`. The combinations form a
//!   *grid*, with phases as rows and faults as columns. Each fixed scenario is another row with a
//!   single cell, and so is `overlapping`, which has random faults.
//! - Each test of the suites is a row too. Its scripts are [`variants`], with random changes.
//! - A [`Visit`] is one script for a combination. It draws the *victim* (the target of the fault), the
//!   settings of the fault, the instant at which it hits, what happens in the background, and its ending.
//! - A [`Batch`] is the visits that share one run, and so one boot of the cluster. It draws the workloads,
//!   the limits, the size, PreVote and the mode.
//!
//! All these draws are independent. If two of them followed one counter, some of their pairs would never
//! occur.
//!
//! ```text
//! space ──▶ capabilities ──▶ queue ──▶ batch ──▶ (the planner, a run) ──▶ coverage ──▶ grid
//!                              ▲                                             │
//!                              └───────── this series, earlier nights ───────┘
//! ```
//!
//! Two invariants hold. A combination is *covered* only if the recorded run shows both its phase and its
//! fault; having planned it counts for nothing. And earlier runs influence a plan only through its visits,
//! which the plan records, so it can be replayed without the state of the search.
//!
//! `RUST_LOG=debug` prints the decisions of a search on standard error, and `RUST_LOG=trace` also each visit
//! that a batch skips.

mod background;
mod batch;
mod capabilities;
mod coverage;
mod grid;
mod options;
mod queue;
#[cfg(test)]
mod released_tests;
pub(crate) mod selection;
mod space;
#[cfg(test)]
mod tests;
mod variants;

pub use batch::Search;
pub(crate) use capabilities::open_trials;
pub use coverage::Coverage;
pub(crate) use grid::{Gap, Grid, Row};
pub use queue::{Batch, Visit};
pub(crate) use queue::{Queue, RunRequirements};
pub(crate) use selection::combinations;
pub use selection::{planner, planner_from_words, single_run_planner};
pub use space::phases;
pub(crate) use space::{Combination, RowKind, select};
