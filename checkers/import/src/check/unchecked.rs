//! Names the parts of a valid recording that its model does not judge.

use checkers::client::unless_unobserved;
use checkers::finding::{UnknownReason, ViolationKind};
use checkers::{Finding, Verdict};
use evidence::history::{History, Op, Operation, by_key};
use evidence::text::count;

use crate::convert::model::ModelName;

/// Adds the parts that were not checked to the summary of a valid finding. If the check could not fail, the
/// verdict is unknown.
pub(super) fn qualified(model: ModelName, history: &History, lacking: &[&str], finding: Finding) -> Finding {
    let mut finding = unless_unobserved(history, finding);
    if finding.verdict() != Verdict::Valid {
        return finding;
    }
    let operations = history.operations();
    let mut parts: Vec<String> = lacking.iter().map(|&part| part.to_owned()).collect();
    parts.extend(match model {
        ModelName::Set | ModelName::SetFull => {
            let late = by_key(operations).values().map(|operations| late_additions(operations)).sum();
            (late > 0).then(|| format!("the loss of {} that no read followed", count(late, "addition")))
        }
        ModelName::TotalQueue => {
            let late = by_key(operations).values().map(|operations| late_enqueues(operations)).sum();
            (late > 0).then(|| format!("the loss of {} that no drain followed", count(late, "enqueue")))
        }
        ModelName::UnorderedQueue => Some("the order and the loss of elements".to_owned()),
        _ => None,
    });
    if !parts.is_empty() {
        finding.summary = format!("{}; not checked: {}", finding.summary, parts.join("; "));
    }
    finding
}

/// For a model in which an element may appear late, and a file whose end is missing. Only final reads
/// then prove that an element is lost. A drain does not, because that of another client may follow.
pub(super) fn without_unproven_losses(history: &History, finding: Finding) -> Finding {
    let has_only_losses =
        finding.violations.iter().all(|violation| violation.kind == ViolationKind::LostElement);
    if finding.verdict() != Verdict::Invalid
        || !has_only_losses
        || history.operations().iter().any(|operation| operation.is_final)
    {
        return finding;
    }
    let text = "an element is missing, but so is the end of the history, in which it may appear";
    Finding::unknown(UnknownReason::Incomplete, text).by(&finding.checker)
}

/// Returns the number of additions to one set that were acknowledged after its last successful read began.
fn late_additions(operations: &[&Operation]) -> usize {
    let returned = operations.iter().filter(|operation| operation.reply().is_some());
    let last_read =
        returned.clone().filter(|operation| operation.op.is_read()).map(|read| read.invoke_event).max();
    returned.filter(|operation| !operation.op.is_read() && operation.complete_event > last_read).count()
}

/// Returns the number of enqueues to one queue that were acknowledged after its last successful drain began.
fn late_enqueues(operations: &[&Operation]) -> usize {
    let returned = operations.iter().filter(|operation| operation.reply().is_some());
    let drains = returned.clone().filter(|operation| matches!(operation.op, Op::Drain { .. }));
    let Some(last_drain) = drains.map(|drain| drain.invoke_event).max() else { return 0 };
    let enqueues = returned.filter(|operation| matches!(operation.op, Op::Enqueue { .. }));
    enqueues.filter(|enqueue| enqueue.complete_event > Some(last_drain)).count()
}

/// For a queue whose model was only inferred. A message broker may deliver an element twice, and the
/// operations do not show whether this is one.
pub(super) fn without_redeliveries(finding: Finding) -> Finding {
    let has_only_duplicates =
        finding.violations.iter().all(|violation| violation.kind == ViolationKind::DuplicateElement);
    if finding.verdict() != Verdict::Invalid || !has_only_duplicates {
        return finding;
    }
    let text = "an element was dequeued twice; `--model total-queue` allows that, and `--model unordered-queue` does not";
    Finding::unknown(UnknownReason::Undecided, text).by(&finding.checker)
}
