//! Writes a history in Jepsen's EDN format, which Knossos, Elle and other tools can read. The file contains
//! one map per event.
//!
//! In Jepsen's format, the order of events depends on their positions in the file. In the format of harness,
//! the order depends on the timestamps, and operations with equal timestamps are concurrent. So if an
//! invocation and a completion have equal timestamps, the export writes the invocation first. The exported
//! history therefore has the same verdict as the original history.
//!
//! If the history has only one object, the export writes values without a key. If the history has several
//! objects, the export writes each value as a pair of key and value, as in `jepsen.independent`.

use std::collections::{HashMap, HashSet};

use evidence::history::{
    Completion, Edn, Event, FaultAction, History, MicroOp, Op, Operation, ProcessId, Recorded, Reply, Time,
    Value, Values,
};

use crate::convert::{DEPOSED, NOT_SWAPPED};
use crate::read::WORKLOAD;

/// Returns the history in Jepsen's EDN format. The exported history has the same verdict.
pub fn to_edn(history: &History) -> String {
    let mut keys = history.operations().iter().filter_map(|operation| operation.op.key());
    let writer = Exporter {
        values: history.values(),
        keyed: keys.next().is_some_and(|first| keys.any(|key| key != first)),
    };

    let mut text = if history.is_imported() {
        String::new()
    } else {
        format!("{WORKLOAD}{}\n", history.header().workload)
    };

    for (index, ExportedEvent { time, process, what }) in ordered(history).into_iter().enumerate() {
        let (kind, function, value, more) = match &what {
            RowEvent::Invoke(Operation { op, is_final, .. }) => {
                (":invoke", op.name(), writer.request(op), is_final.then(|| ", :final? true".to_owned()))
            }
            RowEvent::Complete(op, completion) => {
                let (kind, value) = writer.answer(op, completion);
                (kind, op.name(), value, writer.error(completion).map(|error| format!(", :error {error}")))
            }
            RowEvent::Fault { function, nodes } => (":info", function.as_str(), nodes.clone(), None),
        };

        let process = process.map_or(":nemesis".to_owned(), |process| process.to_string());
        let more = more.unwrap_or_default();
        text += &format!(
            "{{:index {index}, :time {time}, :type {kind}, :process {process}, :f :{function}, :value {value}{more}}}\n"
        );
    }
    text
}

struct ExportedEvent<'a> {
    time: Time,
    process: Option<u32>,
    what: RowEvent<'a>,
}

enum RowEvent<'a> {
    Invoke(&'a Operation),
    Complete(&'a Op, &'a Completion),
    Fault { function: String, nodes: Edn },
}

/// Sorts the events so that their positions express the same real-time order as their timestamps.
fn ordered(history: &History) -> Vec<ExportedEvent<'_>> {
    let mut renamed = Renamed::new(history);
    let mut rows: Vec<ExportedEvent<'_>> = Vec::new();
    for (_, recorded) in history.recorded() {
        let time = recorded.time();
        match recorded {
            Recorded::Invoke(operation) => {
                let process = Some(renamed.invoke(operation.process, time));
                rows.push(ExportedEvent { time, process, what: RowEvent::Invoke(operation) });
            }
            Recorded::Complete(operation, completion) => {
                let process = Some(renamed.complete(operation.process, time));
                rows.push(ExportedEvent {
                    time,
                    process,
                    what: RowEvent::Complete(&operation.op, completion),
                });
            }
            Recorded::Incident(Event::Fault { fault, action, nodes, .. }) => {
                let verb = match action {
                    FaultAction::Inject => "start",
                    FaultAction::Heal => "stop",
                };
                let nodes = nodes.iter().map(|node| Edn::Text(node.to_string().into())).collect();
                let what =
                    RowEvent::Fault { function: format!("{verb}-{fault}"), nodes: Edn::Sequence(nodes) };
                rows.push(ExportedEvent { time, process: None, what });
            }
            // Jepsen has no events for unexpected exits and stages.
            Recorded::Incident(_) => {}
        }
    }

    // At equal times, completions come last, because operations with equal times are concurrent.
    rows.sort_by_key(|row| (row.time, matches!(row.what, RowEvent::Complete(..))));
    rows
}

/// The process numbers in the exported history. If a process completes an operation and invokes the next
/// operation at the same timestamp, the two operations count as concurrent. A Jepsen process cannot have
/// concurrent operations. So the export gives the process a new number for the second operation and all later
/// operations.
struct Renamed {
    current: HashMap<ProcessId, u32>,
    completed_at: HashMap<ProcessId, Time>,
    used: HashSet<u32>,
    next: u32,
}

impl Renamed {
    fn new(history: &History) -> Renamed {
        let used = history.operations().iter().map(|operation| operation.process.0).collect();
        Renamed { current: HashMap::new(), completed_at: HashMap::new(), used, next: 0 }
    }

    fn invoke(&mut self, process: ProcessId, time: Time) -> u32 {
        if self.completed_at.get(&process) == Some(&time) {
            while !self.used.insert(self.next) {
                self.next += 1;
            }
            self.current.insert(process, self.next);
        }
        *self.current.entry(process).or_insert(process.0)
    }

    fn complete(&mut self, process: ProcessId, time: Time) -> u32 {
        self.completed_at.insert(process, time);
        self.current[&process]
    }
}

/// Converts a key to EDN. A key that looks like a number becomes a number, because most imported histories
/// have numbers as keys.
fn key_form(key: &str) -> Edn {
    match key.parse::<u32>() {
        Ok(parsed) if parsed.to_string() == key => Edn::Integer(i128::from(parsed)),
        _ => Edn::Text(key.into()),
    }
}

/// Converts operations to the values of events.
struct Exporter<'a> {
    values: &'a Values,
    /// Whether each value is a pair of key and value.
    keyed: bool,
}

impl Exporter<'_> {
    fn list(&self, values: &[Value]) -> Edn {
        Edn::Sequence(values.iter().map(|&value| self.values.form(value)).collect())
    }

    fn with_key(&self, op: &Op, value: Edn) -> Edn {
        match op.key() {
            Some(key) if self.keyed => Edn::Sequence(vec![key_form(key), value]),
            _ => value,
        }
    }

    fn request(&self, op: &Op) -> Edn {
        let value = match op {
            Op::Write { value, .. }
            | Op::Append { value, .. }
            | Op::Add { value, .. }
            | Op::Enqueue { value, .. } => self.values.form(*value),
            Op::Cas { from, to, .. } => self.list(&[*from, *to]),
            Op::Txn { ops } => self.micro_ops(ops),
            Op::Watch { from } => self.values.form(*from),
            Op::Other(other) => other.value.clone(),
            _ => Edn::Nil,
        };
        self.with_key(op, value)
    }

    fn micro_ops(&self, ops: &[MicroOp]) -> Edn {
        let micro_op = |op: &MicroOp| {
            let (name, value) = match op {
                MicroOp::Append { value, .. } => ("append", self.values.form(*value)),
                MicroOp::Read { values, .. } => {
                    ("r", values.as_ref().map_or(Edn::Nil, |values| self.list(values)))
                }
            };
            Edn::Sequence(vec![keyword(name), key_form(op.key()), value])
        };
        Edn::Sequence(ops.iter().map(micro_op).collect())
    }

    /// Returns the type and the value of a completion. If a completion has no result, its value is the value
    /// of the request, as in Jepsen.
    fn answer(&self, op: &Op, completion: &Completion) -> (&'static str, Edn) {
        let unfinished = || match op {
            Op::Other(other) => match &other.partial {
                Some(partial) => self.with_key(op, partial.clone()),
                None => self.request(op),
            },
            _ => self.request(op),
        };
        let form = |value: Option<Value>| self.values.form(value);

        let result = match completion {
            // Jepsen records a compare-and-set without effect as a `fail`, and Knossos ignores operations
            // that failed.
            Completion::Fail { .. } | Completion::Ok(Reply::NotSwapped { .. } | Reply::Mismatch) => {
                return (":fail", unfinished());
            }
            Completion::Info { .. } => return (":info", unfinished()),
            Completion::Ok(reply) => match reply {
                Reply::Read { value } | Reply::Dequeue { value } => form(*value),
                Reply::ReadList { values } => self.list(values),
                Reply::Txn { ops } => self.micro_ops(ops),
                Reply::Events { events } => {
                    let events = events.iter().map(|event| {
                        vec![form(Some(event.revision)), key_form(&event.key), form(event.value)]
                    });
                    Edn::Sequence(events.map(Edn::Sequence).collect())
                }
                Reply::Compacted { revision } => {
                    Edn::Sequence(vec![keyword("compacted"), form(Some(*revision))])
                }
                Reply::Other { value } => (**value).clone(),
                Reply::Elected { token } => form(Some(*token)),
                Reply::Deposed => keyword(DEPOSED),
                Reply::Renewed { .. } => keyword("renewed"),
                Reply::Expired => keyword("expired"),
                _ => return (":ok", self.request(op)),
            },
        };
        (":ok", self.with_key(op, result))
    }

    fn error(&self, completion: &Completion) -> Option<Edn> {
        match completion {
            Completion::Fail { reason } | Completion::Info { reason } => {
                Some(Edn::Text(reason.text.as_str().into()))
            }
            Completion::Ok(Reply::Mismatch) => Some(keyword(NOT_SWAPPED)),
            Completion::Ok(Reply::NotSwapped { seen }) => {
                Some(Edn::Sequence(vec![keyword(NOT_SWAPPED), self.values.form(*seen)]))
            }
            Completion::Ok(_) => None,
        }
    }
}

fn keyword(name: &str) -> Edn {
    Edn::Keyword(name.to_owned())
}
