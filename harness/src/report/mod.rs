//! The output of a run: its progress, and its outcome as text and as JSON.

pub mod files;
pub(crate) mod index;
mod json;
pub(crate) mod page;
mod progress;
pub mod statistics;
mod terminal;

pub use json::{JudgedRun, object};
pub use progress::{DriveState, Progress, print_progress};
pub use terminal::{NextSteps, outcome};
