//! Judges logs in the manner of Kafka. Clients *send* messages to logs, and each message gets an *offset*. Clients *poll*
//! the messages of the logs that they are assigned to, in the order of the offsets.
//!
//! The rules and the exceptions are the defaults of Jepsen's workload for Kafka:
//!
//! - Messages of one transaction can have messages of other transactions between them.
//! - If any client uses `subscribe`, the system can move a log from one client to another between two polls. Then a
//!   client may skip messages or poll them again, but not within one poll.
//! - After a new assignment, a client may continue anywhere in a log that was not in its previous assignment.
//! - The messages that a transaction polls must be correct even if the transaction is aborted. The next transaction of
//!   the client then polls the same messages again.
//!
//! There is one difference. Jepsen polls all logs to their end before a test stops, so every message must have been
//! polled. Other recordings can end at any time, so messages that were not polled by the end are only counted.

mod messages;
mod order;

use crate::workloads::RecordedValues;
use checkers::finding::{AnomalyKind, Finding, FindingBuilder, Opportunities};
use checkers::history::History;
use checkers::text::count;
use std::collections::HashSet;

use messages::{LogContents, LogMessage, Logs};

/// The maximum number of messages that one line of a text lists.
const SHOWN_MAX: usize = 5;

/// Judges the sends and polls of a recording.
pub(crate) fn check(history: &History) -> Finding {
    let mut report = FindingBuilder::new(history);
    let logs = Logs::of(history).unwrap_or_else(|operation| {
        let value = operation.result().unwrap_or(operation.request()).shown();
        let expected = "[[:send log value] [:poll {log [[offset value] …]}] …]";
        report.undecided_at(
            operation,
            &format!("the value {value} does not consist of sends and polls such as {expected}"),
        );
        Logs::default()
    });
    // A cause comes before its effects.
    logs.all.iter().for_each(|log| shared_offsets(&logs, log, &mut report));
    let unpolled = logs.all.iter().map(|log| lost_writes(&logs, log, &mut report)).sum();
    sources(&logs, &mut report);
    circular(&logs, &mut report);
    logs.all.iter().for_each(|log| duplicates(&logs, log, &mut report));
    order::check(&logs, &mut report);

    let polled = logs
        .all
        .iter()
        .flat_map(|log| log.values.values())
        .filter(|places| places.polled_by.is_some())
        .count();
    let opportunities = Opportunities::new(polled, "no poll returned a message");
    let messages = logs.all.iter().map(|log| log.values.len()).sum();
    let mut valid = format!(
        "the polls of {} in {} agree with the sends",
        count(messages, "message"),
        count(logs.all.len(), "log")
    );
    if unpolled > 0 {
        valid.push_str(&format!("; {} not polled before the end", count(unpolled, "stored message")));
    }
    report.checked("logs", logs.all.len());
    report.checked("messages", messages);
    report.checked("unpolled messages", unpolled);
    report.finish("log", opportunities, &valid)
}

/// Finds offsets at which operations saw several messages.
fn shared_offsets(logs: &Logs<'_>, log: &LogContents<'_>, report: &mut FindingBuilder<'_>) {
    for (offset, values) in log.offsets.iter().filter(|(_, values)| values.len() > 1) {
        let operations: Vec<_> =
            values.iter().take(SHOWN_MAX).map(|(_, seen_by)| logs.transactions[*seen_by].operation).collect();
        report.anomaly(AnomalyKind::SeveralMessagesAtOneOffset, &operations, &|| {
            let shown = list(values.iter().map(|(value, _)| value.shown()), values.len());
            vec![format!("log {} has {} messages at offset {offset}: {shown}", log.name, values.len())]
        });
    }
}

/// Finds messages that were stored but never polled, although a successful poll returned a later message. Returns the
/// number of other messages that were stored but never polled.
fn lost_writes(logs: &Logs<'_>, log: &LogContents<'_>, report: &mut FindingBuilder<'_>) -> usize {
    // A value with several offsets was polled at one of them, so only its first offset is certain.
    let read = log.values.iter().filter_map(|(value, places)| {
        places.read_by.and_then(|reader| Some((*places.offsets.first()?, *value, reader)))
    });
    let latest = read.max();
    let mut unpolled = 0;
    for (offset, values) in &log.offsets {
        for (value, sender) in values {
            let places = &log.values[value];
            if places.polled_by.is_some() || places.offsets.last() != Some(offset) {
                continue;
            }
            let Some((end, later, reader)) = latest.filter(|(end, ..)| offset <= end) else {
                unpolled += 1;
                continue;
            };
            let operations = [logs.transactions[*sender].operation, logs.transactions[reader].operation];
            report.anomaly(AnomalyKind::LostWrite, &operations, &|| {
                vec![
                    format!(
                        "{} was sent to log {} at offset {offset}, but no poll returned it",
                        value.shown(),
                        log.name
                    ),
                    format!("p{} polled {} at offset {end}", operations[1].process.0, later.shown()),
                ]
            });
        }
    }
    unpolled
}

/// Finds messages that were stored at several offsets.
fn duplicates(logs: &Logs<'_>, log: &LogContents<'_>, report: &mut FindingBuilder<'_>) {
    for (offset, values) in &log.offsets {
        for (value, _) in values {
            let offsets = &log.values[value].offsets;
            if offsets.len() < 2 || offsets[0] != *offset {
                continue;
            }
            let seen_at = |offset: &i128| {
                let found = log.offsets[offset].iter().find(|(other, _)| other == value);
                found.map(|(_, seen_by)| logs.transactions[*seen_by].operation)
            };
            let operations: Vec<_> = offsets.iter().take(SHOWN_MAX).filter_map(seen_at).collect();
            report.anomaly(AnomalyKind::DuplicateMessage, &operations, &|| {
                let shown = list(offsets.iter().map(i128::to_string), offsets.len());
                let value = value.shown();
                vec![format!("log {} contains {value} at {} offsets: {shown}", log.name, offsets.len())]
            });
        }
    }
}

/// Finds polled messages that no other transaction can have stored before the poll.
fn sources(logs: &Logs<'_>, report: &mut FindingBuilder<'_>) {
    let mut reported = HashSet::new();
    for (index, transaction) in logs.transactions.iter().enumerate() {
        let poll = transaction.operation;
        for message in transaction.polled() {
            let senders = &logs.all[message.log].values[message.value].senders;
            let operation = |sender: &usize| logs.transactions[*sender].operation;
            // The senders are sorted by their invocations. The first one that did not fail explains the message.
            let sender = senders.iter().find(|sender| !operation(sender).failed()).or(senders.first());
            let send = sender.map(operation);
            let (kind, problem) = match send {
                None => (AnomalyKind::MessageThatWasNeverSent, "but no client sent it"),
                Some(_) if sender == Some(&index) => {
                    let kind = AnomalyKind::ReadOfAnUncommittedMessage;
                    (kind, "in the same transaction that sent it")
                }
                Some(send) if send.failed() && transaction.succeeded() => {
                    (AnomalyKind::AbortedRead, "but the send had failed")
                }
                Some(send) if poll.complete_event.is_some_and(|completed| completed < send.invoke_event) => {
                    (AnomalyKind::MessagePolledBeforeItWasSent, "but it was sent only later")
                }
                Some(_) => continue,
            };
            if reported.insert((message.log, message.value)) {
                let operations: Vec<_> = send.into_iter().chain([poll]).collect();
                report.anomaly(kind, &operations, &|| {
                    let (process, log) = (poll.process.0, &logs.all[message.log].name);
                    vec![format!("p{process} polled {} from log {log}, {problem}", shown(message))]
                });
            }
        }
    }
}

/// Finds pairs of transactions that polled messages of each other. One of them polled a message before the transaction
/// of this message was committed.
fn circular(logs: &Logs<'_>, report: &mut FindingBuilder<'_>) {
    let mut polled_from = HashSet::new();
    for (index, transaction) in logs.transactions.iter().enumerate() {
        if transaction.sent.is_empty() || !transaction.succeeded() {
            continue;
        }
        for message in transaction.polled() {
            let senders = &logs.all[message.log].values[message.value].senders;
            if let [sender] = senders[..]
                && sender != index
                && polled_from.insert((index, sender))
                && polled_from.contains(&(sender, index))
            {
                let (first, second) = (logs.transactions[sender].operation, transaction.operation);
                report.anomaly(AnomalyKind::CircularReads, &[first, second], &|| {
                    vec![format!(
                        "a transaction of p{} and one of p{} polled messages of each other, so one polled a message \
                         before it was committed",
                        first.process.0, second.process.0
                    )]
                });
            }
        }
    }
}

/// Describes a message with its offset.
fn shown(message: &LogMessage<'_>) -> String {
    let value = message.value.shown();
    message.offset.map_or_else(|| value.clone(), |offset| format!("{value} (offset {offset})"))
}

/// Joins the first texts and marks the omission of others.
fn list(texts: impl Iterator<Item = String>, total: usize) -> String {
    let mut shown: Vec<String> = texts.take(SHOWN_MAX).collect();
    if total > SHOWN_MAX {
        shown.push("…".to_owned());
    }
    shown.join(", ")
}
