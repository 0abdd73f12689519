//! Reads the sends and polls of a recording, and derives the contents of the logs.
//!
//! The results of sends and polls contain the offsets of the messages. A log has no message at some offsets, because
//! systems such as Kafka use offsets for the markers of transactions. So two messages are neighbors if no operation saw a
//! message between them.

use crate::workloads::RecordedValues;
use checkers::history::{Edn, History, Op, Operation};
use std::collections::{BTreeMap, HashMap, HashSet};

/// A message that an operation sent or polled.
#[derive(Clone, Copy)]
pub(super) struct LogMessage<'a> {
    /// The position of the log in [`Logs::all`].
    pub(super) log: usize,
    /// The offset; `None` if the operation did not return it.
    pub(super) offset: Option<i128>,
    pub(super) value: &'a Edn,
}

/// An operation of a client. A single send or poll is a transaction with one step.
pub(super) struct LogTransaction<'a> {
    pub(super) operation: &'a Operation,
    pub(super) sent: Vec<LogMessage<'a>>,
    /// The messages that each poll returned.
    pub(super) polls: Vec<Vec<LogMessage<'a>>>,
    /// The logs that the client reads from now on, if the operation is an `assign` or a `subscribe`.
    pub(super) assigned: Option<Vec<usize>>,
}

impl<'a> LogTransaction<'a> {
    pub(super) fn polled(&self) -> impl Iterator<Item = &LogMessage<'a>> {
        self.polls.iter().flatten()
    }

    pub(super) fn succeeded(&self) -> bool {
        self.operation.result().is_some()
    }
}

/// The places of one value in one log. Operations are given as positions in [`Logs::transactions`].
#[derive(Default)]
pub(super) struct Places {
    /// The offsets at which operations saw the value, in ascending order.
    pub(super) offsets: Vec<i128>,
    pub(super) senders: Vec<usize>,
    /// The first operation that polled the value.
    pub(super) polled_by: Option<usize>,
    /// The first successful operation that polled the value.
    pub(super) read_by: Option<usize>,
}

/// The contents of one log, as far as operations saw them.
#[derive(Default)]
pub(super) struct LogContents<'a> {
    pub(super) name: String,
    /// The values at each offset, each with the first operation that saw the value at this offset.
    pub(super) offsets: BTreeMap<i128, Vec<(&'a Edn, usize)>>,
    pub(super) values: HashMap<&'a Edn, Places>,
    /// All offsets with a message, in ascending order.
    order: Vec<i128>,
}

impl<'a> LogContents<'a> {
    /// Returns the position of a message among the messages of the log. Returns `None` if the position is unknown or if
    /// the message may not have been stored.
    pub(super) fn position(&self, message: &LogMessage<'_>) -> Option<usize> {
        let offset = message.offset.or_else(|| self.values.get(message.value)?.offsets.first().copied())?;
        self.order.binary_search(&offset).ok()
    }

    /// Returns a message at each of the given positions.
    pub(super) fn between(&self, from: usize, to: usize) -> impl Iterator<Item = (i128, &'a Edn)> {
        self.order[from..to].iter().map(|offset| (*offset, self.offsets[offset][0].0))
    }
}

/// All logs of a recording.
#[derive(Default)]
pub(super) struct Logs<'a> {
    pub(super) all: Vec<LogContents<'a>>,
    pub(super) transactions: Vec<LogTransaction<'a>>,
    names: HashMap<String, usize>,
}

impl<'a> Logs<'a> {
    /// Reads all operations. Returns an operation as the error if its value does not consist of sends and polls.
    pub(super) fn of(history: &'a History) -> Result<Logs<'a>, &'a Operation> {
        let mut logs = Logs::default();
        for operation in history.operations() {
            let transaction = match operation.op.name() {
                "send" | "poll" | "txn" => logs.transaction(operation).ok_or(operation)?,
                "assign" | "subscribe" if !operation.failed() => {
                    let names = operation.request().elements().unwrap_or_default();
                    let assigned = Some(names.iter().map(|name| logs.log(name)).collect());
                    LogTransaction { operation, sent: Vec::new(), polls: Vec::new(), assigned }
                }
                // Other operations, such as `crash`, neither send nor poll messages.
                _ => continue,
            };
            logs.transactions.push(transaction);
        }
        logs.add_values();
        logs.add_offsets();
        Ok(logs)
    }

    fn log(&mut self, key: &Edn) -> usize {
        // In JSON, a log that is named by a number has this name as a string in the results of polls.
        let name = key.name();
        *self.names.entry(name.clone()).or_insert_with(|| {
            self.all.push(LogContents { name, ..LogContents::default() });
            self.all.len() - 1
        })
    }

    fn transaction(&mut self, operation: &'a Operation) -> Option<LogTransaction<'a>> {
        // An operation that failed or timed out can also have polled messages before.
        let partial = if let Op::Other(other) = &operation.op { other.partial.as_ref() } else { None };
        let result = operation.result().or(partial);
        let steps = result.unwrap_or(operation.request()).elements()?;
        let is_single = steps.first().is_some_and(|first| first.word().is_some());
        let steps: Vec<&'a [Edn]> =
            if is_single { vec![steps] } else { steps.iter().map(Edn::elements).collect::<Option<_>>()? };
        let mut transaction =
            LogTransaction { operation, sent: Vec::new(), polls: Vec::new(), assigned: None };
        for step in steps {
            match (step.first()?.word()?, &step[1..]) {
                ("send", [log, message]) => {
                    let log = self.log(log);
                    let (offset, value) = match message.pair() {
                        Some((offset, value)) if result.is_some() => offset_and_value(offset, value)?,
                        _ => (None, message),
                    };
                    transaction.sent.push(LogMessage { log, offset, value });
                }
                ("poll", [] | [Edn::Nil]) => {}
                ("poll", [Edn::Map(logs)]) => {
                    let mut polled = Vec::new();
                    for (log, messages) in logs {
                        let log = self.log(log);
                        for message in messages.elements()? {
                            let (offset, value) = message.pair()?;
                            let (offset, value) = offset_and_value(offset, value)?;
                            polled.push(LogMessage { log, offset, value });
                        }
                    }
                    transaction.polls.push(polled);
                }
                _ => return None,
            }
        }
        Some(transaction)
    }

    fn add_values(&mut self) {
        for (index, transaction) in self.transactions.iter().enumerate() {
            for message in &transaction.sent {
                let places = self.all[message.log].values.entry(message.value).or_default();
                places.senders.push(index);
            }
            for message in transaction.polls.iter().flatten() {
                let places = self.all[message.log].values.entry(message.value).or_default();
                places.polled_by.get_or_insert(index);
                if transaction.succeeded() {
                    places.read_by.get_or_insert(index);
                }
            }
        }
    }

    /// Adds the offsets of all messages that were certainly stored. A poll must return only stored messages, even if the
    /// transaction of the poll is aborted.
    fn add_offsets(&mut self) {
        let mut seen = HashSet::new();
        for (index, transaction) in self.transactions.iter().enumerate() {
            let sent = if self.was_stored(index) { &transaction.sent[..] } else { &[] };
            for message in sent.iter().chain(transaction.polled()) {
                let Some(offset) = message.offset else { continue };
                if seen.insert((message.log, offset, message.value)) {
                    let log = &mut self.all[message.log];
                    log.offsets.entry(offset).or_default().push((message.value, index));
                    log.values.get_mut(message.value).expect("all values were added").offsets.push(offset);
                }
            }
        }
        for log in &mut self.all {
            log.order = log.offsets.keys().copied().collect();
            log.values.values_mut().for_each(|places| places.offsets.sort_unstable());
        }
    }

    /// Returns whether the messages of a transaction were certainly stored: the transaction succeeded, or its outcome is
    /// unknown and a successful poll returned one of its messages.
    pub(super) fn was_stored(&self, transaction: usize) -> bool {
        let LogTransaction { operation, sent, .. } = &self.transactions[transaction];
        let is_read =
            |message: &LogMessage<'_>| self.all[message.log].values[message.value].read_by.is_some();
        operation.result().is_some() || (operation.is_uncertain() && sent.iter().any(is_read))
    }
}

fn offset_and_value<'a>(offset: &Edn, value: &'a Edn) -> Option<(Option<i128>, &'a Edn)> {
    match offset {
        Edn::Integer(offset) => Some((Some(*offset), value)),
        Edn::Nil => Some((None, value)),
        _ => None,
    }
}
