//! Checks that each client sends and polls the messages of a log in the order of their offsets, and that polls skip no
//! message.

use super::messages::{LogMessage, LogTransaction, Logs};
use super::{list, shown};
use crate::workloads::RecordedValues;
use checkers::finding::{AnomalyKind, FindingBuilder};
use checkers::history::Operation;
use std::collections::HashMap;

/// The last message of a log that a client sent or polled.
#[derive(Clone, Copy)]
struct Last<'a> {
    /// The position of the message in the log; `None` if it is unknown.
    position: Option<usize>,
    message: LogMessage<'a>,
    operation: &'a Operation,
}

/// The last messages that a client sent or polled, by log.
#[derive(Default)]
struct ClientOffsets<'a> {
    sent: HashMap<usize, Last<'a>>,
    polled: HashMap<usize, Last<'a>>,
}

pub(super) fn check<'a>(logs: &Logs<'a>, report: &mut FindingBuilder<'_>) {
    let subscribes = report.history.operations().iter().any(|operation| operation.op.name() == "subscribe");
    let mut clients: HashMap<u32, ClientOffsets<'a>> = HashMap::new();
    for LogTransaction { operation, sent, polls, assigned } in &logs.transactions {
        let client = clients.entry(operation.process.0).or_default();
        if let Some(assigned) = assigned {
            client.sent.retain(|log, _| assigned.contains(log));
            client.polled.retain(|log, _| assigned.contains(log));
        }
        let last = |message: &LogMessage<'a>| {
            let position = logs.all[message.log].position(message);
            Last { position, message: *message, operation }
        };
        for message in sent.iter().filter(|_| !operation.failed()) {
            let next = last(message);
            if let Some(before) = client.sent.insert(message.log, next) {
                check_sends(logs, &before, &next, report);
            }
        }
        let mut replaced = Vec::new();
        for poll in polls {
            if subscribes {
                client.polled.clear();
            }
            for message in poll {
                let next = last(message);
                let before = client.polled.insert(message.log, next);
                replaced.push((message.log, before));
                if let Some(before) = before {
                    check_polls(logs, &before, &next, report);
                }
            }
        }
        // After an aborted transaction, the client polls the same messages again.
        if operation.result().is_none() {
            for (log, before) in replaced.into_iter().rev() {
                match before {
                    Some(before) => client.polled.insert(log, before),
                    None => client.polled.remove(&log),
                };
            }
        }
    }
}

fn check_sends(logs: &Logs<'_>, last: &Last<'_>, next: &Last<'_>, report: &mut FindingBuilder<'_>) {
    let (Some(from), Some(to)) = (last.position, next.position) else { return };
    if to < from {
        let operations = [last.operation, next.operation];
        report.anomaly(AnomalyKind::SendsOutOfOrder, &operations, &|| {
            vec![format!(
                "p{} sent {} and then {} to log {}, but their offsets have another order",
                next.operation.process.0,
                shown(&last.message),
                shown(&next.message),
                logs.all[next.message.log].name,
            )]
        });
    }
}

fn check_polls(logs: &Logs<'_>, last: &Last<'_>, next: &Last<'_>, report: &mut FindingBuilder<'_>) {
    let (Some(from), Some(to)) = (last.position, next.position) else { return };
    let log = &logs.all[next.message.log];
    let operations = [last.operation, next.operation];
    let order = || {
        let (process, name) = (next.operation.process.0, &log.name);
        format!(
            "p{process} polled {} and then {} from log {name}",
            shown(&last.message),
            shown(&next.message)
        )
    };
    // Different messages at one offset are another anomaly.
    if to < from || to == from && last.message.value == next.message.value {
        report.anomaly(AnomalyKind::MessagesPolledOutOfOrder, &operations, &|| {
            let problem = if to == from { "again" } else { "against the order of their offsets" };
            vec![format!("{}, {problem}", order())]
        });
    } else if to > from + 1 {
        report.anomaly(AnomalyKind::SkippedMessages, &operations, &|| {
            let skipped = log
                .between(from + 1, to)
                .map(|(offset, value)| format!("{} (offset {offset})", value.shown()));
            vec![format!("{}, but not {}", order(), list(skipped, to - from - 1))]
        });
    }
}
