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

use std::collections::HashMap;

use super::progress::{Reads, Step};
use super::report::{Report, phrase};
use super::{ModelName, Question};
use crate::finding::{Finding, Verdict};
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, Recording};
use crate::text::count;

/// A key, with the key that the tool recorded separately.
type Key<'a> = (Option<&'a Edn>, &'a Edn);

pub(super) fn check(recording: &Recording, _question: &Question) -> Finding {
    let mut report = Report::new(recording);
    let mut writes: HashMap<Key<'_>, (&Edn, &RecordedOperation)> = HashMap::new();
    let mut reads: Vec<(&RecordedOperation, Vec<(Key<'_>, &Edn)>)> = Vec::new();
    for operation in &recording.operations {
        let Some(steps) = steps(operation) else {
            let line = operation.invoked.line;
            report
                .undecided(format!("line {line}: a transaction of this model must only read or only write"));
            continue;
        };
        for &(_, key, value) in steps.iter().filter(|(function, ..)| is_write(function)) {
            if writes.insert(key, (value, operation)).is_some() {
                let (key, line) = (key.1.shown(), operation.invoked.line);
                let summary = format!(
                    "line {line}: key {key} is written more than once, which this model does not support"
                );
                return Finding::named(ModelName::LongFork.name(), Verdict::Unknown, summary);
            }
        }
        if operation.reply().is_some() && steps.iter().any(|(function, ..)| !is_write(function)) {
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
                report.anomaly("value from nowhere", &proof, || {
                    let (read, value, key) = (phrase(operation), value.shown(), key.1.shown());
                    format!("{read} returned {key} = {value}, which no operation wrote")
                });
            }
        }
    }
    if reads.is_empty() {
        report.undecided("no transaction read several keys, so there is nothing to check");
    }
    check_order(&reads, &mut report);
    report.checked("reads", reads.len());
    report.checked("writes", writes.len());
    report.finding(
        ModelName::LongFork,
        format!("all reads agree about the order of the writes ({})", count(reads.len(), "read")),
    )
}

/// Returns the steps of a transaction: the function, the key and the value. A failed transaction has no steps. Returns
/// `None` unless all steps are reads or all steps are writes.
fn steps(operation: &RecordedOperation) -> Option<Vec<(&str, Key<'_>, &Edn)>> {
    if operation.failed() {
        return Some(Vec::new());
    }
    let steps = operation.steps()?.iter().map(|step| match step.elements()? {
        [function, key, value] => Some((function.word()?, (operation.key.as_ref(), key), value)),
        _ => None,
    });
    let steps: Vec<_> = steps.collect::<Option<_>>()?;
    let reads = steps.iter().all(|(function, ..)| matches!(*function, "r" | "read"));
    (reads || steps.iter().all(|(function, ..)| is_write(function))).then_some(steps)
}

fn is_write(function: &str) -> bool {
    matches!(function, "w" | "write" | "append")
}

fn check_order(reads: &[(&RecordedOperation, Vec<(Key<'_>, &Edn)>)], report: &mut Report<'_>) {
    let mut graph = Reads::default();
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
        let missed = |step: &Step| step.key.map_or_else(String::new, |key| names[key].shown());
        report.anomaly("long fork", &proof, || {
            let (first, second) = match &cycle[..] {
                [only] => return format!("{} returned two states of key {}", phrase(proof[0]), missed(only)),
                [first, second] => (first, second),
                _ => {
                    return format!(
                        "{} reads contradict each other about the order of the writes",
                        cycle.len()
                    );
                }
            };
            let (x, y) = (missed(first), missed(second));
            format!(
                "{} saw key {y} without key {x}, and {} saw key {x} without key {y}",
                phrase(proof[0]),
                phrase(proof[1])
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::testing::{has_verdict, violates};
    use super::*;

    const MODEL: ModelName = ModelName::LongFork;

    #[test]
    fn reads_agree_about_the_order_of_the_writes() {
        let write = "0 invoke write [[:w 1 7]] | 0 ok write [[:w 1 7]] |";
        let first = "1 invoke read [[:r 1 nil] [:r 2 nil]] | 1 ok read [[:r 1 7] [:r 2 nil]] |";
        let second = "2 invoke read [[:r 2 nil] [:r 1 nil]] | 2 ok read [[:r 2 8] [:r 1 nil]]";
        has_verdict(MODEL, &format!("{write}{first}"), Verdict::Valid);
        has_verdict(MODEL, write, Verdict::Unknown);
        has_verdict(MODEL, &format!("{write}{write}{first}"), Verdict::Unknown);
        let fork = "long fork: p1's read saw key 1 without key 2, and p2's read saw key 2 without key 1";
        violates(MODEL, &format!("{write}0 invoke write [[:w 2 8]] | {first}{second}"), fork);
        violates(MODEL, &format!("{first}{second}"), fork);
        violates(
            MODEL,
            &format!("{write}1 invoke read [[:r 1 nil]] | 1 ok read [[:r 1 8]]"),
            "value from nowhere",
        );
    }

    #[test]
    fn three_reads_of_different_keys_can_contradict_each_other() {
        let read = |process: usize, seen: usize, missed: usize| {
            let value = format!("[[:r {seen} 1] [:r {missed} nil]]");
            format!("{process} invoke read {value} | {process} ok read {value} |")
        };
        has_verdict(MODEL, &(read(1, 1, 2) + &read(2, 2, 3) + &read(3, 1, 3)), Verdict::Unknown);
        violates(MODEL, &(read(1, 1, 2) + &read(2, 2, 3) + &read(3, 3, 1)), "3 reads contradict each other");
    }
}
