//! Judges a queue that clients emptied at the end: every acknowledged element must come out.
//!
//! The rules are those of the checker `total-queue` of Jepsen: the queue may return an element more than once, but must
//! not lose an element or return one that was never enqueued. A dequeue with an unknown outcome may have taken one
//! element, and a drain with an unknown outcome any number. If these operations can explain all missing elements, the
//! verdict is unknown. Elements that were enqueued after the queue had been emptied can still be in the queue.

use super::queues::{Duplicates, Element, Queue};
use super::report::{Report, and_more, by_key};
use super::{ModelName, Question};
use crate::finding::Finding;
use crate::history::{RecordedOperation, Recording};
use crate::text::count;

pub(super) fn check(recording: &Recording, _question: &Question) -> Finding {
    let mut report = Report::new(recording);
    let (mut acknowledged, mut dequeued, mut duplicates) = (0, 0, 0);
    for operations in by_key(recording).into_values() {
        let queue = Queue::of(&operations);
        acknowledged += queue.elements.iter().map(|element| returned(element).count()).sum::<usize>();
        dequeued += queue.dequeued();
        duplicates += queue.elements.iter().filter(|e| e.dequeues.len() > e.enqueues.len().max(1)).count();
        queue.check_sources(Duplicates::Allowed, &mut report);
        check_lost(&queue, &mut report);
    }
    if acknowledged + dequeued == 0 {
        report.undecided("no element was enqueued, so there is nothing to check");
    }
    report.checked("enqueued elements", acknowledged);
    report.checked("dequeued elements", dequeued);
    report.checked("duplicate elements", duplicates);
    let mut valid = format!("no element was lost; {} came out", count(dequeued, "element"));
    if duplicates > 0 {
        valid.push_str(&format!(", {duplicates} of them more often than they were enqueued"));
    }
    report.finding(ModelName::TotalQueue, valid)
}

/// Returns the acknowledged enqueues of an element.
fn returned<'e, 'a>(element: &'e Element<'a>) -> impl Iterator<Item = &'a RecordedOperation> + use<'e, 'a> {
    element.enqueues.iter().copied().filter(|enqueue| enqueue.returned().is_some())
}

fn check_lost(queue: &Queue<'_>, report: &mut Report<'_>) {
    let Some(emptied) = queue.last_emptied else {
        if !queue.elements.is_empty() {
            report.undecided("the queue was never emptied, so elements can still be in the queue");
        }
        return;
    };
    let mut lost = Vec::new();
    for element in &queue.elements {
        let due = returned(element).filter(|enqueue| enqueue.completed < Some(emptied.invoked));
        lost.extend(due.skip(element.dequeues.len()).map(|enqueue| (element.value, enqueue)));
    }
    let Some(&(first, _)) = lost.first() else { return };
    let open = queue.open.len();
    if !queue.open_drains.is_empty() || open >= lost.len() {
        report.undecided(format!(
            "{} did not come out, but {} with an unknown outcome can have taken them",
            and_more(first, lost.len()),
            count(open + queue.open_drains.len(), "dequeue")
        ));
        return;
    }
    let proof: Vec<_> = lost.iter().take(5).map(|&(_, enqueue)| enqueue).chain([emptied]).collect();
    report.checked("lost elements", lost.len());
    report.anomaly("lost element", &proof, || {
        format!("acknowledged, but never dequeued: {}", and_more(first, lost.len()))
    });
    if open > 0 {
        report.explain(|| {
            format!("{} with an unknown outcome can have taken one element each", count(open, "dequeue"))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::testing::{has_verdict, judged, violates};
    use super::*;
    use crate::finding::Verdict;

    const MODEL: ModelName = ModelName::TotalQueue;
    const ENQUEUE: &str = "0 invoke enqueue 1 | 0 ok enqueue 1 | 0 invoke enqueue 2 | 0 ok enqueue 2 |";

    #[test]
    fn every_acknowledged_element_comes_out() {
        has_verdict(MODEL, &format!("{ENQUEUE}1 invoke drain | 1 ok drain [2 1]"), Verdict::Valid);
        violates(
            MODEL,
            &format!("{ENQUEUE}1 invoke drain | 1 ok drain [2]"),
            "lost element: acknowledged, but never dequeued: 1",
        );
        violates(
            MODEL,
            &format!("{ENQUEUE}1 invoke dequeue | 1 fail dequeue"),
            "never dequeued: 1 and 1 more",
        );
        violates(MODEL, &format!("{ENQUEUE}1 invoke drain | 1 ok drain [1 2 3]"), "element from nowhere");
    }

    #[test]
    fn a_dequeue_with_an_unknown_outcome_can_have_taken_an_element() {
        let text = format!("{ENQUEUE}1 invoke dequeue | 1 info dequeue | 2 invoke drain | 2 ok drain");
        has_verdict(MODEL, &format!("{text} [1]"), Verdict::Unknown);
        has_verdict(MODEL, &format!("{text} []"), Verdict::Invalid);
        has_verdict(MODEL, ENQUEUE, Verdict::Unknown);
    }

    #[test]
    fn elements_may_come_out_twice_or_stay_after_the_last_drain() {
        let text = "1 invoke drain | 0 invoke enqueue 3 | 0 ok enqueue 3 | 1 ok drain [1 2 2]";
        let finding = judged(MODEL, &format!("{ENQUEUE}{text}"));
        assert_eq!((finding.verdict, finding.checked["duplicate elements"]), (Verdict::Valid, 1));
    }
}
