//! Judges a counter that clients read and add to.
//!
//! There are four checks, each more expensive than the one before:
//!
//! 1. A read returns at least the additions that returned before it began, and at most the additions that
//!    began before it returned. The same holds for the difference between two reads ([`bounds`]).
//! 2. A read differs from the initial value by a multiple of the amounts' greatest common divisor. If all
//!    additions have the same amount, these two conditions are also sufficient.
//! 3. Otherwise, a beam search looks for a valid order ([`witness`]).
//! 4. If it finds none, the search of [`crate::linearizable`] decides.
//!
//! An addition can return the value of the counter after it, or before it. The searches then check these
//! results too.

mod bounds;
mod search;
mod sum;
mod witness;

use evidence::history::{History, Op, Operation, Reply, Value};

use crate::finding::{Budget, FindingBuilder, ViolationKind};

/// Checks the operations of one counter.
pub(crate) fn check(operations: &[&Operation], budget: Budget, report: &mut FindingBuilder<'_>) {
    CounterCalls::new(report.history, operations).check(budget, report);
}

/// An addition that took effect or may have taken effect.
pub(crate) struct Addition<'a> {
    /// The amount; negative for a subtraction, never 0.
    pub(crate) amount: i128,
    /// The value of the counter that the addition returned.
    pub(crate) result: Option<i128>,
    pub(crate) operation: &'a Operation,
}

pub(crate) struct CounterRead<'a> {
    pub(crate) value: i128,
    pub(crate) operation: &'a Operation,
}

/// The operations of one counter, in the order of their invocations.
pub(crate) struct CounterCalls<'a> {
    pub(crate) initial: i128,
    pub(crate) additions: Vec<Addition<'a>>,
    pub(crate) reads: Vec<CounterRead<'a>>,
}

impl<'a> CounterCalls<'a> {
    /// Interprets the operations of one counter of a history. A counter that does not exist has the value 0.
    pub(crate) fn new(history: &History, operations: &[&'a Operation]) -> CounterCalls<'a> {
        let integer = |value: Option<Value>| history.values().form(value).integer().unwrap_or(0);
        let mut counter =
            CounterCalls { initial: integer(history.initial()), additions: Vec::new(), reads: Vec::new() };
        for &operation in operations.iter().filter(|operation| !operation.failed()) {
            let result = if let Some(Reply::Read { value }) = operation.reply() {
                Some(integer(*value))
            } else {
                None
            };
            match operation.op {
                Op::Add { value, .. } if value != 0 => {
                    counter.additions.push(Addition { amount: integer(Some(value)), result, operation });
                }
                _ => counter.reads.extend(result.map(|value| CounterRead { value, operation })),
            }
        }
        counter
    }

    fn check(&self, budget: Budget, report: &mut FindingBuilder<'_>) {
        let before = report.total();
        bounds::check(self, report);
        if report.total() > before {
            return;
        }

        let Some(amount) = self.additions.first().map(|addition| addition.amount) else { return };
        self.check_divisibility(report);
        let needs_search =
            self.additions.iter().any(|addition| addition.amount != amount || addition.result.is_some());
        if needs_search && report.total() == before {
            search::check(self, budget, report);
        }
    }

    /// Reports the reads that no sum of the amounts can give, because of a divisor that all amounts have.
    fn check_divisibility(&self, report: &mut FindingBuilder<'_>) {
        let step = self.additions.iter().map(|addition| addition.amount.unsigned_abs()).fold(0, gcd);
        for read in self.reads.iter().filter(|read| !read.value.abs_diff(self.initial).is_multiple_of(step)) {
            report.violation(ViolationKind::ImpossibleValue, &[read.operation], &|| {
                vec![format!(
                    "{} returned {}, but the counter started at {} and changes only by multiples of {step}",
                    read.operation.label(),
                    read.value,
                    self.initial
                )]
            });
        }
    }
}

fn gcd(a: u128, b: u128) -> u128 {
    if b == 0 { a } else { gcd(b, a % b) }
}
