//! Leader append-only: a leader never overwrites or deletes entries in its log; it only appends new entries
//! (Figure 3).
//!
//! A leadership interval lasts from the event that records the role `leader` to the next event that records
//! another role, another term or a boot. During a leadership interval, no log entry may be truncated,
//! overwritten or replaced by a snapshot. A leader that learns of a newer term records its new role before it
//! changes its log. So in a correct trace, the log is never truncated during a leadership interval.

use evidence::history::Time;
use evidence::history::trace::{Place, Role, Term, TraceEvent};
use evidence::overload;
use evidence::text::count;
use evidence::{Evidence, Exception, Observable, Quirk};

use super::log_view::{AppendPosition, LogView};
use super::{NO_TRUNCATION, Violations};
use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, ViolationKind};

/// The time by which the harness may read a line of one log later than a line of another log.
const READ_SLACK: Time = 2_000_000_000;

pub(crate) const CHECKER: Checker = Checker {
    name: "leader-append-only",
    about: "a leader never overwrites or deletes entries in its log (Raft, Figure 3)",
    promise: Some("leaders only append"),
    needs: &[Observable::Leader, Observable::Role, Observable::Truncation],
    needs_times: true,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut violations = Violations::new(evidence);
    let mut intervals = 0;
    let mut appended = 0;
    for trace in &evidence.traces {
        let mut leads = None;
        let mut log = LogView::default();
        for (place, event) in trace.events() {
            if let TraceEvent::Role { role: Role::Leader, term } = *event {
                leads = Some((term, place));
                intervals += 1;
            } else if event.entered_term().is_some() {
                leads = None;
            } else if let Some((term, began)) = leads {
                if let Some(change) = change(&log, event) {
                    if evidence.expectations.declares(Quirk::LateStepDown)
                        && has_successor(evidence, place, term)
                    {
                        violations.excuse(Exception::Quirk, 1);
                        continue;
                    }
                    let what = format!("{change} while it was leader of term {term}");
                    let proof = [(began, format!("became leader of term {term}"))];
                    violations.add(ViolationKind::ALeaderChangedItsLog, place, &what, &proof);
                }
                if let TraceEvent::Append { entries, .. } = event {
                    appended += entries.len();
                }
            }
            log.follow(event);
        }
    }

    if intervals == 0 && evidence.is_traced() {
        return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no node became leader");
    }

    let within = count(intervals, "leadership interval");
    let finding = violations.finding(
        Opportunities::new(intervals, "no node became leader"),
        format!("{within}, in which no entry was removed or overwritten"),
    );

    // At a low log level, a library may not show any truncation.
    let can_fail = evidence.is_traced()
        || evidence.events().any(|(_, event)| matches!(event, TraceEvent::Truncate { .. }));
    finding
        .with_checked("leadership intervals", intervals)
        .with_checked("entries", appended)
        .skipped_if(!can_fail, NO_TRUNCATION)
}

/// Describes how the event changes entries that the log already contains.
fn change(log: &LogView, event: &TraceEvent) -> Option<String> {
    match *event {
        TraceEvent::Append { first_index: from, .. } => {
            matches!(log.append_position(from), AppendPosition::Apart { last } if from <= last)
                .then(|| format!("overwrote the entries of its log from index {from}"))
        }
        TraceEvent::Truncate { from_index } => {
            Some(format!("deleted the entries of its log from index {from_index}"))
        }
        TraceEvent::Restore { index, .. } => {
            Some(format!("replaced its log with a snapshot up to index {index}"))
        }
        _ => None,
    }
}

/// Some libraries log the step-down of a leader after the truncation that it causes. But only a newer leader
/// can cause one.
fn has_successor(evidence: &Evidence, truncation: Place<'_>, term: Term) -> bool {
    let latest = overload::after(&evidence.history, evidence.time(truncation), READ_SLACK);
    evidence.events().any(|(other, event)| {
        other.node() != truncation.node()
            && evidence.time(other) <= latest
            && matches!(*event, TraceEvent::Role { role: Role::Leader, term: newer } if newer >= term)
    })
}
