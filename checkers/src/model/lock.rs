//! A lock that one process holds at a time.
//!
//! The model of the lock has no leases. If a client does not respond, a lock service with leases may revoke
//! the lock and grant it to another client. According to the history, two clients then hold the lock. The
//! checker reports this as a violation.

use evidence::history::{Op, Operation, ProcessId, Reply, Values};
use stateright::semantics::SequentialSpec;

use super::{Model, ObjectModel, unsupported};

/// One lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lock {
    /// The process that holds the lock.
    pub owner: Option<ProcessId>,
}

/// An operation on the lock, with the process that invoked the operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LockOp {
    /// The process that invoked the operation.
    pub process: ProcessId,
    /// The operation.
    pub op: Op,
}

impl Lock {
    /// Applies the operation to the lock if the operation is possible in the current state. Returns whether
    /// the operation is possible.
    fn step(&mut self, request: &LockOp) -> bool {
        let (needed, after) = match &request.op {
            Op::Acquire { .. } => (None, Some(request.process)),
            Op::Release { .. } => (Some(request.process), None),
            other => unsupported(other, "lock"),
        };
        let possible = self.owner == needed;
        if possible {
            self.owner = after;
        }
        possible
    }
}

impl SequentialSpec for Lock {
    type Op = LockOp;
    type Ret = Reply;

    /// Returns the reply of the lock service. If the operation is impossible in the current state, the reply
    /// does not match the operation, because no correct reply exists.
    fn invoke(&mut self, request: &LockOp) -> Reply {
        match (self.step(request), &request.op) {
            (true, Op::Acquire { .. }) => Reply::Acquire,
            (true, _) => Reply::Release,
            (false, Op::Acquire { .. }) => Reply::Release,
            (false, _) => Reply::Acquire,
        }
    }

    fn is_valid_step(&mut self, request: &LockOp, _ret: &Reply) -> bool {
        self.step(request)
    }
}

impl Model for Lock {
    fn apply_unknown(&mut self, request: &LockOp) {
        self.step(request);
    }

    fn explain(&self, _asked: &LockOp, _ret: &Reply, _: &Values) -> String {
        match self.owner {
            Some(owner) => format!("p{} holds the lock", owner.0),
            None => "no process holds the lock".to_owned(),
        }
    }
}

impl ObjectModel for Lock {
    fn op(operation: &Operation) -> LockOp {
        LockOp { process: operation.process, op: operation.op.clone() }
    }
}
