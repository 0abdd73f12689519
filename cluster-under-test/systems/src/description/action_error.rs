//! The error of a startup command or an action. Expanding a placeholder can cause it too, so it has a module
//! of its own.

use evidence::text::log_lines::printable;

/// The number of characters of an output that a message quotes.
pub(super) const QUOTED_CHARS: usize = 300;

/// Why a startup command or an action has failed. The cluster may still have made the change.
#[derive(Debug, thiserror::Error)]
pub enum ActionError {
    /// The command or the request has failed, or its output does not match `expect` or `save`.
    #[error("{}", printable(.0, QUOTED_CHARS))]
    Failed(String),
    /// The command has succeeded, but its output lacks what the action must return.
    #[error("{0}")]
    Output(String),
    /// A text needs the value with this name.
    #[error("no startup command has saved {{{0}}} yet")]
    NotSaved(String),
}
