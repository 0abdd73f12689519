//! Gathers the facts about a whole recording that are needed before its first operation can be converted.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use crate::read::{Form, Pair, RecordedOperation, Recording};

/// The result of one pass over a recording.
#[derive(Default)]
pub(crate) struct OperationStats<'a> {
    /// The names of the operations.
    pub(crate) functions: BTreeSet<&'a str>,
    /// The names of the micro-operations of transactions.
    pub(crate) micro_ops: BTreeSet<&'a str>,
    pub(crate) has_final: bool,
    pub(crate) writes_collection: bool,
    /// Whether a micro-operation of a transaction has a collection as its value.
    pub(crate) has_micro_op_with_collection: bool,
    /// The shapes of the replies.
    pub(crate) replies: BTreeSet<Shape>,
    /// Whether a read returned more than nil. A tool that records no results writes nil for every read.
    pub(crate) has_read_results: bool,
    /// Whether a read returned rows with the timestamps of a database (`:sts`), as in Jepsen's monotonic
    /// workloads.
    pub(crate) has_timestamped_rows: bool,
    /// Whether an update returned another integer than its request. Most tools repeat the amount of an
    /// addition.
    pub(crate) has_update_results: bool,
    /// Whether clients write nil or expect it in a compare-and-set, and whether they do so with other values.
    pub(crate) requests: (bool, bool),
    /// The strings that were put and appended to each key.
    pub(super) pieces: FxHashMap<Option<Form<'a>>, Vec<Form<'a>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shape {
    Nil,
    Zero,
    Collection,
    Map,
    Other,
}

impl Shape {
    fn of(form: Form<'_>) -> Shape {
        if form.is_nil() {
            Shape::Nil
        } else if form.integer() == Some(0) {
            Shape::Zero
        } else if form.is_sequence() {
            Shape::Collection
        } else if form.is_map() {
            Shape::Map
        } else {
            Shape::Other
        }
    }
}

impl<'a> OperationStats<'a> {
    pub(crate) fn new(recording: &'a Recording, pairs: &[Pair]) -> OperationStats<'a> {
        let mut stats = OperationStats::default();
        pairs.iter().for_each(|pair| stats.add(&recording.operation(pair)));
        stats
    }

    fn add(&mut self, operation: &RecordedOperation<'a>) {
        let &RecordedOperation { function, key, request, .. } = operation;
        self.functions.insert(function);
        self.has_final |= operation.is_final;
        self.writes_collection |= function == "write" && request.is_sequence();

        for micro_op in operation.micro_ops().into_iter().flatten() {
            self.micro_ops.extend(micro_op.element(0).and_then(Form::word));
            self.has_micro_op_with_collection |= micro_op.element(2).is_some_and(Form::is_sequence);
        }

        if let Some(reply) = operation.reply() {
            self.replies.insert(Shape::of(reply));
            self.has_read_results |= operation.is_read() && !reply.is_nil();
            self.has_timestamped_rows |= reply.element(0).is_some_and(|row| row.has_key("sts"));
            self.has_update_results |= !operation.is_read() && reply != request && reply.integer().is_some();
        }

        // Note whether clients request nil, other values, or both.
        let requested = match function {
            "write" | "put" => Some([request, request]),
            "cas" | "compare-and-set" => request.array(),
            _ => None,
        };
        for value in requested.into_iter().flatten() {
            *if value.is_nil() { &mut self.requests.0 } else { &mut self.requests.1 } = true;
        }

        if request.text().is_some() {
            self.pieces.entry(key).or_default().push(request);
        }
    }

    /// Returns whether an operation has one of the names.
    pub(crate) fn has(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.functions.contains(name))
    }

    pub(crate) fn has_only_reads(&self) -> bool {
        self.functions.iter().all(|function| matches!(*function, "read" | "get"))
    }
}

/// A micro-operation of a transaction, such as `[:append x 1]`, `[:w x 1]` or `[:r x nil]`.
pub(super) struct RecordedMicroOp<'a> {
    pub(super) action: RecordedAction,
    /// The key of the micro-operation; `None` for a single operation.
    pub(super) key: Option<Form<'a>>,
    pub(super) value: Form<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordedAction {
    Append,
    Write,
    Read,
}

fn action(name: &str) -> Option<RecordedAction> {
    match name {
        "append" => Some(RecordedAction::Append),
        "w" | "write" | "put" => Some(RecordedAction::Write),
        "r" | "read" | "get" => Some(RecordedAction::Read),
        _ => None,
    }
}

/// Returns the micro-operations of a transaction. A single append, read or write has one. Returns `None` for
/// other operations.
pub(super) fn accesses<'a>(operation: &RecordedOperation<'a>) -> Option<Vec<RecordedMicroOp<'a>>> {
    let micro_op = |form: Form<'a>| {
        let action = action(form.element(0)?.word()?)?;
        let value = match form.elements()?.len() {
            3 => form.element(2)?,
            2 if action == RecordedAction::Read => form.nil(),
            _ => return None,
        };
        Some(RecordedMicroOp { action, key: form.element(1), value })
    };

    let value = operation.reply().unwrap_or(operation.request);
    let micro_ops: Option<Vec<_>> = value.elements().and_then(|micro_ops| micro_ops.map(micro_op).collect());
    match (micro_ops, action(operation.function)) {
        (Some(micro_ops), single) if !micro_ops.is_empty() || single.is_none() => Some(micro_ops),
        // Some clients do not return the value of an append or a write.
        (_, single) => {
            let action = single?;
            Some(vec![RecordedMicroOp {
                action,
                key: None,
                value: if action == RecordedAction::Read { value } else { operation.request },
            }])
        }
    }
}
