//! Judges a linearizable queue that returns its elements in the order in which they were enqueued.
//!
//! If each element is enqueued once, three rules are necessary and sufficient (Henzinger, Sezgin and
//! Vafeiadis, "Aspect-Oriented Linearizability Proofs", 2013):
//!
//! - An element comes out at most once, and not before it was put in.
//! - If the enqueue of `a` returned before the enqueue of `b` began, no dequeue of `b` returns before a
//!   dequeue of `a` begins. An element that was never dequeued can have been taken by a dequeue with an
//!   unknown outcome.
//! - A dequeue does not find the queue empty while elements are certainly in the queue during the whole
//!   dequeue.
//!
//! ```text
//! enqueue  |- a -|  |- b -|
//! dequeue                    |- b -|  |- a -|      ← a was enqueued first, so it must come out first
//! ```
//!
//! A drain dequeues its elements in the order of its result, and then finds the queue empty.
//!
//! If an element was enqueued several times, or an empty queue was found while dequeues have an unknown
//! outcome, the search of [`crate::LINEARIZABLE`] decides.

mod elements;

use evidence::history::{Op, Operation, Reply, Time};

use crate::finding::{Budget, FindingBuilder, ViolationKind};
use crate::model;
pub(crate) use elements::{Duplicates, QueueCalls, QueueElement};
use std::collections::HashMap;

/// Checks the operations of one queue.
pub(crate) fn check(operations: &[&Operation], budget: Budget, report: &mut FindingBuilder<'_>) {
    let queue = QueueCalls::from_operations(operations);
    let before = report.total();
    queue.check_sources(Duplicates::Forbidden, report);
    if report.total() > before {
        return;
    }

    let is_unique = queue.elements.iter().all(|element| element.enqueues.len() <= 1);
    let has_open = !queue.open.is_empty() || !queue.open_drains.is_empty();
    if is_unique {
        check_order(&queue, report);
        check_drains(&queue, &queue.drains, report);
    }

    // The rules suffice if the elements are unique and all outcomes of dequeues are known. Otherwise, the
    // search may have to decide.
    if is_unique && !has_open {
        check_empty(&queue, &queue.empty, report);
        check_empty(&queue, &queue.drains, report);
    } else if report.total() == before && (!is_unique || !queue.empty.is_empty()) {
        match operations.iter().find(|operation| matches!(operation.op, Op::Drain { .. })) {
            Some(drain) => {
                report.undecided_at(drain, "this queue needs the search, which does not support `drain`");
            }
            None => report.add(crate::linearizable::objects::judge_key::<model::Queue>(
                report.history,
                operations,
                budget,
            )),
        }
    }
}

/// Returns the time at which the element was certainly in the queue, if its enqueue returned.
fn enqueued(element: &QueueElement<'_>) -> Option<Time> {
    element.enqueues.first()?.returned()
}

/// Reports elements that were overtaken by an element that was enqueued later.
fn check_order(queue: &QueueCalls<'_>, report: &mut FindingBuilder<'_>) {
    // The elements that came out, the last enqueue first. Each one has the earliest completion of a dequeue
    // among the elements up to this one.
    let mut out: Vec<(Time, &QueueElement<'_>)> = Vec::new();
    out.extend(
        queue
            .elements
            .iter()
            .filter(|element| !element.dequeues.is_empty())
            .filter_map(|element| Some((element.enqueues.first()?.invoked_at, element))),
    );
    out.sort_by_key(|&(began, _)| std::cmp::Reverse(began));
    let mut first_out: Vec<&QueueElement<'_>> = Vec::new();
    for &(_, element) in &out {
        let earliest = first_out.last().copied().unwrap_or(element);
        let is_earlier = element.dequeues[0].complete_event < earliest.dequeues[0].complete_event;
        first_out.push(if is_earlier { element } else { earliest });
    }

    let mut missing = Vec::new();
    for element in &queue.elements {
        let Some(enqueued) = enqueued(element) else { continue };
        let later = out.partition_point(|&(began, _)| began > enqueued);
        let Some(&other) = later.checked_sub(1).and_then(|last| first_out.get(last)) else { continue };
        let Some(out) = other.dequeues[0].returned() else { continue };
        match element.dequeues.first() {
            Some(dequeue) if dequeue.invoked_at <= out => {}
            Some(dequeue) => overtaken(element, other, Some(dequeue), report),
            None => missing.push((out, element, other)),
        }
    }

    // Each element that must have come out needs its own dequeue with an unknown outcome that began in time.
    if queue.open_drains.is_empty() {
        missing.sort_by_key(|&(out, ..)| out);
        let mut open = queue.open.iter();
        for (out, element, other) in missing {
            if open.next().is_none_or(|dequeue| dequeue.invoked_at > out) {
                overtaken(element, other, None, report);
            }
        }
    }
}

/// Reports elements that a drain lists after an element that was enqueued later.
fn check_drains(queue: &QueueCalls<'_>, drains: &[&Operation], report: &mut FindingBuilder<'_>) {
    let elements: HashMap<_, _> = queue.elements.iter().map(|element| (element.value, element)).collect();
    let began = |element: &QueueElement<'_>| element.enqueues[0].invoked_at;
    for &drain in drains {
        let mut latest: Option<&QueueElement<'_>> = None;
        let Some(Reply::ReadList { values }) = drain.reply() else { continue };
        for value in values {
            let element = elements[value];
            match latest {
                Some(other) if enqueued(element).is_some_and(|time| time < began(other)) => {
                    overtaken(element, other, Some(drain), report);
                }
                Some(other) if began(element) < began(other) => {}
                _ => latest = Some(element),
            }
        }
    }
}

fn overtaken(
    element: &QueueElement<'_>,
    other: &QueueElement<'_>,
    dequeue: Option<&Operation>,
    report: &mut FindingBuilder<'_>,
) {
    let values = report.history.values();
    let proof = [element.enqueues[0], other.enqueues[0], other.dequeues[0]];
    let proof: Vec<_> = proof.into_iter().chain(dequeue).collect();
    let value = values.show(element.value);
    let overtaker = values.show(other.value);
    let (kind, end) = match dequeue {
        Some(_) => (ViolationKind::WrongOrder, format!("{value} came out only later")),
        None => (ViolationKind::LostElement, format!("{value} never came out")),
    };
    report.violation(kind, &proof, &|| {
        vec![format!(
            "{value} was enqueued before {overtaker}, but {} returned {overtaker}, and {end}",
            other.dequeues[0].label()
        )]
    });
}

/// Reports dequeues that found the queue empty although it certainly had elements all the time.
fn check_empty(queue: &QueueCalls<'_>, dequeues: &[&Operation], report: &mut FindingBuilder<'_>) {
    let values = report.history.values();
    let filled = queue.elements.iter().filter_map(|element| {
        let taken = element.dequeues.first().map_or(Time::MAX, |dequeue| dequeue.invoked_at);
        let enqueued = enqueued(element).filter(|&enqueued| enqueued < taken)?;
        Some((enqueued, taken, element))
    });
    let mut filled: Vec<_> = filled.collect();
    filled.sort_by_key(|&(enqueued, ..)| enqueued);

    // The times during which the queue was not empty.
    let mut spans: Vec<(Time, Time, &QueueElement<'_>)> = Vec::new();
    for (start, end, element) in filled {
        match spans.last_mut() {
            Some((_, last, _)) if start < *last => *last = end.max(*last),
            _ => spans.push((start, end, element)),
        }
    }

    for &dequeue in dequeues {
        let began = dequeue.invoked_at;
        let span = spans.partition_point(|&(start, ..)| start < began).checked_sub(1).map(|last| spans[last]);
        let Some((_, _, element)) = span.filter(|&(_, end, _)| Some(end) > dequeue.returned()) else {
            continue;
        };

        let proof: Vec<_> =
            [element.enqueues[0], dequeue].into_iter().chain(element.dequeues.first().copied()).collect();
        report.violation(ViolationKind::QueueNotEmpty, &proof, &|| {
            let since = values.show(element.value);
            vec![format!(
                "{} found the queue empty, but the queue had elements since the enqueue of {since}",
                dequeue.label()
            )]
        });
    }
}
