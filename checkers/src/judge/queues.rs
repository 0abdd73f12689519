//! The elements of a queue, as far as all models of queues judge them alike.
//!
//! A failed dequeue took no element. Most tests record an empty queue as a failure, so a failure proves nothing about the
//! elements in the queue. A dequeue with an unknown outcome may have taken one element.

use std::collections::HashMap;

use super::report::{Report, phrase};
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, RecordedOutcome as Outcome};
use crate::text::count;

/// An element and the operations on it.
pub(super) struct Element<'a> {
    pub(super) value: &'a Edn,
    /// The enqueues that took effect or may have taken effect, in the order of their invocations.
    pub(super) enqueues: Vec<&'a RecordedOperation>,
    /// An enqueue that had no effect.
    failed: Option<&'a RecordedOperation>,
    /// The dequeues that returned the element, in the order of their completions. A drain counts once for each element.
    pub(super) dequeues: Vec<&'a RecordedOperation>,
}

/// The operations of one queue.
#[derive(Default)]
pub(super) struct Queue<'a> {
    pub(super) elements: Vec<Element<'a>>,
    /// The dequeues with an unknown outcome, in the order of their invocations.
    pub(super) open: Vec<&'a RecordedOperation>,
    /// The drains with an unknown outcome.
    pub(super) open_drains: Vec<&'a RecordedOperation>,
    /// The dequeues that returned nil instead of an element.
    pub(super) empty: Vec<&'a RecordedOperation>,
    /// The last invocation of a drain that completed; without drains, of a dequeue that completed.
    pub(super) last_emptied: Option<&'a RecordedOperation>,
    pub(super) has_drains: bool,
}

/// Whether a queue may return an element more often than it was enqueued.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Duplicates {
    Allowed,
    Forbidden,
}

impl<'a> Queue<'a> {
    pub(super) fn of(operations: &[&'a RecordedOperation]) -> Queue<'a> {
        let mut queue = Queue::default();
        let mut positions = HashMap::new();
        queue.has_drains = operations.iter().any(|operation| operation.function == "drain");
        for &operation in operations {
            match (operation.function.as_str(), &operation.outcome) {
                ("enqueue", outcome) => {
                    let element = queue.element(&mut positions, &operation.request);
                    match outcome {
                        Outcome::Fail(_) => element.failed = Some(operation),
                        Outcome::Ok(_) | Outcome::Unknown(_) => element.enqueues.push(operation),
                    }
                }
                ("dequeue", Outcome::Unknown(_)) => queue.open.push(operation),
                ("drain", Outcome::Unknown(_)) => queue.open_drains.push(operation),
                ("dequeue", Outcome::Ok(Edn::Nil)) => queue.empty.push(operation),
                ("dequeue", Outcome::Ok(value)) => {
                    queue.element(&mut positions, value).dequeues.push(operation);
                }
                ("drain", Outcome::Ok(values)) => {
                    for value in values.elements().unwrap_or_default() {
                        queue.element(&mut positions, value).dequeues.push(operation);
                    }
                }
                _ => {}
            }
            let empties = if queue.has_drains {
                operation.function == "drain" && operation.reply().is_some()
            } else {
                operation.function == "dequeue" && !matches!(operation.outcome, Outcome::Unknown(_))
            };
            if empties {
                queue.last_emptied = Some(operation);
            }
        }
        for element in &mut queue.elements {
            element.dequeues.sort_by_key(|dequeue| dequeue.completed);
        }
        queue
    }

    fn element(&mut self, positions: &mut HashMap<&'a Edn, usize>, value: &'a Edn) -> &mut Element<'a> {
        let position = *positions.entry(value).or_insert_with(|| {
            self.elements.push(Element { value, enqueues: Vec::new(), failed: None, dequeues: Vec::new() });
            self.elements.len() - 1
        });
        &mut self.elements[position]
    }

    pub(super) fn dequeued(&self) -> usize {
        self.elements.iter().map(|element| element.dequeues.len()).sum()
    }

    /// Reports elements that came out before they were put in, or more often. For a queue without order, these rules are
    /// sufficient: if they hold, each enqueue can take effect as early as possible and each dequeue as late as possible.
    pub(super) fn check_sources(&self, duplicates: Duplicates, report: &mut Report<'_>) {
        for element in &self.elements {
            let value = || element.value.shown();
            // If a queue may return an element again, only the first dequeue needs a source.
            let checked = if duplicates == Duplicates::Allowed { 1 } else { usize::MAX };
            for (position, &dequeue) in element.dequeues.iter().enumerate().take(checked) {
                let (title, other, why) = match (element.enqueues.get(position), element.failed) {
                    (Some(enqueue), _) if Some(enqueue.invoked) < dequeue.completed => continue,
                    (Some(&enqueue), _) => {
                        ("dequeue from the future", Some(enqueue), "before its enqueue began")
                    }
                    (None, _) if position > 0 => {
                        let proof: Vec<_> =
                            element.enqueues.iter().chain(&element.dequeues).copied().collect();
                        report.anomaly("duplicate element", &proof, || {
                            let (out, put) = (element.dequeues.len(), element.enqueues.len());
                            format!(
                                "{} was dequeued {out} times, but enqueued at most {}",
                                value(),
                                count(put, "time")
                            )
                        });
                        break;
                    }
                    (None, Some(failed)) => {
                        ("failed enqueue", Some(failed), "although its enqueue had failed")
                    }
                    (None, None) => ("element from nowhere", None, "which no operation had enqueued"),
                };
                let proof: Vec<_> = other.into_iter().chain([dequeue]).collect();
                report.anomaly(title, &proof, || format!("{} returned {}, {why}", phrase(dequeue), value()));
                break;
            }
        }
    }
}
