//! A node removes entries only if they conflict with the log of its leader (Raft paper, §5.3).
//!
//! A node must keep the entries that it has recorded as committed since its last boot. The commits of other
//! nodes do not count: a replaced leader may still overwrite a copy that was not part of the majority.

use std::cell::OnceCell;

use evidence::history::trace::{LogIndex, Place, Term, TraceEvent};

use crate::finding::ViolationKind;
use crate::raft::Violations;
use crate::raft::leader_logs::LeaderLogs;
use crate::raft::log_view::LogView;

/// The state of one node.
pub(super) struct Removals<'a, 'l> {
    /// Built at the first truncation, because many runs have none.
    leader_logs: &'l OnceCell<LeaderLogs<'a>>,
    term: Term,
    commit: Option<(LogIndex, Place<'a>)>,
}

impl<'a, 'l> Removals<'a, 'l> {
    pub(super) fn new(leader_logs: &'l OnceCell<LeaderLogs<'a>>) -> Self {
        Self { leader_logs, term: 0, commit: None }
    }

    /// Checks an event. `log` is the log before the event.
    pub(super) fn event(
        &mut self,
        log: &LogView,
        place: Place<'a>,
        event: &TraceEvent,
        violations: &mut Violations<'a>,
    ) {
        match *event {
            TraceEvent::Boot { term, .. } => (self.term, self.commit) = (term, None),
            TraceEvent::Term { term } | TraceEvent::Role { term, .. } => self.term = term,
            TraceEvent::Commit { index, .. } => self.commit = Some((index, place)),
            TraceEvent::Truncate { from_index } => self.truncated(log, place, from_index, violations),
            _ => {}
        }
    }

    fn truncated(&self, log: &LogView, place: Place<'a>, from: LogIndex, violations: &mut Violations<'a>) {
        let term = self.term;
        let Some(index) = first_lost(place, from) else { return };
        if let Some((commit, shown)) = self.commit.filter(|(commit, _)| index <= *commit) {
            let what = format!("removed the committed entry {index} from its log");
            let proof = [(shown, format!("had set its commit index to {commit}"))];
            violations.add(ViolationKind::CommittedEntryRemoved, place, &what, &proof);
            return;
        }
        let leader_logs = self.leader_logs.get_or_init(|| LeaderLogs::from_evidence(violations.evidence));
        if let (Some(held), Some((elected, end))) = (log.term(index), leader_logs.leader(term))
            && leader_logs.term(end, index) == Some(held)
        {
            let leader = elected.node();
            let what = format!(
                "removed entry {index} of term {held}, although its leader {leader} has the same entry"
            );
            let proof = [(elected, format!("became leader of term {term}"))];
            violations.add(ViolationKind::EntryRemovedWithoutAConflict, place, &what, &proof);
        }
    }
}

/// Returns the first index that a truncation removes and no snapshot replaces. Returns `None` if the process
/// ended before the trace shows whether the truncation belongs to the installation of a snapshot.
fn first_lost(truncation: Place<'_>, from: LogIndex) -> Option<LogIndex> {
    for event in truncation.following().take_while(|event| !event.ends_process()) {
        match event {
            TraceEvent::Restore { index, .. } => return Some(from.max(index + 1)),
            TraceEvent::Members { .. }
            | TraceEvent::Commit { .. }
            | TraceEvent::Snapshot { .. }
            | TraceEvent::MembersCommitted { .. } => {}
            _ => return Some(from),
        }
    }
    None
}
