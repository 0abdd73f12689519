//! The purpose of a script, which a plan only records. The caller that has supplied the script evaluates it.

use serde::{Deserialize, Serialize};

/// What one script of a plan is meant to cover. The plan of a search has one goal per script, in the same
/// order. Only the script that ends the run (see `endings`) has none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CoverageGoal {
    /// The name of the combination.
    pub(crate) combination: String,
    /// The number of earlier visits of the combination.
    pub(crate) visit: u64,
    /// The index of its load level, if the phase takes one. The first of `counters` shows whether this load
    /// was enough.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) load_level: Option<usize>,
    /// The indexes of the injections in the script that must take effect. If it is empty, any one of them
    /// must.
    pub(crate) injections: Vec<usize>,
    /// The counters that must rise.
    pub(crate) counters: Vec<String>,
    /// Whether the logs of the system can show the phase.
    pub(crate) is_provable: bool,
}
