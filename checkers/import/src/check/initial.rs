//! The initial state of the objects of a recording.
//!
//! Objects start empty, unless the options name another state. A history cannot show whether a test began
//! with a value or whether its first read was wrong. So if only another initial value explains a history, the
//! verdict is unknown, and the user must confirm the value. If neither value explains it, the headline is an
//! anomaly that does not depend on the guess.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use checkers::finding::UnknownReason;
use checkers::{Finding, Verdict};
use evidence::history::{Edn, EventIndex, EventRef, History, Op, Operation, Reply, Value};
use evidence::text::ParseError;
use rustc_hash::FxHashMap;

use crate::convert::model::ModelName;
use crate::read::one_form;

/// The state of every object at the beginning: one value in EDN, such as `0`, `"a"` or `[1 2]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialValue(pub(crate) Edn);

impl FromStr for InitialValue {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let form = if text == "null" { Some(Edn::Nil) } else { one_form(text) };
        form.map(InitialValue)
            .ok_or_else(|| ParseError("write one value in EDN, such as 0, '\"a\"' or '[1 2]'".to_owned()))
    }
}

impl fmt::Display for InitialValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Combines the violation that was found with empty objects and the finding for another initial value. Also
/// returns the initial value that the result assumes.
pub(super) fn reconsidered(
    model: ModelName,
    history: &History,
    with_empty: Finding,
    other: Edn,
    with_other: &Finding,
) -> (Finding, Edn) {
    let empty = if model == ModelName::Counter { "0" } else { "nil" };
    let option = match &other {
        Edn::Integer(number) => number.to_string(),
        other => format!("'{}'", other.to_string().replace('\'', r"'\''")),
    };
    let result = match with_other.verdict() {
        Verdict::Valid => "valid".to_owned(),
        Verdict::Unknown => format!("undecided ({})", with_other.summary),
        Verdict::Invalid => {
            // The other value explains more of the first reads, so its anomalies come first.
            let early = early_reads(history);
            if let Some(proven) = without_early_reads(with_other, &early) {
                return (also_invalid(proven, empty, &with_empty), other);
            }
            let finding = without_early_reads(&with_empty, &early).unwrap_or(with_empty);
            return (also_invalid(finding, &option, with_other), Edn::Nil);
        }
    };

    let failed_write = history.operations().iter().find(|operation| match operation.op {
        Op::Write { value, .. } | Op::Cas { to: value, .. } => {
            operation.failed() && history.values().form(Some(value)) == other
        }
        _ => false,
    });
    let mut summary = format!(
        "the history is invalid if objects start empty (--initial {empty}), but {result} with --initial {option}; use the option \
         that describes the test"
    );
    if let Some(write) = failed_write {
        let line = history.line(write.invoke_event);
        summary = format!(
            "a read returned {option}, which only the failed write in line {line} had written; {summary}"
        );
    }
    let mut finding = Finding::unknown(UnknownReason::Undecided, summary).by(&with_empty.checker);
    finding.checked = with_empty.checked;
    (finding, Edn::Nil)
}

/// Keeps only the violations that blame no `early` read, and so do not depend on the initial value. Returns
/// `None` if there are none.
fn without_early_reads(finding: &Finding, early: &BTreeSet<EventRef>) -> Option<Finding> {
    let mut proven = finding.clone();
    proven.violations.retain(|violation| !violation.events.iter().any(|event| early.contains(event)));

    proven.total -= finding.violations.len() - proven.violations.len();
    proven.summary = proven.violations.first()?.headline();
    Some(proven)
}

/// Adds what the `rival` has found with the initial value `option`.
fn also_invalid(mut finding: Finding, option: &str, rival: &Finding) -> Finding {
    if let Some(first) = finding.violations.first_mut() {
        first.text.push(format!("with --initial {option}, the history is also invalid: {}", rival.summary));
    }
    finding
}

/// Returns the invocations and the completions of the reads that can show an initial value.
fn early_reads(history: &History) -> BTreeSet<EventRef> {
    let updated = first_updates(history);
    let mut events = BTreeSet::new();
    for read in early_accesses(history, &updated).filter(|access| access.is_read) {
        events.insert(history.locate(read.operation.invoke_event));
        events.extend(read.operation.complete_event.map(|event| history.locate(event)));
    }
    events
}

/// Returns the first completion of an update of each object.
fn first_updates(history: &History) -> FxHashMap<&str, EventIndex> {
    let mut updated = FxHashMap::<_, EventIndex>::default();
    for ValueUse { operation, key, .. } in updates(history) {
        if let Some(completed) = operation.reply().and(operation.complete_event) {
            updated.entry(key).and_modify(|first| *first = completed.min(*first)).or_insert(completed);
        }
    }
    updated
}

/// Returns the initial value that most probably explains a recording.
pub(super) fn candidate(model: ModelName, history: &History) -> Option<Edn> {
    use ModelName::{Counter, Register, Set, SetFull};
    if !matches!(model, Register | Counter | Set | SetFull) {
        return None;
    }
    // The first invocation of an update with each value.
    let mut began = FxHashMap::default();
    for ValueUse { operation, key, value, .. } in updates(history) {
        began.entry((key, value)).or_insert(operation.invoke_event);
    }

    let updated = first_updates(history);
    let lacks_source = |read: &ValueUse<'_>| {
        began.get(&(read.key, read.value)).is_none_or(|began| Some(*began) > read.operation.complete_event)
    };
    let reads = || early_accesses(history, &updated).filter(|access| access.is_read);
    let first_read = || reads().min_by_key(|read| read.operation.complete_event);
    let form = |value: Option<Value>| history.values().form(value);
    match model {
        Counter => {
            let before = |addition: ValueUse<'_>| match addition.operation.reply()? {
                Reply::Read { value } if !addition.is_read => {
                    Some(form(*value).integer()? - form(addition.value).integer()?)
                }
                _ => None,
            };
            let values = early_accesses(history, &updated).filter_map(before);
            let lowest = values.chain(first_read().and_then(|read| form(read.value).integer())).min();
            lowest.filter(|value| *value != 0).map(Edn::Integer)
        }
        Set | SetFull => {
            let first = first_read()?.operation.index;
            let unexplained = reads()
                .filter(|read| read.operation.index == first && read.value.is_some() && lacks_source(read));
            let mut elements: Vec<Edn> = unexplained.map(|read| form(read.value)).collect();
            elements.sort_unstable();
            (!elements.is_empty()).then_some(Edn::Sequence(elements))
        }
        _ => {
            // For each value, the number of reads that no write explains, and the number of all reads.
            let mut values: BTreeMap<Edn, (usize, usize)> = BTreeMap::new();
            for read in reads() {
                let counts = values.entry(form(read.value)).or_default();
                *counts = (counts.0 + usize::from(lacks_source(&read)), counts.1 + 1);
            }
            values
                .into_iter()
                .max_by_key(|(_, counts)| *counts)
                .map(|(value, _)| value)
                .filter(|value| *value != Edn::Nil)
        }
    }
}

/// A value that an operation observed, or that it wrote or added. Lists are left out.
struct ValueUse<'a> {
    operation: &'a Operation,
    key: &'a str,
    value: Option<Value>,
    is_read: bool,
}

/// Returns the values that operations wrote or added.
fn updates(history: &History) -> impl Iterator<Item = ValueUse<'_>> {
    let operations = history.operations().iter().filter(|operation| !operation.op.is_read());
    accesses(operations).filter(|access| !access.is_read)
}

/// Returns the accesses of the operations that began before the [first update](first_updates) of their object
/// returned. Only these can show the initial value.
fn early_accesses<'a>(
    history: &'a History,
    updated: &FxHashMap<&str, EventIndex>,
) -> impl Iterator<Item = ValueUse<'a>> {
    accesses(history.operations().iter().filter(|operation| {
        let first = updated.get(operation.op.key().unwrap_or_default());
        first.is_none_or(|first| operation.invoke_event < *first)
    }))
}

/// Returns the accesses of the operations that did not fail. A read of a set accesses nil and each element.
fn accesses<'a>(operations: impl Iterator<Item = &'a Operation>) -> impl Iterator<Item = ValueUse<'a>> {
    operations.filter(|operation| !operation.failed()).flat_map(|operation| {
        let key = operation.op.key().unwrap_or_default();
        let found = match (&operation.op, operation.reply()) {
            (&Op::Cas { from, to, .. }, Some(Reply::Swapped)) => {
                vec![(key, Some(from), true), (key, Some(to), false)]
            }
            (&(Op::Write { value, .. } | Op::Add { value, .. }), _) | (&Op::Cas { to: value, .. }, None) => {
                vec![(key, Some(value), false)]
            }
            (Op::Delete { .. }, _) => vec![(key, None, false)],
            (_, Some(&(Reply::Read { value } | Reply::NotSwapped { seen: value }))) => {
                vec![(key, value, true)]
            }
            (_, Some(Reply::ReadList { values })) => {
                values.iter().copied().map(Some).chain([None]).map(|value| (key, value, true)).collect()
            }
            _ => Vec::new(),
        };
        found.into_iter().map(move |(key, value, is_read)| ValueUse { operation, key, value, is_read })
    })
}
