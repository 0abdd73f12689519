//! Judges lists, queues, locks and elections with the same search as registers. A counterexample shows
//! the longest valid order that the search found, and why this order cannot be continued.

use evidence::history::{History, Operation};
use evidence::text::count;

use super::decide::{judge, longest_order};
use super::{KeyResult, undecided};
use crate::finding::{Budget, Violation, ViolationKind};
use crate::model::{ModelCall, ObjectJudgement, ObjectModel};

/// The maximum number of operations that the text of a counterexample lists. With this limit, the text has at
/// most 15 lines, including the reasons.
const LISTED_MAX: usize = 8;

/// Judges the operations of one key with the model `M`, which starts empty.
pub(super) fn judge_key<M: ObjectModel>(
    history: &History,
    operations: &[&Operation],
    budget: Budget,
) -> KeyResult {
    judge_from(&M::default(), explain, history, operations, budget)
}

/// A function that describes the core of a key.
type Explain<M> = fn(&History, &str, &[&Operation], &[ModelCall<M>]) -> Violation;

/// Judges the operations of one key from an initial state.
pub(super) fn judge_from<M: ObjectModel>(
    initial: &M,
    explain: Explain<M>,
    history: &History,
    operations: &[&Operation],
    budget: Budget,
) -> KeyResult {
    let key = operations.first()?.op.key()?;
    match judge(initial, &calls(operations), budget) {
        ObjectJudgement::Linearizable => None,
        ObjectJudgement::NotLinearizable(core) => Some(explain(history, key, operations, &core)),
        ObjectJudgement::Unknown { configurations, ordered } => {
            Some(undecided(history, key, operations, configurations, &ordered))
        }
    }
}

/// Converts operations to calls for the search. The id of a call is the position of its operation in
/// `operations`. Failed operations are left out, because they had no effect.
pub(super) fn calls<M: ObjectModel>(operations: &[&Operation]) -> Vec<ModelCall<M>> {
    let call = |(id, operation): (usize, &&Operation)| {
        let ret = operation.reply().cloned();
        let returned = operation.returned();
        ModelCall { id, op: M::op(operation), ret, invoked: operation.invoked_at, returned }
    };
    operations.iter().enumerate().filter(|(_, operation)| !operation.failed()).map(call).collect()
}

fn explain<M: ObjectModel>(
    history: &History,
    key: &str,
    operations: &[&Operation],
    core: &[ModelCall<M>],
) -> Violation {
    let (longest, state) = longest_order(M::default(), core);
    let object = history.object().name();
    let mut text =
        vec![format!("no valid order exists for these {} on {object} {key}", count(core.len(), "operation"))];

    // If the order is long, the text shows only its last operations.
    let not_applicable = longest.len().saturating_sub(LISTED_MAX);
    if not_applicable > 0 {
        text.push(format!(
            "  the longest valid order has {}; the last ones are",
            count(longest.len(), "operation")
        ));
    } else if !longest.is_empty() {
        text.push("  the longest valid order is".to_owned());
    }
    text.extend(longest[not_applicable..].iter().map(|&position| history.row(operations[core[position].id])));

    let stuck = core.iter().enumerate().filter(|(position, _)| !longest.contains(position));
    for (_, call) in stuck.take(3) {
        if let Some(ret) = &call.ret
            && !state.clone().is_valid_step(&call.op, ret)
        {
            // The replies in the core of a list contain only the elements of the operations in the core.
            let is_complete = operations[call.id].reply() == Some(ret);
            let limit = if is_complete { "" } else { "considering only the elements above, " };
            text.push(format!(
                "then this is impossible: {limit}{}",
                state.explain(&call.op, ret, history.values())
            ));
            text.push(history.row(operations[call.id]));
        }
    }

    text.truncate(15);
    let proof: Vec<_> = core.iter().map(|call| operations[call.id]).collect();
    Violation::new(ViolationKind::NotLinearizable, text, history.places(&proof))
}
