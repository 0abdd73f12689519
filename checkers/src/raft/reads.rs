//! Reads: the rules for reads that do not go through the log (Raft paper, §8; Raft thesis, §6.4).
//!
//! - A new leader does not know which entries are committed. So it first appends a no-op, and serves reads
//!   only after it has committed an entry of its term.
//! - The target of a leadership transfer campaigns without a timeout. So TimeoutNow ends the lease for the
//!   whole term.
//! - After a restart, a node serves no read from a state that is older than the state that it had before.
//!
//! A violation rarely causes a stale read that a client observes, but the trace of the node always shows it.

use evidence::history::trace::{LogIndex, Place, Role, Term, TraceEvent, TransferProgress};
use evidence::text::count;
use evidence::{Evidence, Observable};

use super::Violations;
use crate::finding::{Budget, Checker, Finding, Opportunities, ViolationKind};

pub(crate) const CHECKER: Checker = Checker {
    name: "reads",
    about: "reads wait for the no-op of a new leader and for the state before a restart; a transfer ends the lease (Raft thesis, 6.4)",
    promise: Some("reads wait for the commit index"),
    needs: &[Observable::Entry],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut violations = Violations::new(evidence);
    // A system that sends its reads through the log needs no no-op.
    if !evidence.events().any(|(_, event)| matches!(event, TraceEvent::Read { .. })) {
        return Finding::skipped("no node recorded a read");
    }

    let mut reads = 0;
    for trace in &evidence.traces {
        let mut node = ReadServer::default();
        for (place, event) in trace.events() {
            node.check_no_op(&mut violations, place, event);
            node.follow(place, event);
            if let TraceEvent::Read { term, index, lease_age_ms } = *event {
                reads += 1;
                node.check_read(&mut violations, place, index);
                if lease_age_ms.is_some() {
                    node.check_lease(&mut violations, place, term);
                }
            }
        }
    }

    let valid = format!("{}, none served too early or under an ended lease", count(reads, "read"));
    violations
        .finding(Opportunities::new(reads, "no node recorded a read"), valid)
        .with_checked("reads", reads)
}

/// The state of one node.
#[derive(Default)]
struct ReadServer<'a> {
    term: Term,
    /// The election of the node, while it leads and has not committed an entry of its term.
    unready: Option<Place<'a>>,
    no_op: Option<NoOp<'a>>,
    /// The last TimeoutNow that the node sent.
    timeout_now: Option<(Term, Place<'a>)>,
    /// The highest index that the node has applied.
    applied: Option<HighestApplied<'a>>,
    /// The value of `applied` at the last boot, and this boot.
    before_boot: Option<(HighestApplied<'a>, Place<'a>)>,
}

/// The first entry of a new leader.
#[derive(Clone, Copy)]
struct NoOp<'a> {
    term: Term,
    elected: Place<'a>,
    /// `None` until the entry is appended.
    index: Option<LogIndex>,
}

#[derive(Clone, Copy)]
struct HighestApplied<'a> {
    index: LogIndex,
    /// The term of the node when it applied the entry.
    term: Term,
    place: Place<'a>,
}

impl<'a> ReadServer<'a> {
    fn follow(&mut self, place: Place<'a>, event: &TraceEvent) {
        match *event {
            TraceEvent::Boot { term, .. } => {
                // Every leader of the same or a later term reads at a high enough index, whatever its clock
                // shows. But a node that has lost its term, by a crash or a wipe, may follow an older leader
                // whose clock has extended its lease.
                let applied = self.applied.filter(|applied| applied.term <= term);
                *self = ReadServer {
                    term,
                    applied,
                    before_boot: applied.zip(Some(place)),
                    ..ReadServer::default()
                };
            }
            TraceEvent::Term { term } => (self.term, self.unready) = (term, None),
            TraceEvent::Role { role, term } => {
                self.term = term;
                self.unready = (role == Role::Leader).then_some(place);
                self.no_op = self.unready.map(|elected| NoOp { term, elected, index: None });
            }
            TraceEvent::Commit { entry_term, .. } if entry_term == self.term => self.unready = None,
            TraceEvent::Apply { index, .. } | TraceEvent::Restore { index, .. }
                if self.applied.is_none_or(|applied| applied.index < index) =>
            {
                self.applied = Some(HighestApplied { index, term: self.term, place });
            }
            TraceEvent::Transfer { term, progress: TransferProgress::Sent, .. } => {
                self.timeout_now = Some((term, place));
            }
            _ => {}
        }
    }

    /// Checks that the first action of a leader is to append an entry that no client requested. The time
    /// until the append proves nothing, because a busy machine can delay any step.
    fn check_no_op(&mut self, violations: &mut Violations<'_>, place: Place<'a>, event: &TraceEvent) {
        let Some(NoOp { term, elected, index: appended }) = self.no_op else { return };
        let instead = match (appended, event) {
            (Some(first), &TraceEvent::Apply { index, entry_term, request: Some(_), .. })
                if (index, entry_term) == (first, term) =>
            {
                "applied the first entry of this term, which is a client request"
            }
            (Some(_), _) | (None, TraceEvent::Boot { .. }) => return,
            (None, _) if !event.changes_state() => return,
            (None, TraceEvent::Append { first_index, entries, .. })
                if entries.first().is_some_and(|(entry_term, _)| *entry_term == term) =>
            {
                self.no_op = Some(NoOp { term, elected, index: Some(*first_index) });
                return;
            }
            (None, _) => "continued without an entry of this term",
        };

        self.no_op = None;
        let what = format!("became leader of term {term}, but did not append a no-op");
        violations.add(
            ViolationKind::NewLeaderAppendedNoNoOp,
            elected,
            &what,
            &[(place, instead.to_owned())],
        );
    }

    fn check_read(&self, violations: &mut Violations<'_>, place: Place<'a>, index: LogIndex) {
        if let Some(elected) = self.unready {
            let term = self.term;
            let what = format!(
                "served a read at index {index}, but had not committed an entry of its term {term} yet"
            );
            let proof = [(elected, format!("became leader of term {term}"))];
            violations.add(ViolationKind::ReadBeforeAnEntryOfTheTermWasCommitted, place, &what, &proof);
        } else if let Some((applied, boot)) = self.before_boot.filter(|(applied, _)| index < applied.index) {
            let before = format!("applied index {}", applied.index);
            let what = format!("served a read at index {index}, but had {before} before its restart");
            let proof = [(applied.place, before), (boot, "restarted".to_owned())];
            violations.add(ViolationKind::ReadOfAnOlderStateAfterARestart, place, &what, &proof);
        }
    }

    fn check_lease(&self, violations: &mut Violations<'_>, place: Place<'a>, term: Term) {
        let Some((_, sent)) = self.timeout_now.filter(|(sent_in, _)| *sent_in == term) else { return };
        let what = format!("served a read under its lease of term {term} after it had sent TimeoutNow");
        let proof = [(sent, "sent TimeoutNow, so another node can be elected at any time".to_owned())];
        violations.add(ViolationKind::LeaseReadAfterALeadershipTransfer, place, &what, &proof);
    }
}
