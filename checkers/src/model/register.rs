//! A register with compare-and-set and delete: one key of a key-value store.

use stateright::semantics::SequentialSpec;

use super::{Held, Model, RegisterView, unsupported};
use crate::history::{Op, Reply, show};

/// The state of one register. The model ignores the keys of operations, because each key has its own register.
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
            // The operation is a read without a reply. Replies that do not match their operations would also end here,
            // but no history contains such replies.
            _ => RegisterView::Opaque,
        }
    }

    fn register_value(&self) -> Option<Held> {
        Some(self.value)
    }

    fn explain(&self, op: &Op, ret: &Reply) -> String {
        let held = show(self.value);
        match (op, ret) {
            (Op::Cas { from, .. }, Reply::NotSwapped { seen }) if *seen == Some(*from) => {
                format!("it found the expected value {from} but did not replace it")
            }
            (Op::Cas { from, .. }, Reply::Mismatch) => {
                format!("it was refused although the register holds the expected value {from}")
            }
            (Op::Cas { from, .. }, Reply::Swapped) => {
                format!("it succeeded on {from} while the register holds {held}")
            }
            (_, Reply::Read { value: seen } | Reply::NotSwapped { seen }) => {
                format!("it saw {} while the register holds {held}", show(*seen))
            }
            _ => "the reply does not match the operation".to_owned(),
        }
    }
}
