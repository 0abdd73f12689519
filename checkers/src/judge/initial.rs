//! The initial state of the objects of a recording.
//!
//! Objects start empty, unless the question names another state. A history cannot show whether a test began with a value
//! or whether its first read was wrong. So if only another initial value explains a history, the verdict is unknown, and
//! the user must confirm the value.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::str::FromStr;

use super::report::integer;
use super::{ModelName, counter};
use crate::finding::{Finding, Verdict};
use crate::history::edn::{Edn, Notation, Reader};
use crate::history::{Moment, RecordedOperation, Recording};

/// The state of every object at the beginning: one value in EDN, such as `0`, `"a"` or `[1 2]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialValue(pub(crate) Edn);

impl FromStr for InitialValue {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut reader = Reader::new(text, Notation::Edn);
        match (reader.next_form(), reader.at_end()) {
            (Ok(Some(_)), Ok(true)) if text == "null" => Ok(InitialValue(Edn::Nil)),
            (Ok(Some((_, form))), Ok(true)) => Ok(InitialValue(form.with_sorted_maps())),
            _ => Err("write one value in EDN, such as 0, '\"a\"' or '[1 2]'".to_owned()),
        }
    }
}

impl fmt::Display for InitialValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Combines the violation that was found with empty objects and the finding for another initial value.
pub(super) fn reconsidered(
    model: ModelName,
    mut violation: Finding,
    other: &InitialValue,
    with_other: &Finding,
) -> Finding {
    let empty = if model == ModelName::Counter { "0" } else { "nil" };
    let other = match &other.0 {
        Edn::Integer(number) => number.to_string(),
        other => format!("'{}'", other.to_string().replace('\'', r"'\''")),
    };
    let result = match with_other.verdict {
        Verdict::Valid => "valid".to_owned(),
        Verdict::Unknown => format!("undecided ({})", with_other.summary),
        Verdict::Invalid => {
            if let Some(first) = violation.anomalies.first_mut() {
                first.text.push(format!(
                    "with --initial {other}, the history is also invalid: {}",
                    with_other.summary
                ));
            }
            return violation;
        }
    };
    let summary = format!(
        "the history is invalid if objects start empty (--initial {empty}), but {result} with --initial {other}; use the option \
         that describes the test"
    );
    Finding { checked: violation.checked, ..Finding::named(&violation.checker, Verdict::Unknown, summary) }
}

/// Returns the initial value that most probably explains a recording. `is_strict` is whether operations must respect real
/// time: then only operations that began before the first update of their object returned can show its initial value.
pub(super) fn candidate(model: ModelName, recording: &Recording, is_strict: bool) -> Option<InitialValue> {
    // The objects of the harness start empty.
    if recording.workload.is_some() {
        return None;
    }
    let accesses: Vec<Access<'_>> = match model {
        ModelName::Register
        | ModelName::Registers
        | ModelName::Counter
        | ModelName::Set
        | ModelName::SetFull => {
            recording.operations.iter().filter(|operation| !operation.failed()).flat_map(accesses).collect()
        }
        _ => return None,
    };
    // The first invocation of an update with each value, and the first completion of an update of each object.
    let (mut began, mut updated) = (HashMap::new(), HashMap::<_, Moment>::new());
    for Access { operation, key, value, .. } in accesses.iter().filter(|access| !access.is_read) {
        began.entry((key, *value)).or_insert(operation.invoked);
        if let Some(completed) = operation.reply().and(operation.completed) {
            updated.entry(key).and_modify(|first| *first = completed.min(*first)).or_insert(completed);
        }
    }
    let is_early =
        |access: &Access<'_>| updated.get(&access.key).is_none_or(|first| access.operation.invoked < *first);
    let lacks_source = |read: &Access<'_>, value: &Edn| {
        began.get(&(&read.key, value)).is_none_or(|began| Some(*began) > read.operation.completed)
    };
    let reads = accesses.iter().filter(|access| access.is_read && access.operation.reply().is_some());
    let value = match model {
        ModelName::Counter => {
            let before_addition = |addition: &Access<'_>| {
                Some(counter::result(addition.operation)? - integer(&addition.operation.request).unwrap_or(1))
            };
            let read = reads.filter(|read| is_early(read)).min_by_key(|read| read.operation.completed);
            let additions = accesses.iter().filter(|access| is_early(access)).filter_map(before_addition);
            Edn::Integer(
                additions
                    .chain(read.and_then(|read| integer(read.value)))
                    .min()
                    .filter(|value| *value != 0)?,
            )
        }
        ModelName::Set | ModelName::SetFull => {
            let read = reads.filter(|read| is_early(read)).min_by_key(|read| read.operation.completed)?;
            let elements = read.value.elements()?.iter().filter(|element| lacks_source(read, element));
            Some(Edn::set(elements.cloned().collect())).filter(|set| *set != Edn::Sequence(Vec::new()))?
        }
        _ => {
            // For each value, the number of reads that no write explains, and the number of all reads.
            let mut values: BTreeMap<&Edn, (usize, usize)> = BTreeMap::new();
            for read in reads.filter(|read| is_early(read) || (!is_strict && lacks_source(read, read.value)))
            {
                let counts = values.entry(read.value).or_default();
                *counts = (counts.0 + usize::from(lacks_source(read, read.value)), counts.1 + 1);
            }
            values
                .into_iter()
                .max_by_key(|(_, counts)| *counts)
                .map(|(value, _)| value.clone())
                .filter(|value| *value != Edn::Nil)?
        }
    };
    Some(InitialValue(value))
}

/// A read or an update of one object.
struct Access<'a> {
    operation: &'a RecordedOperation,
    /// The key of the operation, and the key of the step of a transaction.
    key: (Option<&'a Edn>, Option<&'a Edn>),
    value: &'a Edn,
    is_read: bool,
}

fn accesses<'a>(operation: &'a RecordedOperation) -> Vec<Access<'a>> {
    let access =
        |key, value, is_read| Access { operation, key: (operation.key.as_ref(), key), value, is_read };
    if let Some(steps) = operation.steps() {
        let step = |step: &'a Edn| {
            let [name, key, value] = step.elements()? else { return None };
            Some(access(Some(key), value, matches!(name.word(), Some("r" | "read"))))
        };
        return steps.iter().filter_map(step).collect();
    }
    match (operation.function.as_str(), operation.request.pair()) {
        ("cas" | "compare-and-set", Some((from, to))) => {
            vec![access(None, from, true), access(None, to, false)]
        }
        _ if operation.is_read() => {
            operation.reply().map(|reply| access(None, reply, true)).into_iter().collect()
        }
        _ => vec![access(None, &operation.request, false)],
    }
}
