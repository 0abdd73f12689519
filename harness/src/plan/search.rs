//! What a search varies from run to run, and how the coverage so far guides it.
//!
//! The [agenda](super::agenda) gives each seed its scenarios, and the seed draws the options that these leave open. A plan depends
//! only on its seed and on the coverage. The search uses only what a correct system must tolerate.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use systems::System;

/// Options that a seed draws: the name, the probability that it is set, and the values. Later rows replace earlier ones.
pub type Variations = &'static [(&'static str, f64, &'static str)];

/// For scenarios. Queues are missing: with as many unknown outcomes as these cause, their check takes longer than ten runs.
pub(super) const FOR_SCENARIOS: Variations = &[
    ("snapshot-entries", 0.5, "20 50"),
    ("workload", 0.75, "fresh-register"),
    ("workload", 0.17, "set set txn append counter"),
    ("workload", 0.19, "unguarded-counter unguarded-append"),
];

/// For random faults. With shorter timeouts, the load of the run itself would change the leader. A request with two of the
/// largest values stays below the limits of etcd and ZooKeeper.
pub(super) const FOR_FAULTS: Variations = &[
    ("nodes", 0.4, "3 4"),
    ("heartbeat", 0.3, "50ms,election-timeout=500ms 150ms,election-timeout=1s"),
    ("snapshot-entries", 0.5, "20 100 500 5000"),
    ("pre-vote", 0.25, "off"),
    ("check-quorum", 0.25, "off"),
    ("rate", 0.5, "75 150 450"),
    ("concurrency", 0.4, "5 25"),
    ("value-bytes", 0.4, "5000 70000 700000"),
    ("operation-timeout", 0.5, "1s 5s 10s"),
];

/// The probability of each option that the description lists in `defaults.vary`.
pub(super) const DESCRIBED: f64 = 0.35;

/// What stands for the speed of a stepped run.
pub(crate) const STEPPED: &str = "stepped";

/// Draws options such as `nodes=5`.
pub fn draw_options(variations: Variations, rng: &mut Pcg64Mcg) -> Vec<String> {
    let mut options = Vec::new();
    for (name, probability, values) in variations {
        let values: Vec<_> = values.split(' ').collect();
        if rng.random_bool(*probability) {
            options.extend(values.choose(rng).map(|value| format!("{name}={value}")));
        }
    }
    options
}

/// Draws the number of nodes for scenarios that name no sizes.
pub(super) fn draw_size(rng: &mut Pcg64Mcg) -> u16 {
    if rng.random_bool(0.3) { rng.random_range(4..=5) } else { 3 }
}

/// Whether the system keeps its promises under an option. One with its own workload may not keep those that others check.
pub(super) fn is_promised(system: &System, option: &String) -> bool {
    let needs_promise = option.starts_with("reads=")
        || (option.starts_with("workload=") && system.defaults.workload.is_some());
    !needs_promise || system.defaults.vary.contains(option)
}

/// A dimension of the coverage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Dimension {
    /// Installed injections. A fault that was planned but never installed has the number 0.
    Faults,
    /// The sums of the counters of events, also if they are 0.
    Counters,
    /// The runs in which each scenario has begun. One that a search has not reached has the number 0.
    Scenarios,
    /// The crashes before a disk operation, by their scenario and their settings.
    CrashPoints,
    /// The runs with each violation, by the known find that it resembles, or else by its signature.
    Violations,
    /// The runs with each number of nodes.
    Sizes,
    /// The numbers below three that a search has drawn, and with which the system did not boot.
    Unbootable,
    /// The runs of each workload.
    Workloads,
    /// The runs at each speed, and the stepped ones.
    Speeds,
    /// Those of them in which the machine was overloaded, or the cluster did not keep up.
    Strained,
    /// The uses of each exception.
    Exceptions,
}

/// How often some runs have covered each item.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Covered(pub BTreeMap<Dimension, BTreeMap<String, u64>>);

impl Covered {
    /// The items that are listed, but were never covered.
    pub(crate) fn never(&self, kind: Dimension) -> Vec<&str> {
        self.0
            .get(&kind)
            .into_iter()
            .flatten()
            .filter(|(_, times)| **times == 0)
            .map(|(name, _)| &**name)
            .collect()
    }

    pub(crate) fn add(&mut self, kind: Dimension, name: &str, times: u64) {
        *self.0.entry(kind).or_default().entry(name.to_owned()).or_default() += times;
    }

    pub(crate) fn times(&self, kind: Dimension, name: &str) -> u64 {
        self.0.get(&kind).and_then(|items| items.get(name)).copied().unwrap_or(0)
    }

    /// The runs on real processes that were not stepped.
    pub(crate) fn runs_in_real_time(&self) -> u64 {
        let all: u64 = self.0.get(&Dimension::Speeds).into_iter().flat_map(BTreeMap::values).sum();
        all - self.times(Dimension::Speeds, STEPPED)
    }

    /// Whether most stepped runs have had to use real time, or were costly; `None` before the first one has ended.
    pub(crate) fn is_stepping_futile(&self) -> Option<bool> {
        let stepped = self.times(Dimension::Speeds, STEPPED);
        let strained = self.times(Dimension::Strained, STEPPED);
        (stepped + strained > 0).then_some(2 * strained > stepped)
    }

    /// Returns the highest speed up to this one at which at most a third of the runs have strained the machine.
    pub(super) fn sustained(&self, mut speed: u32) -> u32 {
        while speed > 1
            && 3 * self.times(Dimension::Strained, &speed.to_string())
                > self.times(Dimension::Speeds, &speed.to_string()) + 3
        {
            speed = speed * 2 / 3;
        }
        speed
    }

    /// Whether no cluster of this size has failed to boot.
    pub(super) fn boots(&self, nodes: u16) -> bool {
        self.times(Dimension::Unbootable, &nodes.to_string()) == 0
    }
}
