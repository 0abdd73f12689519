//! Linearizability: each operation appears to take effect at one moment between its invocation and its
//! completion.
//!
//! Linearizability is local: a history is linearizable if the history of each key is linearizable. So the
//! keys are checked independently and in parallel. For each key, the checker first tries the `shortcuts`,
//! which decide common kinds of histories without a search. All other keys go to the `search`, whose file
//! `porcupine.rs` is the port of Porcupine. During a run, `live` repeats the check.
//!
//! The checker verifies its own results. For a valid verdict, the checker replays the order that it found
//! against the model. For an invalid verdict, the checker reports a *core*: a small set of operations that
//! proves the violation. A second, simpler search checks the core again, except for long chains of
//! compare-and-set operations. If the replay or the second search contradicts the first result, the checker
//! panics instead of reporting a wrong verdict.

mod decide;
mod explain;
mod hash;
mod live;
mod objects;
mod replay;
mod search;
pub(crate) mod shortcuts;
mod shrink;
#[cfg(test)]
mod tests;

pub use crate::model::{ModelCall, ObjectJudgement};
pub use decide::{has_order, judge};
pub use live::LiveCheck;

use evidence::history::keys::for_each_key;
use evidence::history::{History, Object, Op, Operation, Reply, RunStage, by_key};
use evidence::text::{count, seconds};
use evidence::{Consistency, Evidence};

use self::shortcuts::{counter, queue, set};
use crate::finding::{
    Budget, Checker, Finding, FindingBuilder, Opportunities, UnknownReason, Violation, ViolationKind,
    Workloads,
};
use crate::model::{Election, List, Lock, Mutex, Register};

/// The linearizability checker. All keys of a history have the same model.
pub const CHECKER: Checker = Checker {
    name: "linearizable",
    about: "each key behaves like one object on which operations happen one at a time, in real-time order",
    // Returns false if the system promises a weaker consistency. Also returns false for a history of
    // transactions, because a transaction can access several keys.
    applies: |evidence| {
        let operations = evidence.history.operations();
        matches!(evidence.expectations.consistency, Consistency::Linearizable | Consistency::Exclusive)
            && !matches!(evidence.history.object(), Object::Lease | Object::Custom)
            && (operations.is_empty() || operations.iter().any(|operation| operation.op.key().is_some()))
    },
    needs_plan: false,
    needs_reads: true,
    workloads: Workloads::Each,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, budget: Budget) -> Finding {
    let history = &evidence.history;
    let object = history.object();
    if let Some(reason) = object.unsupported_reason(history) {
        return Finding::unknown(UnknownReason::CheckerFailed, reason);
    }

    let has_ended = history.stage_start(RunStage::FinalReads).is_some();
    let is_plain_write = |operation: &Operation| matches!(operation.op, Op::Write { .. });
    if has_ended && !history.operations().is_empty() && history.operations().iter().all(is_plain_write) {
        return Finding::skipped("the workload has no reads");
    }

    let keys = by_key(history.operations());
    let mut report = FindingBuilder::new(history);
    let by_search = |report: &mut FindingBuilder<'_>,
                     judge: fn(&History, &[&Operation], Budget) -> KeyResult| {
        for_each_key(&keys, |_, operations| judge(history, operations, budget))
            .into_iter()
            .for_each(|result| report.add(result));
    };
    let by_rules = |report: &mut FindingBuilder<'_>,
                    check: fn(&[&Operation], Budget, &mut FindingBuilder<'_>)| {
        keys.values().for_each(|operations| check(operations, budget, report));
    };

    match object {
        Object::Register => by_search(&mut report, judge_register),
        Object::List => by_search(&mut report, objects::judge_key::<List>),
        Object::Lock if history.is_imported() => by_search(&mut report, objects::judge_key::<Mutex>),
        Object::Lock => by_search(&mut report, objects::judge_key::<Lock>),
        Object::Lease | Object::Custom => return Finding::skipped("this workload has its own checker"),
        Object::Election => by_search(&mut report, objects::judge_key::<Election>),
        Object::Set => by_rules(&mut report, set::check),
        Object::Counter => by_rules(&mut report, counter::check),
        Object::Queue => by_rules(&mut report, queue::check),
    }

    // Only a reply that shows the state of the object counts as an opportunity.
    let checked = history.operations().len();
    let replies = history.operations().iter().filter_map(Operation::reply);
    let shows_state = |reply: &Reply| match reply {
        Reply::ReadList { values } if object == Object::Queue => !values.is_empty(),
        reply => !matches!(reply, Reply::Add | Reply::Enqueue | Reply::Dequeue { value: None }),
    };
    let missing = if checked == 0 {
        "the history has no operations".to_owned()
    } else if replies.clone().next().is_none() {
        "no operation succeeded".to_owned()
    } else {
        format!("no operation returned the content of a {}", object.name())
    };
    let opportunities = Opportunities::new(replies.filter(|reply| shows_state(reply)).count(), &missing);

    report.checked("operations", checked);
    report.checked("keys", keys.len());
    let valid = format!(
        "found a valid order for all {} on {}",
        count(checked, "operation"),
        count(keys.len(), "key")
    );
    report.finish(CHECKER.name, opportunities, &valid)
}

/// The violation of a key, which has the kind [`ViolationKind::Undecided`] if the search used up its budget.
/// `None` if the key is linearizable.
type KeyResult = Option<Violation>;

fn judge_register(history: &History, operations: &[&Operation], budget: Budget) -> KeyResult {
    objects::judge_from(&Register { value: history.initial() }, explain::explain, history, operations, budget)
}

/// Reports where the search stopped and what would make the key decidable.
fn undecided(
    history: &History,
    key: &str,
    operations: &[&Operation],
    configurations: u64,
    ordered: &[usize],
) -> Violation {
    let mut is_ordered = vec![false; operations.len()];
    for &position in ordered {
        is_ordered[position] = true;
    }

    let completed = operations.iter().filter(|operation| operation.reply().is_some()).count();
    let open = operations.iter().filter(|op| op.reply().is_none() && !op.failed()).count();
    let stuck = operations
        .iter()
        .zip(&is_ordered)
        .filter(|(operation, ordered)| operation.reply().is_some() && !**ordered)
        .map(|(operation, _)| operation)
        .min_by_key(|operation| operation.completed_at);

    let mut text = vec![format!("no verdict for key {key} after {configurations} configurations")];
    let mut events = Vec::new();
    if let Some(operation) = stuck {
        let end = operation.completed_at.unwrap_or(operation.invoked_at);
        let concurrent = operations
            .iter()
            .filter(|other| other.invoked_at <= end && other.completed_at >= Some(operation.invoked_at));
        text.push(format!(
            "the search stopped between {} and {}, where {} are concurrent",
            seconds(operation.invoked_at),
            seconds(end),
            count(concurrent.count(), "operation"),
        ));
        events.push(history.locate(operation.invoke_event));
    }

    text.push(format!("the key has {completed} completed operations and {open} that never returned"));
    text.push(
        "try a larger budget, fewer clients per key, shorter histories per key or fewer timeouts".to_owned(),
    );
    Violation::new(ViolationKind::Undecided, text, events)
}
