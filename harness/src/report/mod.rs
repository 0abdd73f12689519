//! Renders what runs and series have found. No other module draws or lays out a result, and `run` does not
//! know this one.
//!
//! - `live` shows the events of runs while they proceed.
//! - `terminal`, `json` and `page` show one judged run, and [`files`] writes them into its directory.
//! - `replay` says whether a replay was the recorded run, and where a frozen one has its nodes.
//! - `series` shows many runs, and `index` a results directory.

pub mod files;
pub(crate) mod index;
mod json;
pub(crate) mod live;
pub(crate) mod logs;
pub(crate) mod page;
pub(crate) mod replay;
pub(crate) mod series;
pub mod statistics;
mod terminal;

pub(crate) use json::{JudgedRun, object};
pub(crate) use live::print_labelled;
pub use live::{Task, print_progress};
pub(crate) use terminal::{NextSteps, outcome};

/// What every report says about a history that came without the logs of its run.
pub(crate) const WITHOUT_LOGS: &str = "none came with this history, so “one leader per term” is the only rule of Raft that is checked; `replay` runs its plan again, with logs";

/// Indented lines, of which the first begins with a label. The label is padded to `width` columns.
pub(crate) fn labelled(label: &str, width: usize, lines: &[String]) -> String {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| format!("  {label:<width$}{line}\n")).collect()
}
