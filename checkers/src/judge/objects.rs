//! Converts a recording to a [`History`] of operations on objects, which the checkers of runs can judge.
//!
//! The values of a history are numbers, and its keys are strings. The system under test does not interpret values, so any
//! one-to-one mapping of values to numbers gives the same verdict.

use std::collections::{BTreeMap, HashMap};

use super::ModelName;
use super::strings::Pieces;
use crate::history::edn::Edn;
use crate::history::{
    Completion, Event, Header, History, MicroOp, Moment, Op, ProcessId, RecordedOperation,
    RecordedOutcome as Outcome, Recording, Reply, Value,
};

/// The key of the only object in a history without keys.
pub(crate) const ONLY_KEY: &str = "x";

/// The error in exported histories that marks a compare-and-set that did not find the expected value.
pub(crate) const NOT_SWAPPED: &str = "not-swapped";

/// The value in exported histories that marks a leader whose session had expired before the leader resigned.
pub(crate) const DEPOSED: &str = "deposed";

/// Converts a recording to a history. An operation that the model does not support becomes an [`Op::Other`].
/// `initial` is the value of every register at the beginning; `None` for nil.
pub(crate) fn history(recording: &Recording, model: ModelName, initial: Option<&Edn>) -> (History, Values) {
    let mut values =
        Values { has_nil: model == ModelName::Register && requests_nil(recording), ..Values::default() };
    let pieces = Pieces::of(recording);
    let mut events: Vec<(Moment, Event)> = Vec::new();
    for operation in &recording.operations {
        let process = ProcessId(operation.process);
        let mut interpret = Interpreter { model, operation, pieces: &pieces, values: &mut values };
        let op = interpret.op();
        let completion = interpret.completion(&op);
        // If only the reply does not fit the model, the whole operation is shown as it was recorded.
        let (op, completion) = match completion {
            Some(completion) if op.can_end(&completion) => (op, completion),
            _ => (other(operation), Completion::Ok(Reply::Other { value: shown(operation.reply()) })),
        };
        events.push((
            operation.invoked,
            Event::Invoke { time: operation.invoked.time, process, node: None, op },
        ));
        if let Some(moment) = operation.completed {
            events.push((moment, Event::Complete { time: moment.time, process, completion }));
        }
    }
    // At equal times, an invocation comes first, because operations with equal times are concurrent.
    events.sort_by_key(|(moment, event)| (moment.time, matches!(event, Event::Complete { .. })));
    let (moments, events): (Vec<Moment>, Vec<Event>) = events.into_iter().unzip();
    let lines = moments.into_iter().map(|moment| moment.line).collect();
    let workload = workload(model).to_owned();
    let header = Header { origin_ns: 0, system: "unknown".to_owned(), workload, seed: 0 };
    let history = History::imported(recording.name(), header, events, lines);
    let history = history.expect("the operations of a recording are paired and sorted");
    (history.beginning_with(values.held(initial.unwrap_or(&Edn::Nil))), values)
}

/// Returns whether clients write nil or expect it in a compare-and-set. If they write only nil, the tool did not record the
/// values.
fn requests_nil(recording: &Recording) -> bool {
    let values = recording.operations.iter().filter_map(|operation| match operation.function.as_str() {
        "write" | "put" => Some([&operation.request; 2]),
        "cas" | "compare-and-set" => operation.request.pair().map(<[&Edn; 2]>::from),
        _ => None,
    });
    let mut values = values.flatten();
    values.clone().any(|value| *value == Edn::Nil) && values.any(|value| *value != Edn::Nil)
}

/// Returns the name of a workload whose object has the given model.
fn workload(model: ModelName) -> &'static str {
    match model {
        ModelName::Counter => "counter",
        ModelName::Set | ModelName::SetFull => "set",
        ModelName::FifoQueue | ModelName::UnorderedQueue | ModelName::TotalQueue => "queue",
        ModelName::Lock => "lock",
        ModelName::Election => "election",
        ModelName::ListAppend => "append-list",
        ModelName::Register
        | ModelName::Registers
        | ModelName::Bank
        | ModelName::LongFork
        | ModelName::Monotonic
        | ModelName::UniqueIds
        | ModelName::Log => "register",
    }
}

fn other(operation: &RecordedOperation) -> Op {
    Op::Other { function: operation.function.clone(), value: shown(Some(&operation.request)) }
}

/// Returns a value as text; empty for nil.
fn shown(value: Option<&Edn>) -> String {
    value.filter(|value| **value != Edn::Nil).map(Edn::shown).unwrap_or_default()
}

/// Converts a key to a string, because the keys of a history are strings.
pub(crate) fn name(form: &Edn) -> String {
    form.word().map_or_else(|| form.to_string(), str::to_owned)
}

/// Interprets the values of one operation.
struct Interpreter<'a> {
    model: ModelName,
    operation: &'a RecordedOperation,
    pieces: &'a BTreeMap<Option<Edn>, Pieces<'a>>,
    values: &'a mut Values,
}

impl Interpreter<'_> {
    fn op(&mut self) -> Op {
        self.known_op().unwrap_or_else(|| other(self.operation))
    }

    /// Returns the operation; `None` if the model does not support it.
    fn known_op(&mut self) -> Option<Op> {
        let has_objects = matches!(
            self.model,
            ModelName::Register
                | ModelName::Counter
                | ModelName::Set
                | ModelName::SetFull
                | ModelName::FifoQueue
                | ModelName::UnorderedQueue
                | ModelName::TotalQueue
                | ModelName::Lock
                | ModelName::Election
                | ModelName::ListAppend
        );
        if !has_objects {
            return None;
        }
        let RecordedOperation { request, .. } = self.operation;
        let key = self.operation.key.as_ref().map_or_else(|| ONLY_KEY.to_owned(), name);
        Some(match (self.model, self.operation.function.as_str()) {
            (_, "read" | "get") => Op::Read { key },
            (ModelName::Register, "cas" | "compare-and-set") => {
                let (from, to) = request.pair()?;
                Op::Cas { key, from: self.number(from)?, to: self.number(to)? }
            }
            (ModelName::Register | ModelName::ListAppend, "write" | "put") => {
                Op::Write { key, value: self.number(request)? }
            }
            (ModelName::Register, "delete") => match self.number(&Edn::Nil) {
                Some(value) => Op::Write { key, value },
                None => Op::Delete { key },
            },
            (ModelName::ListAppend, "txn") => Op::Txn { ops: self.steps(request, false)? },
            (ModelName::ListAppend, "append") => Op::Append { key, value: self.number(request)? },
            (ModelName::Set | ModelName::SetFull, "add" | "write" | "broadcast")
            | (ModelName::Counter, "add") => Op::Add { key, value: self.number(request)? },
            (ModelName::FifoQueue | ModelName::UnorderedQueue | ModelName::TotalQueue, "enqueue") => {
                Op::Enqueue { key, value: self.number(request)? }
            }
            (ModelName::FifoQueue | ModelName::UnorderedQueue | ModelName::TotalQueue, "dequeue") => {
                Op::Dequeue { key }
            }
            (ModelName::Lock, "acquire" | "lock") => Op::Acquire { key },
            (ModelName::Lock, "release" | "unlock") => Op::Release { key },
            (ModelName::Election, "campaign") => Op::Campaign { key },
            (ModelName::Election, "resign") => Op::Resign { key },
            _ => return None,
        })
    }

    /// Returns the result of the operation; `None` if the reply does not fit the model.
    fn completion(&mut self, op: &Op) -> Option<Completion> {
        let reason = |error: &Option<Edn>| error.as_ref().map_or_else(|| "no reason given".to_owned(), name);
        Some(match &self.operation.outcome {
            Outcome::Unknown(error) => Completion::Info { reason: reason(error) },
            // Without a reason, a failed compare-and-set shows only that it did not happen. The register may have held the
            // expected value.
            Outcome::Fail(error) => match (op, error.as_ref().and_then(Edn::pair)) {
                (Op::Cas { .. }, Some((mark, seen))) if mark.word() == Some(NOT_SWAPPED) => {
                    Completion::Ok(Reply::NotSwapped { seen: self.number(seen) })
                }
                (Op::Cas { .. }, None) if error.as_ref().and_then(Edn::word) == Some(NOT_SWAPPED) => {
                    Completion::Ok(Reply::Mismatch)
                }
                _ => Completion::Fail { reason: reason(error) },
            },
            Outcome::Ok(reply) => Completion::Ok(self.reply(op, reply)?),
        })
    }

    fn reply(&mut self, op: &Op, reply: &Edn) -> Option<Reply> {
        let has_elements = matches!(self.model, ModelName::ListAppend | ModelName::Set | ModelName::SetFull);
        Some(match op {
            Op::Read { .. } if has_elements => Reply::ReadList { values: self.read_elements(reply)? },
            Op::Read { .. } => Reply::Read { value: self.number(reply) },
            Op::Dequeue { .. } => Reply::Dequeue { value: self.number(reply) },
            Op::Campaign { .. } => Reply::Elected { token: self.number(reply)? },
            Op::Resign { .. } if reply.word() == Some(DEPOSED) => Reply::Deposed,
            Op::Resign { .. } => Reply::Resigned,
            Op::Write { .. } => Reply::Write,
            Op::Cas { .. } => Reply::Swapped,
            Op::Delete { .. } => Reply::Delete,
            Op::Append { .. } => Reply::Append,
            Op::Add { .. } => Reply::Add,
            Op::Enqueue { .. } => Reply::Enqueue,
            Op::Acquire { .. } => Reply::Acquire,
            Op::Release { .. } => Reply::Release,
            Op::Txn { .. } => Reply::Txn { ops: self.steps(reply, true)? },
            Op::Watch { .. } | Op::Other { .. } => Reply::Other { value: shown(Some(reply)) },
        })
    }

    /// Returns the steps of a transaction over lists: `[[:append key value] [:r key nil]]`.
    fn steps(&mut self, transaction: &Edn, has_results: bool) -> Option<Vec<MicroOp>> {
        let step = |step: &Edn| {
            let [function, key, value] = step.elements()? else { return None };
            let key = name(key);
            Some(match function.word()? {
                "append" => MicroOp::Append { key, value: self.number(value)? },
                "r" if has_results => MicroOp::Read { key, values: Some(self.read_elements(value)?) },
                // In the request of a transaction, the value of a read has no meaning.
                "r" => MicroOp::Read { key, values: None },
                _ => return None,
            })
        };
        transaction.elements()?.iter().map(step).collect()
    }

    /// Returns the elements of a list or set. Some systems return nil for an empty list. A store without lists appends to
    /// strings.
    fn read_elements(&mut self, reply: &Edn) -> Option<Vec<Value>> {
        match reply {
            Edn::Nil => Some(Vec::new()),
            Edn::Sequence(elements) => elements.iter().map(|element| self.number(element)).collect(),
            Edn::Text(text) => {
                let pieces = self.pieces.get(&self.operation.key)?.split(text)?;
                pieces.into_iter().map(|piece| self.number(&Edn::Text(piece.to_owned()))).collect()
            }
            _ => None,
        }
    }

    fn number(&mut self, form: &Edn) -> Option<Value> {
        self.values.held(form)
    }
}

/// The numbers that stand for values that are not integers below 2⁶³. The assigned numbers start at 2⁶³.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values {
    numbers: HashMap<String, Value>,
    /// The values as text, in the order of their numbers.
    texts: Vec<String>,
    /// Whether nil has a number like any other value, because the requests of a history can contain only numbers.
    has_nil: bool,
}

const OTHERS_FROM: Value = 1 << 63;
/// The difference between two assigned numbers. Consecutive numbers would be shown as a range.
const STEP: Value = 2;

impl Values {
    /// Converts a value to a number. Returns `None` for nil, unless nil has a number.
    fn held(&mut self, form: &Edn) -> Option<Value> {
        (self.has_nil || *form != Edn::Nil).then(|| self.number(form))
    }

    fn number(&mut self, form: &Edn) -> Value {
        if let &Edn::Integer(number) = form
            && let Ok(number) = Value::try_from(number)
            && number < OTHERS_FROM
        {
            return number;
        }
        let number = OTHERS_FROM + self.texts.len() as u64 * STEP;
        let (texts, text) = (&mut self.texts, form.to_string());
        *self.numbers.entry(text).or_insert_with_key(|_| {
            texts.push(form.shown());
            number
        })
    }

    /// Replaces the assigned numbers in a text by the recorded values.
    pub fn restore(&self, text: &str) -> String {
        self.restore_as(text, str::to_owned)
    }

    /// Like [`Values::restore`], for the text of an XML document.
    pub fn restore_in_xml(&self, text: &str) -> String {
        self.restore_as(text, |value| value.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"))
    }

    fn restore_as(&self, text: &str, escape: impl Fn(&str) -> String) -> String {
        if self.texts.is_empty() {
            return text.to_owned();
        }
        let mut restored = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(start) = rest.find(|character: char| character.is_ascii_digit()) {
            let end = rest[start..].find(|character: char| !character.is_ascii_digit());
            let end = end.map_or(rest.len(), |length| start + length);
            restored.push_str(&rest[..start]);
            let digits = &rest[start..end];
            let position = digits.parse::<Value>().ok().and_then(|number| number.checked_sub(OTHERS_FROM));
            let value = position.and_then(|position| self.texts.get(usize::try_from(position / STEP).ok()?));
            match value {
                Some(value) => restored.push_str(&escape(value)),
                None => restored.push_str(digits),
            }
            rest = &rest[end..];
        }
        restored + rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assigned_numbers_are_shown_as_the_recorded_values() {
        let mut values = Values::default();
        let (text, negative) = (Edn::Text("a b".to_owned()), Edn::Integer(-3));
        let numbers = [values.number(&text), values.number(&negative), values.number(&Edn::Integer(7))];
        assert_eq!(numbers, [1 << 63, (1 << 63) + 2, 7]);
        assert_eq!(values.number(&text), numbers[0]);
        let shown = format!("read {} and [{}, {}] at 12", numbers[0], numbers[1], numbers[2]);
        assert_eq!(values.restore(&shown), "read \"a b\" and [-3, 7] at 12");
    }
}
