//! Leader append-only: a leader never overwrites or deletes entries in its log; it only appends new entries
//! (Figure 3).
//!
//! A leadership interval lasts from the event that records the role `leader` to the next event that records another
//! role, another term or a boot. During a leadership interval, no log entry may be truncated, overwritten or replaced
//! by a snapshot. A leader that learns of a newer term records its new role before it changes its log. So in a correct
//! trace, the log is never truncated during a leadership interval.

use super::log_view::{Attachment, LogView};
use super::{Anomalies, when};
use crate::evidence::{Evidence, TraceCoverage};
use crate::finding::{AnomalyKind, Budget, Checker, Finding};
use crate::history::trace::{LogIndex, Place, Role, Term, Trace, TraceEvent};
use crate::text::count;

pub(crate) const CHECKER: Checker = Checker {
    name: "leader-append-only",
    about: "a leader never overwrites or deletes entries in its log (Raft, Figure 3)",
    promise: Some("leaders only append"),
    needs: TraceCoverage::Everything,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut anomalies = Anomalies::new();
    let (mut intervals, mut entries) = (0, 0);
    for trace in &evidence.traces {
        let mut watch =
            LeaderLog { evidence, leads: None, log: LogView::default(), intervals: 0, entries: 0 };
        watch.judge(trace, &mut anomalies);
        intervals += watch.intervals;
        entries += watch.entries;
    }
    if intervals == 0 {
        return Finding::unknown("not checked: no node became leader");
    }
    let valid = format!(
        "{} appended in {}, none removed or overwritten",
        count(entries, "entry"),
        count(intervals, "leadership interval")
    );
    anomalies
        .finding(evidence, valid)
        .with_checked("leadership intervals", intervals)
        .with_checked("entries", entries)
}

/// The state of one node.
struct LeaderLog<'a> {
    evidence: &'a Evidence,
    leads: Option<(Term, Place<'a>)>,
    log: LogView,
    intervals: usize,
    /// The number of entries that the node appended while it was leader.
    entries: usize,
}

impl<'a> LeaderLog<'a> {
    fn judge(&mut self, trace: &'a Trace, anomalies: &mut Anomalies) {
        for (place, event) in trace.events() {
            match *event {
                TraceEvent::Role { role: Role::Leader, term } => {
                    self.leads = Some((term, place));
                    self.intervals += 1;
                }
                TraceEvent::Boot { .. } | TraceEvent::Role { .. } | TraceEvent::Term { .. } => {
                    self.leads = None;
                }
                TraceEvent::Append { first_index, ref entries, .. } => {
                    if let Attachment::Apart { last } = self.log.attachment(first_index)
                        && first_index <= last
                    {
                        self.changed(place, anomalies, "overwrote", first_index);
                    }
                    if self.leads.is_some() {
                        self.entries += entries.len();
                    }
                }
                TraceEvent::Truncate { from_index } => {
                    self.changed(place, anomalies, "deleted", from_index);
                }
                TraceEvent::Restore { index, .. } => self.replaced(place, anomalies, index),
                _ => {}
            }
            self.log.follow(event);
        }
    }

    fn changed(&self, place: Place<'a>, anomalies: &mut Anomalies, did: &str, from: LogIndex) {
        self.report(place, anomalies, || format!("{did} the entries of its log from index {from}"));
    }

    fn replaced(&self, place: Place<'a>, anomalies: &mut Anomalies, index: LogIndex) {
        self.report(place, anomalies, || format!("replaced its log with a snapshot up to index {index}"));
    }

    fn report(&self, place: Place<'a>, anomalies: &mut Anomalies, what: impl FnOnce() -> String) {
        let Some((term, began)) = self.leads else { return };
        anomalies.add(AnomalyKind::ALeaderChangedItsLog, &[began, place], || {
            vec![
                format!("{} {} while it was leader of term {term}", when(self.evidence, place), what()),
                format!("{} became leader of term {term}", when(self.evidence, began)),
            ]
        });
    }
}
