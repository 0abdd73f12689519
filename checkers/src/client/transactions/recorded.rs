//! Reads the transactions of a history that another tool recorded.
//!
//! A transaction is a sequence of steps such as `[:append x 1]`, `[:w x 1]` and `[:r x nil]`. A single append, read or
//! write is treated as a transaction with one step.

use std::collections::{HashMap, HashSet};

use super::transaction::{Outcome, Step, Transaction, Transactions};
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, RecordedOutcome, Recording};
use crate::judge::InitialValue;

/// Returns all transactions of a recording. `initial` is the value of every register at the beginning; `None` for nil.
///
/// # Errors
///
/// Fails if an operation is not a transaction over lists and registers. The error contains its line.
pub(super) fn transactions(
    recording: &Recording,
    initial: Option<&InitialValue>,
) -> Result<Transactions, String> {
    let mut found = Transactions { file: recording.name().to_owned(), ..Transactions::default() };
    let mut keys: HashMap<RawKey<'_>, usize> = HashMap::new();
    let mut all = Vec::new();
    for operation in &recording.operations {
        let steps = steps(operation).ok_or_else(|| {
            format!(
                "line {}: `{}` is neither a transaction nor a single read, write or append; a consistency level applies only \
                 to these",
                operation.invoked.line,
                format!("{} {}", operation.function, operation.request.shown()).trim_end()
            )
        })?;
        all.push(steps);
    }
    for step in all.iter().flatten() {
        keys.entry(step.key).or_insert_with(|| {
            let name = |key: &Edn| key.word().map_or_else(|| key.shown(), str::to_owned);
            found.keys.push(match step.key {
                // The only object of a history without keys.
                (None, None) => "x".to_owned(),
                (Some(key), None) | (None, Some(key)) => name(key),
                (Some(outer), Some(inner)) => format!("{}/{}", name(outer), name(inner)),
            });
            found.keys.len() - 1
        });
    }
    let kinds = kinds(&all, &keys).map_err(|key| {
        format!(
            "{} is both a list and a register, because transactions append and write to it",
            found.keys[key]
        )
    })?;
    for (operation, steps) in recording.operations.iter().zip(&all) {
        let has_results = operation.reply().is_some();
        let is_list =
            |step: &&RawStep<'_>| step.action == Action::Read && kinds[keys[&step.key]] == Kind::List;
        let mut lists = steps.iter().filter(is_list).map(|step| step.value).filter(|_| has_results);
        if let Some(other) = lists.find(|list| **list != Edn::Nil && list.elements().is_none()) {
            let line = operation.invoked.line;
            return Err(format!("line {line}: a read returned {}, which is not a list", other.shown()));
        }
        let mut step = |step: &RawStep<'_>| {
            let key = keys[&step.key];
            match (step.action, kinds[key]) {
                (Action::Append, _) => Step::Append { key, value: found.values.number(step.value) },
                (Action::Write, _) => Step::Write { key, value: found.values.number(step.value) },
                (Action::Read, Kind::List) => {
                    // An empty list is often recorded as nil.
                    let elements = step.value.elements().unwrap_or_default();
                    let elements = elements.iter().map(|element| found.values.number(element)).collect();
                    Step::ReadList { key, elements: has_results.then_some(elements) }
                }
                (Action::Read, Kind::Register) => {
                    Step::Read { key, value: has_results.then(|| found.values.number(step.value)) }
                }
            }
        };
        let steps = steps.iter().map(&mut step).collect();
        found.list.push(transaction(operation, steps));
    }
    if lacks_written_values(&all) {
        return Err("the reads never return a value that a transaction wrote, so the file does not contain the values that \
                    were written"
            .to_owned());
    }
    found.initial = initial.map(|initial| found.values.number(&initial.0));
    Ok(found)
}

/// The minimum number of different values that reads must have returned before the file counts as incomplete. With fewer
/// values, the reads probably show a violation.
const UNWRITTEN_MIN: usize = 5;

/// Returns whether reads of registers returned many values, but never one that a transaction wrote. Some tools record a
/// placeholder instead of the value of a write.
fn lacks_written_values(transactions: &[Vec<RawStep<'_>>]) -> bool {
    let values = |action| {
        let steps = transactions.iter().flatten().filter(move |step: &&RawStep<'_>| step.action == action);
        steps.map(|step| step.value).filter(|value| **value != Edn::Nil).collect::<HashSet<_>>()
    };
    let (written, read) = (values(Action::Write), values(Action::Read));
    !written.is_empty() && read.len() >= UNWRITTEN_MIN && read.is_disjoint(&written)
}

fn transaction(operation: &RecordedOperation, steps: Vec<Step>) -> Transaction {
    Transaction {
        process: operation.process,
        node: None,
        invoked: operation.invoked,
        completed: operation.completed,
        outcome: match operation.outcome {
            RecordedOutcome::Ok(_) => Outcome::Committed,
            RecordedOutcome::Fail(_) => Outcome::Aborted,
            RecordedOutcome::Unknown(_) => Outcome::Unknown,
        },
        steps,
    }
}

/// The key of the operation, as in `jepsen.independent`, and the key of the step.
type RawKey<'a> = (Option<&'a Edn>, Option<&'a Edn>);

/// A step whose value is not yet interpreted.
struct RawStep<'a> {
    action: Action,
    key: RawKey<'a>,
    value: &'a Edn,
}

impl<'a> RawStep<'a> {
    fn of(form: &'a Edn, outer: Option<&'a Edn>) -> Option<RawStep<'a>> {
        let [name, key, rest @ ..] = form.elements()? else { return None };
        let action = Action::of(name.word()?)?;
        let value = match rest {
            [value] => value,
            [] if action == Action::Read => &Edn::Nil,
            _ => return None,
        };
        Some(RawStep { action, key: (outer, Some(key)), value })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Append,
    Write,
    Read,
}

impl Action {
    fn of(name: &str) -> Option<Action> {
        match name {
            "append" => Some(Action::Append),
            "w" | "write" | "put" => Some(Action::Write),
            "r" | "read" | "get" => Some(Action::Read),
            _ => None,
        }
    }
}

/// Returns the steps of an operation; `None` if the operation is not a transaction.
fn steps(operation: &RecordedOperation) -> Option<Vec<RawStep<'_>>> {
    let value = operation.reply().unwrap_or(&operation.request);
    let steps = value.elements().and_then(|steps| {
        steps.iter().map(|step| RawStep::of(step, operation.key.as_ref())).collect::<Option<Vec<_>>>()
    });
    let is_single = Action::of(&operation.function);
    match (steps, is_single) {
        (Some(steps), action) if !steps.is_empty() || action.is_none() => Some(steps),
        // Some clients do not return the value of an append or a write.
        (_, Some(action)) => {
            let value = if action == Action::Read { value } else { &operation.request };
            Some(vec![RawStep { action, key: (None, operation.key.as_ref()), value }])
        }
        (_, None) => None,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    List,
    Register,
}

/// Returns whether each key is a list or a register. A key is a list if transactions append to it, or if no transaction
/// writes to it and a read returned a sequence. Returns a key that is both as an error.
fn kinds(transactions: &[Vec<RawStep<'_>>], keys: &HashMap<RawKey<'_>, usize>) -> Result<Vec<Kind>, usize> {
    let (mut appended, mut written, mut sequence) =
        (vec![false; keys.len()], vec![false; keys.len()], vec![false; keys.len()]);
    for step in transactions.iter().flatten() {
        let key = keys[&step.key];
        match step.action {
            Action::Append => appended[key] = true,
            Action::Write => written[key] = true,
            Action::Read => sequence[key] |= step.value.elements().is_some(),
        }
    }
    let kind = |key: usize| match (appended[key], written[key]) {
        (true, true) => Err(key),
        (true, false) => Ok(Kind::List),
        (false, false) if sequence[key] => Ok(Kind::List),
        (false, _) => Ok(Kind::Register),
    };
    (0..keys.len()).map(kind).collect()
}
