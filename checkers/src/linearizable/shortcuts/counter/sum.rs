//! The model of a counter with amounts of any sign, whose additions may return its value.

use evidence::history::Operation;

use super::{Addition, CounterCalls};
use crate::model::{Model, ModelCall, SequentialSpec};

/// A counter without limits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Sum(pub(super) i128);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum SumOp {
    Add(i128),
    AddAndRead(i128),
    Read,
}

impl SumOp {
    pub(super) fn amount(&self) -> i128 {
        match *self {
            SumOp::Add(amount) | SumOp::AddAndRead(amount) => amount,
            SumOp::Read => 0,
        }
    }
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
pub(super) fn calls(counter: &CounterCalls<'_>, returns_old: bool) -> Vec<ModelCall<Sum>> {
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
