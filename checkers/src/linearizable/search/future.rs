//! The register values that future calls need, and the times by which the register must hold these values. A
//! *call* is an operation in the search. A *future call* is a call whose invocation the search has not
//! reached yet.
//!
//! If several future calls need the same value, the value is *due* when the first of these calls returns. The
//! register must have held the value by this due time. Only an open call, or a future call that is invoked no
//! later than the due time, can write the value in time. If no such call exists and the register holds the
//! value now, the next call in the order must not overwrite the value.

use std::rc::Rc;

use super::dense::{Dense, INITIAL, NEVER};
use crate::model::Model;

/// The values that future calls need. The search updates this data at each invocation, in time order.
#[derive(Clone)]
pub(super) struct FutureNeeds {
    /// The number of future calls that may need each value.
    needed_by: Vec<u32>,
    /// The time at which each value is due; [`NEVER`] if no future call that returns needs the value.
    due: Vec<u64>,
    /// The time at which the next future call that writes each value is invoked; [`NEVER`] if no future call
    /// writes the value.
    next_write: Vec<u64>,
    /// For each call, two times that [`FutureNeeds::invoke`] stores when the call is invoked. The first time
    /// is the new `due` of the value that the call needs. The second time is the new `next_write` of the
    /// value that the call writes.
    after_invocation: Rc<[(u64, u64)]>,
}

impl FutureNeeds {
    /// Determines the needed values before the first invocation, when all calls are future calls.
    pub(super) fn new<M: Model>(dense: &Dense<'_, M>) -> FutureNeeds {
        let mut future = FutureNeeds {
            needed_by: vec![0; dense.values],
            due: vec![NEVER; dense.values],
            next_write: vec![NEVER; dense.values],
            after_invocation: Rc::default(),
        };
        if dense.values == 0 {
            return future;
        }

        // Going backwards, the times in `future` always describe the calls that are invoked after the current
        // call.
        let mut all_after_invocation = vec![(NEVER, NEVER); dense.calls.len()];
        for (index, call) in dense.calls.iter().enumerate().rev() {
            let after_invocation = &mut all_after_invocation[index];
            if let Some(value) = call.effect.needs() {
                future.needed_by[value as usize] += 1;
                let due = &mut future.due[value as usize];
                after_invocation.0 = *due;
                // A call that never returned does not make its value due, because its return time is
                // [`NEVER`].
                *due = call.returned.min(*due);
            }
            if let Some(value) = call.effect.writes() {
                let next_write = &mut future.next_write[value as usize];
                after_invocation.1 = std::mem::replace(next_write, dense.invoked(index));
            }
        }

        future.after_invocation = all_after_invocation.into();
        future
    }

    /// Removes a call from the future calls when the search reaches the invocation of the call. The search
    /// must do this for all calls, in the order of their invocations.
    pub(super) fn invoke<M: Model>(&mut self, dense: &Dense<'_, M>, call: usize) {
        let Some(&(due, next_write)) = self.after_invocation.get(call) else { return };
        let effect = dense.calls[call].effect;
        if let Some(value) = effect.needs() {
            self.needed_by[value as usize] -= 1;
            self.due[value as usize] = due;
        }
        if let Some(value) = effect.writes() {
            self.next_write[value as usize] = next_write;
        }
    }

    /// Returns whether a future call may need the value.
    pub(super) fn is_needed(&self, value: u32) -> bool {
        self.needed_by[value as usize] > 0
    }

    /// Returns whether the value is due before the next call that writes the value is invoked. If both times
    /// are equal, the two calls are concurrent and the write may come first, so the result is false.
    pub(super) fn is_due_before_next_write(&self, value: u32) -> bool {
        self.due[value as usize] < self.next_write[value as usize]
    }

    /// Returns whether a value other than the initial value is due before the first call that writes the
    /// value is invoked.
    pub(super) fn has_value_due_before_any_write(&self) -> bool {
        (0_u32..).zip(&self.due).any(|(value, _)| value != INITIAL && self.is_due_before_next_write(value))
    }
}
