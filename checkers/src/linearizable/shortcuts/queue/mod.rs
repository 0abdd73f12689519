//! Judges a linearizable queue that returns its elements in the order in which they were enqueued.
//!
//! If each element is enqueued once, three rules are necessary and sufficient (Henzinger, Sezgin and
//! Vafeiadis, "Aspect-Oriented Linearizability Proofs", 2013):
//!
//! - An element comes out at most once, and not before it was put in.
//! - If the enqueue of `a` returned before the enqueue of `b` began, no dequeue of `b` returns before a
//!   dequeue of `a` begins.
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
//! An element that never came out can have been taken by a dequeue or a drain with an unknown outcome. No
//! search is needed to decide by which one: see [`stays`].
//!
//! If an element was enqueued several times, a reply does not show which enqueue it belongs to. The rules
//! still hold for the other elements, because a valid order stays valid without the calls of one element. If
//! they find no violation, a quick search looks for a [`witness`]. If that fails too, the search of
//! [`crate::LINEARIZABLE`] decides.

mod elements;
mod witness;

use evidence::history::{Op, Operation, Reply, Time};

use crate::finding::{Budget, FindingBuilder, ViolationKind};
use crate::linearizable::objects::{calls, judge_key};
use crate::model::Queue;
pub(crate) use elements::{Duplicates, QueueCalls, QueueElement};
use std::collections::HashMap;

/// Checks the operations of one queue.
pub(crate) fn check(operations: &[&Operation], budget: Budget, report: &mut FindingBuilder<'_>) {
    let mut queue = QueueCalls::from_operations(operations);
    let before = report.total();
    queue.check_sources(Duplicates::Forbidden, report);
    if report.total() > before {
        return;
    }

    let has_repeats = queue.elements.iter().any(|element| element.enqueues.len() > 1);
    queue.elements.retain(|element| element.enqueues.len() <= 1);
    let stays = stays(&queue);
    check_order(&queue, &stays, report);
    check_drains(&queue, &queue.drains, report);
    check_empty(&stays, &queue.empty, report);
    check_empty(&stays, &queue.drains, report);
    if !has_repeats || report.total() > before {
        return;
    }

    let mut drains = operations.iter().filter(|operation| matches!(operation.op, Op::Drain { .. }));
    if let Some(drain) = drains.find(|drain| !drain.failed()) {
        report.undecided_at(drain, "this queue needs the search, which does not support `drain`");
    } else if !witness::exists(&calls(operations), budget) {
        report.add(judge_key::<Queue>(report.history, operations, budget));
    }
}

/// The time during which an element was certainly in the queue.
struct Stay<'a> {
    element: &'a QueueElement<'a>,
    /// The completion of its enqueue.
    from: Time,
    /// The invocation of the dequeue that took it, or that may have taken it.
    until: Time,
}

/// Returns the stays of the elements whose enqueues returned, the earliest first.
///
/// The oldest element that never came out gets the earliest dequeue with an unknown outcome, the second
/// oldest gets the next one, and so on. A drain with an unknown outcome can take all that remain. No other
/// assignment satisfies more rules: an older element must leave no later than a younger one, and this
/// assignment leaves the fewest elements in the queue at every moment.
fn stays<'a>(queue: &'a QueueCalls<'a>) -> Vec<Stay<'a>> {
    let mut stays: Vec<_> = queue
        .elements
        .iter()
        .filter_map(|element| Some(Stay { element, from: enqueued(element)?, until: Time::MAX }))
        .collect();
    stays.sort_by_key(|stay| stay.from);

    let drained = queue.open_drains.iter().map(|drain| drain.invoked_at).min().unwrap_or(Time::MAX);
    let mut open = queue.open.iter();
    for stay in &mut stays {
        stay.until = match stay.element.dequeues.first() {
            Some(dequeue) => dequeue.invoked_at,
            None => open.next().map_or(drained, |dequeue| dequeue.invoked_at.min(drained)),
        };
    }
    stays
}

/// Returns the time at which the element was certainly in the queue, if its enqueue returned.
fn enqueued(element: &QueueElement<'_>) -> Option<Time> {
    element.enqueues.first()?.returned()
}

/// Reports elements that were overtaken by an element that was enqueued later.
fn check_order(queue: &QueueCalls<'_>, stays: &[Stay<'_>], report: &mut FindingBuilder<'_>) {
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

    for stay in stays {
        let later = out.partition_point(|&(began, _)| began > stay.from);
        let Some(&other) = later.checked_sub(1).and_then(|last| first_out.get(last)) else { continue };
        if other.dequeues[0].returned().is_some_and(|out| out < stay.until) {
            overtaken(stay.element, other, stay.element.dequeues.first().copied(), report);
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
        for &element in values.iter().filter_map(|value| elements.get(value)) {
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
fn check_empty(stays: &[Stay<'_>], dequeues: &[&Operation], report: &mut FindingBuilder<'_>) {
    let values = report.history.values();

    // The times during which the queue was not empty.
    let mut spans: Vec<(Time, Time, &QueueElement<'_>)> = Vec::new();
    for &Stay { element, from: start, until: end } in stays.iter().filter(|stay| stay.from < stay.until) {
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
