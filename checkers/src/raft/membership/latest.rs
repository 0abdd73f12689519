//! A node uses the latest configuration in its log or snapshot, committed or not (Raft thesis, §4.1).
//!
//! A boot, an append, a truncation and the installation of a snapshot each consist of several events, between
//! which the log and the configuration may disagree. So they are compared at the next event that begins
//! another action.

use evidence::history::trace::{LogIndex, Place, Trace, TraceEvent};

use crate::finding::ViolationKind;
use crate::raft::Violations;
use crate::raft::leader_logs::{EntryId, KnownMembers, LeaderLogs};

pub(super) fn judge(leader_logs: &LeaderLogs<'_>, trace: &Trace, violations: &mut Violations<'_>) {
    let mut in_use: Option<KnownMembers<'_>> = None;
    // The last entry of the log or of the snapshot, if it is known.
    let mut end: Option<EntryId> = None;
    let mut committed = (0, 0);
    // The latest change of the log that has not been checked yet.
    let mut change: Option<(&str, Place<'_>)> = None;

    for (place, event) in trace.events() {
        if begins_action(event)
            && let (Some((did, changed)), Some(used), Some(end)) = (change.take(), in_use, end)
            && let Some(latest) = leader_logs.contradiction(end, &used)
        {
            let what = format!("{did} and then used {used} instead of {latest}");
            let source = latest.source();
            let right = format!("used {source}, which applies at the end of this log, {}@{}", end.0, end.1);
            let proof = [(latest.place, right), (used.place, format!("began to use {used}"))];
            violations.add(ViolationKind::LatestConfigurationNotInUse, changed, &what, &proof);
            // Report each wrong configuration only once.
            in_use = None;
        }

        match *event {
            TraceEvent::Boot { last_index, last_term, .. } => {
                in_use = None;
                end = Some((last_index, last_term));
                change = Some(("restarted", place));
            }
            TraceEvent::Append { first_index, ref entries, .. } => {
                end = entries.last().map(|&(term, _)| (first_index + entries.len() as LogIndex - 1, term));
                change = Some(("appended entries", place));
            }
            TraceEvent::Truncate { from_index } => {
                let last = from_index.saturating_sub(1);
                end = end.and_then(|end| Some((last, leader_logs.term(end, last)?)));
                // The use of a truncated configuration is a separate violation.
                in_use = in_use.filter(|used| used.index < from_index);
                change = Some(("truncated its log", place));
            }
            TraceEvent::Commit { index, entry_term, .. } => committed = (index, entry_term),
            // The restore of a boot comes before the first configuration, and does not change the log.
            TraceEvent::Restore { index, .. } if in_use.is_some() => {
                end = match end {
                    Some(end) if committed.0 == index => installed(leader_logs, end, committed),
                    _ => None,
                };
                change = Some(("installed a snapshot", place));
            }
            TraceEvent::Members { index, ref voters, ref learners } => {
                in_use = Some(KnownMembers { index, voters, learners, place });
            }
            _ => {}
        }
    }
}

fn begins_action(event: &TraceEvent) -> bool {
    matches!(
        event,
        TraceEvent::Term { .. }
            | TraceEvent::Role { .. }
            | TraceEvent::Vote { .. }
            | TraceEvent::Append { .. }
            | TraceEvent::Durable { .. }
            | TraceEvent::Apply { .. }
    )
}

/// Returns the end of a log after the installation of a snapshot. A log that contains the last entry of the
/// snapshot keeps its later entries (Raft paper, §7).
fn installed(leader_logs: &LeaderLogs<'_>, end: EntryId, snapshot: EntryId) -> Option<EntryId> {
    let keeps = end.0 > snapshot.0 && leader_logs.term(end, snapshot.0)? == snapshot.1;
    Some(if keeps { end } else { snapshot })
}
