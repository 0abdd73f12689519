//! Keeps a response that the client cannot read from counting as an outage.
//!
//! The node has answered, and only the description may be wrong. [`crate::coverage`] quotes such a response,
//! and makes the run unknown.

use evidence::history::{History, Operation};
use evidence::{Evidence, Exception};

use crate::finding::{Doubt, Finding, Stall, UnknownReason, Violation, ViolationForm};

/// Replaces each stall during which the node gave such a response by a doubt.
pub(crate) fn discount_stalls(evidence: &Evidence, findings: &mut [Finding]) {
    let is_explained = |violation: &mut Violation| {
        violation.stall.is_some_and(|stall| was_answered(&evidence.history, stall))
    };
    for finding in findings {
        let is_of_service =
            matches!(finding.violation_form, ViolationForm::Outage | ViolationForm::NoRecovery);
        if !is_of_service || finding.violations.extract_if(.., is_explained).count() == 0 {
            continue;
        }
        finding.total = finding.violations.len();
        let text = "no request succeeded for a while, but the nodes gave responses that could not be judged";
        let doubt = Doubt::new(UnknownReason::UnreadableResponse, text);
        finding.doubts.push(doubt.excused_by(Exception::AmbiguousEvidence));
        finding.summarize();
    }
}

/// A read that cannot be judged does not explain why the updates of a node have failed in other ways.
fn was_answered(history: &History, stall: Stall) -> bool {
    let is_within = |operation: &&Operation| {
        stall.node.is_none_or(|node| operation.first_node == Some(node))
            && operation.completed_at.is_some_and(|at| (stall.from..=stall.until).contains(&at))
    };
    let is_unreadable =
        |operation: &Operation| operation.reason().is_some_and(|reason| reason.invalid_response);
    let (reads, updates): (Vec<_>, Vec<_>) =
        history.operations().iter().filter(is_within).partition(|operation| operation.op.is_read_only());

    let have_updates_failed = !updates.is_empty() && updates.iter().all(|update| update.reply().is_none());
    if have_updates_failed {
        // A compare-and-set may begin with a read, so its response does not count here.
        return updates.into_iter().any(|update| is_unreadable(update) && update.is_uncertain());
    }
    reads.into_iter().chain(updates).any(is_unreadable)
}
