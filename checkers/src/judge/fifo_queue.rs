//! Judges a linearizable queue that returns its elements in the order in which they were enqueued.
//!
//! If each element is enqueued once, three rules are necessary and sufficient (Henzinger, Sezgin and Vafeiadis,
//! "Aspect-Oriented Linearizability Proofs", 2013):
//!
//! - An element comes out at most once, and not before it was put in.
//! - If the enqueue of `a` returned before the enqueue of `b` began, no dequeue of `b` returns before a dequeue of `a`
//!   begins. An element that was never dequeued can have been taken by a dequeue with an unknown outcome.
//! - A dequeue does not find the queue empty while elements are certainly in the queue during the whole dequeue.
//!
//! ```text
//! enqueue  |- a -|  |- b -|
//! dequeue                    |- b -|  |- a -|      ← a was enqueued first, so it must come out first
//! ```
//!
//! A drain dequeues its elements in the order of its result, and then finds the queue empty.
//!
//! If an element was enqueued several times, or an empty queue was found while dequeues have an unknown outcome, the search
//! of [`Linearizable`] decides.

use std::collections::HashMap;

use super::queues::{Duplicates, Element, Queue};
use super::report::{Report, by_key, phrase};
use super::{ModelName, Question, objects};
use crate::evidence::{Evidence, Expectations};
use crate::finding::{Budget, Checker, Finding};
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, Recording, Time};
use crate::linearizable::Linearizable;
use crate::text::count;

pub(super) fn check(recording: &Recording, question: &Question) -> Finding {
    let mut report = Report::new(recording);
    let (mut elements, mut dequeued, mut needs_search, mut has_drains) = (0, 0, false, false);
    for operations in by_key(recording).into_values() {
        let queue = Queue::of(&operations);
        elements += queue.elements.len();
        dequeued += queue.dequeued();
        has_drains |= queue.has_drains;
        let before = report.found();
        queue.check_sources(Duplicates::Forbidden, &mut report);
        let is_unique = queue.elements.iter().all(|element| element.enqueues.len() <= 1);
        let has_open = !queue.open.is_empty() || !queue.open_drains.is_empty();
        if !is_unique || (has_open && !queue.empty.is_empty()) {
            needs_search = true;
        } else if report.found() == before {
            check_order(&queue, &mut report);
            let drains = operations.iter().copied().filter(|operation| operation.function == "drain");
            let drains: Vec<_> = drains.filter(|drain| drain.reply().is_some()).collect();
            check_drains(&queue, &drains, &mut report);
            check_empty(&queue, &queue.empty, &mut report);
            if !has_open {
                check_empty(&queue, &drains, &mut report);
            }
        }
    }
    if needs_search && report.found() == 0 {
        if !has_drains {
            return search(recording, question.budget);
        }
        report.undecided("an element was enqueued more than once, and the search does not support `drain`");
    }
    if dequeued == 0 {
        report.undecided("no dequeue returned an element, so there is nothing to check");
    }
    report.checked("elements", elements);
    report.checked("dequeued elements", dequeued);
    let valid =
        format!("all elements came out in the order of their enqueues ({})", count(dequeued, "element"));
    report.finding(ModelName::FifoQueue, valid)
}

fn search(recording: &Recording, budget: Budget) -> Finding {
    let (history, _) = objects::history(recording, ModelName::FifoQueue, None);
    let evidence = Evidence { history, traces: Vec::new(), expectations: Expectations::default() };
    let finding = Linearizable.check(&evidence, budget);
    Finding { checker: ModelName::FifoQueue.name().to_owned(), ..finding }
}

/// Returns the time at which the element was certainly in the queue, if its enqueue returned.
fn enqueued(element: &Element<'_>) -> Option<Time> {
    element.enqueues.first()?.returned()
}

/// Reports elements that were overtaken by an element that was enqueued later.
fn check_order(queue: &Queue<'_>, report: &mut Report<'_>) {
    // The elements that came out, the last enqueue first. Each one has the earliest completion of a dequeue among the
    // elements up to this one.
    let mut out: Vec<(Time, &Element<'_>)> = Vec::new();
    out.extend(
        queue
            .elements
            .iter()
            .filter(|element| !element.dequeues.is_empty())
            .filter_map(|element| Some((element.enqueues.first()?.invoked.time, element))),
    );
    out.sort_by_key(|&(began, _)| std::cmp::Reverse(began));
    let mut first_out: Vec<&Element<'_>> = Vec::new();
    for &(_, element) in &out {
        let earliest = first_out.last().copied().unwrap_or(element);
        let is_earlier = element.dequeues[0].completed < earliest.dequeues[0].completed;
        first_out.push(if is_earlier { element } else { earliest });
    }
    let mut missing = Vec::new();
    for element in &queue.elements {
        let Some(enqueued) = enqueued(element) else { continue };
        let later = out.partition_point(|&(began, _)| began > enqueued);
        let Some(&other) = later.checked_sub(1).and_then(|last| first_out.get(last)) else { continue };
        let Some(out) = other.dequeues[0].returned() else { continue };
        match element.dequeues.first() {
            Some(dequeue) if dequeue.invoked.time < out => {}
            Some(dequeue) => overtaken(element, other, Some(dequeue), report),
            None => missing.push((out, element, other)),
        }
    }
    // Each element that must have come out needs its own dequeue with an unknown outcome that began in time.
    if queue.open_drains.is_empty() {
        missing.sort_by_key(|&(out, ..)| out);
        let mut open = queue.open.iter();
        for (out, element, other) in missing {
            if open.next().is_none_or(|dequeue| dequeue.invoked.time > out) {
                overtaken(element, other, None, report);
            }
        }
    }
}

/// Reports elements that a drain lists after an element that was enqueued later.
fn check_drains(queue: &Queue<'_>, drains: &[&RecordedOperation], report: &mut Report<'_>) {
    let elements: HashMap<_, _> = queue.elements.iter().map(|element| (element.value, element)).collect();
    let began = |element: &Element<'_>| element.enqueues[0].invoked.time;
    for &drain in drains {
        let mut latest: Option<&Element<'_>> = None;
        for value in drain.reply().and_then(Edn::elements).unwrap_or_default() {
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
    element: &Element<'_>,
    other: &Element<'_>,
    dequeue: Option<&RecordedOperation>,
    report: &mut Report<'_>,
) {
    let proof = [element.enqueues[0], other.enqueues[0], other.dequeues[0]];
    let proof: Vec<_> = proof.into_iter().chain(dequeue).collect();
    let (value, overtaker) = (element.value.shown(), other.value.shown());
    let (title, end) = match dequeue {
        Some(_) => ("wrong order", format!("{value} came out only later")),
        None => ("lost element", format!("{value} never came out")),
    };
    report.anomaly(title, &proof, || {
        format!(
            "{value} was enqueued before {overtaker}, but {} returned {overtaker}, and {end}",
            phrase(other.dequeues[0])
        )
    });
}

/// Reports dequeues that found the queue empty although it certainly had elements all the time.
fn check_empty(queue: &Queue<'_>, dequeues: &[&RecordedOperation], report: &mut Report<'_>) {
    let filled = queue.elements.iter().filter_map(|element| {
        let taken = element.dequeues.first().map_or(Time::MAX, |dequeue| dequeue.invoked.time);
        let enqueued = enqueued(element).filter(|&enqueued| enqueued < taken)?;
        Some((enqueued, taken, element))
    });
    let mut filled: Vec<_> = filled.collect();
    filled.sort_by_key(|&(enqueued, ..)| enqueued);
    // The times during which the queue was not empty.
    let mut spans: Vec<(Time, Time, &Element<'_>)> = Vec::new();
    for (start, end, element) in filled {
        match spans.last_mut() {
            Some((_, last, _)) if start < *last => *last = end.max(*last),
            _ => spans.push((start, end, element)),
        }
    }
    for &dequeue in dequeues {
        let began = dequeue.invoked.time;
        let span = spans.partition_point(|&(start, ..)| start < began).checked_sub(1).map(|last| spans[last]);
        let Some((_, _, element)) = span.filter(|&(_, end, _)| Some(end) > dequeue.returned()) else {
            continue;
        };
        let proof: Vec<_> =
            [element.enqueues[0], dequeue].into_iter().chain(element.dequeues.first().copied()).collect();
        report.anomaly("queue not empty", &proof, || {
            let since = element.value.shown();
            format!(
                "{} found the queue empty, but the queue had elements since the enqueue of {since}",
                phrase(dequeue)
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::testing::{has_verdict, violates};
    use super::*;
    use crate::finding::Verdict;

    const MODEL: ModelName = ModelName::FifoQueue;
    const ENQUEUE: &str = "0 invoke enqueue 1 | 0 ok enqueue 1 | 0 invoke enqueue 2 | 0 ok enqueue 2 |";

    #[test]
    fn elements_come_out_in_the_order_of_their_enqueues() {
        for valid in [
            "1 invoke dequeue | 1 ok dequeue 1 | 1 invoke dequeue | 1 ok dequeue 2 | 1 invoke dequeue | 1 ok dequeue nil",
            "1 invoke dequeue | 2 invoke dequeue | 1 ok dequeue 2 | 2 ok dequeue 1",
            "1 invoke dequeue | 2 invoke dequeue | 1 ok dequeue 2 | 2 info dequeue",
            "0 invoke enqueue 1 | 1 invoke dequeue | 1 ok dequeue 1 | 1 invoke dequeue | 1 ok dequeue 2",
        ] {
            has_verdict(MODEL, &format!("{ENQUEUE}{valid}"), Verdict::Valid);
        }
    }

    #[test]
    fn each_rule_finds_its_violation() {
        for (text, summary) in [
            ("1 ok dequeue 2 | 1 invoke dequeue | 1 ok dequeue 1", "wrong order: 1 was enqueued before 2"),
            ("1 ok dequeue 2 | 1 invoke dequeue | 1 info dequeue", "lost element: 1 was enqueued before 2"),
            ("1 ok dequeue 1 | 1 invoke dequeue | 1 ok dequeue 1", "duplicate element"),
            ("1 ok dequeue nil", "queue not empty: p1's dequeue found the queue empty"),
        ] {
            violates(MODEL, &format!("{ENQUEUE}1 invoke dequeue | {text}"), summary);
        }
        let twice = "0 invoke enqueue 1 | 0 ok enqueue 1 | 1 invoke dequeue | 1 ok dequeue 2";
        violates(MODEL, &format!("{ENQUEUE}{twice}"), "not linearizable");
    }
}
