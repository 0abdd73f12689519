//! A register with compare-and-set and delete: one key of a key-value store.

use evidence::history::{Op, Operation, Reply, Values};
use stateright::semantics::SequentialSpec;

use super::{Held, Model, ObjectModel, RegisterView, unsupported};

/// The state of one register. The model ignores the keys of operations, because each key has its own
/// register.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Register {
    /// The value; `None` before the first write and after a delete.
    pub value: Held,
}

impl SequentialSpec for Register {
    type Op = Op;
    type Ret = Reply;

    fn invoke(&mut self, op: &Op) -> Reply {
        match *op {
            Op::Read { .. } => Reply::Read { value: self.value },
            Op::Write { value, .. } => {
                self.value = Some(value);
                Reply::Write
            }
            Op::Cas { from, to, .. } => {
                if self.value == Some(from) {
                    self.value = Some(to);
                    Reply::Swapped
                } else {
                    Reply::NotSwapped { seen: self.value }
                }
            }
            Op::Delete { .. } => {
                self.value = None;
                Reply::Delete
            }
            ref other => unsupported(other, "register"),
        }
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Reply) -> bool {
        match (op, ret) {
            (Op::Cas { from, .. }, Reply::Mismatch) => self.value != Some(*from),
            _ => self.invoke(op) == *ret,
        }
    }
}

impl Model for Register {
    fn is_pure(op: &Op, ret: Option<&Reply>) -> bool {
        matches!(op, Op::Read { .. }) || matches!(ret, Some(Reply::NotSwapped { .. } | Reply::Mismatch))
    }

    fn register_view(op: &Op, ret: Option<&Reply>) -> RegisterView {
        match (op, ret) {
            (&Op::Cas { from, to, .. }, None | Some(Reply::Swapped)) => RegisterView::Swap { from, to },
            (&Op::Write { value, .. }, _) => RegisterView::Write(value),
            (&Op::Cas { from, .. }, Some(Reply::Mismatch)) => RegisterView::Differs(Some(from)),
            (Op::Delete { .. }, _) => RegisterView::Clear,
            // A correct register never refuses a compare-and-set that finds the expected value.
            (&Op::Cas { from, .. }, Some(&Reply::NotSwapped { seen })) if seen == Some(from) => {
                RegisterView::Opaque
            }
            (_, Some(&(Reply::Read { value } | Reply::NotSwapped { seen: value }))) => {
                RegisterView::Read(value)
            }
            // The operation is a read without a reply. Replies that do not match their operations would also
            // end here, but no history contains such replies.
            _ => RegisterView::Opaque,
        }
    }

    fn register_value(&self) -> Option<Held> {
        Some(self.value)
    }

    fn explain(&self, op: &Op, ret: &Reply, values: &Values) -> String {
        let show = |value: Held| values.show(value);
        let expected = show(if let Op::Cas { from, .. } = *op { Some(from) } else { None });
        let held = show(self.value);
        match (op, ret) {
            (Op::Cas { from, .. }, Reply::NotSwapped { seen }) if *seen == Some(*from) => {
                format!("it found the expected value {expected} but did not replace it")
            }
            (Op::Cas { .. }, Reply::Mismatch) => {
                format!("it was refused although the register holds the expected value {expected}")
            }
            (Op::Cas { .. }, Reply::Swapped) => {
                format!("it succeeded on {expected} while the register holds {held}")
            }
            (_, Reply::Read { value: seen } | Reply::NotSwapped { seen }) => {
                format!("it saw {} while the register holds {held}", show(*seen))
            }
            _ => "the reply does not match the operation".to_owned(),
        }
    }
}

/// The converted operations have an empty key, because a copy of the key for each operation would need too
/// much memory. The model of a register does not use the key.
impl ObjectModel for Register {
    fn op(operation: &Operation) -> Op {
        let key = String::new();
        match operation.op {
            Op::Read { .. } => Op::Read { key },
            Op::Write { value, .. } => Op::Write { key, value },
            Op::Cas { from, to, .. } => Op::Cas { key, from, to },
            Op::Delete { .. } => Op::Delete { key },
            ref other => other.clone(),
        }
    }
}
