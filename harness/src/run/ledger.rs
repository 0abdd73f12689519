//! Checks the recorder: the clients keep their own list of operations, which is compared with the history on
//! disk.
//!
//! Every verdict relies on the history, so a lost or misdated event could hide a bug or invent one. A client
//! therefore reads the clock before and after it calls the recorder, and the recorded time must lie between
//! the two readings. This holds however slow the machine is, so the comparison needs no tolerance.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use evidence::history::{Completion, History, NodeId, Op, ProcessId};
use parking_lot::Mutex;
use systems::error::{Error, Result};

use crate::os::clock::monotonic_ns;

/// The invocations and completions of each process, in order.
#[derive(Default)]
pub(crate) struct Ledger(Mutex<BTreeMap<ProcessId, Vec<NotedEvent>>>);

/// One invocation or completion. An entry has only a digest of the content, because a long run has millions
/// of them.
struct NotedEvent {
    digest: u64,
    earliest_ns: u64,
    latest_ns: u64,
}

impl Ledger {
    /// Notes an invocation, which `record` must write to the history.
    pub(crate) fn invoke(&self, process: ProcessId, node: NodeId, op: &Op, record: impl FnOnce()) {
        self.note(process, digest((Some(node), op)), record);
    }

    /// Notes a completion by this node, which `record` must write to the history.
    pub(crate) fn complete(
        &self,
        process: ProcessId,
        node: NodeId,
        completion: &Completion,
        record: impl FnOnce(),
    ) {
        self.note(process, digest((Some(node), completion)), record);
    }

    fn note(&self, process: ProcessId, digest: u64, record: impl FnOnce()) {
        let earliest_ns = monotonic_ns();
        record();
        let entry = NotedEvent { digest, earliest_ns, latest_ns: monotonic_ns() };
        self.0.lock().entry(process).or_default().push(entry);
    }

    /// Verifies that the history contains exactly the noted events. The error describes the first difference.
    pub(crate) fn compare(&self, history: &History) -> Result<()> {
        let noted = self.0.lock();
        let mut remaining: BTreeMap<_, _> =
            noted.iter().map(|(process, entries)| (process, entries.iter())).collect();

        for operation in history.operations() {
            let mut compare = |event: &str, digest: u64, time: u64| {
                let at_ns = history.header().origin_ns.saturating_add(time);
                let difference = match remaining.get_mut(&operation.process).and_then(Iterator::next) {
                    None => "did not happen".to_owned(),
                    Some(entry) if entry.digest != digest => "differs from what the client saw".to_owned(),
                    Some(entry) if at_ns < entry.earliest_ns => {
                        format!("is dated {} ns too early", entry.earliest_ns - at_ns)
                    }
                    Some(entry) if at_ns > entry.latest_ns => {
                        format!("is dated {} ns too late", at_ns - entry.latest_ns)
                    }
                    Some(_) => return Ok(()),
                };
                Err(Error::harness(format!(
                    "the {event} of `{}` by p{} {difference}",
                    operation.op, operation.process.0
                )))
            };

            compare("invocation", digest((operation.first_node, &operation.op)), operation.invoked_at)?;
            if let (Some(completion), Some(time)) = (&operation.completion, operation.completed_at) {
                compare("completion", digest((operation.node, completion)), time)?;
            }
        }

        match remaining.values().map(ExactSizeIterator::len).sum::<usize>() {
            0 => Ok(()),
            missing => {
                Err(Error::harness(format!("it lacks {missing} of the clients' invocations and completions")))
            }
        }
    }
}

fn digest(content: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use evidence::history::{Event, Header, write_line};

    use super::*;

    /// Compares the ledger of a write that timed out with a history in which `record` decides about the
    /// completion.
    fn compare(record: fn(u64, Completion) -> Option<(u64, Completion)>) -> Result<(), String> {
        let ledger = Ledger::default();
        let process = ProcessId(0);
        let node = NodeId(1);
        let op = Op::Write { key: "x".into(), value: 1 };
        let timeout = Completion::Info { reason: "any \"text\"\n\u{1b}\0 → ".repeat(1000).into() };
        let mut events = Vec::new();
        ledger.invoke(process, node, &op, || {
            events.push(Event::Invoke { time: monotonic_ns(), process, node: Some(node), op: op.clone() });
        });
        ledger.complete(process, node, &timeout, || {
            let recorded = record(monotonic_ns(), timeout.clone());
            events.extend(recorded.map(|(time, completion)| Event::Complete {
                time,
                process,
                node: None,
                completion,
            }));
        });
        let header = Header { origin_ns: 0, system: "test".into(), workload: "register".into(), seed: 0 };
        let text =
            events.iter().fold(header.to_line() + "\n", |text, event| text + &write_line(event) + "\n");
        ledger
            .compare(&History::parse(&text, "history.jsonl").expect("well-formed").0)
            .map_err(|error| error.message)
    }

    #[test]
    fn a_correct_history_agrees() {
        assert_eq!(compare(|time, completion| Some((time, completion))), Ok(()));
    }

    #[test]
    fn a_missing_changed_or_late_completion_is_found_in_a_well_formed_history() {
        let found = |record| compare(record).expect_err("the history is wrong");
        assert!(found(|_, _| None).contains("lacks 1"));
        assert!(found(|time, _| Some((time, Completion::Fail { reason: "no".into() }))).contains("differs"));
        assert!(found(|time, completion| Some((time + 3_600_000_000_000, completion))).contains("too late"));
    }
}
