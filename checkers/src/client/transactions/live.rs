//! Reads the transactions of a run of harness. In a history of single appends and reads, each operation is treated as a
//! transaction with one step.

use std::collections::{HashMap, HashSet};

use super::transaction::{Outcome, Step, Transaction, Transactions};
use crate::history::edn::Edn;
use crate::history::{EventIndex, History, MicroOp, Moment, Op, Operation, Reply, Value};
use crate::model::Object;

/// Returns whether the history contains only single reads and appends (no transactions), and no element is appended to
/// a list twice. In a history with unique elements, the reads show the order of each list.
pub(super) fn has_lists(history: &History) -> bool {
    if Object::of(history) != Object::List || Object::List.first_unsupported(history).is_some() {
        return false;
    }
    let mut elements = HashSet::new();
    let is_suitable = history.operations().iter().all(|operation| match &operation.op {
        Op::Append { key, value } => elements.insert((key.as_str(), *value)),
        Op::Read { .. } => true,
        _ => false,
    });
    is_suitable && !elements.is_empty()
}

/// Returns all transactions of a history. Other operations are skipped, because other checkers judge them.
pub(super) fn transactions(history: &History) -> Transactions {
    let mut found = Transactions { file: history.name().to_owned(), ..Transactions::default() };
    let mut keys: HashMap<String, usize> = HashMap::new();
    let has_single_steps = has_lists(history);
    for operation in history.operations() {
        let mut step = |op: &MicroOp| {
            let key = keys.get(op.key()).copied().unwrap_or_else(|| {
                found.keys.push(op.key().to_owned());
                keys.insert(op.key().to_owned(), found.keys.len() - 1);
                found.keys.len() - 1
            });
            let mut number = |value: &Value| found.values.number(&Edn::Integer(i128::from(*value)));
            match op {
                MicroOp::Append { value, .. } => Step::Append { key, value: number(value) },
                MicroOp::Read { values, .. } => Step::ReadList {
                    key,
                    elements: values.as_ref().map(|values| values.iter().map(number).collect()),
                },
            }
        };
        let steps = match (&operation.op, operation.reply()) {
            (Op::Txn { .. }, Some(Reply::Txn { ops })) | (Op::Txn { ops }, _) => {
                ops.iter().map(step).collect()
            }
            (Op::Append { key, value }, _) if has_single_steps => {
                vec![step(&MicroOp::Append { key: key.clone(), value: *value })]
            }
            (Op::Read { key }, reply) if has_single_steps => {
                let values = match reply {
                    Some(Reply::ReadList { values }) => Some(values.clone()),
                    _ => None,
                };
                vec![step(&MicroOp::Read { key: key.clone(), values })]
            }
            _ => continue,
        };
        found.list.push(transaction(history, operation, steps));
    }
    found
}

fn transaction(history: &History, operation: &Operation, steps: Vec<Step>) -> Transaction {
    let outcome = match operation.reply() {
        Some(_) => Outcome::Committed,
        None if operation.failed() => Outcome::Aborted,
        None => Outcome::Unknown,
    };
    let moment = |time, event: EventIndex| Moment { time, line: history.line(event) };
    let completed = operation.completed_at.zip(operation.complete_event);
    Transaction {
        process: operation.process.0,
        node: operation.node,
        invoked: moment(operation.invoked_at, operation.invoke_event),
        completed: completed.map(|(time, event)| moment(time, event)),
        outcome,
        steps,
    }
}
