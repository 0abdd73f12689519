//! The lock of an imported history, as in the model `mutex` of Knossos.
//!
//! Unlike a [`Lock`](super::Lock), it has no owner. Jepsen gives a client a new process number after each
//! operation with an unknown outcome, so the holder may release the lock under another number.

use evidence::history::{Op, Operation, Reply, Values};
use stateright::semantics::SequentialSpec;

use super::{Model, ObjectModel, unsupported};

/// One mutex.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Mutex {
    is_locked: bool,
}

impl SequentialSpec for Mutex {
    type Op = Op;
    type Ret = Reply;

    /// An operation that is impossible changes nothing, and gets the reply of the other one.
    fn invoke(&mut self, op: &Op) -> Reply {
        let reply = if self.is_locked { Reply::Release } else { Reply::Acquire };
        self.is_locked = match op {
            Op::Acquire { .. } => true,
            Op::Release { .. } => false,
            other => unsupported(other, "lock"),
        };
        reply
    }
}

impl Model for Mutex {
    fn explain(&self, _asked: &Op, _ret: &Reply, _: &Values) -> String {
        if self.is_locked { "the lock is held" } else { "no process holds the lock" }.to_owned()
    }
}

impl ObjectModel for Mutex {
    fn op(operation: &Operation) -> Op {
        operation.op.clone()
    }
}
