//! Names the parts of a valid recording that its model does not judge.

use checkers::finding::UnknownReason;
use checkers::history::{MicroOp, Op, Operation, by_key};
use checkers::text::count;
use checkers::{Finding, History, Verdict};

use crate::convert::model::ModelName;

/// Adds the parts that were not checked to the summary of a valid finding. If clients tried to read registers or lists
/// and never succeeded, the check could not fail, and the verdict is unknown.
pub(super) fn qualified(
    model: ModelName,
    history: &History,
    lacking: &[&str],
    mut finding: Finding,
) -> Finding {
    if finding.verdict() != Verdict::Valid {
        return finding;
    }
    let operations = history.operations();
    let mut parts: Vec<String> = lacking.iter().map(|&part| part.to_owned()).collect();
    parts.extend(match model {
        ModelName::Register  | ModelName::ListAppend => {
            match operations.iter().find(|operation| reads(operation)).map(|read| history.line(read.invoke_event)) {
                _ if operations.iter().any(shows_state) => None,
                None => Some("the written values, because no operation read them".to_owned()),
                Some(line) => {
                    let reason =
                        format!("line {line}: neither this read nor another one returned, so there is nothing to check");
                    return Finding::unknown(UnknownReason::NotExercised, reason).by(&finding.checker);
                }
            }
        }
        ModelName::Set | ModelName::SetFull => {
            let late = by_key(operations).values().map(|operations| late_additions(operations)).sum();
            (late > 0).then(|| format!("the loss of {} that no read followed", count(late, "addition")))
        }
        ModelName::UnorderedQueue => Some("the order and the loss of elements".to_owned()),
        _ => None,
    });
    if !parts.is_empty() {
        finding.summary = format!("{}; not checked: {}", finding.summary, parts.join("; "));
    }
    finding
}

/// Returns whether the operation is a read, or a transaction with a read.
fn reads(operation: &Operation) -> bool {
    match &operation.op {
        Op::Txn { ops } => ops.iter().any(|micro_op| matches!(micro_op, MicroOp::Read { .. })),
        op => matches!(op, Op::Read { .. }),
    }
}

/// Returns whether the result of the operation shows the state of a register or list.
fn shows_state(operation: &Operation) -> bool {
    operation.reply().is_some() && (reads(operation) || matches!(operation.op, Op::Cas { .. }))
}

/// Returns the number of additions to one set that were acknowledged after its last successful read began.
fn late_additions(operations: &[&Operation]) -> usize {
    let returned = operations.iter().filter(|operation| operation.reply().is_some());
    let last_read = returned.clone().filter(|operation| reads(operation)).map(|read| read.invoke_event).max();
    returned.filter(|operation| !reads(operation) && operation.complete_event > last_read).count()
}
