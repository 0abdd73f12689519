//! Decides with the search whether a counter with different amounts, or with additions that return its value,
//! is linearizable.

use evidence::history::Operation;
use evidence::text::count;

use super::{Addition, CounterCalls};
use crate::finding::{Budget, FindingBuilder, ViolationKind};
use crate::linearizable::judge;
use crate::model::{Model, ModelCall, ObjectJudgement, SequentialSpec};
/// A counter without limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Sum(i128);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum SumOp {
    Add(i128),
    AddAndRead(i128),
    Read,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum SumReply {
    Added,
    Value(i128),
}

impl SequentialSpec for Sum {
    type Op = SumOp;
    type Ret = SumReply;

    fn invoke(&mut self, op: &SumOp) -> SumReply {
        match op {
            SumOp::Add(amount) => {
                self.0 += amount;
                SumReply::Added
            }
            SumOp::AddAndRead(amount) => {
                self.0 += amount;
                SumReply::Value(self.0)
            }
            SumOp::Read => SumReply::Value(self.0),
        }
    }
}

impl Model for Sum {
    fn is_pure(op: &SumOp, _ret: Option<&SumReply>) -> bool {
        *op == SumOp::Read
    }
}

/// Returns the calls of a counter, the additions first. `returns_old` is whether an addition returns the
/// value before it.
fn calls(counter: &CounterCalls<'_>, returns_old: bool) -> Vec<ModelCall<Sum>> {
    let call = |operation: &Operation, op, ret| {
        let returned = operation.returned();
        let ret = returned.is_some().then_some(ret);
        ModelCall { id: 0, op, ret, invoked: operation.invoked_at, returned }
    };
    let additions = counter.additions.iter().map(|&Addition { amount, result, operation }| match result {
        Some(old) if returns_old => call(operation, SumOp::AddAndRead(amount), SumReply::Value(old + amount)),
        Some(new) => call(operation, SumOp::AddAndRead(amount), SumReply::Value(new)),
        None => call(operation, SumOp::Add(amount), SumReply::Added),
    });
    let reads =
        counter.reads.iter().map(|read| call(read.operation, SumOp::Read, SumReply::Value(read.value)));
    additions.chain(reads).enumerate().map(|(id, call)| ModelCall { id, ..call }).collect()
}

pub(super) fn check(counter: &CounterCalls<'_>, budget: Budget, report: &mut FindingBuilder<'_>) {
    let judged = |returns_old| judge(&Sum(counter.initial), &calls(counter, returns_old), budget);
    let mut judgement = judged(false);

    // An addition may return the value before it instead of the value after it. A violation must hold under
    // both interpretations.
    let has_results = counter.additions.iter().any(|addition| addition.result.is_some());
    if has_results && !matches!(judgement, ObjectJudgement::Linearizable) {
        let other = judged(true);
        if !matches!(other, ObjectJudgement::NotLinearizable(_)) {
            judgement = other;
        }
    }

    match judgement {
        ObjectJudgement::Linearizable => {}
        ObjectJudgement::NotLinearizable(core) => {
            let additions = counter.additions.iter().map(|addition| addition.operation);
            let operations: Vec<_> =
                additions.chain(counter.reads.iter().map(|read| read.operation)).collect();
            let proof: Vec<_> = core.iter().map(|call| operations[call.id]).collect();
            report.violation(ViolationKind::NotLinearizable, &proof, &|| {
                let read = core.iter().rfind(|call| matches!(call.ret, Some(SumReply::Value(_))));
                let read = read.map_or_else(|| "a read".to_owned(), |read| operations[read.id].label());
                vec![format!(
                    "no order of these {} gives the result of {read}",
                    count(core.len(), "operation")
                )]
            });
        }
        ObjectJudgement::Unknown { configurations, .. } => report.undecided(&format!(
            "the search for a valid order of {} stopped after {configurations} configurations",
            count(counter.additions.len() + counter.reads.len(), "operation")
        )),
    }
}
