//! Judges generated identifiers: no two operations may return the same one.

use crate::workloads::RecordedValues;
use checkers::finding::{AnomalyKind, Finding, FindingBuilder, Opportunities};
use checkers::history::{Edn, History, Operation, by_key};
use checkers::text::count;
use std::collections::BTreeMap;

pub(crate) fn check(history: &History) -> Finding {
    let mut report = FindingBuilder::new(history);
    let mut generated = 0;
    for operations in by_key(history.operations()).into_values() {
        let mut users: BTreeMap<&Edn, Vec<&Operation>> = BTreeMap::new();
        for operation in operations {
            if let ("generate", Some(id)) = (operation.op.name(), operation.result()) {
                users.entry(id).or_default().push(operation);
            }
        }
        if let Some(operations) = users.remove(&Edn::Nil) {
            report.undecided_at(operations[0], "the operation returned no identifier");
        }
        generated += users.values().map(Vec::len).sum::<usize>();
        for (id, operations) in users.into_iter().filter(|(_, operations)| operations.len() > 1) {
            report.anomaly(AnomalyKind::DuplicateIdentifier, &operations, &|| {
                vec![format!("{} was generated {} times", id.shown(), operations.len())]
            });
        }
    }
    let opportunities = Opportunities::new(generated, "no identifier was generated");
    report.checked("identifiers", generated);
    report.finish(
        "unique-ids",
        opportunities,
        &format!("all generated identifiers are different ({})", count(generated, "identifier")),
    )
}
