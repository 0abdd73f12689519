//! A list that is extended at its end and read as a whole. A write replaces the whole list by a single
//! element.

use evidence::history::{Op, Operation, Reply, Value};
use stateright::semantics::SequentialSpec;

use super::{ObjectModel, unsupported};

/// One list. Its [`Model`](super::Model) is in `linearizable::shortcuts::lists`, because it has a check
/// without a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct List {
    /// The elements of the list, the oldest first.
    pub elements: Vec<Value>,
}

impl SequentialSpec for List {
    type Op = Op;
    type Ret = Reply;

    fn invoke(&mut self, op: &Op) -> Reply {
        match op {
            Op::Append { value, .. } => {
                self.elements.push(*value);
                Reply::Append
            }
            Op::Write { value, .. } => {
                self.elements.clear();
                self.elements.push(*value);
                Reply::Write
            }
            Op::Read { .. } => Reply::ReadList { values: self.elements.clone() },
            other => unsupported(other, "list"),
        }
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Reply) -> bool {
        // Do not copy the list, because the search calls this function very often.
        match (op, ret) {
            (Op::Read { .. }, Reply::ReadList { values }) => *values == self.elements,
            (op, ret) => self.invoke(op) == *ret,
        }
    }
}

impl ObjectModel for List {
    fn op(operation: &Operation) -> Op {
        operation.op.clone()
    }
}
