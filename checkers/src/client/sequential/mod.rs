//! Sequential consistency (Lamport 1979): operations appear to happen one at a time, and the operations of
//! each process appear in program order. A process may observe the effects of other processes late.
//!
//! Unlike linearizability, sequential consistency is not local: a valid order may exist for each key, but not
//! for all keys together. The checker first checks keys with unique values one by one (`blocks`). This check
//! takes linear time, is exact for a single register, and finds most violations with a short proof. If this
//! check does not decide the history, the checker searches for an order of the operations on all keys
//! (`search`), within a budget.

mod blocks;
mod search;

use evidence::history::keys::for_each_key;
use evidence::history::{History, Object, Operation, by_key};
use evidence::text::count;
use evidence::{Consistency, Evidence};

use crate::finding::{
    Budget, Checker, Finding, Opportunities, UnknownReason, Violation, ViolationKind, Workloads,
};
use crate::linearizable::{self, ModelCall};
use crate::model::{Counter, Election, List, Lock, ObjectModel, Queue, Register, Set};

use blocks::Blocks;
use search::{Searched, search};

/// The checker for systems that promise only sequential consistency.
pub const CHECKER: Checker = Checker {
    name: "sequential",
    about: "operations happen one at a time, and in the order in which each process issued them",
    applies: |evidence| {
        let operations = evidence.history.operations();
        evidence.expectations.consistency == Consistency::Sequential
            && (operations.is_empty() || operations.iter().any(|operation| operation.op.key().is_some()))
    },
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

    let judge = match object {
        Object::Register => judge_registers,
        Object::List => judge::<List>,
        Object::Set => judge::<Set>,
        Object::Counter => judge::<Counter>,
        Object::Queue => judge::<Queue>,
        Object::Lock => judge::<Lock>,
        Object::Lease | Object::Custom => return Finding::skipped("this workload has its own checker"),
        Object::Election => judge::<Election>,
    };

    // Leave out failed operations, because they had no effect.
    let operations: Vec<&Operation> = history
        .operations()
        .iter()
        .filter(|operation| operation.op.key().is_some() && !operation.failed())
        .collect();
    if operations.iter().all(|operation| operation.reply().is_none()) {
        return Finding::unknown(
            UnknownReason::NotExercised,
            "no operation succeeded, so there is nothing to check",
        );
    }

    let all = count(operations.len(), "operation");
    let finding = match judge(history, &operations, budget) {
        Ok(violations) => Finding::new(
            Opportunities::new(operations.len(), "no operation succeeded"),
            violations,
            format!("found a valid order for all {all}"),
        ),
        Err(configurations) => Finding::unknown(
            UnknownReason::Undecided,
            format!(
                "no verdict for {all} after {configurations} configurations; try a larger budget, fewer processes or shorter histories"
            ),
        ),
    };
    finding.with_checked("operations", operations.len())
}

/// The violations, or the number of configurations after which the search gave up.
type SearchResult = Result<Vec<Violation>, u64>;

/// Judges a history of registers, one key at a time if possible. A valid order of all operations contains a
/// valid order for each key. So a key without a valid order proves a violation.
fn judge_registers(history: &History, operations: &[&Operation], budget: Budget) -> SearchResult {
    let keys = by_key(operations.iter().copied());
    let mut violations = Vec::new();
    let mut is_ordered = false;
    for (key, operations) in &keys {
        match blocks::judge(operations) {
            Blocks::Ordered(order) => {
                assert!(
                    search::replay::<Register>(operations, &order),
                    "the order from the blocks of a register can be replayed"
                );
                is_ordered = true;
            }
            Blocks::Impossible(argument) => violations.push(argument.to_violation(history, key, operations)),
            Blocks::NotUnique => is_ordered = false,
        }
    }
    if !violations.is_empty() || (is_ordered && keys.len() == 1) {
        return Ok(violations);
    }
    judge::<Register>(history, operations, budget)
}

/// Returns whether every key is linearizable if the positions of events are used as times. If every key is
/// linearizable, the whole history is sequentially consistent, because the positions of events respect the
/// program order of each process. This check decides most runs. It is much faster than a search over all keys
/// at once, because each key has its own search.
fn is_linearizable<M: ObjectModel>(operations: &[&Operation], budget: Budget) -> bool {
    let call = |(id, operation): (usize, &&Operation)| ModelCall {
        id,
        op: M::op(operation),
        ret: operation.reply().cloned(),
        // Use the positions of events as times, because two operations of one process would be unordered if
        // their times were equal.
        invoked: operation.invoke_event.0 as u64,
        returned: operation.reply().and(operation.complete_event).map(|event| event.0 as u64),
    };
    let judgements = for_each_key(&by_key(operations.iter().copied()), |_, operations| {
        let calls: Vec<ModelCall<M>> = operations.iter().enumerate().map(call).collect();
        matches!(
            linearizable::judge(&M::default(), &calls, budget),
            linearizable::ObjectJudgement::Linearizable
        )
    });
    judgements.into_iter().all(|is_linearizable| is_linearizable)
}

/// Judges the operations on all keys. First checks whether each key is linearizable. If a key is not
/// linearizable, searches for an order of the operations on all keys.
fn judge<M: ObjectModel>(history: &History, operations: &[&Operation], budget: Budget) -> SearchResult {
    if is_linearizable::<M>(operations, budget) {
        return Ok(Vec::new());
    }
    match search::<M>(operations, budget) {
        Searched::Ordered(order) => {
            assert!(
                search::replay::<M>(operations, &order),
                "the order that the search found can be replayed"
            );
            Ok(Vec::new())
        }
        Searched::Impossible { configurations } => {
            let left =
                Budget { configurations: budget.configurations.saturating_sub(configurations), ..budget };
            let core = search::shrink::<M>(operations, left);
            Ok(vec![no_order(history, &core)])
        }
        Searched::OutOfBudget { configurations } => Err(configurations),
    }
}

/// The maximum number of operations that the text of a violation lists.
const LISTED_MAX: usize = 12;

fn no_order(history: &History, core: &[&Operation]) -> Violation {
    let mut text = vec![format!(
        "no valid order that respects the order of each process exists for these {}",
        count(core.len(), "operation")
    )];
    let mut rows: Vec<&&Operation> = core.iter().collect();
    rows.sort_by_key(|operation| (operation.process, operation.invoke_event));
    for operation in rows.iter().take(LISTED_MAX) {
        text.push(format!("{} on {}", history.row(operation), operation.op.key().unwrap_or_default()));
    }
    if core.len() > LISTED_MAX {
        text.push(format!("  … and {} more", core.len() - LISTED_MAX));
    }
    let events = core.iter().map(|operation| history.locate(operation.invoke_event)).collect();
    Violation::new(ViolationKind::NotSequential, text, events)
}

impl blocks::BlockReason {
    fn to_violation(&self, history: &History, key: &str, operations: &[&Operation]) -> Violation {
        let mut text = vec![format!("{} on key {key}", self.headline(|id| history.phrase(operations[id])))];
        let mut shown = self.operations();
        shown.sort_by_key(|&id| (operations[id].process, operations[id].invoke_event));
        shown.dedup();
        text.extend(shown.iter().take(LISTED_MAX / 2).map(|&id| history.row(operations[id])));
        let reasons = self.reasons(|id| history.phrase(operations[id]));
        if reasons.len() > LISTED_MAX / 2 {
            text.extend_from_slice(&reasons[..LISTED_MAX / 2 - 1]);
            text.push(format!("… and {} more steps", reasons.len() - LISTED_MAX / 2));
            text.extend_from_slice(&reasons[reasons.len() - 1..]);
        } else {
            text.extend(reasons);
        }
        Violation::new(
            self.kind(),
            text,
            history.places(&shown.iter().map(|&id| operations[id]).collect::<Vec<_>>()),
        )
    }
}
