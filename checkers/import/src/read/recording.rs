//! A file's operations, before any model has interpreted them.
//!
//! The right model is not known until the whole file has been read. A tree of values for each event would
//! need ten times the memory of the file, so a recording keeps the texts of the values, and parses one
//! operation at a time.

use std::sync::mpsc;
use std::thread;

use evidence::history::json::Warning;
use evidence::history::{Edn, Time};
use rustc_hash::FxHashMap;

use super::edn::{EdnReader, Notation};
use super::rows::RowKind;

/// A file of another tool, with its invocations and completions paired.
pub struct Recording {
    pub(crate) name: String,
    pub(super) store: TextStore,
    /// The operations, in the order of their invocations.
    pub(super) pairs: Vec<Pair>,
    /// How often each value is wrapped in a pair with a key or a version.
    pub(super) wrappers: usize,
    /// The problems of the file that do not prevent a judgement.
    pub warnings: Vec<Warning>,
    /// The first line that contradicts other lines, and the contradiction. Such a recording cannot be judged.
    pub(crate) contradiction: Option<(usize, String)>,
    /// The parts of the file that no model sees.
    pub(crate) unchecked: Vec<&'static str>,
    /// The results of Jepsen's own checkers.
    pub(crate) results: Option<Edn>,
    /// The workload, if the harness exported the history.
    pub(crate) workload: Option<String>,
}

/// The texts of the values of all events, and the names of the operations.
pub(super) struct TextStore {
    pub(super) notation: Notation,
    text: String,
    pub(super) functions: Vec<String>,
    positions: FxHashMap<String, u32>,
}

/// The place in a [`TextStore`] of the value, the error and the key of an event.
pub(super) type Stored = usize;

/// An operation whose values are in the [`TextStore`].
pub(super) struct Pair {
    pub(super) process: u32,
    pub(super) function: u32,
    pub(super) request: Stored,
    pub(super) invoked: EventPosition,
    pub(super) completion: Option<(RowKind, Stored, EventPosition)>,
    pub(super) is_final: bool,
}

/// An operation of a client.
pub(crate) struct RecordedOperation<'a> {
    /// The client process. After an operation with an unknown outcome, a client process has a new number.
    pub(crate) process: u32,
    /// The name of the operation, for example `read`. The name of a transaction is `txn`.
    pub(crate) function: &'a str,
    /// The key of the object, if the tool records keys separately from values.
    pub(crate) key: Option<Edn>,
    /// The value of the invocation.
    pub(crate) request: Edn,
    pub(crate) outcome: RecordedOutcome,
    /// The value of a completion with the type fail or info. A transaction that was aborted can have read
    /// messages before.
    pub(crate) partial: Option<Edn>,
    pub(crate) invoked: EventPosition,
    /// The moment when the client received the reply or gave up.
    pub(crate) completed: Option<EventPosition>,
    /// Whether the tool marked the operation as final (`:final? true`). Final reads begin when all nodes had
    /// time to exchange their data, so also an eventually consistent system must return complete results.
    pub(crate) is_final: bool,
    /// Whether the completion has another key than the invocation.
    pub(crate) has_other_key: bool,
    /// Whether the completion has a version, which was left out.
    pub(crate) has_version: bool,
}

/// The outcome of an operation.
pub(crate) enum RecordedOutcome {
    /// The operation took effect. The variant contains the value of the completion.
    Ok(Edn),
    /// The operation had no effect and never will. The variant contains the error, if one was recorded.
    Fail(Option<Edn>),
    /// The operation may take effect at any time after its invocation, or never. The variant contains the
    /// error, if one was recorded.
    Unknown(Option<Edn>),
}

/// The position of an event in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventPosition {
    /// The time in nanoseconds. Every event has a later time than the event before it.
    pub(crate) time: Time,
    /// The line of the event in the file.
    pub(crate) line: usize,
}

impl TextStore {
    pub(super) fn new(notation: Notation) -> TextStore {
        TextStore { notation, text: String::new(), functions: Vec::new(), positions: FxHashMap::default() }
    }

    /// Returns the position of a name in `functions`.
    pub(super) fn function(&mut self, name: &str) -> u32 {
        self.positions.get(name).copied().unwrap_or_else(|| {
            self.positions.insert(name.to_owned(), self.functions.len() as u32);
            self.functions.push(name.to_owned());
            self.functions.len() as u32 - 1
        })
    }

    /// Adds the texts of the value, the error and the key of an event. A bracket follows the last one that is
    /// present.
    pub(super) fn add(&mut self, texts: [Option<&str>; 3]) -> Stored {
        let start = self.text.len();
        let nil = if self.notation == Notation::Json { "null" } else { "nil" };
        for text in &texts[..texts.iter().rposition(Option::is_some).map_or(0, |last| last + 1)] {
            self.text.push_str(text.unwrap_or(nil));
            self.text.push(' ');
        }
        self.text.push(']');
        start
    }

    /// Returns the value, the error and the key of an event.
    pub(super) fn get(&self, start: Stored) -> (Edn, Option<Edn>, Option<Edn>) {
        let mut reader = EdnReader::at_line(&self.text[start..], self.notation, 0);
        let mut next = || {
            let is_present = reader.at_end() == Ok(false) && !reader.rest().starts_with(']');
            let form = is_present.then(|| reader.inner_form().expect("the text was parsed before").0);
            form.filter(|form| *form != Edn::Nil)
        };
        (next().unwrap_or(Edn::Nil), next(), next())
    }
}

impl Recording {
    /// Returns the number of operations.
    pub fn operation_count(&self) -> usize {
        self.pairs.len()
    }

    /// Passes the operations to `visit`, in the order of their invocations. Another thread parses them a
    /// little ahead.
    pub(crate) fn for_each_operation<'a>(&'a self, visit: &mut dyn FnMut(&RecordedOperation<'a>)) {
        const BATCH: usize = 256;
        // With a single batch, the two threads would only wait for each other.
        if self.pairs.len() <= BATCH {
            return self.pairs.iter().for_each(|pair| visit(&self.operation(pair)));
        }
        let (sender, batches) = mpsc::sync_channel::<Vec<_>>(4);
        let (returned, used) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(move || {
                self.pairs.chunks(BATCH).try_for_each(|pairs| {
                    // Memory is freed fastest by the thread that has allocated it.
                    used.try_iter().for_each(drop);
                    sender.send(pairs.iter().map(|pair| self.operation(pair)).collect()).ok()
                })
            });
            for batch in batches {
                batch.iter().for_each(&mut *visit);
                returned.send(batch).ok();
            }
        });
    }

    fn operation(
        &self,
        &Pair { process, function, request, invoked, completion, is_final }: &Pair,
    ) -> RecordedOperation<'_> {
        let (mut request, _, mut key) = self.store.get(request);
        let (mut result, error, key_of_result) =
            completion.map_or((Edn::Nil, None, None), |(_, at, _)| self.store.get(at));
        let kind = completion.map(|(kind, ..)| kind);

        // Remove the wrappers around the values. The wrapper of a request holds a key. If only the reply has
        // one, the wrapper holds a version.
        let mut has_other_key = key_of_result.is_some() && key_of_result != key;
        let mut has_version = false;
        for _ in 0..self.wrappers {
            let of_request = unwrap(&mut request).filter(|key| *key != Edn::Nil);
            let of_reply = unwrap(&mut result);
            if kind == Some(RowKind::Ok)
                && let Some(of_reply) = of_reply
            {
                match &of_request {
                    Some(of_request) => has_other_key |= *of_request != of_reply,
                    None => has_version |= of_reply != Edn::Nil,
                }
            }
            key = key.or(of_request);
        }

        let (outcome, partial) = match kind {
            Some(RowKind::Ok) => (RecordedOutcome::Ok(result), Edn::Nil),
            Some(RowKind::Fail) => (RecordedOutcome::Fail(error), result),
            _ => (RecordedOutcome::Unknown(error), result),
        };
        RecordedOperation {
            process,
            function: &self.store.functions[function as usize],
            key,
            request,
            outcome,
            partial: Some(partial).filter(|value| *value != Edn::Nil),
            invoked,
            completed: completion.map(|(.., moment)| moment),
            is_final,
            has_other_key,
            has_version,
        }
    }

    /// Finds out whether the values contain keys. In histories of `jepsen.independent`, each value has the
    /// form `[key value]`. Without keys, the value of a read is nil, and only a compare-and-set and a
    /// transaction with two micro-operations are pairs. Tests of stores with versions record each value as
    /// `[version value]`, and the version of a request is nil.
    pub(super) fn count_wrappers(&mut self) {
        let key = |pair: &Pair, is_inner: bool| {
            let (mut request, _, None) = self.store.get(pair.request) else { return None };
            if is_inner {
                unwrap(&mut request);
            }
            let is_swap = matches!(&*self.store.functions[pair.function as usize], "cas" | "compare-and-set");
            let key = micro_ops(&request).is_none().then(|| unwrap(&mut request))??;
            (!is_swap || request.pair().is_some()).then_some(key)
        };
        if self.pairs.iter().all(|pair| key(pair, false).is_some()) {
            self.wrappers = 1 + usize::from(self.pairs.iter().all(|pair| key(pair, true) == Some(Edn::Nil)));
        }
    }
}

/// Replaces a pair by its second element, and returns the first one.
fn unwrap(value: &mut Edn) -> Option<Edn> {
    let Edn::Sequence(elements) = value else { return None };
    let [key, inner] = <[Edn; 2]>::try_from(std::mem::take(elements)).map_err(|all| *elements = all).ok()?;
    *value = inner;
    Some(key)
}

impl RecordedOperation<'_> {
    /// Returns the value of the completion, if the operation took effect.
    pub(crate) fn reply(&self) -> Option<&Edn> {
        if let RecordedOutcome::Ok(value) = &self.outcome { Some(value) } else { None }
    }

    /// Returns the micro-operations of a transaction, with the results if it took effect. Returns `None` for
    /// another operation.
    pub(crate) fn micro_ops(&self) -> Option<&[Edn]> {
        micro_ops(self.reply().unwrap_or(&self.request))
    }

    /// Returns whether the operation is a read of one object.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.function, "read" | "get" | "r")
    }

    pub(crate) fn failed(&self) -> bool {
        matches!(self.outcome, RecordedOutcome::Fail(_))
    }
}

/// Returns the micro-operations of a value such as `[[:r x nil] [:w x 1]]`. Returns `None` if the value is
/// not a transaction.
pub(crate) fn micro_ops(value: &Edn) -> Option<&[Edn]> {
    let is_micro_op = |micro_op: &Edn| {
        let name = micro_op.elements().and_then(<[Edn]>::first).and_then(Edn::word);
        matches!(name, Some("r" | "read" | "w" | "write" | "append" | "send" | "poll"))
    };
    value.elements().filter(|micro_ops| !micro_ops.is_empty() && micro_ops.iter().all(is_micro_op))
}
