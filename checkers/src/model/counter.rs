//! A counter that only increases.

use evidence::history::{Op, Operation, Reply, Value};
use stateright::semantics::SequentialSpec;

use super::{Model, ObjectModel, unsupported};

/// One counter. If its key does not exist, the counter has the value 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Counter {
    /// The sum of all additions.
    pub total: Value,
}

impl SequentialSpec for Counter {
    type Op = Op;
    type Ret = Reply;

    fn invoke(&mut self, op: &Op) -> Reply {
        match op {
            Op::Add { value, .. } => {
                self.total = self.total.saturating_add(*value);
                Reply::Add
            }
            Op::Read { .. } => Reply::Read { value: Some(self.total) },
            other => unsupported(other, "counter"),
        }
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Reply) -> bool {
        match (op, ret) {
            (Op::Read { .. }, Reply::Read { value }) => value.unwrap_or(0) == self.total,
            (op, ret) => self.invoke(op) == *ret,
        }
    }
}

impl Model for Counter {
    /// Returns true for reads and for additions of 0, which change nothing.
    fn is_pure(op: &Op, _ret: Option<&Reply>) -> bool {
        matches!(op, Op::Read { .. } | Op::Add { value: 0, .. })
    }
}

impl ObjectModel for Counter {
    fn op(operation: &Operation) -> Op {
        operation.op.clone()
    }
}
