//! Counts of what the runs of a series have exercised: faults, events, cluster sizes and so on.
//!
//! A run has *exercised* a fault or an event if it really occurred, and was not just planned.
//!
//! They show what a valid verdict is worth. No plan depends on them; the coverage that guides a search is in
//! `search/`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A category of counted items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Dimension {
    /// The injections that took effect, by fault. A fault that was planned but never took effect has the
    /// count 0.
    Faults,
    /// The sum of each event counter, such as `leader_changes`, including those that stayed 0.
    Counters,
    /// The runs with each violation, by its symptom.
    Violations,
    /// The runs of each system, by its name and version.
    Systems,
    /// The runs with each number of nodes.
    Sizes,
    /// The runs of each workload.
    Workloads,
    /// The runs in each mode.
    Modes,
    /// The uses of each exception.
    Exceptions,
}

/// How often each item of each dimension was observed in a set of runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct CoverageCounts(pub BTreeMap<Dimension, BTreeMap<String, u64>>);

impl CoverageCounts {
    pub(crate) fn items(&self, kind: Dimension) -> impl Iterator<Item = (&str, u64)> {
        self.0.get(&kind).into_iter().flatten().map(|(name, times)| (&**name, *times))
    }

    /// The items whose count is 0.
    pub(crate) fn never(&self, kind: Dimension) -> Vec<&str> {
        self.items(kind).filter(|(_, times)| *times == 0).map(|(name, _)| name).collect()
    }

    pub(crate) fn add(&mut self, kind: Dimension, name: &str, times: u64) {
        *self.0.entry(kind).or_default().entry(name.to_owned()).or_default() += times;
    }
}
