//! Converts a recording to a [`History`]. The model is inferred from the operations, unless the user has
//! named one.

mod fit;
pub(crate) mod foreign;
pub(crate) mod model;
pub(crate) mod stats;
mod strings;

use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};

use evidence::history::{
    Completion, Edn, Event, FailureReason, Header, History, HistoryBuilder, MicroOp, ONLY_KEY, Object, Op,
    OtherOp, ProcessId, Reply, Value, Values,
};
use rustc_hash::FxHashMap;

use crate::consume::consume;
use crate::read::{Form, Pair, RecordedOperation, RecordedOutcome, Recording};
use foreign::{ForeignWorkload, REGISTER_TRANSACTIONS};
use model::ModelName;
use stats::{OperationStats, RecordedAction, Shape, accesses};
use strings::{Split, Splitter};

/// The error in exported histories that marks a compare-and-set that did not find the expected value.
pub(crate) const NOT_SWAPPED: &str = "not-swapped";
/// The value in exported histories that marks a leader whose session had expired before the leader resigned.
pub(crate) const DEPOSED: &str = "deposed";

/// A history, and what it lacks of its recording.
pub(crate) struct Converted {
    pub(crate) history: History,
    /// The first line that prevents the model from judging the history, and the reason.
    pub(crate) misfit: Option<(usize, String)>,
    /// The parts of the recording that the history does not contain.
    pub(crate) unchecked: Vec<&'static str>,
}

impl Recording {
    /// Converts the recording by the model that its operations show. An operation that the model does not
    /// support becomes an [`Op::Other`]. To get a verdict, use [`judge`](crate::judge), which also looks for
    /// doubtful events.
    pub fn to_history(&self) -> History {
        let stats = OperationStats::new(self, &self.pairs);
        let model = ModelName::from_stats(&stats, self.workload.as_deref());
        convert(self, self.pairs.clone(), &stats, model, !stats.micro_ops.is_empty()).history
    }
}

/// Converts the pairs of a recording, and frees them as the history grows. `as_transactions` is whether reads
/// and appends become transactions.
pub(crate) fn convert<'a>(
    recording: &'a Recording,
    pairs: Vec<Pair>,
    stats: &'a OperationStats<'a>,
    model: ModelName,
    as_transactions: bool,
) -> Converted {
    let mut converter = Converter::new(model, stats);

    // If clients write only nil, the tool did not record the values.
    if model == ModelName::Register && stats.requests == (true, true) {
        converter.values.number(&Edn::Nil);
    }

    let mut builder = HistoryBuilder::new(&recording.name, pairs.len());
    let mut add = |event, line, is_final| {
        builder.import(event, line, is_final).expect("the events are paired and sorted");
    };

    let mut misfit = recording.contradiction.clone();
    let mut has_versions = false;
    let is_foreign = ForeignWorkload::from_stats(stats).is_some();
    // The completions of the open operations by time, with their lines.
    let mut open = BTreeMap::new();
    for pair in consume(pairs) {
        let operation = &recording.operation(&pair);
        let &RecordedOperation { invoked, completed, function, is_final, .. } = operation;
        let key = operation.key.map_or_else(|| ONLY_KEY.to_owned(), |key| converter.key(key));
        let known = if is_foreign {
            None
        } else if as_transactions {
            converter.transaction(operation, &key)
        } else {
            converter.known(model.object(), operation, &key)
        };

        misfit = misfit.take().or_else(|| fit::misfit(model, operation)).or_else(|| {
            let shown = || operation.reply().unwrap_or(operation.request).shown();
            let is_unknown = known.is_none() && !operation.failed();
            let general = is_unknown
                .then(|| format!("the model {model} cannot interpret the value {} of `{function}`", shown()));
            Some((invoked.line, converter.problem.take().or(general)?))
        });
        has_versions |= operation.has_version;

        let process = ProcessId(operation.process);
        let (op, completion) = known.unwrap_or_else(|| other(operation, key));

        // At equal times, an invocation comes first, because operations with equal times are concurrent.
        while let Some(earliest) = open.first_entry().filter(|earliest| *earliest.key() < invoked.time) {
            let (event, line) = earliest.remove();
            add(event, line, false);
        }

        add(Event::Invoke { time: invoked.time, process, node: None, op }, invoked.line, is_final);
        open.extend(completed.map(|at| {
            (at.time, (Event::Complete { time: at.time, process, node: None, completion }, at.line))
        }));
    }
    open.into_values().for_each(|(event, line)| add(event, line, false));

    let workload = model.object().name().to_owned();
    let mut history = builder
        .finish(Header { origin_ns: 0, system: "unknown".to_owned(), workload, seed: 0 }, converter.values);
    history.begin_with(&Edn::Nil);
    let versions = has_versions.then_some("the versions of the values");
    Converted { history, misfit, unchecked: recording.unchecked.iter().copied().chain(versions).collect() }
}

/// Converts an operation without interpreting its values.
fn other(operation: &RecordedOperation<'_>, key: String) -> (Op, Completion) {
    let completion = match operation.outcome {
        RecordedOutcome::Ok(value) => Completion::Ok(Reply::Other { value: Box::new(value.to_edn()) }),
        outcome => without_reply(outcome),
    };
    let value = operation.request.to_edn();
    let partial = operation.partial.map(Form::to_edn);
    (
        Op::Other(Box::new(OtherOp {
            function: operation.function.to_owned(),
            key,
            value,
            writes: None,
            partial,
        })),
        completion,
    )
}

fn without_reply(outcome: RecordedOutcome<'_>) -> Completion {
    let reason = |error: Option<Form<'_>>| {
        error.map_or_else(|| FailureReason::NOT_GIVEN.to_owned(), |error| error.to_edn().name())
    };
    match outcome {
        RecordedOutcome::Unknown(error) => Completion::Info { reason: reason(error).into() },
        RecordedOutcome::Fail(error) => Completion::Fail { reason: reason(error).into() },
        RecordedOutcome::Ok(_) => Completion::Fail { reason: "the result was not recorded".into() },
    }
}

/// Interprets the values of operations. Its functions return `None` if a value does not fit the model.
struct Converter<'a> {
    model: ModelName,
    stats: &'a OperationStats<'a>,
    values: Values,
    /// The numbers of the values that have occurred, except for those that stand for themselves.
    numbers: FxHashMap<Form<'a>, Value>,
    /// The name of each key, and the type of the key with each name.
    names: FxHashMap<Form<'a>, String>,
    types: FxHashMap<String, Discriminant<Edn>>,
    splitters: FxHashMap<Option<Form<'a>>, Splitter<'a>>,
    /// Says why the current operation does not fit, if there is more to say than its value.
    problem: Option<String>,
}

impl<'a> Converter<'a> {
    fn new(model: ModelName, stats: &'a OperationStats<'a>) -> Converter<'a> {
        Converter {
            model,
            stats,
            values: Values::default(),
            numbers: FxHashMap::default(),
            names: FxHashMap::default(),
            types: FxHashMap::default(),
            splitters: FxHashMap::default(),
            problem: None,
        }
    }

    /// Converts a key to a string, because the keys of a history are strings.
    fn key(&mut self, form: Form<'a>) -> String {
        if let Some(name) = self.names.get(&form) {
            return name.clone();
        }

        let key = form.to_edn();
        let name = key.name();
        if *self.types.entry(name.clone()).or_insert(discriminant(&key)) == discriminant(&key) {
            self.names.insert(form, name.clone());
        } else {
            self.problem = Some(format!("the key {key} and an earlier key differ only in their type"));
        }
        name
    }

    /// Like [`Values::number`].
    #[inline]
    fn number(&mut self, form: Form<'a>) -> Value {
        match form.integer().and_then(Values::own_number) {
            Some(number) => number,
            None => *self.numbers.entry(form).or_insert_with(|| self.values.number(&form.to_edn())),
        }
    }

    /// Like [`Values::held`].
    fn held(&mut self, form: Form<'a>) -> Option<Value> {
        if form.is_nil() { self.values.held(&Edn::Nil) } else { Some(self.number(form)) }
    }

    fn known(
        &mut self,
        object: Object,
        operation: &RecordedOperation<'a>,
        key: &str,
    ) -> Option<(Op, Completion)> {
        let key = key.to_owned();
        let request = operation.request;
        let amount =
            |sign: i128| Some(Edn::Integer(sign * if request.is_nil() { 1 } else { request.integer()? }));

        let op = match (object, operation.function) {
            (_, function) if !self.model.knows(function) => return None,
            (_, "read" | "get") => Op::Read { key },
            (Object::Register, "cas" | "compare-and-set") => {
                let Some([from, to]) = request.array() else {
                    self.problem = Some(format!(
                        "the value {} of `{}` must have the form [from to], or with a key [key [from to]]",
                        request.shown(),
                        operation.function
                    ));
                    return None;
                };
                Op::Cas { key, from: self.held(from)?, to: self.held(to)? }
            }
            (Object::Register | Object::List, "write" | "put") => {
                Op::Write { key, value: self.held(request)? }
            }
            (Object::Register, "delete") => match self.values.held(&Edn::Nil) {
                Some(value) => Op::Write { key, value },
                None => Op::Delete { key },
            },
            (Object::List, "append") => Op::Append { key, value: self.held(request)? },
            (Object::Set, _) => Op::Add { key, value: self.number(request) },
            (Object::Counter, "add" | "inc" | "increment") => {
                Op::Add { key, value: self.values.number(&amount(1)?) }
            }
            (Object::Counter, _) => Op::Add { key, value: self.values.number(&amount(-1)?) },
            (Object::Queue, "enqueue") => Op::Enqueue { key, value: self.number(request) },
            (Object::Queue, "dequeue") => Op::Dequeue { key },
            (Object::Queue, "drain") => Op::Drain { key },
            (Object::Lock, "acquire" | "lock") => Op::Acquire { key },
            (Object::Lock, "release" | "unlock") => Op::Release { key },
            (Object::Election, "campaign") => Op::Campaign { key },
            (Object::Election, "resign") => Op::Resign { key },
            _ => return None,
        };

        // A tool that records no results writes nil for every reply. Otherwise, nil is a counter that does
        // not exist yet.
        let has_results = match object {
            Object::Set => self.stats.has_read_results,
            Object::Counter => self.stats.replies.iter().any(|shape| *shape != Shape::Nil),
            _ => true,
        };

        let reply = match (&op, operation.outcome) {
            (Op::Read { .. }, _) if !has_results => None,
            (_, RecordedOutcome::Ok(reply)) => Some(self.reply(object, &op, operation, reply)?),
            // Without a reason, a failed compare-and-set shows only that it did not happen. The register may
            // have held the expected value.
            (Op::Cas { .. }, RecordedOutcome::Fail(Some(error))) => match error.array() {
                Some([mark, seen]) if mark.word() == Some(NOT_SWAPPED) => {
                    Some(Reply::NotSwapped { seen: self.held(seen) })
                }
                _ => (error.word() == Some(NOT_SWAPPED)).then_some(Reply::Mismatch),
            },
            _ => None,
        };

        Some((op, reply.map_or_else(|| without_reply(operation.outcome), Completion::Ok)))
    }

    fn reply(
        &mut self,
        object: Object,
        op: &Op,
        operation: &RecordedOperation<'a>,
        reply: Form<'a>,
    ) -> Option<Reply> {
        let is_nil = reply.is_nil();
        Some(match (object, op) {
            (Object::List, Op::Read { .. }) if reply.text().is_some() => {
                Reply::ReadList { values: self.pieces(operation.key, reply)? }
            }
            (Object::List | Object::Set, Op::Read { .. }) | (_, Op::Drain { .. }) => {
                Reply::ReadList { values: self.elements(reply)? }
            }
            (Object::Counter, Op::Read { .. }) if !is_nil && reply.integer().is_none() => return None,
            (Object::Counter, Op::Add { .. })
                if self.stats.has_update_results && reply.integer().is_some() =>
            {
                Reply::Read { value: self.held(reply) }
            }
            (_, Op::Read { .. }) => Reply::Read { value: self.held(reply) },
            (_, Op::Dequeue { .. }) => Reply::Dequeue { value: (!is_nil).then(|| self.number(reply)) },
            (_, Op::Campaign { .. }) => Reply::Elected { token: self.held(reply)? },
            (_, Op::Resign { .. }) if reply.word() == Some(DEPOSED) => Reply::Deposed,
            (_, Op::Resign { .. }) => Reply::Resigned,
            (_, Op::Renew { .. }) => return None,
            (_, Op::Write { .. }) => Reply::Write,
            (_, Op::Cas { .. }) => Reply::Swapped,
            (_, Op::Delete { .. }) => Reply::Delete,
            (_, Op::Append { .. }) => Reply::Append,
            (_, Op::Add { .. }) => Reply::Add,
            (_, Op::Enqueue { .. }) => Reply::Enqueue,
            (_, Op::Acquire { .. }) => Reply::Acquire,
            (_, Op::Release { .. }) => Reply::Release,
            (_, Op::Txn { .. } | Op::Watch { .. } | Op::Other(_)) => return None,
        })
    }

    /// Converts a transaction, or a single append or read. `outer` is the key of the operation.
    fn transaction(&mut self, operation: &RecordedOperation<'a>, outer: &str) -> Option<(Op, Completion)> {
        let accesses = accesses(operation)?;
        let has_results = operation.reply().is_some();

        let mut request = Vec::with_capacity(accesses.len());
        let mut reply = Vec::with_capacity(accesses.len());
        for access in accesses {
            let key = match access.key.map(|inner| self.key(inner)) {
                Some(inner) if operation.key.is_some() => format!("{outer}/{inner}"),
                inner => inner.unwrap_or_else(|| outer.to_owned()),
            };

            let asked = match access.action {
                RecordedAction::Append => {
                    MicroOp::Append { key: key.clone(), value: self.number(access.value) }
                }
                RecordedAction::Write => {
                    self.problem = (!operation.failed()).then(|| REGISTER_TRANSACTIONS.to_string());
                    return None;
                }
                RecordedAction::Read => MicroOp::Read { key: key.clone(), values: None },
            };

            reply.push(match access.action {
                RecordedAction::Read if has_results => {
                    MicroOp::Read { key, values: Some(self.elements(access.value)?) }
                }
                _ => asked.clone(),
            });
            request.push(asked);
        }

        let completion = if has_results {
            Completion::Ok(Reply::Txn { ops: reply })
        } else {
            without_reply(operation.outcome)
        };
        Some((Op::Txn { ops: request }, completion))
    }

    /// Returns the pieces of a string that was read. A store without lists appends to strings.
    fn pieces(&mut self, key: Option<Form<'a>>, string: Form<'a>) -> Option<Vec<Value>> {
        if !self.splitters.contains_key(&key) {
            let written = self.stats.pieces.get(&key).into_iter().flatten();
            let pieces = written.filter_map(|&piece| Some((piece.text()?.as_bytes(), self.number(piece))));
            let splitter = Splitter::new(pieces.collect());
            self.splitters.insert(key, splitter);
        }

        match self.splitters.get_mut(&key)?.split(string.text()?.as_bytes()) {
            Split::Unique(pieces) => Some(pieces),
            // No client wrote the whole string either, so the read remains a violation.
            Split::Impossible => Some(vec![self.number(string)]),
            Split::Ambiguous => None,
        }
    }

    /// Returns the elements of a list or set. Some systems return nil for an empty one.
    fn elements(&mut self, reply: Form<'a>) -> Option<Vec<Value>> {
        match reply.elements() {
            Some(elements) => Some(elements.map(|element| self.number(element)).collect()),
            None if reply.is_nil() => Some(Vec::new()),
            None => {
                self.problem =
                    Some(format!("a read returned {}, which is not a list or a set", reply.shown()));
                None
            }
        }
    }
}
