//! Linearizability: each operation appears to take effect at one moment between its invocation and its completion.
//!
//! Linearizability is local: a history is linearizable if the history of each key is linearizable. So the keys are
//! checked independently and in parallel. [`zones`] checks the registers to which clients write each value only once, and
//! [`lists`] checks the lists whose elements are unique. The engines of [`search`](search()) check all other keys. During a run, [`stream`] checks each event as soon as
//! the event occurs.
//!
//! The checker verifies its own results. For a valid verdict, the checker replays the order that it found against the
//! model. For an invalid verdict, the checker reports a *core*: a small set of operations that proves the violation. A
//! second, simpler search checks the core again, except for long chains of compare-and-set operations. If the replay or
//! the second search contradicts the first result, the checker panics instead of reporting a wrong verdict.

mod call;
mod delayed;
mod dense;
mod depth_first;
#[cfg(test)]
pub(crate) mod effort;
mod explain;
mod future;
#[cfg(test)]
mod fuzz;
mod judge;
mod layer;
mod lists;
mod objects;
mod overwritten;
mod reductions;
mod search;
mod sets;
mod shrink;
pub mod stream;
mod zones;

pub use call::Call;
pub(crate) use explain::{STALE_READ, STALE_READ_OR_LOST_WRITE};
pub use judge::{Judgement, has_order, judge};
pub(crate) use lists::judge as judge_list;
pub use stream::{StreamChecker, Violation};

use crate::evidence::{Consistency, Evidence};
use crate::finding::{ANOMALIES_MAX, Anomaly, Budget, Checker, Finding, Verdict};
use crate::history::keys::{by_key, for_each_key};
use crate::history::{History, Operation};
use crate::model::{Counter, Election, List, Lock, Object, Queue, Register, Set};
use crate::text::{count, seconds};

/// The linearizability checker. The workload in the header of the history determines the model for all keys.
pub struct Linearizable;

impl Checker for Linearizable {
    fn name(&self) -> &'static str {
        "linearizable"
    }

    fn about(&self) -> &'static str {
        "each key behaves like one object on which operations happen one at a time, in real-time order"
    }

    /// Returns false if the system promises a weaker consistency. Also returns false for a history of transactions,
    /// because a transaction can access several keys.
    fn applies(&self, evidence: &Evidence) -> bool {
        let operations = evidence.history.operations();
        matches!(evidence.expectations.consistency, Consistency::Linearizable | Consistency::Exclusive)
            && (operations.is_empty() || operations.iter().any(|operation| operation.op.key().is_some()))
    }

    fn check(&self, evidence: &Evidence, budget: Budget) -> Finding {
        let history = &evidence.history;
        let object = Object::of(history);
        if let Some(reason) = object.unsupported_reason(history) {
            return Finding::new(self, Verdict::Unknown, reason);
        }
        let judge_key = match object {
            Object::Register => judge_key,
            Object::List => objects::judge_key::<List>,
            Object::Set => objects::judge_key::<Set>,
            Object::Counter => objects::judge_key::<Counter>,
            Object::Queue => objects::judge_key::<Queue>,
            Object::Lock => objects::judge_key::<Lock>,
            Object::Election => objects::judge_key::<Election>,
        };
        let keys = by_key(history.operations());
        let judged = for_each_key(&keys, |key, operations| judge_key(history, key, operations, budget));

        let mut illegal = Vec::new();
        let mut undecided = Vec::new();
        for result in judged {
            match result {
                KeyResult::Linearizable => {}
                KeyResult::NotLinearizable(anomaly) => illegal.push(anomaly),
                KeyResult::Unknown(anomaly) => undecided.push(anomaly),
            }
        }
        let checked = history.operations().len();
        let finding = if checked == 0 {
            Finding::new(self, Verdict::Unknown, "the history has no operations")
        } else if history.operations().iter().all(|operation| operation.reply().is_none()) {
            // If no operation succeeded, no client observed a result that could violate linearizability.
            Finding::new(self, Verdict::Unknown, "no operation succeeded, so there is nothing to check")
        } else if illegal.is_empty() && !undecided.is_empty() {
            let summary = format!("{} undecided: {}", count(undecided.len(), "key"), undecided[0].text[0]);
            undecided.truncate(ANOMALIES_MAX);
            Finding { anomalies: undecided, ..Finding::new(self, Verdict::Unknown, summary) }
        } else {
            let valid = format!(
                "found a valid order for all {} on {}",
                count(checked, "operation"),
                count(keys.len(), "key")
            );
            let found = illegal.len();
            Finding::from_anomalies(self, illegal, found, valid)
        };
        finding.with_checked("operations", checked).with_checked("keys", keys.len())
    }
}

enum KeyResult {
    Linearizable,
    NotLinearizable(Anomaly),
    Unknown(Anomaly),
}

fn judge_key(history: &History, key: &str, operations: &[&Operation], budget: Budget) -> KeyResult {
    let initial = Register { value: history.initial() };
    match judge(&initial, &objects::calls(operations), budget) {
        Judgement::Linearizable => KeyResult::Linearizable,
        Judgement::NotLinearizable(core) => {
            KeyResult::NotLinearizable(explain::explain(history, key, operations, &core))
        }
        Judgement::Unknown { configurations, ordered } => {
            KeyResult::Unknown(undecided(history, key, operations, configurations, &ordered))
        }
    }
}

/// Reports where the search stopped and what would make the key decidable.
fn undecided(
    history: &History,
    key: &str,
    operations: &[&Operation],
    configurations: u64,
    ordered: &[usize],
) -> Anomaly {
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
        "a larger budget, fewer clients per key, shorter histories per key or fewer timeouts make it decidable"
            .to_owned(),
    );
    Anomaly { title: "undecided".to_owned(), text, events }
}
