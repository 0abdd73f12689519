//! Judges generated identifiers: no two operations may return the same one.

use std::collections::BTreeMap;

use super::report::{Report, by_key};
use super::{ModelName, Question};
use crate::finding::Finding;
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, Recording};
use crate::text::count;

pub(super) fn check(recording: &Recording, _question: &Question) -> Finding {
    let mut report = Report::new(recording);
    let mut generated = 0;
    for operations in by_key(recording).into_values() {
        let mut users: BTreeMap<&Edn, Vec<&RecordedOperation>> = BTreeMap::new();
        for operation in operations {
            if let ("generate", Some(id)) = (operation.function.as_str(), operation.reply()) {
                users.entry(id).or_default().push(operation);
            }
        }
        if let Some(operations) = users.remove(&Edn::Nil) {
            report.undecided(format!(
                "line {}: the operation returned no identifier",
                operations[0].invoked.line
            ));
        }
        generated += users.values().map(Vec::len).sum::<usize>();
        for (id, operations) in users.into_iter().filter(|(_, operations)| operations.len() > 1) {
            report.anomaly("duplicate identifier", &operations, || {
                format!("{} was generated {} times", id.shown(), operations.len())
            });
        }
    }
    if generated == 0 {
        report.undecided("no identifier was generated, so there is nothing to check");
    }
    report.checked("identifiers", generated);
    report.finding(
        ModelName::UniqueIds,
        format!("all generated identifiers are different ({})", count(generated, "identifier")),
    )
}

#[cfg(test)]
mod tests {
    use super::super::report::testing::{has_verdict, violates};
    use super::*;
    use crate::finding::Verdict;

    #[test]
    fn identifiers_are_unique() {
        let text = "0 invoke generate | 0 ok generate \"a\" | 1 invoke generate | 1 ok generate [1 2] |";
        has_verdict(ModelName::UniqueIds, text, Verdict::Valid);
        has_verdict(ModelName::UniqueIds, "0 invoke generate | 0 info generate", Verdict::Unknown);
        let again = "2 invoke generate | 2 ok generate [1 2]";
        violates(
            ModelName::UniqueIds,
            &format!("{text}{again}"),
            "duplicate identifier: [1 2] was generated 2 times",
        );
    }
}
