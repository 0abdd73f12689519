//! References from findings to events of a history or trace. A reference consists of a file name and a line
//! number.

use std::collections::HashSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The place of an event in the files of a run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EventRef {
    /// The file, relative to the run directory.
    pub file: String,
    /// The line, counted from 1.
    pub line: usize,
}

impl fmt::Display for EventRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// Returns the line numbers of the given places that are in `file`. Comparing line numbers is much faster
/// than building an [`EventRef`] for each event.
pub fn lines_of(file: &str, places: &[&EventRef]) -> HashSet<usize> {
    places.iter().filter(|place| place.file == file).map(|place| place.line).collect()
}
