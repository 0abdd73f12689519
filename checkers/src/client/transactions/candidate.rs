//! One way to explain a history: the version that each read returned, and the order of the versions.

use super::observed::{Effect, Observations, ReadId, VersionId};

/// A complete or partial explanation of the reads.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    /// The version that each read returned; `None` is the initial version.
    pub(super) sources: Vec<Option<VersionId>>,
    /// For each transaction, whether it took effect.
    pub(super) included: Vec<bool>,
    /// For each transaction that took effect only because of a read, this read.
    pub(super) seen_by: Vec<Option<ReadId>>,
    /// The versions of each key.
    pub(super) keys: Vec<Sequence>,
    /// The position of each version in the sequence of its key. `None` if its transaction had no effect.
    pub(super) places: Vec<Option<usize>>,
    /// Additional pairs of versions of the same key, the earlier one first.
    pub(super) decided: Vec<(VersionId, VersionId)>,
}

/// The versions of one key.
#[derive(Clone, Debug, Default)]
pub(super) struct Sequence {
    pub(super) versions: Vec<VersionId>,
    /// The number of versions at the beginning that are in their order. The other versions come later, in any order.
    pub(super) ordered: usize,
}

impl Candidate {
    /// Creates a partial candidate that contains only the certain order of the versions.
    pub(super) fn new(observed: &Observations, sources: Vec<Option<VersionId>>) -> Candidate {
        let mut included: Vec<bool> = observed.effects.iter().map(|effect| *effect == Effect::Yes).collect();
        let mut seen_by = vec![None; included.len()];
        for (read, version) in sources.iter().enumerate() {
            if let Some(writer) = version.map(|version| observed.versions[version].writer)
                && !included[writer]
            {
                (included[writer], seen_by[writer]) = (true, Some(read));
            }
        }
        let mut candidate = Candidate {
            sources,
            included,
            seen_by,
            keys: Vec::with_capacity(observed.keys.len()),
            places: vec![None; observed.versions.len()],
            decided: Vec::new(),
        };
        for versions in &observed.keys {
            let mut sequence = versions.ordered.clone();
            let ordered = sequence.len();
            let writer = |version: &VersionId| observed.versions[*version].writer;
            sequence.extend(versions.unordered.iter().filter(|version| candidate.included[writer(version)]));
            candidate.keys.push(Sequence { versions: sequence, ordered });
        }
        candidate.number_places();
        candidate
    }

    /// Returns whether the order of all versions is known.
    pub(super) fn is_complete(&self) -> bool {
        self.keys.iter().all(|sequence| sequence.versions.len() <= sequence.ordered + 1)
    }

    /// Orders all versions as their transactions are ordered. `ranks` contains the rank of each transaction.
    pub(super) fn complete(&mut self, observed: &Observations, ranks: &[usize]) {
        for Sequence { versions, ordered } in &mut self.keys {
            versions[*ordered..].sort_by_key(|&version| ranks[observed.versions[version].writer]);
            *ordered = versions.len();
        }
        self.decided.clear();
        self.number_places();
    }

    fn number_places(&mut self) {
        for sequence in &self.keys {
            for (place, &version) in sequence.versions.iter().enumerate() {
                self.places[version] = Some(place);
            }
        }
    }

    /// Returns the place after the version that a read returned. `None` if the versions after it are not known.
    pub(super) fn place_after(&self, observed: &Observations, read: ReadId) -> Option<usize> {
        let Some(source) = self.sources[read] else { return Some(0) };
        let place = self.places[source]?;
        let ordered = self.keys[observed.versions[source].key].ordered;
        (place < ordered).then_some(place + 1)
    }
}
