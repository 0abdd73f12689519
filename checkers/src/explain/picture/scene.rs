//! Selects the concurrent operations and the arrows that a picture shows in addition to the operations of the
//! counterexample.

use std::collections::HashMap;

use evidence::Evidence;
use evidence::history::{Completion, Op, Operation, Reply, Time};

use crate::explain::counterexample::{CoreOperation, Counterexample};

/// Returns the operations that are not part of the counterexample, but access the same keys and were open
/// during the period of the picture.
pub(super) fn concurrent<'a>(
    evidence: &'a Evidence,
    core: &Counterexample,
    (from, until): (Time, Time),
) -> Vec<&'a Operation> {
    let keys: Vec<&str> = core.operations.iter().filter_map(|operation| operation.op.key()).collect();
    let in_core = |operation: &&Operation| core.operations.iter().any(|known| known.index == operation.index);
    let operations = evidence.history.operations().iter();
    operations
        .filter(|operation| operation.op.key().is_some_and(|key| keys.contains(&key)))
        .filter(|operation| {
            operation.invoked_at <= until && operation.completed_at.is_none_or(|at| at >= from)
        })
        .filter(|operation| !in_core(operation))
        .collect()
}

/// An arrow from one operation of the counterexample to another.
pub(super) struct Arrow {
    pub(super) from: usize,
    pub(super) to: usize,
    /// Whether the first operation returned before the second one started, with no other operation in
    /// between.
    pub(super) before: bool,
    /// The value that the first operation wrote and the second one read.
    pub(super) seen: Option<u64>,
}

/// Returns two kinds of arrows between operations. An arrow of the first kind shows that one operation
/// returned before the other operation started. Arrows that follow from two other arrows are left out. An
/// arrow of the second kind leads from the operation that wrote a value to an operation that read the value.
pub(super) fn arrows(operations: &[CoreOperation]) -> Vec<Arrow> {
    let before = |a: &CoreOperation, b: &CoreOperation| {
        matches!(a.completion, Some(Completion::Ok(_)))
            && a.completed_ns.is_some_and(|returned| returned < b.invoked_ns)
    };
    let mut arrows: Vec<Arrow> = Vec::new();
    for (from, a) in operations.iter().enumerate() {
        for (to, b) in operations.iter().enumerate() {
            let between = |c: &CoreOperation| before(a, c) && before(c, b);
            if before(a, b) && !operations.iter().any(between) {
                arrows.push(Arrow { from, to, before: true, seen: None });
            }
        }
    }

    let mut writers: HashMap<(Option<&str>, u64), usize> = HashMap::new();
    for (index, operation) in operations.iter().enumerate() {
        if let Some(value) = written(&operation.op) {
            writers.entry((operation.op.key(), value)).or_insert(index);
        }
    }
    for (to, operation) in operations.iter().enumerate() {
        if let Some(value) = seen(operation)
            && let Some(&from) = writers.get(&(operation.op.key(), value))
            && from != to
        {
            match arrows.iter_mut().find(|arrow| (arrow.from, arrow.to) == (from, to)) {
                Some(arrow) => arrow.seen = Some(value),
                None => arrows.push(Arrow { from, to, before: false, seen: Some(value) }),
            }
        }
    }

    arrows
}

fn written(op: &Op) -> Option<u64> {
    match *op {
        Op::Write { value, .. } | Op::Cas { to: value, .. } | Op::Enqueue { value, .. } => Some(value),
        _ => None,
    }
}

fn seen(operation: &CoreOperation) -> Option<u64> {
    match (&operation.completion, &operation.op) {
        (Some(Completion::Ok(Reply::Read { value } | Reply::Dequeue { value })), _) => *value,
        (Some(Completion::Ok(Reply::NotSwapped { seen })), _) => *seen,
        (Some(Completion::Ok(Reply::Swapped)), Op::Cas { from, .. }) => Some(*from),
        _ => None,
    }
}
