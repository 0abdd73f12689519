//! Judges a queue that may return its elements in any order.
//!
//! An element comes out only after it was put in, and at most as often. Elements can stay in the queue forever, and a
//! dequeue may find no element although the queue has some, because many queues offer an element to one client at a time.

use super::queues::{Duplicates, Queue};
use super::report::{Report, by_key};
use super::{ModelName, Question};
use crate::finding::Finding;
use crate::history::Recording;
use crate::text::count;

pub(super) fn check(recording: &Recording, _question: &Question) -> Finding {
    let mut report = Report::new(recording);
    let (mut elements, mut dequeued) = (0, 0);
    for operations in by_key(recording).into_values() {
        let queue = Queue::of(&operations);
        elements += queue.elements.len();
        dequeued += queue.dequeued();
        queue.check_sources(Duplicates::Forbidden, &mut report);
    }
    if dequeued == 0 {
        report.undecided("no dequeue returned an element, so there is nothing to check");
    }
    report.checked("elements", elements);
    report.checked("dequeued elements", dequeued);
    let valid = format!("all dequeued elements had been enqueued before ({})", count(dequeued, "element"));
    report.finding(ModelName::UnorderedQueue, valid)
}

#[cfg(test)]
mod tests {
    use super::super::report::testing::{has_verdict, violates};
    use super::*;
    use crate::finding::Verdict;

    const MODEL: ModelName = ModelName::UnorderedQueue;
    const ENQUEUE: &str = "0 invoke enqueue 1 | 0 ok enqueue 1 |";
    const DEQUEUE: &str = "1 invoke dequeue | 1 ok dequeue 1 |";

    #[test]
    fn an_element_comes_out_once_and_in_any_order() {
        for valid in [
            "0 invoke enqueue 2 | 1 invoke dequeue | 1 ok dequeue 2 | 1 invoke dequeue | 1 ok dequeue 1",
            "1 invoke dequeue | 1 ok dequeue nil | 1 invoke dequeue | 1 fail dequeue | 1 invoke dequeue | 1 ok dequeue 1",
            "0 invoke enqueue 1 | 1 invoke dequeue | 1 ok dequeue 1 | 1 invoke dequeue | 1 ok dequeue 1",
        ] {
            has_verdict(MODEL, &format!("{ENQUEUE}{valid}"), Verdict::Valid);
        }
        has_verdict(MODEL, "1 invoke dequeue | 0 invoke enqueue 1 | 1 ok dequeue 1", Verdict::Valid);
        has_verdict(MODEL, ENQUEUE, Verdict::Unknown);
    }

    #[test]
    fn each_element_has_a_source() {
        violates(
            MODEL,
            DEQUEUE,
            "element from nowhere: p1's dequeue returned 1, which no operation had enqueued",
        );
        violates(MODEL, &format!("{DEQUEUE}{ENQUEUE}"), "dequeue from the future");
        violates(
            MODEL,
            &format!("{ENQUEUE}{DEQUEUE}{DEQUEUE}"),
            "1 was dequeued 2 times, but enqueued at most 1 time",
        );
        violates(MODEL, &format!("0 invoke enqueue 1 | 0 fail enqueue 1 | {DEQUEUE}"), "failed enqueue");
    }
}
