//! Judges lists, sets, counters, queues, locks and elections with the same search as registers. A counterexample shows
//! the longest valid order that the search found, and why this order cannot be continued.

use super::call::Call;
use super::judge::{Judgement, core_budget, judge};
use super::reductions::Reductions;
use super::search::{Outcome, search};
use super::{KeyResult, undecided};
use crate::finding::{Anomaly, Budget};
use crate::history::{History, Operation, Reply, elements};
use crate::model::{Object, ObjectModel};
use crate::text::{count, seconds};

/// The maximum number of operations that the text of a counterexample lists. With this limit, the text has at most 15
/// lines, including the reasons.
const LISTED_MAX: usize = 8;

/// Judges the operations of one key with the model `M`.
pub(super) fn judge_key<M: ObjectModel>(
    history: &History,
    key: &str,
    operations: &[&Operation],
    budget: Budget,
) -> KeyResult {
    match judge(&M::default(), &calls(operations), budget) {
        Judgement::Linearizable => KeyResult::Linearizable,
        Judgement::NotLinearizable(core) => {
            KeyResult::NotLinearizable(explain::<M>(history, key, operations, &core))
        }
        Judgement::Unknown { configurations, ordered } => {
            KeyResult::Unknown(undecided(history, key, operations, configurations, &ordered))
        }
    }
}

/// Converts operations to calls for the search. The id of a call is the position of its operation in `operations`.
/// Failed operations are left out, because they had no effect.
pub(super) fn calls<M: ObjectModel>(operations: &[&Operation]) -> Vec<Call<M>> {
    let call = |(id, operation): (usize, &&Operation)| {
        let ret = operation.reply().cloned();
        // An operation with the result `info` was completed when its client timed out. It may still take effect later,
        // so the time of the timeout is not its return time.
        let returned = if ret.is_some() { operation.completed_at } else { None };
        Call { id, op: M::op(operation), ret, invoked: operation.invoked_at, returned }
    };
    operations.iter().enumerate().filter(|(_, operation)| !operation.failed()).map(call).collect()
}

fn explain<M: ObjectModel>(
    history: &History,
    key: &str,
    operations: &[&Operation],
    core: &[Call<M>],
) -> Anomaly {
    let searched = search(&M::default(), core, core_budget(), Reductions::NONE);
    let longest = match searched.outcome {
        Outcome::NotLinearizable(order) | Outcome::OutOfBudget(order) | Outcome::Linearizable(order) => order,
    };
    let mut state = M::default();
    for &position in &longest {
        let call = &core[position];
        match &call.ret {
            Some(_) => drop(state.invoke(&call.op)),
            None => state.apply_unknown(&call.op),
        }
    }
    let object = Object::of(history).name();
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
    text.extend(
        longest[not_applicable..].iter().map(|&position| row(history, operations[core[position].id])),
    );
    let stuck = core.iter().enumerate().filter(|(position, _)| !longest.contains(position));
    for (_, call) in stuck.take(3) {
        if let Some(ret) = &call.ret
            && !state.clone().is_valid_step(&call.op, ret)
        {
            // The replies in the core of a list contain only the elements of the operations in the core.
            let is_complete = operations[call.id].reply() == Some(ret);
            let limit = if is_complete { "" } else { "considering only the elements above, " };
            text.push(format!("then this is impossible: {limit}{}", state.explain(&call.op, ret)));
            text.push(row(history, operations[call.id]));
        }
    }
    text.truncate(15);
    let mut events: Vec<_> = core
        .iter()
        .flat_map(|call| {
            let operation = operations[call.id];
            std::iter::once(operation.invoke_event).chain(operation.complete_event)
        })
        .collect();
    events.sort_unstable();
    Anomaly {
        title: "not linearizable".to_owned(),
        text,
        events: events.into_iter().map(|event| history.locate(event)).collect(),
    }
}

fn row(history: &History, operation: &Operation) -> String {
    let outcome = match operation.reply() {
        Some(Reply::Read { value } | Reply::Dequeue { value }) => {
            format!(" → {}", value.map_or_else(|| "nil".to_owned(), |value| value.to_string()))
        }
        Some(Reply::ReadList { values }) => format!(" → {}", elements(values)),
        Some(Reply::Elected { token }) => format!(" → elected, token {token}"),
        Some(Reply::Deposed) => " → deposed".to_owned(),
        Some(_) | None => String::new(),
    };
    let end = match (operation.reply(), operation.completed_at) {
        (Some(_), Some(completed)) => seconds(completed),
        _ => "never returned".to_owned(),
    };
    let node = operation.node.map_or_else(String::new, |node| format!("  {node}"));
    format!(
        "  p{:<3}{node} {}{outcome}  {} – {end}  (line {})",
        operation.process.0,
        operation.op,
        seconds(operation.invoked_at),
        history.locate(operation.invoke_event).line,
    )
}
