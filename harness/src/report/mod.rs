//! The output of a run: its progress, and its outcome as text and as JSON.

pub mod files;
pub(crate) mod index;
mod json;
pub(crate) mod page;
mod progress;
pub mod statistics;
mod terminal;

pub(crate) use json::{JudgedRun, object};
pub(crate) use progress::DriveState;
pub use progress::{ProgressView, print_progress};
pub(crate) use progress::{leads, print_if_silent};
pub(crate) use terminal::{NextSteps, outcome};

/// What every report says about a history that came without the logs of its run.
pub(crate) const WITHOUT_LOGS: &str = "none came with this history, so leaders, terms and the rules of Raft are not checked; \
                                       `replay` runs its plan again, with logs";

/// Indented lines, of which the first begins with a label. The label is padded to `width` columns.
pub(crate) fn labelled(label: &str, width: usize, lines: &[String]) -> String {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| format!("  {label:<width$}{line}\n")).collect()
}
