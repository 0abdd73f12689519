//! Names the parts of a valid recording that its model does not judge.

use super::report::by_key;
use super::{ModelName, NOT_SWAPPED};
use crate::finding::{Finding, Verdict};
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, RecordedOutcome as Outcome, Recording};
use crate::text::count;

/// Adds the parts that were not checked to the summary of a valid finding. If clients tried to read registers or lists
/// and never succeeded, the check could not fail, and the verdict is unknown.
pub(super) fn qualified(model: ModelName, recording: &Recording, mut finding: Finding) -> Finding {
    if finding.verdict != Verdict::Valid {
        return finding;
    }
    let operations = &recording.operations;
    let mut parts: Vec<String> = recording.unchecked.iter().map(|&part| part.to_owned()).collect();
    parts.extend(match model {
        ModelName::Register | ModelName::Registers | ModelName::ListAppend => {
            match operations.iter().find(|operation| reads(operation)).map(|read| read.invoked.line) {
                _ if operations.iter().any(shows_state) => None,
                None => Some("the written values, because no operation read them".to_owned()),
                Some(line) => {
                    let reason =
                        format!("line {line}: neither this read nor another one returned, so there is nothing to check");
                    return Finding::named(&finding.checker, Verdict::Unknown, reason);
                }
            }
        }
        ModelName::Set | ModelName::SetFull => {
            let late = by_key(recording).values().map(|operations| late_additions(operations)).sum();
            (late > 0).then(|| format!("the loss of {} that no read followed", count(late, "addition")))
        }
        ModelName::Counter if operations.iter().any(|operation| operation.is_final) => {
            Some("stale reads before the final reads".to_owned())
        }
        ModelName::Bank => Some("whether the balances agree with the transfers".to_owned()),
        ModelName::UnorderedQueue => Some("the order and the loss of elements".to_owned()),
        ModelName::Lock => {
            let has_value = operations.iter().filter_map(RecordedOperation::reply).any(|reply| *reply != Edn::Nil);
            has_value.then(|| "the tokens or other values of the operations".to_owned())
        }
        ModelName::Monotonic => {
            let is_counted = by_key(recording).values().all(|operations| super::monotonic::is_counted(operations));
            (!is_counted).then(|| "whether an operation wrote each value".to_owned())
        }
        _ => None,
    });
    if !parts.is_empty() {
        finding.summary = format!("{}; not checked: {}", finding.summary, parts.join("; "));
    }
    finding
}

/// Returns whether the operation is a read, or a transaction with a read.
fn reads(operation: &RecordedOperation) -> bool {
    let is_read = |step: &Edn| {
        matches!(step.elements().and_then(<[Edn]>::first).and_then(Edn::word), Some("r" | "read"))
    };
    operation.steps().map_or(operation.is_read(), |steps| steps.iter().any(is_read))
}

/// Returns whether the result of the operation shows the state of a register or list.
fn shows_state(operation: &RecordedOperation) -> bool {
    match &operation.outcome {
        Outcome::Ok(_) => {
            reads(operation) || matches!(operation.function.as_str(), "cas" | "compare-and-set")
        }
        Outcome::Fail(Some(error)) => {
            error.pair().map_or(error, |(mark, _)| mark).word() == Some(NOT_SWAPPED)
        }
        Outcome::Fail(None) | Outcome::Unknown(_) => false,
    }
}

/// Returns the number of additions to one set that were acknowledged after its last successful read began.
fn late_additions(operations: &[&RecordedOperation]) -> usize {
    let returned = operations.iter().filter(|operation| operation.reply().is_some());
    let last_read = returned.clone().filter(|operation| operation.is_read()).map(|read| read.invoked).max();
    returned.filter(|operation| !operation.is_read() && operation.completed > last_read).count()
}
