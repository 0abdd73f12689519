//! The kind of object that the keys of a history represent. It determines the model.

use super::{History, Op, Operation, Reply};

/// The kinds of objects that have a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Object {
    /// A register, or one key of a key-value store.
    Register,
    /// A list that is extended at its end.
    List,
    /// A set that only grows.
    Set,
    /// A counter.
    Counter,
    /// A queue.
    Queue,
    /// A lock.
    Lock,
    /// An election with fencing tokens.
    Election,
    /// A lease, which ends unless it is renewed in time.
    Lease,
    /// Whatever the operations of a user's own workload mean. Only their checker knows the model.
    Custom,
}

impl Object {
    /// Returns the object that has the name of the workload, or else the one that the first specific
    /// operation shows.
    pub(super) fn from_workload(workload: &str, operations: &[Operation]) -> Object {
        use Object::{Counter, Election, List, Lock, Queue, Register, Set};
        let named = [Register, List, Set, Counter, Queue, Lock, Election, Object::Custom]
            .into_iter()
            .find(|object| object.name() == workload);
        let has_lists =
            || operations.iter().any(|operation| matches!(operation.reply(), Some(Reply::ReadList { .. })));
        let shown = |operation: &Operation| match operation.op {
            Op::Append { .. } | Op::Txn { .. } => Some(List),
            Op::Add { .. } => Some(if has_lists() { Set } else { Counter }),
            Op::Enqueue { .. } | Op::Dequeue { .. } => Some(Queue),
            Op::Acquire { .. } | Op::Release { .. } => Some(Lock),
            Op::Campaign { .. } | Op::Resign { .. } => Some(Election),
            Op::Renew { .. } => Some(Object::Lease),
            _ => None,
        };
        let object = named.or_else(|| operations.iter().find_map(shown));
        object.unwrap_or_else(|| if has_lists() { List } else { Register })
    }

    /// Returns the name of the kind of object, for reports.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns whether the model supports the operation and the type of its reply. `reply` is `None` if the
    /// client received no reply.
    pub fn supports(self, op: &Op, reply: Option<&Reply>) -> bool {
        match (self, op) {
            (Object::Register | Object::Counter, Op::Read { .. }) => {
                matches!(reply, None | Some(Reply::Read { .. }))
            }
            (Object::List | Object::Set, Op::Read { .. }) => {
                matches!(reply, None | Some(Reply::ReadList { .. }))
            }
            (Object::Set, Op::Add { .. }) => matches!(reply, None | Some(Reply::Add)),
            (Object::Register, Op::Write { .. } | Op::Cas { .. } | Op::Delete { .. } | Op::Watch { .. })
            | (Object::List, Op::Append { .. } | Op::Write { .. })
            | (Object::Counter, Op::Add { .. })
            | (Object::Queue, Op::Enqueue { .. } | Op::Dequeue { .. } | Op::Drain { .. })
            | (Object::Lock, Op::Acquire { .. } | Op::Release { .. })
            | (Object::Lease, Op::Renew { .. })
            | (Object::Custom, Op::Other(_))
            | (Object::Election, Op::Campaign { .. } | Op::Resign { .. }) => true,
            _ => false,
        }
    }

    /// Returns the reason why the model of this object cannot judge the history; `None` if the model can
    /// judge it.
    pub fn unsupported_reason(self, history: &History) -> Option<String> {
        let operation = self.first_unsupported(history)?;
        let line = history.locate(operation.invoke_event);
        let what = operation.op.name();
        Some(format!("{line}: a {} does not support this {what}", self.name()))
    }

    /// Returns the first operation that this kind of object does not support. Failed operations are ignored,
    /// and so are transactions, because they do not belong to a single object.
    pub fn first_unsupported(self, history: &History) -> Option<&Operation> {
        history.operations().iter().find(|operation| {
            !operation.failed()
                && !matches!(operation.op, Op::Txn { .. })
                && !self.supports(&operation.op, operation.reply())
        })
    }
}
