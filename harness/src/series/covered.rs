//! What the runs of a series have covered. Only reports read it, and no plan depends on it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A dimension of the coverage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Dimension {
    /// Installed injections. A fault that was planned but never installed has the number 0.
    Faults,
    /// The sums of the counters of events, also if they are 0.
    Counters,
    /// The runs with each violation, by the known find that it resembles, or else by its signature.
    Violations,
    /// The runs with each number of nodes.
    Sizes,
    /// The runs of each workload.
    Workloads,
    /// The runs at each speed, and the stepped ones.
    Speeds,
    /// The uses of each exception.
    Exceptions,
}

/// How often some runs have covered each item.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Covered(pub BTreeMap<Dimension, BTreeMap<String, u64>>);

impl Covered {
    /// The items that are listed, but were never covered.
    pub(super) fn never(&self, kind: Dimension) -> Vec<&str> {
        self.0
            .get(&kind)
            .into_iter()
            .flatten()
            .filter(|(_, times)| **times == 0)
            .map(|(name, _)| &**name)
            .collect()
    }

    pub(super) fn add(&mut self, kind: Dimension, name: &str, times: u64) {
        *self.0.entry(kind).or_default().entry(name.to_owned()).or_default() += times;
    }

    pub(super) fn times(&self, kind: Dimension, name: &str) -> u64 {
        self.0.get(&kind).and_then(|items| items.get(name)).copied().unwrap_or(0)
    }
}
