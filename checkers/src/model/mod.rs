//! Sequential specifications: how an object behaves if only one client uses it.
//!
//! A specification implements the trait [`SequentialSpec`] of the crate stateright. [`Model`] adds optional
//! methods that make the search faster and counterexamples clearer. The default of each optional method is
//! always correct, so any stateright specification works unchanged if it is wrapped in [`SpecModel`].

mod call;
mod counter;
mod election;
mod list;
mod lock;
mod mutex;
mod queue;
mod register;
mod set;

use std::fmt::Debug;
use std::hash::{Hash, Hasher};

use evidence::history::{Op, Operation, Reply, Values};

use crate::finding::Budget;

pub use call::{ModelCall, ObjectJudgement};
pub(crate) use counter::Counter;
pub(crate) use election::Election;
pub use list::List;
pub(crate) use lock::Lock;
pub(crate) use mutex::Mutex;
pub(crate) use queue::Queue;
pub use register::Register;

pub(crate) use set::Set;
pub use stateright::semantics::SequentialSpec;

/// A sequential specification with hints for the search.
pub trait Model:
    SequentialSpec<Op: Clone + Debug + Sync, Ret: Clone + Debug + Sync> + Clone + Eq + Hash
{
    /// Returns whether an operation is *pure*: whenever the operation returns the reply `ret`, it leaves the
    /// state unchanged. An implementation may return true only if the operation is pure in all states,
    /// because the search reorders pure operations. `ret` is `None` if the operation never returned.
    fn is_pure(op: &Self::Op, ret: Option<&Self::Ret>) -> bool {
        let _ = (op, ret);
        false
    }

    /// Applies an operation whose reply is unknown.
    fn apply_unknown(&mut self, op: &Self::Op) {
        let _ = self.invoke(op);
    }

    /// Judges calls that start in this state, if the model has an exact method that is faster than the
    /// general search. Returns `None` if the method does not apply to these calls. `budget` limits the work
    /// to find a small core; `None` if the caller needs no core.
    fn judge_without_search(
        &self,
        calls: &[ModelCall<Self>],
        budget: Option<Budget>,
    ) -> Option<ObjectJudgement<Self>> {
        let _ = (calls, budget);
        None
    }

    /// Returns the effect of the operation on a register, if the object is a register.
    fn register_view(op: &Self::Op, ret: Option<&Self::Ret>) -> RegisterView {
        let _ = (op, ret);
        RegisterView::Opaque
    }

    /// Returns the current value, if the object is a register. An implementation must return `Some` for all
    /// states of a model or for none.
    fn register_value(&self) -> Option<Held> {
        None
    }

    /// Explains why the operation cannot return this reply in the current state. The returned text is the end
    /// of a sentence.
    fn explain(&self, op: &Self::Op, ret: &Self::Ret, values: &Values) -> String {
        let _ = values;
        let mut after = self.clone();
        format!("it would return {:?}, not {ret:?}", after.invoke(op))
    }
}

/// The value of a register; `None` if it was never written.
pub(crate) type Held = Option<u64>;

/// The effect of an operation on a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterView {
    /// The operation requires the given value and does not change the register.
    Read(Held),
    /// The operation writes the given value, whatever the current value is.
    Write(u64),
    /// The operation requires one value and replaces this value by another. If the operation never returned,
    /// it may also have had no effect.
    Swap {
        /// The required value.
        from: u64,
        /// The new value.
        to: u64,
    },
    /// The operation requires any value except the given one and does not change the register. An example is
    /// a compare-and-set that failed without returning the current value.
    Differs(Held),
    /// The operation resets the register to the state before the first write, whatever the current value is.
    Clear,
    /// Any other operation, whose effect on the register is unknown.
    Opaque,
}

impl RegisterView {
    /// Returns the value that the operation writes, if any.
    pub(crate) fn writes(self) -> Option<u64> {
        match self {
            RegisterView::Write(value) | RegisterView::Swap { to: value, .. } => Some(value),
            RegisterView::Read(_) | RegisterView::Differs(_) | RegisterView::Clear | RegisterView::Opaque => {
                None
            }
        }
    }

    /// Returns the value that the operation requires, if any.
    pub(crate) fn needs(self) -> Option<Held> {
        match self {
            RegisterView::Read(held) => Some(held),
            RegisterView::Swap { from, .. } => Some(Some(from)),
            RegisterView::Write(_)
            | RegisterView::Differs(_)
            | RegisterView::Clear
            | RegisterView::Opaque => None,
        }
    }
}

/// Panics because the operation belongs to another kind of object.
fn unsupported(op: &Op, object: &str) -> ! {
    panic!(
        "a {object} does not support `{}`; the caller must check the history with `first_unsupported`",
        op.kind()
    )
}

/// Any stateright specification as a [`Model`] with the default methods.
#[derive(Clone, Debug, PartialEq)]
pub struct SpecModel<S>(pub S);

/// If a state is not equal to itself, the search remains correct, but explores this state more than once.
impl<S: PartialEq> Eq for SpecModel<S> {}

impl<S: Hash> Hash for SpecModel<S> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl<S: SequentialSpec> SequentialSpec for SpecModel<S> {
    type Op = S::Op;
    type Ret = S::Ret;

    fn invoke(&mut self, op: &S::Op) -> S::Ret {
        self.0.invoke(op)
    }

    fn is_valid_step(&mut self, op: &S::Op, ret: &S::Ret) -> bool {
        self.0.is_valid_step(op, ret)
    }
}

impl<S> Model for SpecModel<S> where
    S: SequentialSpec<Op: Clone + Debug + Sync, Ret: Clone + Debug + Sync> + Clone + PartialEq + Hash
{
}

/// A model that can judge the operations of a history.
pub(crate) trait ObjectModel: Model + SequentialSpec<Ret = Reply> + Default {
    /// Converts an operation of the history to the form that the model uses.
    fn op(operation: &Operation) -> Self::Op;
}
