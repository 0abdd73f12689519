//! Judges a counter that clients read and add to.
//!
//! Three checks follow each other, and each one needs more work than the one before:
//!
//! 1. A read returns at least the additions that returned before it began, and at most the additions that began before it
//!    returned. The same holds for the difference between two reads ([`bounds`]).
//! 2. If all additions have the same amount, these bounds are also sufficient, so the counter is linearizable.
//! 3. Otherwise, the search of [`crate::linearizable`] decides.
//!
//! An addition can return the value of the counter after it, or before it. The search then checks these results too.
//!
//! Some tests mark their final reads. Their counters promise only that all additions become visible eventually. So each
//! final read must return the sum of all acknowledged additions and of any selection of the additions with an unknown
//! outcome. Other reads may lack any addition.

mod bounds;
mod eventual;
mod search;

use super::report::{Report, by_key, integer, phrase};
use super::{ModelName, Question};
use crate::finding::{Budget, Finding};
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, Recording};
use crate::text::count;

pub(super) fn check(recording: &Recording, question: &Question) -> Finding {
    let mut report = Report::new(recording);
    let (mut additions, mut reads, mut results) = (0, 0, 0);
    let initial = question.initial().and_then(integer).unwrap_or(0);
    let is_eventual = recording.operations.iter().any(|operation| operation.is_final);
    // A tool that records no results writes nil for every read. Otherwise, nil is a counter that does not exist yet.
    let has_reads =
        recording.operations.iter().filter_map(RecordedOperation::reply).any(|reply| *reply != Edn::Nil);
    let keys = by_key(recording);
    let mut budget = question.budget;
    budget.configurations = (budget.configurations / keys.len().max(1) as u64).max(CONFIGURATIONS_MIN);
    for operations in keys.into_values() {
        match Counter::of(&operations, initial, has_reads) {
            Ok(counter) => {
                additions += counter.additions.len();
                reads += counter.reads.len();
                results += counter.additions.iter().filter(|addition| addition.result.is_some()).count();
                if is_eventual {
                    eventual::check(&counter, &mut report);
                } else {
                    counter.check(budget, &mut report);
                }
            }
            Err(reason) => report.undecided(reason),
        }
    }
    if reads + results == 0 {
        report.undecided("no read returned a value, so there is nothing to check");
    }
    report.checked("additions", additions);
    report.checked("reads", reads);
    let kind = if is_eventual { "final reads" } else { "reads" };
    let valid = format!(
        "all {kind} agree with the additions ({}, {})",
        count(reads, "read"),
        count(additions, "addition")
    );
    report.finding(ModelName::Counter, valid)
}

/// Returns the value of the counter that an addition returned. Most tools repeat the amount instead.
pub(super) fn result(operation: &RecordedOperation) -> Option<i128> {
    operation.reply().filter(|reply| !operation.is_read() && **reply != operation.request).and_then(integer)
}

/// The minimum budget of the search for each key of a recording with many keys.
const CONFIGURATIONS_MIN: u64 = 10_000;

/// An addition that took effect or may have taken effect.
struct Addition<'a> {
    /// The amount; negative for a subtraction, never 0.
    amount: i128,
    /// The value of the counter that the addition returned.
    result: Option<i128>,
    operation: &'a RecordedOperation,
}

struct Read<'a> {
    value: i128,
    operation: &'a RecordedOperation,
}

/// The operations of one counter, in the order of their invocations.
struct Counter<'a> {
    initial: i128,
    additions: Vec<Addition<'a>>,
    reads: Vec<Read<'a>>,
}

impl<'a> Counter<'a> {
    /// Interprets the operations of one counter. Fails with a reason if an operation does not fit the model.
    fn of(
        operations: &[&'a RecordedOperation],
        initial: i128,
        has_reads: bool,
    ) -> Result<Counter<'a>, String> {
        let mut counter = Counter { initial, additions: Vec::new(), reads: Vec::new() };
        let has_results = operations.iter().any(|operation| result(operation).is_some());
        for &operation in operations {
            let number = |form: &Edn, if_nil: i128| {
                let number = if *form == Edn::Nil { Some(if_nil) } else { integer(form) };
                number.ok_or_else(|| {
                    let (line, function) = (operation.invoked.line, &operation.function);
                    format!("line {line}: the value {} of `{function}` is not an integer", form.shown())
                })
            };
            let sign = match operation.function.as_str() {
                "add" | "inc" | "increment" => 1,
                "dec" | "decrement" | "subtract" => -1,
                "read" | "get" => {
                    if let Some(reply) = operation.reply().filter(|_| has_reads) {
                        counter.reads.push(Read { value: number(reply, 0)?, operation });
                    }
                    continue;
                }
                _ => continue,
            };
            let amount = sign * number(&operation.request, 1)?;
            if !operation.failed() && amount != 0 {
                let result = operation.reply().and_then(integer).filter(|_| has_results);
                counter.additions.push(Addition { amount, result, operation });
            }
        }
        Ok(counter)
    }

    fn check(&self, budget: Budget, report: &mut Report<'_>) {
        let before = report.found();
        bounds::check(self, report);
        if report.found() > before {
            return;
        }
        let Some(amount) = self.additions.first().map(|addition| addition.amount) else { return };
        if self.additions.iter().any(|addition| addition.amount != amount || addition.result.is_some()) {
            return search::check(self, budget, report);
        }
        for read in self.reads.iter().filter(|read| (read.value - self.initial) % amount != 0) {
            report.anomaly("impossible value", &[read.operation], || {
                format!(
                    "{} returned {}, but the counter started at {} and changes only by {amount}",
                    phrase(read.operation),
                    read.value,
                    self.initial
                )
            });
        }
    }
}
