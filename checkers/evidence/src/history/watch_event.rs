//! The events that a watch delivers.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Value;

/// The position of an update in the order of all updates of a store. Revisions increase, and may have gaps.
pub type Revision = u64;

/// An update of a register, as a watch reports it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WatchEvent {
    /// The revision of the update. No other update has this revision.
    pub revision: Revision,
    /// The key of the register.
    pub key: String,
    /// The new value; `null` if the key was deleted.
    pub value: Option<Value>,
}

/// Formats the event without its revision: `the write of 7 to x`, or `the delete of x`.
impl fmt::Display for WatchEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.value {
            Some(value) => write!(f, "the write of {value} to {}", self.key),
            None => write!(f, "the delete of {}", self.key),
        }
    }
}

/// Formats the revisions of events in their order, with consecutive revisions as ranges: `revisions 3–7, 9`.
pub(crate) fn revisions(events: &[WatchEvent]) -> String {
    const RANGES_MAX: usize = 6;
    let runs = events.chunk_by(|one, next| next.revision.checked_sub(one.revision) == Some(1));
    let ranges = runs.take(RANGES_MAX + 1).enumerate().map(|(number, run)| match run {
        _ if number == RANGES_MAX => "…".to_owned(),
        [first, .., last] => format!("{}–{}", first.revision, last.revision),
        _ => run[0].revision.to_string(),
    });
    match events {
        [] => "no events".to_owned(),
        [only] => format!("revision {}", only.revision),
        _ => format!("revisions {}", ranges.collect::<Vec<_>>().join(", ")),
    }
}
