//! Describes operations for the texts of anomalies.

use crate::history::{History, Operation, Reply, elements, show};
use crate::text::seconds;

/// Describes an operation, for example `p0's read of 1`.
pub(super) fn phrase(operation: &Operation) -> String {
    let process = operation.process.0;
    match operation.reply() {
        Some(Reply::Read { value }) => format!("p{process}'s read of {}", show(*value)),
        Some(Reply::ReadList { values }) => format!("p{process}'s read of {}", elements(values)),
        Some(Reply::Dequeue { value }) => format!("p{process}'s dequeue of {}", show(*value)),
        Some(Reply::NotSwapped { seen }) => {
            format!("p{process}'s refused {}, which saw {}", operation.op, show(*seen))
        }
        Some(Reply::Mismatch) => format!("p{process}'s refused {}", operation.op),
        _ => format!("p{process}'s {}", operation.op),
    }
}

/// Formats an operation as a table row: process, operation, node, start, end, and lines in the history.
pub(super) fn row(history: &History, operation: &Operation) -> String {
    let node = operation.node.map_or_else(String::new, |node| format!(" through {node}"));
    let invoke = history.locate(operation.invoke_event).line;
    let (end, lines) = match (operation.completed_at, operation.complete_event) {
        (Some(at), Some(event)) if operation.reply().is_some() => {
            (seconds(at), format!("lines {invoke}, {}", history.locate(event).line))
        }
        _ => ("never returned".to_owned(), format!("line {invoke}")),
    };
    format!("  {}{node}  {} – {end}  ({lines})", phrase(operation), seconds(operation.invoked_at))
}
