//! Decides with the search whether a counter with different amounts, or with additions that return its value, is linearizable.

use super::super::report::{Report, phrase};
use super::{Addition, Counter};
use crate::finding::Budget;
use crate::history::RecordedOperation;
use crate::linearizable::{Call, Judgement, judge};
use crate::model::{Model, SequentialSpec};
use crate::text::count;

/// A counter without limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Sum(i128);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Op {
    Add(i128),
    AddAndRead(i128),
    Read,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Ret {
    Added,
    Value(i128),
}

impl SequentialSpec for Sum {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        match op {
            Op::Add(amount) => {
                self.0 += amount;
                Ret::Added
            }
            Op::AddAndRead(amount) => {
                self.0 += amount;
                Ret::Value(self.0)
            }
            Op::Read => Ret::Value(self.0),
        }
    }
}

impl Model for Sum {
    fn is_pure(op: &Op, _ret: Option<&Ret>) -> bool {
        *op == Op::Read
    }
}

/// Returns the calls of a counter, the additions first. `returns_old` is whether an addition returns the value before it.
fn calls(counter: &Counter<'_>, returns_old: bool) -> Vec<Call<Sum>> {
    let call = |operation: &RecordedOperation, op, ret| {
        let returned = operation.returned();
        let ret = returned.is_some().then_some(ret);
        Call { id: 0, op, ret, invoked: operation.invoked.time, returned }
    };
    let additions = counter.additions.iter().map(|&Addition { amount, result, operation }| match result {
        Some(old) if returns_old => call(operation, Op::AddAndRead(amount), Ret::Value(old + amount)),
        Some(new) => call(operation, Op::AddAndRead(amount), Ret::Value(new)),
        None => call(operation, Op::Add(amount), Ret::Added),
    });
    let reads = counter.reads.iter().map(|read| call(read.operation, Op::Read, Ret::Value(read.value)));
    additions.chain(reads).enumerate().map(|(id, call)| Call { id, ..call }).collect()
}

pub(super) fn check(counter: &Counter<'_>, budget: Budget, report: &mut Report<'_>) {
    let judged = |returns_old| judge(&Sum(counter.initial), &calls(counter, returns_old), budget);
    let mut judgement = judged(false);
    let has_results = counter.additions.iter().any(|addition| addition.result.is_some());
    if has_results && !matches!(judgement, Judgement::Linearizable) {
        let other = judged(true);
        if !matches!(other, Judgement::NotLinearizable(_)) {
            judgement = other;
        }
    }
    match judgement {
        Judgement::Linearizable => {}
        Judgement::NotLinearizable(core) => {
            let additions = counter.additions.iter().map(|addition| addition.operation);
            let operations: Vec<_> =
                additions.chain(counter.reads.iter().map(|read| read.operation)).collect();
            let proof: Vec<_> = core.iter().map(|call| operations[call.id]).collect();
            report.anomaly("not linearizable", &proof, || {
                let read = core.iter().rfind(|call| matches!(call.ret, Some(Ret::Value(_))));
                let read = read.map_or_else(|| "a read".to_owned(), |read| phrase(operations[read.id]));
                format!("no order of these {} gives the result of {read}", count(core.len(), "operation"))
            });
        }
        Judgement::Unknown { configurations, .. } => report.undecided(format!(
            "the search for a valid order of {} stopped after {configurations} configurations",
            count(counter.additions.len() + counter.reads.len(), "operation")
        )),
    }
}
