//! Checks operations that return the values of several keys, which only increase.

use crate::workloads::RecordedValues;
use crate::workloads::progress::{KeyReads, Precedence};
use checkers::finding::{AnomalyKind, FindingBuilder};
use checkers::history::{Edn, Operation};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Checks that the operations have a common order in which no key decreases. The order must contain the order of each
/// process.
pub(super) fn check(operations: &[&Operation], report: &mut FindingBuilder<'_>) {
    let values = |operation: &Operation| -> Vec<(Edn, i128)> {
        let Some(Edn::Map(values)) = operation.result() else { return Vec::new() };
        values.iter().filter_map(|(key, value)| Some((key.clone(), value.integer()?))).collect()
    };
    let mut keys: BTreeMap<Edn, BTreeSet<i128>> = BTreeMap::new();
    for (key, value) in operations.iter().flat_map(|operation| values(operation)) {
        keys.entry(key).or_default().insert(value);
    }
    let mut graph = KeyReads::default();
    let mut levels: HashMap<(Edn, i128), usize> = HashMap::new();
    let mut names = Vec::new();
    for (key, values) in keys {
        let first = graph.add_key(values.len());
        levels.extend(values.into_iter().zip(first..).map(|(value, level)| ((key.clone(), value), level)));
        names.push(key);
    }
    let mut previous: HashMap<u32, usize> = HashMap::new();
    for (position, operation) in operations.iter().enumerate() {
        let seen = values(operation).iter().map(|value| levels[value]).collect();
        graph.add_read(seen, previous.insert(operation.process.0, position));
    }
    for cycle in graph.contradictions() {
        let proof: Vec<_> = cycle.iter().map(|step| operations[step.read]).collect();
        report.anomaly(AnomalyKind::ContradictingReads, &proof, &|| {
            let reason = |(position, step): (usize, &Precedence)| {
                let (this, next) = (proof[position], proof[(position + 1) % proof.len()]);
                let (this, next) = (this.label(), next.label());
                match step.key {
                    Some(key) => {
                        format!("{next} saw a higher value of key {} than {this}", names[key].shown())
                    }
                    None => format!("{next} followed {this} in the same process"),
                }
            };
            vec![cycle.iter().enumerate().take(3).map(reason).collect::<Vec<_>>().join(", but ")]
        });
    }
}
