//! At-least-once delivery: a queue returns every acknowledged element, and only elements that were enqueued.
//!
//! A message broker delivers a message again if its consumer has disconnected. So elements may be returned twice and in
//! any order, and a queue may appear empty for a while. An element is lost only if the final reads of a complete run
//! ended with an empty queue. A dequeue with an unknown outcome may have taken one element. If such dequeues can explain
//! all missing elements, the verdict is unknown.

use std::collections::BTreeMap;

use crate::evidence::{Consistency, Evidence};
use crate::finding::{Anomaly, Budget, Checker, Finding, Verdict};
use crate::history::keys::by_key;
use crate::history::{History, Op, Operation, Phase, Reply, Value};
use crate::text::count;

/// The maximum number of elements that an anomaly lists.
const LISTED_MAX: usize = 5;

pub(crate) struct Delivery;

impl Checker for Delivery {
    fn name(&self) -> &'static str {
        "delivery"
    }

    fn about(&self) -> &'static str {
        "a queue returns every acknowledged element at least once, and only elements that were enqueued"
    }

    fn applies(&self, evidence: &Evidence) -> bool {
        evidence.expectations.consistency == Consistency::AtLeastOnce
    }

    fn check(&self, evidence: &Evidence, _budget: Budget) -> Finding {
        let history = &evidence.history;
        let (mut anomalies, mut doubt) = (Vec::new(), None);
        let (mut delivered, mut repeated) = (0, 0);
        for (key, operations) in by_key(history.operations()) {
            let queue = Queue::of(&operations);
            delivered += queue.dequeued.len();
            repeated += queue.repeated;
            let unexpected = queue.unexpected();
            if !unexpected.is_empty() {
                let what = format!("dequeued from {key}, but not enqueued");
                anomalies.push(anomaly(history, "unexpected element", &what, &unexpected));
            }
            let missing = queue.missing();
            if missing.is_empty() {
                continue;
            }
            if !is_drained(history, &operations) {
                doubt = Some(format!("the run ended before {key} was empty"));
            } else if missing.len() <= queue.uncertain {
                let (missing, uncertain) =
                    (count(missing.len(), "element"), count(queue.uncertain, "dequeue"));
                doubt =
                    Some(format!("{key} did not return {missing}, but {uncertain} had an unknown outcome"));
            } else {
                let what = format!("acknowledged, but never dequeued from {key}");
                anomalies.push(anomaly(history, "lost element", &what, &missing));
            }
        }
        let doubt =
            doubt.or_else(|| (delivered == 0).then(|| "not checked: no element was dequeued".to_owned()));
        if let Some(doubt) = doubt.filter(|_| anomalies.is_empty()) {
            return Finding::new(self, Verdict::Unknown, doubt);
        }
        let valid =
            format!("none of {} was lost; {}", count(delivered, "element"), count(repeated, "duplicate"));
        let found = anomalies.len();
        Finding::from_anomalies(self, anomalies, found, valid)
            .with_checked("elements", delivered)
            .with_checked("duplicates", repeated)
    }
}

/// The operations on one queue of unique elements.
#[derive(Default)]
struct Queue<'a> {
    /// The enqueue of each element, unless it failed.
    enqueued: BTreeMap<Value, &'a Operation>,
    /// A dequeue of each element that the queue returned.
    dequeued: BTreeMap<Value, &'a Operation>,
    /// The number of dequeues that returned an element again.
    repeated: usize,
    /// The number of dequeues with an unknown outcome.
    uncertain: usize,
}

impl<'a> Queue<'a> {
    fn of(operations: &[&'a Operation]) -> Self {
        let mut queue = Self::default();
        for &operation in operations.iter().filter(|operation| !operation.failed()) {
            if let Op::Enqueue { value, .. } = operation.op {
                queue.enqueued.insert(value, operation);
            } else if let Some(&Reply::Dequeue { value: Some(value) }) = operation.reply() {
                queue.repeated += usize::from(queue.dequeued.insert(value, operation).is_some());
            } else if operation.reply().is_none() {
                queue.uncertain += 1;
            }
        }
        queue
    }

    fn unexpected(&self) -> Vec<(&Value, &&'a Operation)> {
        self.dequeued.iter().filter(|(value, _)| !self.enqueued.contains_key(value)).collect()
    }

    fn missing(&self) -> Vec<(&Value, &&'a Operation)> {
        let acknowledged = self.enqueued.iter().filter(|(_, enqueue)| enqueue.reply().is_some());
        acknowledged.filter(|(value, _)| !self.dequeued.contains_key(value)).collect()
    }
}

/// Returns whether the run is complete, and the last reply in its final reads shows an empty queue.
fn is_drained(history: &History, operations: &[&Operation]) -> bool {
    let (Some(start), Some(_)) = (history.phase_start(Phase::FinalReads), history.phase_start(Phase::End))
    else {
        return false;
    };
    let mut final_reads = operations.iter().rev().take_while(|operation| operation.invoked_at >= start);
    final_reads.find_map(|operation| operation.reply()) == Some(&Reply::Dequeue { value: None })
}

fn anomaly(history: &History, title: &str, what: &str, elements: &[(&Value, &&Operation)]) -> Anomaly {
    let listed = || elements.iter().take(LISTED_MAX);
    let values = listed().map(|(value, _)| value.to_string()).collect::<Vec<_>>().join(", ");
    let more = if elements.len() > LISTED_MAX { ", …" } else { "" };
    Anomaly {
        title: title.to_owned(),
        text: vec![format!("{} {what}: {values}{more}", count(elements.len(), "element"))],
        events: listed()
            .filter_map(|(_, operation)| Some(history.locate(operation.complete_event?)))
            .collect(),
    }
}
