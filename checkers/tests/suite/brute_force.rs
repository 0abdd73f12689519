//! The simplest possible checker for a register: tries every order.

use std::collections::HashSet;

use checkers::linearizable::ModelCall;
use checkers::model::{Register, SequentialSpec};
use evidence::history::{History, Operation, Reply};

/// Converts the operations of a history to calls, as the checker does for its search.
pub(crate) fn calls(history: &History) -> Vec<ModelCall<Register>> {
    let not_failed = history.operations().iter().filter(|operation| !operation.failed());
    let call = |operation: &Operation| ModelCall {
        id: operation.index,
        op: operation.op.clone(),
        ret: operation.reply().cloned(),
        invoked: operation.invoked_at,
        returned: operation.reply().and(operation.completed_at),
    };
    not_failed.map(call).collect()
}

/// Returns whether the calls are linearizable. Tries every order, with every subset of the operations that
/// never returned.
pub(crate) fn brute_force(calls: &[ModelCall<Register>]) -> bool {
    assert!(calls.len() < 64, "the set of positions has 64 bits");
    has_order(calls, (1 << calls.len()) - 1, &Register::default(), &mut HashSet::new())
}

/// Returns whether the remaining calls have a valid order that starts in the given state. The result depends
/// only on the remaining calls and the state, so the search tries each combination of the two only once.
fn has_order(
    calls: &[ModelCall<Register>],
    left: u64,
    state: &Register,
    tried: &mut HashSet<(u64, Register)>,
) -> bool {
    let positions = || (0..calls.len()).filter(|position| left & 1 << position != 0);
    let Some(first_return) = positions().filter_map(|position| calls[position].returned).min() else {
        return true;
    };
    tried.insert((left, state.clone()))
        && positions().filter(|&position| calls[position].invoked <= first_return).any(|position| {
            let mut after = state.clone();
            let is_possible = match (after.invoke(&calls[position].op), &calls[position].ret) {
                (_, None) | (Reply::NotSwapped { .. }, Some(Reply::Mismatch)) => true,
                (reply, Some(seen)) => reply == *seen,
            };
            is_possible && has_order(calls, left & !(1 << position), &after, tried)
        })
}

/// Returns whether a core proves that the calls have no valid order. The core itself must have no valid
/// order. If any single other call is added to the core, the result must not have a valid order either.
pub(crate) fn proves(core: &[ModelCall<Register>], calls: &[ModelCall<Register>]) -> bool {
    let mut not_applicable = calls.iter().filter(|call| core.iter().all(|kept| kept.id != call.id));
    !brute_force(core)
        && not_applicable.all(|call| !brute_force(&[core, std::slice::from_ref(call)].concat()))
}
