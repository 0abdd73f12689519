//! The replay that confirms every valid verdict.

use crate::model::{Model, ModelCall};

/// Returns whether `order` is a linearization of the calls. The order must contain every call that returned
/// and no call twice. It must respect real time, and the model must allow each call. This function shares no
/// code with the search except the model, so it checks the search independently.
pub(crate) fn replay<M: Model>(initial: &M, calls: &[ModelCall<M>], order: &[usize]) -> bool {
    let mut used = vec![false; calls.len()];
    let mut state = initial.clone();
    let mut latest_invocation = 0;
    for &position in order {
        let call = &calls[position];
        if std::mem::replace(&mut used[position], true) {
            return false;
        }
        // The order violates real time, because an earlier call in the order was invoked after this call had
        // returned.
        if call.returned.is_some_and(|returned| returned < latest_invocation) {
            return false;
        }
        latest_invocation = latest_invocation.max(call.invoked);
        match &call.ret {
            Some(ret) if !state.is_valid_step(&call.op, ret) => return false,
            Some(_) => {}
            None => state.apply_unknown(&call.op),
        }
    }
    calls.iter().zip(used).all(|(call, used)| used || call.returned.is_none())
}
