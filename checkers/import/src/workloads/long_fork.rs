//! Judges whether all reads agree about the order of independent writes.
//!
//! Each key is written at most once, and reads return several keys at one moment. Snapshot isolation forbids that one read
//! sees only the first of two writes and another read sees only the second one. This anomaly is called a long fork:
//!
//! ```text
//! read 1   x = 1, y = nil
//! read 2   x = nil, y = 1
//! ```
//!
//! The reads need not return the same keys. A contradiction of more than two reads is found too. A recording without
//! writes can show a long fork, but it is never valid, because its values have no source.

use super::progress::{KeyReads, Precedence};
use crate::workloads::RecordedValues;
use checkers::finding::{AnomalyKind, Finding, FindingBuilder, Opportunities, UnknownReason};
use checkers::history::{Edn, History, Operation};
use checkers::text::count;
use std::collections::HashMap;

/// A key, with the key that the tool recorded separately.
type Key<'a> = (Option<&'a str>, &'a Edn);

pub(crate) fn check(history: &History) -> Finding {
    let mut report = FindingBuilder::new(history);
    let mut writes: HashMap<Key<'_>, (&Edn, &Operation)> = HashMap::new();
    let mut reads: Vec<(&Operation, Vec<(Key<'_>, &Edn)>)> = Vec::new();
    for operation in history.operations() {
        let Some(steps) = steps(operation) else {
            report.undecided_at(operation, "a transaction of this model must only read or only write");
            continue;
        };
        for &(_, key, value) in steps.iter().filter(|(function, ..)| is_write(function)) {
            if writes.insert(key, (value, operation)).is_some() {
                let (key, line) = (key.1.shown(), history.line(operation.invoke_event));
                let summary = format!(
                    "line {line}: key {key} is written more than once, which this model does not support"
                );
                return Finding::unknown(UnknownReason::CheckerFailed, summary).by("long-fork");
            }
        }
        if operation.result().is_some() && steps.iter().any(|(function, ..)| !is_write(function)) {
            reads.push((operation, steps.into_iter().map(|(_, key, value)| (key, value)).collect()));
        }
    }
    for &(operation, ref values) in &reads {
        for &(key, value) in values.iter().filter(|(_, value)| **value != Edn::Nil) {
            let write = writes.get(&key);
            if writes.is_empty() {
                report
                    .undecided("the history contains no writes, so the values of the reads cannot be judged");
            } else if write.is_none_or(|(written, _)| *written != value) {
                let proof: Vec<_> = write.map(|(_, write)| *write).into_iter().chain([operation]).collect();
                report.anomaly(AnomalyKind::ValueFromNowhere, &proof, &|| {
                    let (read, value, key) = (operation.label(), value.shown(), key.1.shown());
                    vec![format!("{read} returned {key} = {value}, which no operation wrote")]
                });
            }
        }
    }
    let opportunities = Opportunities::new(reads.len(), "no transaction read several keys");
    check_order(&reads, &mut report);
    report.checked("reads", reads.len());
    report.checked("writes", writes.len());
    report.finish(
        "long-fork",
        opportunities,
        &format!("all reads agree about the order of the writes ({})", count(reads.len(), "read")),
    )
}

/// Returns the steps of a transaction: the function, the key and the value. A failed transaction has no steps. Returns
/// `None` unless all steps are reads or all steps are writes.
fn steps(operation: &Operation) -> Option<Vec<(&str, Key<'_>, &Edn)>> {
    if operation.failed() {
        return Some(Vec::new());
    }
    let steps =
        crate::read::steps(operation.result().unwrap_or(operation.request()))?.iter().map(|step| match step
            .elements()?
        {
            [function, key, value] => Some((function.word()?, (operation.op.key(), key), value)),
            _ => None,
        });
    let steps: Vec<_> = steps.collect::<Option<_>>()?;
    let reads = steps.iter().all(|(function, ..)| matches!(*function, "r" | "read"));
    (reads || steps.iter().all(|(function, ..)| is_write(function))).then_some(steps)
}

fn is_write(function: &str) -> bool {
    matches!(function, "w" | "write" | "append")
}

fn check_order(reads: &[(&Operation, Vec<(Key<'_>, &Edn)>)], report: &mut FindingBuilder<'_>) {
    let mut graph = KeyReads::default();
    let mut keys: HashMap<Key<'_>, usize> = HashMap::new();
    let mut names = Vec::new();
    for (_, values) in reads {
        let levels = values.iter().map(|&(key, value)| {
            let first = *keys.entry(key).or_insert_with(|| {
                names.push(key.1);
                graph.add_key(2)
            });
            first + usize::from(*value != Edn::Nil)
        });
        let levels = levels.collect();
        graph.add_read(levels, None);
    }
    for cycle in graph.contradictions() {
        let proof: Vec<_> = cycle.iter().map(|step| reads[step.read].0).collect();
        // A read comes before the next one because it missed a key that the next one returned.
        let missed = |step: &Precedence| step.key.map_or_else(String::new, |key| names[key].shown());
        report.anomaly(AnomalyKind::LongFork, &proof, &|| {
            let (first, second) = match &cycle[..] {
                [only] => {
                    return vec![format!("{} returned two states of key {}", proof[0].label(), missed(only))];
                }
                [first, second] => (first, second),
                _ => {
                    return vec![format!(
                        "{} reads contradict each other about the order of the writes",
                        cycle.len()
                    )];
                }
            };
            let (x, y) = (missed(first), missed(second));
            vec![format!(
                "{} saw key {y} without key {x}, and {} saw key {x} without key {y}",
                proof[0].label(),
                proof[1].label()
            )]
        });
    }
}
