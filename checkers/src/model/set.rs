//! A set that only grows and is read as a whole.

use std::collections::BTreeSet;

use evidence::history::{Op, Operation, Reply, Value};
use stateright::semantics::SequentialSpec;

use super::{Model, ObjectModel, unsupported};

/// One set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Set {
    /// The elements of the set.
    pub elements: BTreeSet<Value>,
}

impl SequentialSpec for Set {
    type Op = Op;
    type Ret = Reply;

    fn invoke(&mut self, op: &Op) -> Reply {
        match op {
            Op::Add { value, .. } => {
                self.elements.insert(*value);
                Reply::Add
            }
            Op::Read { .. } => Reply::ReadList { values: self.elements.iter().copied().collect() },
            other => unsupported(other, "set"),
        }
    }

    /// Accepts a read with the elements of the set in any order, if each element occurs only once.
    fn is_valid_step(&mut self, op: &Op, ret: &Reply) -> bool {
        match (op, ret) {
            (Op::Read { .. }, Reply::ReadList { values }) => {
                values.len() == self.elements.len()
                    && values.iter().copied().collect::<BTreeSet<_>>() == self.elements
            }
            (op, ret) => self.invoke(op) == *ret,
        }
    }
}

impl Model for Set {
    fn is_pure(op: &Op, _ret: Option<&Reply>) -> bool {
        matches!(op, Op::Read { .. })
    }
}

impl ObjectModel for Set {
    fn op(operation: &Operation) -> Op {
        operation.op.clone()
    }
}
