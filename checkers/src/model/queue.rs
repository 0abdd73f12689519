//! A queue: first in, first out.

use std::collections::VecDeque;

use evidence::history::{Op, Operation, Reply, Value, Values};
use stateright::semantics::SequentialSpec;

use super::{Model, ObjectModel, unsupported};

/// One queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Queue {
    /// The elements in the queue, the oldest first.
    pub waiting: VecDeque<Value>,
}

impl SequentialSpec for Queue {
    type Op = Op;
    type Ret = Reply;

    fn invoke(&mut self, op: &Op) -> Reply {
        match op {
            Op::Enqueue { value, .. } => {
                self.waiting.push_back(*value);
                Reply::Enqueue
            }
            Op::Dequeue { .. } => Reply::Dequeue { value: self.waiting.pop_front() },
            other => unsupported(other, "queue"),
        }
    }
}

impl Model for Queue {
    /// Returns true for a dequeue that found the queue empty, because such a dequeue changes nothing.
    fn is_pure(_op: &Op, ret: Option<&Reply>) -> bool {
        matches!(ret, Some(Reply::Dequeue { value: None }))
    }

    fn explain(&self, _op: &Op, ret: &Reply, values: &Values) -> String {
        let front = match self.waiting.front() {
            Some(front) => format!("{} is at the front", values.show(*front)),
            None => "the queue is empty".to_owned(),
        };
        match ret {
            Reply::Dequeue { value: Some(value) } => format!("it took {} while {front}", values.show(*value)),
            Reply::Dequeue { value: None } => format!("it found the queue empty while {front}"),
            _ => "the reply does not match the operation".to_owned(),
        }
    }
}

impl ObjectModel for Queue {
    fn op(operation: &Operation) -> Op {
        operation.op.clone()
    }
}
