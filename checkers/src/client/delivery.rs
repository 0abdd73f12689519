//! At-least-once delivery: a queue returns every acknowledged element, and only elements that were enqueued.
//!
//! A message broker delivers a message again if its consumer has disconnected. So elements may be returned
//! twice and in any order, and a queue may appear empty for a while. An element is lost only if the queue was
//! emptied after its enqueue. A dequeue with an unknown outcome may have taken one element, and a drain with
//! an unknown outcome may have taken any number. If they can explain all missing elements, the verdict is
//! unknown. These are the rules of Jepsen's `total-queue` checker.

use evidence::history::{History, Op, Operation, Reply, RunStage, Time, by_key};
use evidence::text::count;
use evidence::{Consistency, Evidence};

use crate::finding::{Budget, Checker, Finding, FindingBuilder, Opportunities, ViolationKind};
use crate::linearizable::shortcuts::queue::{Duplicates, QueueCalls};

/// The maximum number of lost elements whose enqueues a violation lists.
const LISTED_MAX: usize = 5;

/// The checker of at-least-once delivery.
pub const CHECKER: Checker = Checker {
    name: "delivery",
    about: "a queue returns every acknowledged element at least once, and only elements that were enqueued",
    applies: |evidence| evidence.expectations.consistency == Consistency::AtLeastOnce,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut report = FindingBuilder::new(&evidence.history);
    let mut delivered = 0;
    let mut repeated = 0;
    for operations in by_key(evidence.history.operations()).values() {
        let queue = QueueCalls::from_operations(operations);
        for element in queue.elements.iter().filter(|element| !element.dequeues.is_empty()) {
            delivered += 1;
            repeated += element.dequeues.len().saturating_sub(element.enqueues.len().max(1));
        }
        queue.check_sources(Duplicates::Allowed, &mut report);
        check_lost(&queue, emptied(&evidence.history, operations), &mut report);
    }
    let opportunities = Opportunities::new(delivered, "no element was dequeued");
    report.checked("elements", delivered);
    report.checked("duplicates", repeated);
    let valid = format!("none of {} was lost; {}", count(delivered, "element"), count(repeated, "duplicate"));
    report.finish(CHECKER.name, opportunities, &valid)
}

/// Returns the operation that emptied the queue at the end. In a run, this is the last reply of the final
/// reads if it shows an empty queue. Other tools drain the queue, or else record an empty queue as a failed
/// dequeue.
fn emptied<'a>(history: &History, operations: &[&'a Operation]) -> Option<&'a Operation> {
    let mut backwards = operations.iter().rev().copied();
    if !history.is_imported() {
        let start = history.stage_start(RunStage::End).and(history.stage_start(RunStage::FinalReads))?;
        let last = backwards.find(|operation| operation.reply().is_some())?;
        return (last.invoked_at >= start && last.reply() == Some(&Reply::Dequeue { value: None }))
            .then_some(last);
    }
    let has_drains = operations.iter().any(|operation| matches!(operation.op, Op::Drain { .. }));
    backwards.find(|operation| match operation.op {
        Op::Drain { .. } => operation.reply().is_some(),
        Op::Dequeue { .. } => {
            !has_drains && (operation.failed() || operation.reply() == Some(&Reply::Dequeue { value: None }))
        }
        _ => false,
    })
}

fn check_lost(queue: &QueueCalls<'_>, emptied: Option<&Operation>, report: &mut FindingBuilder<'_>) {
    let until = emptied.map_or(Time::MAX, |emptied| emptied.invoked_at);
    let mut lost = Vec::new();
    for element in &queue.elements {
        let due = element.enqueues.iter().filter(|enqueue| enqueue.returned().is_some_and(|at| at < until));
        lost.extend(due.skip(element.dequeues.len()).map(|&enqueue| (element.value, enqueue)));
    }

    let Some(&(first, _)) = lost.first() else { return };
    let Some(emptied) = emptied else {
        return report.undecided("the queue was never emptied, so elements can still be in the queue");
    };

    // A dequeue with an unknown outcome can have taken one element, and such a drain any number.
    let missing = report.history.values().and_more(first, lost.len());
    let open = queue.open.len() + queue.open_drains.len();
    let uncertain = format!("{} with an unknown outcome can have taken", count(open, "dequeue"));
    if !queue.open_drains.is_empty() || open >= lost.len() {
        return report.undecided(&format!(
            "no dequeue returned the element {missing}, but {uncertain} what is missing"
        ));
    }

    let proof: Vec<_> = lost.iter().take(LISTED_MAX).map(|&(_, enqueue)| enqueue).chain([emptied]).collect();
    report.checked("lost elements", lost.len());
    report.violation(ViolationKind::LostElement, &proof, &|| {
        let taken = (open > 0).then(|| format!("{uncertain} one element each"));
        std::iter::once(format!("acknowledged, but never dequeued: {missing}")).chain(taken).collect()
    });
}

/// Checks queues that may return their elements in any order, but each at most as often as it was enqueued.
/// Elements can stay in such a queue forever, and a dequeue may find no element although the queue has some.
pub fn unordered_queue(history: &History) -> Finding {
    let mut report = FindingBuilder::new(history);
    let mut dequeued = 0;
    for operations in by_key(history.operations()).values() {
        let queue = QueueCalls::from_operations(operations);
        dequeued += queue.elements.iter().map(|element| element.dequeues.len()).sum::<usize>();
        queue.check_sources(Duplicates::Forbidden, &mut report);
    }
    let opportunities = Opportunities::new(dequeued, "no dequeue returned an element");
    report.checked("dequeued elements", dequeued);
    let valid = format!("all dequeued elements had been enqueued before ({})", count(dequeued, "element"));
    report.finish("unordered-queue", opportunities, &valid)
}
