//! Leader append-only: a leader never overwrites or deletes entries in its log; it only appends new entries
//! (Figure 3).
//!
//! A leadership interval lasts from the event that records the role `leader` to the next event that records another
//! role, another term or a boot. During a leadership interval, no log entry may be truncated, overwritten or replaced
//! by a snapshot. A leader that learns of a newer term records its new role before it changes its log. So in a correct
//! trace, the log is never truncated during a leadership interval.

use evidence::history::trace::{Role, TraceEvent};
use evidence::text::count;
use evidence::{Evidence, TraceCoverage};

use super::Anomalies;
use super::log_view::{Attachment, LogView};
use crate::finding::{AnomalyKind, Budget, Checker, Finding, Opportunities, UnknownReason};

pub(crate) const CHECKER: Checker = Checker {
    name: "leader-append-only",
    about: "a leader never overwrites or deletes entries in its log (Raft, Figure 3)",
    promise: Some("leaders only append"),
    needs: TraceCoverage::Everything,
    logged: Some(super::logged::entries::APPEND_ONLY),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut anomalies = Anomalies::new(evidence);
    let (mut intervals, mut appended) = (0, 0);
    for trace in &evidence.traces {
        let (mut leads, mut log) = (None, LogView::default());
        for (place, event) in trace.events() {
            if let TraceEvent::Role { role: Role::Leader, term } = *event {
                (leads, intervals) = (Some((term, place)), intervals + 1);
            } else if event.entered_term().is_some() {
                leads = None;
            } else if let Some((term, began)) = leads {
                if let Some(change) = change(&log, event) {
                    let what = format!("{change} while it was leader of term {term}");
                    let proof = [(began, format!("became leader of term {term}"))];
                    anomalies.add(AnomalyKind::ALeaderChangedItsLog, place, &what, &proof);
                }
                if let TraceEvent::Append { entries, .. } = event {
                    appended += entries.len();
                }
            }
            log.follow(event);
        }
    }
    if intervals == 0 {
        return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no node became leader");
    }
    let (entries, within) = (count(appended, "entry"), count(intervals, "leadership interval"));
    let finding = anomalies.finding(
        Opportunities::new(intervals, "no node became leader"),
        format!("{entries} appended in {within}, none removed or overwritten"),
    );
    finding.with_checked("leadership intervals", intervals).with_checked("entries", appended)
}

/// Describes how the event changes entries that the log already contains.
fn change(log: &LogView, event: &TraceEvent) -> Option<String> {
    match *event {
        TraceEvent::Append { first_index: from, .. } => {
            matches!(log.attachment(from), Attachment::Apart { last } if from <= last)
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
