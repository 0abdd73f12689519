//! Describes the operations of a history for the texts of violations.

use super::{EventIndex, EventRef, FailureReason, History, Op, Operation, Reply, Time};
use crate::text::log_lines::printable;
use crate::text::seconds;

/// The number of characters of an error that a row quotes.
const ERROR_CHARS: usize = 200;

impl Operation {
    /// Names the client and the kind of operation: `p3's read`.
    pub fn label(&self) -> String {
        format!("p{}'s {}", self.process.0, self.op.name())
    }

    /// Quotes the recorded error for the end of a row: ` error: timeout`. Empty if there is none. A client
    /// that takes an uncertain outcome for a failure causes a violation, and only the error shows that.
    pub fn quoted_error(&self) -> String {
        match self.reason() {
            Some(reason) if !reason.text.is_empty() && reason.text != FailureReason::NOT_GIVEN => {
                format!("  error: {}", printable(&reason.text, ERROR_CHARS))
            }
            _ => String::new(),
        }
    }
}

impl Op {
    /// Names the key for the end of a phrase: ` on x`. Empty for an operation without a key.
    pub fn on_key(&self) -> String {
        self.key().filter(|key| !key.is_empty()).map(|key| format!(" on key {key}")).unwrap_or_default()
    }
}

impl History {
    /// Describes the request of an operation with its result.
    pub fn result(&self, operation: &Operation) -> String {
        self.values().result(&operation.op, operation.completion.as_ref())
    }

    /// Describes an operation with its values, for example `p0's read of 1`.
    pub fn phrase(&self, operation: &Operation) -> String {
        let process = operation.process.0;
        let values = self.values();
        let label = operation.label();
        match (&operation.op, operation.reply()) {
            (_, Some(Reply::Read { value } | Reply::Dequeue { value })) => {
                format!("{label} of {}", values.show(*value))
            }
            (_, Some(Reply::ReadList { values: list })) => format!("{label} of {}", values.list(list)),
            (Op::Write { value, .. }, _) => format!("{label} of {}", values.show(*value)),
            (Op::Cas { from, to, .. }, reply) => {
                let cas = format!("cas from {} to {}", values.show(*from), values.show(*to));
                match reply {
                    Some(Reply::NotSwapped { seen }) => {
                        format!("p{process}'s refused {cas}, which saw {}", values.show(*seen))
                    }
                    Some(Reply::Mismatch) => format!("p{process}'s refused {cas}"),
                    _ => format!("p{process}'s {cas}"),
                }
            }
            (op, _) => format!("p{process}'s {}", values.request(op)),
        }
    }

    /// Formats an operation as a table row: process, node, request and result, period, lines in the history,
    /// and error.
    pub fn row(&self, operation: &Operation) -> String {
        let node = operation.node.map_or_else(|| "-".to_owned(), |node| node.to_string());
        let what = if operation.is_uncertain() {
            self.values().request(&operation.op)
        } else {
            self.values().result(&operation.op, operation.completion.as_ref())
        };
        format!(
            "  p{:<3} {node:<3} {what:<24} {}({}){}",
            operation.process.0,
            self.period(operation),
            self.lines(operation),
            operation.quoted_error()
        )
    }

    /// Formats the period of an operation, followed by two spaces. Empty if there is nothing to show.
    pub fn period(&self, operation: &Operation) -> String {
        let end = if operation.is_uncertain() { None } else { operation.completed_at };
        match (self.has_times(), end) {
            (true, Some(end)) => format!("{} – {}  ", seconds(operation.invoked_at), seconds(end)),
            (true, None) => format!("{} – never returned  ", seconds(operation.invoked_at)),
            (false, Some(_)) => String::new(),
            (false, None) => "never returned  ".to_owned(),
        }
    }

    /// Names the lines of an operation: `lines 2, 3`.
    pub fn lines(&self, operation: &Operation) -> String {
        let invoke = self.line(operation.invoke_event);
        match operation.complete_event.map(|event| self.line(event)).filter(|line| *line != invoke) {
            Some(complete) => format!("lines {invoke}, {complete}"),
            None => format!("line {invoke}"),
        }
    }

    /// Says when an operation began: `at 1.204 s`, or `in line 7` if the history has no times.
    pub fn start(&self, operation: &Operation) -> String {
        self.moment(operation.invoked_at, operation.invoke_event)
    }

    /// Says when an operation was completed, like [`History::start`].
    pub fn end(&self, operation: &Operation) -> String {
        let completed = operation.completed_at.zip(operation.complete_event);
        completed.map_or_else(|| "at an unknown time".to_owned(), |(time, event)| self.moment(time, event))
    }

    fn moment(&self, time: Time, event: EventIndex) -> String {
        if self.has_times() {
            format!("at {}", seconds(time))
        } else {
            format!("in line {}", self.line(event))
        }
    }

    /// Returns the places of the invocations and completions of operations, in the order of the events.
    pub fn places(&self, operations: &[&Operation]) -> Vec<EventRef> {
        let events =
            operations.iter().flat_map(|operation| [Some(operation.invoke_event), operation.complete_event]);
        let mut events: Vec<usize> = events.flatten().map(|event| event.0).collect();
        events.sort_unstable();
        let mut places: Vec<EventRef> =
            events.into_iter().map(|event| self.locate(EventIndex(event))).collect();
        places.dedup();
        places
    }
}
