//! The output of a run: its progress, and its outcome as text and as JSON.

pub mod files;
pub(crate) mod index;
mod json;
mod many;
pub(crate) mod page;
mod progress;
pub mod statistics;
mod terminal;

pub use json::{JudgedRun, object};
pub use many::Many;
pub use progress::{DriveState, Progress};
pub use terminal::{NextSteps, outcome};

/// A count with its noun in the singular or plural, for example `1 checker` or `2 checkers`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
