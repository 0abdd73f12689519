//! Compares the states of the nodes with `actions.digest`, while no client writes.
//!
//! Different digests at one index prove nothing yet: a node may report an index before it has applied that
//! entry, or a cached digest. Such a digest soon changes. So a difference is proven only if all nodes then
//! keep their digests.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use evidence::trace::{Digest, LogIndex};

use super::actions::Action;
use super::{ActionError, DescriptionFile};
use crate::node::NodeSpec;
use crate::node::observe::StateDigest;
use crate::node::program::sha256_of;

/// The time by which a digest may lag its index.
const LAG_MAX: Duration = Duration::from_secs(10);
/// The time within which a difference must be proven or gone. Its proof can begin only when the last lag has
/// passed.
const SETTLED_WITHIN: Duration = Duration::from_secs(25);
const PERIOD_MIN: Duration = Duration::from_millis(100);
const PERIOD_MAX: Duration = Duration::from_secs(1);

/// The result of a comparison, with a digest of each node at the same index.
#[derive(Debug)]
pub enum StateComparison {
    /// All digests are equal.
    Equal(Vec<StateDigest>),
    /// The digests differ, and none has changed for ten seconds.
    Different(Vec<StateDigest>),
    /// The digests differed. Then they kept changing without becoming equal, or a node no longer reported
    /// one.
    Unsettled(Vec<StateDigest>),
    /// The nodes never had the same index and the same other values. The text lists their last ones.
    Incomparable(String),
}

/// One answer of each node.
struct Sample {
    states: Vec<StateDigest>,
    /// The indexes with the other saved values. The digests are comparable if there is only one.
    positions: Vec<(LogIndex, BTreeMap<String, String>)>,
}

impl Sample {
    fn is_comparable(&self) -> bool {
        self.positions.iter().all(|position| *position == self.positions[0])
    }

    /// Lists the index and the other values of each node: `n1: index 7, compacted 5; n2: …`.
    fn describe_positions(&self) -> String {
        let mut all = Vec::new();
        for (state, (index, further)) in self.states.iter().zip(&self.positions) {
            let mut values = vec![format!("index {index}")];
            values.extend(further.iter().map(|(name, value)| format!("{name} {value}")));
            all.push(format!("{}: {}", state.node, values.join(", ")));
        }
        all.join("; ")
    }

    fn is_equal(&self) -> bool {
        self.states.iter().all(|state| state.digest == self.states[0].digest)
    }

    fn has_digests_of(&self, other: &Self) -> bool {
        self.states.iter().zip(&other.states).all(|(one, other)| one.digest == other.digest)
    }
}

impl DescriptionFile {
    /// Compares the states of the nodes at the same index.
    ///
    /// An action that takes `{index}` first gets 0, and then the lowest index of all nodes: a node that has
    /// lost a write may never reach a higher one. Other actions are repeated until the nodes are at the same
    /// index. Digests are comparable only if all other saved values are equal. `elapsed` says how much of the
    /// time since an instant counts towards the limits.
    ///
    /// # Errors
    ///
    /// A node has still reported no digest after the time `within`.
    pub fn compare_states(
        &self,
        nodes: &[&NodeSpec],
        within: Duration,
        elapsed: fn(Instant) -> Duration,
    ) -> Result<StateComparison, ActionError> {
        let began = Instant::now();
        loop {
            let is_over = elapsed(began) >= within;
            match self.common_sample(nodes) {
                Ok(sample) if sample.is_comparable() && sample.is_equal() => {
                    return Ok(StateComparison::Equal(sample.states));
                }
                Ok(sample) if sample.is_comparable() => return Ok(self.settle(nodes, sample, elapsed)),
                Ok(sample) if is_over => {
                    return Ok(StateComparison::Incomparable(sample.describe_positions()));
                }
                Err(error) if is_over => return Err(error),
                Ok(_) | Err(_) => std::thread::sleep(PERIOD_MIN),
            }
        }
    }

    /// Asks again until a difference is proven or gone. The indexes may rise meanwhile, through entries of
    /// the system itself.
    fn settle(
        &self,
        nodes: &[&NodeSpec],
        mut different: Sample,
        elapsed: fn(Instant) -> Duration,
    ) -> StateComparison {
        let index = if self.takes(Action::Digest, "index") { different.states[0].index } else { 0 };
        let began = Instant::now();
        let mut unchanged_since = began;

        while elapsed(began) < SETTLED_WITHIN {
            // Each sample may start several programs, so they become rarer.
            std::thread::sleep(began.elapsed().clamp(PERIOD_MIN, PERIOD_MAX));
            let has_lasted = elapsed(unchanged_since) >= LAG_MAX;
            let Ok(sample) = self.sample(nodes, index) else { continue };

            if sample.has_digests_of(&different) {
                if has_lasted {
                    return StateComparison::Different(different.states);
                }
            } else if sample.is_comparable() {
                if sample.is_equal() {
                    return StateComparison::Equal(sample.states);
                }
                different = sample;
                unchanged_since = Instant::now();
            }
        }

        StateComparison::Unsettled(different.states)
    }

    /// Asks for the digests at the lowest index of all nodes, if the action takes an index.
    fn common_sample(&self, nodes: &[&NodeSpec]) -> Result<Sample, ActionError> {
        let sample = self.sample(nodes, 0)?;
        if !self.takes(Action::Digest, "index") || (sample.is_comparable() && sample.is_equal()) {
            return Ok(sample);
        }
        let lowest = sample.states.iter().map(|state| state.index).min().unwrap_or(0);
        match self.sample(nodes, lowest) {
            // The other nodes may have compacted that index. If this lasts, their positions are the better
            // explanation.
            Err(_) if !sample.is_comparable() => Ok(sample),
            common => common,
        }
    }

    /// Asks each node for its digest at an index; with 0, at its own one.
    fn sample(&self, nodes: &[&NodeSpec], index: LogIndex) -> Result<Sample, ActionError> {
        let mut states = Vec::new();
        let mut positions = Vec::new();
        for node in nodes {
            let output = self.perform(Action::Digest, node, vec![("index".to_owned(), index.to_string())]);
            let output = output.map_err(|reason| ActionError::Failed(format!("{}: {reason}", node.id)))?;
            let index = if index > 0 { index } else { output.number("index")?.unwrap_or(0) };
            let mut further: BTreeMap<_, _> = output.saved.into_iter().collect();
            further.remove("index");
            let Some(text) = further.remove("digest").filter(|text| !text.trim().is_empty()) else {
                return Err(ActionError::Output(format!("{}: `save.digest` is empty", node.id)));
            };
            let hash = u64::from_str_radix(&sha256_of(text.as_bytes())[..16], 16)
                .expect("a hash has hexadecimal digits");
            states.push(StateDigest { node: node.id, index, digest: Digest(hash) });
            positions.push((index, further));
        }
        Ok(Sample { states, positions })
    }
}
