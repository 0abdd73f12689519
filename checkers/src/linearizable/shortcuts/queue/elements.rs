//! The checks of a queue's elements that all queue models share.
//!
//! A failed dequeue took no element. Most tests record an empty queue as a failure, so a failure proves
//! nothing about the elements in the queue. A dequeue with an unknown outcome may have taken one element.

use crate::finding::{FindingBuilder, ViolationKind};
use evidence::history::{Op, Operation, Reply, Value};
use evidence::text::count;
use rustc_hash::FxHashMap;

/// An element and the operations on it.
pub(crate) struct QueueElement<'a> {
    pub(crate) value: Value,
    /// The enqueues that took effect or may have taken effect, in the order of their invocations.
    pub(crate) enqueues: Vec<&'a Operation>,
    /// An enqueue that had no effect.
    failed: Option<&'a Operation>,
    /// The dequeues that returned the element, in the order of their completions. A drain counts once for
    /// each element.
    pub(crate) dequeues: Vec<&'a Operation>,
}

/// The operations of one queue.
#[derive(Default)]
pub(crate) struct QueueCalls<'a> {
    pub(crate) elements: Vec<QueueElement<'a>>,
    /// The dequeues with an unknown outcome, in the order of their invocations.
    pub(crate) open: Vec<&'a Operation>,
    /// The drains with an unknown outcome.
    pub(crate) open_drains: Vec<&'a Operation>,
    /// The dequeues that returned nil instead of an element.
    pub(crate) empty: Vec<&'a Operation>,
    /// The drains that returned.
    pub(crate) drains: Vec<&'a Operation>,
}

/// Whether a queue may return an element more often than it was enqueued.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Duplicates {
    Allowed,
    Forbidden,
}

impl<'a> QueueCalls<'a> {
    pub(crate) fn from_operations(operations: &[&'a Operation]) -> QueueCalls<'a> {
        let mut queue = QueueCalls::default();
        let mut positions = FxHashMap::default();
        for &operation in operations {
            match (&operation.op, operation.reply()) {
                (&Op::Enqueue { value, .. }, _) if operation.failed() => {
                    queue.element(&mut positions, value).failed = Some(operation);
                }
                (&Op::Enqueue { value, .. }, _) => {
                    queue.element(&mut positions, value).enqueues.push(operation);
                }
                (Op::Dequeue { .. }, None) if !operation.failed() => queue.open.push(operation),
                (Op::Drain { .. }, None) if !operation.failed() => queue.open_drains.push(operation),
                (_, Some(Reply::Dequeue { value: None })) => queue.empty.push(operation),
                (_, Some(&Reply::Dequeue { value: Some(value) })) => {
                    queue.element(&mut positions, value).dequeues.push(operation);
                }
                (_, Some(Reply::ReadList { values })) => {
                    queue.drains.push(operation);
                    values
                        .iter()
                        .for_each(|&value| queue.element(&mut positions, value).dequeues.push(operation));
                }
                _ => {}
            }
        }

        for element in &mut queue.elements {
            element.dequeues.sort_by_key(|dequeue| dequeue.complete_event);
        }
        queue
    }

    fn element(&mut self, positions: &mut FxHashMap<Value, usize>, value: Value) -> &mut QueueElement<'a> {
        let position = *positions.entry(value).or_insert_with(|| {
            self.elements.push(QueueElement {
                value,
                enqueues: Vec::new(),
                failed: None,
                dequeues: Vec::new(),
            });
            self.elements.len() - 1
        });
        &mut self.elements[position]
    }

    /// Reports elements that came out before they were put in, or more often. For a queue without order,
    /// these rules are sufficient: if they hold, each enqueue can take effect as early as possible and each
    /// dequeue as late as possible.
    pub(crate) fn check_sources(&self, duplicates: Duplicates, report: &mut FindingBuilder<'_>) {
        for element in &self.elements {
            let values = report.history.values();
            let value = || values.show(element.value);

            // If a queue may return an element again, only the first dequeue needs a source.
            let checked = if duplicates == Duplicates::Allowed { 1 } else { usize::MAX };
            for (position, &dequeue) in element.dequeues.iter().enumerate().take(checked) {
                let (kind, other, why) = match (element.enqueues.get(position), element.failed) {
                    (Some(enqueue), _) if Some(enqueue.invoked_at) <= dequeue.completed_at => continue,
                    (Some(&enqueue), _) => {
                        (ViolationKind::DequeueFromTheFuture, Some(enqueue), "before its enqueue began")
                    }
                    (None, _) if position > 0 => {
                        let proof: Vec<_> =
                            element.enqueues.iter().chain(&element.dequeues).copied().collect();
                        report.violation(ViolationKind::DuplicateElement, &proof, &|| {
                            let out = element.dequeues.len();
                            let put = element.enqueues.len();
                            vec![format!(
                                "{} was dequeued {out} times, but enqueued at most {}",
                                value(),
                                count(put, "time")
                            )]
                        });
                        break;
                    }
                    (None, Some(failed)) => {
                        (ViolationKind::FailedEnqueue, Some(failed), "although its enqueue had failed")
                    }
                    (None, None) => {
                        (ViolationKind::ElementFromNowhere, None, "which no operation had enqueued")
                    }
                };

                let proof: Vec<_> = other.into_iter().chain([dequeue]).collect();
                report.violation(kind, &proof, &|| {
                    vec![format!("{} returned {}, {why}", dequeue.label(), value())]
                });
                break;
            }
        }
    }
}
