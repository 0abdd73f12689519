//! Finds causes outside the system under test that can explain a violation. Rule out these causes before you
//! report a bug.
//!
//! An external cause does not change the verdict. The violation only gets a note.

use evidence::Evidence;
use evidence::disturbance::{Disturbance, disturbances};
use evidence::history::{History, Op, Operation, Reply, is_update};
use evidence::text::log_lines::printable;
use evidence::text::{names, seconds};

use crate::finding::{Finding, Verdict, Violation, ViolationKind};

/// Adds a likely cause to each invalid finding if it depends on an update that a client of a described system
/// called failed, or on doubtful log patterns. Also notes if an earlier power loss with `mode=strict` removed
/// what ext4 keeps.
pub(crate) fn add(evidence: &Evidence, findings: &mut [Finding]) {
    if findings.iter().all(|finding| finding.verdict() != Verdict::Invalid) {
        return;
    }
    if !evidence.is_traced() {
        let invalid = findings.iter_mut().filter(|finding| finding.verdict() == Verdict::Invalid);
        for violation in invalid
            .filter(|finding| !finding.violation_form.depends_on_heals())
            .flat_map(|finding| &mut finding.violations)
        {
            violation.likely_cause =
                refusal(&evidence.history, violation).or_else(|| patterns(evidence, violation));
        }
    }
    let mut strict = disturbances(evidence);
    strict.retain(|fault| !fault.effect.lost_by_strict_mode.is_empty());
    for violation in findings.iter_mut().flat_map(|finding| &mut finding.violations) {
        let fault = strict.iter().rfind(|fault| Some(fault.began) <= violation.proven());
        violation.text.extend(fault.map(strict_mode_cause));
    }
}

/// Quotes the response to a failed update that the violation names, or that is the only source of a value
/// that it names. The description decides which responses are refusals, and it may be wrong.
fn refusal(history: &History, violation: &Violation) -> Option<String> {
    let is_named = |operation: &&Operation| {
        let mut own_events = std::iter::once(operation.invoke_event).chain(operation.complete_event);
        own_events.any(|own| {
            // The comparison of lines comes first, because it allocates nothing.
            violation
                .events
                .iter()
                .any(|event| event.line == history.line(own) && *event == history.locate(own))
        })
    };
    let named = history.operations().iter().filter(is_named).collect::<Vec<_>>();

    let seen = |operation: &Operation| match (&operation.op, operation.reply()?) {
        (_, &Reply::Read { value: seen } | &Reply::NotSwapped { seen }) => seen,
        (&Op::Cas { from, .. }, Reply::Swapped) => Some(from),
        _ => None,
    };
    let source = |reader: &Operation| {
        let value = seen(reader)?;
        let writes = |other: &&Operation| {
            other.op.key() == reader.op.key()
                && matches!(other.op, Op::Write { value: to, .. } | Op::Cas { to, .. } if to == value)
        };
        let mut writers = history.operations().iter().filter(writes);
        writers.next().filter(|first| first.failed() && writers.all(Operation::failed))
    };

    let failed = named.iter().copied().find(|operation| operation.failed() && is_update(operation));
    let failed = failed.or_else(|| named.iter().find_map(|reader| source(reader)))?;
    Some(format!(
        "Likely cause: {} counts as failed because of the response `{}`. If the system can execute a request despite this \
         response, let `expected_errors` at the top of the description match it.",
        history.phrase(failed),
        printable(&failed.reason()?.text, 300),
    ))
}

/// Blames the log patterns for two leaders of one term if no fault has preceded them. The lines may belong to
/// several Raft groups, which is then more likely than a real violation.
fn patterns(evidence: &Evidence, violation: &Violation) -> Option<String> {
    let is_of_elections =
        matches!(violation.kind, ViolationKind::TwoLeadersInOneTerm | ViolationKind::ElectedTwiceInOneTerm);
    if !is_of_elections || evidence.expectations.lacks_logs {
        return None;
    }

    let proven = violation.proven()?;
    let is_after_fault = disturbances(evidence).iter().any(|fault| fault.began <= proven);
    (!is_after_fault).then(|| {
        "Likely cause: the log patterns that detect leaders, because no fault was injected before this. \
         If the log contains several Raft groups, set `leader.group` (`harness list docs description.md`)."
            .to_owned()
    })
}

fn strict_mode_cause(fault: &Disturbance) -> String {
    let nodes = fault.effect.lost_by_strict_mode.iter().copied().collect::<Vec<_>>();
    format!(
        "note: {} with mode=strict at {} removed unsynced names or data on {}. ext4 keeps \
         them; repeat the run with mode=ext4",
        fault.fault,
        seconds(fault.began),
        names(&nodes),
    )
}
