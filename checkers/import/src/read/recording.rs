//! A file's operations, before any model has interpreted them.
//!
//! The right model is not known until the whole file has been read. Until then, the values stay in the
//! compact [`Forms`].

use evidence::history::json::Warning;
use evidence::history::{Edn, Time};

use super::forms::{Form, Forms, Node};
use super::rows::RowKind;

/// A file of another tool, with its invocations and completions paired.
pub struct Recording {
    pub(crate) name: String,
    pub(super) forms: Forms,
    /// The operations, in the order of their invocations.
    pub(crate) pairs: Vec<Pair>,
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

/// The values of an event. A missing one is nil.
#[derive(Clone, Copy, Default)]
pub(super) struct EventValues {
    pub(super) value: Node,
    pub(super) error: Node,
    pub(super) key: Node,
}

/// An operation whose name and values are in the [`Forms`].
#[derive(Clone)]
pub(crate) struct Pair {
    pub(super) process: u32,
    pub(super) function: u32,
    pub(super) request: EventValues,
    pub(super) invoked: EventPosition,
    pub(super) completion: Option<(RowKind, EventValues, EventPosition)>,
    pub(super) is_final: bool,
}

/// An operation of a client.
pub(crate) struct RecordedOperation<'a> {
    /// The client process. After an operation with an unknown outcome, a client process has a new number.
    pub(crate) process: u32,
    /// The name of the operation, for example `read`. The name of a transaction is `txn`.
    pub(crate) function: &'a str,
    /// The key of the object, if the tool records keys separately from values.
    pub(crate) key: Option<Form<'a>>,
    /// The value of the invocation.
    pub(crate) request: Form<'a>,
    pub(crate) outcome: RecordedOutcome<'a>,
    /// The value of a completion with the type fail or info. A transaction that was aborted can have read
    /// messages before.
    pub(crate) partial: Option<Form<'a>>,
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
#[derive(Clone, Copy)]
pub(crate) enum RecordedOutcome<'a> {
    /// The operation took effect. The variant contains the value of the completion.
    Ok(Form<'a>),
    /// The operation had no effect and never will. The variant contains the error, if one was recorded.
    Fail(Option<Form<'a>>),
    /// The operation may take effect at any time after its invocation, or never. The variant contains the
    /// error, if one was recorded.
    Unknown(Option<Form<'a>>),
}

/// The position of an event in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventPosition {
    /// The time in nanoseconds. Every event has a later time than the event before it.
    pub(crate) time: Time,
    /// The line of the event in the file.
    pub(crate) line: usize,
}

impl Recording {
    /// Returns the number of operations.
    pub fn operation_count(&self) -> usize {
        self.pairs.len()
    }

    /// Looks up the name and the values of one of the pairs.
    pub(crate) fn operation(
        &self,
        &Pair { process, function, request, invoked, completion, is_final }: &Pair,
    ) -> RecordedOperation<'_> {
        let reply = completion.map(|(_, values, _)| values).unwrap_or_default();
        let mut key = self.forms.get(request.key).unless_nil();
        let mut request = self.forms.get(request.value);
        let mut result = self.forms.get(reply.value);
        let error = self.forms.get(reply.error).unless_nil();
        let key_of_result = self.forms.get(reply.key).unless_nil();
        let kind = completion.map(|(kind, ..)| kind);

        // Remove the wrappers around the values. The wrapper of a request holds a key. If only the reply has
        // one, the wrapper holds a version.
        let mut has_other_key = key_of_result.is_some() && key_of_result != key;
        let mut has_version = false;
        for _ in 0..self.wrappers {
            let of_request = unwrap(&mut request).and_then(Form::unless_nil);
            let of_reply = unwrap(&mut result);
            if kind == Some(RowKind::Ok)
                && let Some(of_reply) = of_reply
            {
                match &of_request {
                    Some(of_request) => has_other_key |= *of_request != of_reply,
                    None => has_version |= !of_reply.is_nil(),
                }
            }
            key = key.or(of_request);
        }

        let (outcome, partial) = match kind {
            Some(RowKind::Ok) => (RecordedOutcome::Ok(result), None),
            Some(RowKind::Fail) => (RecordedOutcome::Fail(error), result.unless_nil()),
            _ => (RecordedOutcome::Unknown(error), result.unless_nil()),
        };
        RecordedOperation {
            process,
            function: self.forms.word(function),
            key,
            request,
            outcome,
            partial,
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
            if pair.request.key != Node::Nil {
                return None;
            }
            let mut request = self.forms.get(pair.request.value);
            if is_inner {
                unwrap(&mut request);
            }
            let is_swap = matches!(self.forms.word(pair.function), "cas" | "compare-and-set");
            let key = micro_ops(request).is_none().then(|| unwrap(&mut request))??;
            (!is_swap || request.array::<2>().is_some()).then_some(key)
        };
        if self.pairs.iter().all(|pair| key(pair, false).is_some()) {
            self.wrappers =
                1 + usize::from(self.pairs.iter().all(|pair| key(pair, true).is_some_and(Form::is_nil)));
        }
    }
}

/// Replaces a pair by its second element, and returns the first one.
fn unwrap<'a>(value: &mut Form<'a>) -> Option<Form<'a>> {
    let [key, inner] = value.array()?;
    *value = inner;
    Some(key)
}

impl<'a> RecordedOperation<'a> {
    /// Returns the value of the completion, if the operation took effect.
    pub(crate) fn reply(&self) -> Option<Form<'a>> {
        if let RecordedOutcome::Ok(value) = self.outcome { Some(value) } else { None }
    }

    /// Returns the micro-operations of a transaction, with the results if it took effect. Returns `None` for
    /// another operation.
    pub(crate) fn micro_ops(&self) -> Option<impl Iterator<Item = Form<'a>> + use<'a>> {
        micro_ops(self.reply().unwrap_or(self.request))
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
fn micro_ops(value: Form<'_>) -> Option<impl Iterator<Item = Form<'_>>> {
    let is_micro_op = |micro_op: Form<'_>| {
        let name = micro_op.element(0).and_then(Form::word);
        matches!(name, Some("r" | "read" | "w" | "write" | "append" | "send" | "poll"))
    };
    value.elements().filter(|micro_ops| micro_ops.len() > 0 && micro_ops.clone().all(is_micro_op))
}
