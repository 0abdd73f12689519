//! Keeps a member that the system has refused to add again from counting as a violation of liveness.
//!
//! The checkers assume that a removed node is a member again after its heal. But the request may be wrong, or
//! the system may never accept an ID twice. The node then serves no client, and the cluster tolerates one
//! fault less. The other nodes must still recover when all faults have ended.

use evidence::history::{Event, FaultAction, Observation, Receipt, Source, Time};
use evidence::text::log_lines::printable;
use evidence::timeline::Window;
use evidence::{Evidence, Exception};

use crate::finding::{Doubt, Finding, UnknownReason, Violation, ViolationForm};

/// Replaces the violations that follow from a refusal by a doubt that quotes it.
pub(crate) fn discount(evidence: &Evidence, findings: &mut [Finding]) {
    let mut heals = Vec::new();
    for (_, event) in evidence.history.incidents() {
        if let Event::Fault { action: FaultAction::Heal, began, receipt, .. } = event {
            heals.push((*began, receipt));
        }
    }

    for (position, &(began, receipt)) in heals.iter().enumerate() {
        for refusal in receipt.evidence.iter().filter(|seen| seen.source == Source::RefusedReturn) {
            let adds_it = |receipt: &Receipt| {
                receipt.nodes_of(Source::MemberList).any(|node| Some(node) == refusal.node)
            };
            let next = heals[position + 1..].iter().find(|(_, receipt)| adds_it(receipt));
            let absence = Window { from: began, until: next.map_or(Time::MAX, |&(began, _)| began) };
            for finding in findings.iter_mut().filter(|finding| finding.violation_form.depends_on_heals()) {
                discount_in(finding, refusal, absence);
            }
        }
    }
}

fn discount_in(finding: &mut Finding, refusal: &Observation, absence: Window) {
    let form = finding.violation_form;
    let follows = |violation: &mut Violation| {
        let Some(stall) = violation.stall else { return false };
        let is_affected = stall.node.map_or(form == ViolationForm::Outage, |node| Some(node) == refusal.node);
        if form == ViolationForm::NoRecovery {
            return is_affected && absence.until == Time::MAX;
        }
        // What began before the heal, such as a learner that stays behind, may be why it was refused.
        is_affected && (absence.from..absence.until).contains(&stall.from)
    };
    if finding.violations.extract_if(.., follows).count() == 0 {
        return;
    }

    let text = format!(
        "not judged, because the system has refused `actions.add` or `actions.promote`: {}",
        printable(&refusal.seen, 400)
    );
    finding.total = finding.violations.len();
    finding.doubts.push(Doubt::new(UnknownReason::UnprovenHeal, text).excused_by(Exception::FailedHeal));
    finding.summarize();
}
