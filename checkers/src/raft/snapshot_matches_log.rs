//! Snapshot matches log: a snapshot represents exactly the entries that it replaces (Raft paper, §7).
//!
//! A node takes a snapshot of its current state. The snapshot contains the index and the term of the last
//! entry that the node has applied. A node that restores the snapshot must have the same state as if it had
//! applied the entries. Equal states have equal encodings, so all snapshots up to the same index must be
//! equal on all nodes.
//!
//! A snapshot contains the membership of its own index, not a later configuration that may still be
//! truncated.

use std::cell::OnceCell;

use super::leader_logs::{KnownMembers, LeaderLogs};
use super::{Violations, entry_map};
use crate::finding::{Budget, Checker, Finding, Opportunities, ViolationKind};
use evidence::history::trace::{Digest, LogIndex, Members, Place, SnapshotOrigin, Term, TraceEvent};
use evidence::text::count;
use evidence::{Evidence, Observable};
use rustc_hash::FxHashMap;

pub(crate) const CHECKER: Checker = Checker {
    name: "snapshot-matches-log",
    about: "a snapshot has the last index, the last term, the membership and the state of the entries that it replaces (Raft, section 7)",
    promise: Some("snapshots match the log"),
    needs: &[Observable::Entry],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut check = SnapshotCheck {
        evidence,
        applied: applied(evidence),
        violations: Violations::new(evidence),
        encodings: entry_map(),
        leader_logs: OnceCell::new(),
        reached: None,
        snapshots: 0,
        restores: 0,
    };
    for trace in &evidence.traces {
        check.reached = None;
        for (place, event) in trace.events() {
            check.event(place, event);
        }
    }
    let snapshots = check.snapshots;
    let restores = check.restores;

    let valid = format!(
        "{} and {} match the applied entries",
        count(snapshots, "snapshot"),
        count(restores, "restore")
    );
    check
        .violations
        .finding(Opportunities::new(snapshots + restores, "no snapshot was taken"), valid)
        .with_checked("snapshots", snapshots)
        .with_checked("restores", restores)
}

/// The term and the state that were recorded when an entry was first applied at an index.
#[derive(Clone, Copy)]
struct FirstApplied<'a> {
    term: Term,
    state: Digest,
    place: Place<'a>,
}

/// Returns the earliest event in which a node applied an entry, for each index. The checker
/// `state-machine-safety` checks that all later events agree with the earliest event.
fn applied(evidence: &Evidence) -> FxHashMap<LogIndex, FirstApplied<'_>> {
    let mut applied: FxHashMap<LogIndex, FirstApplied<'_>> = entry_map();
    for (place, event) in evidence.events() {
        if let &TraceEvent::Apply { index, entry_term: term, state, .. } = event {
            let first = applied.entry(index).or_insert(FirstApplied { term, state, place });
            if place.at_ns() < first.place.at_ns() {
                *first = FirstApplied { term, state, place };
            }
        }
    }
    applied
}

struct SnapshotCheck<'a> {
    evidence: &'a Evidence,
    applied: FxHashMap<LogIndex, FirstApplied<'a>>,
    violations: Violations<'a>,
    /// The first snapshot that contains the entries up to each index.
    encodings: FxHashMap<LogIndex, (Digest, Place<'a>)>,
    /// The last index that the node whose trace is being checked has applied since its last boot.
    reached: Option<LogIndex>,
    leader_logs: OnceCell<LeaderLogs<'a>>,
    snapshots: usize,
    restores: usize,
}

impl<'a> SnapshotCheck<'a> {
    fn event(&mut self, place: Place<'a>, event: &TraceEvent) {
        match *event {
            TraceEvent::Boot { snapshot_index, .. } => self.reached = Some(snapshot_index),
            TraceEvent::Apply { index, .. } => self.reached = Some(index),
            TraceEvent::Restore { index, state } => {
                self.restores += 1;
                self.reached = Some(index);
                self.restored(place, index, state);
            }
            TraceEvent::Snapshot { index, entry_term, origin, data, ref members } => {
                self.snapshots += 1;
                if origin == SnapshotOrigin::Taken {
                    self.taken(place, index);
                }
                self.last_term(place, index, entry_term);
                self.encoding(place, index, data);
                if let Some(members) = members {
                    self.members(place, index, entry_term, members);
                }
            }
            _ => {}
        }
    }

    /// Checks that a snapshot contains only entries that the node has applied.
    fn taken(&mut self, place: Place<'a>, index: LogIndex) {
        let Some(reached) = self.reached.filter(|reached| *reached < index) else {
            return;
        };
        let what =
            format!("took a snapshot up to index {index}, but had applied entries only up to {reached}");
        self.violations.add(ViolationKind::SnapshotOfEntriesThatWereNotApplied, place, &what, &[]);
    }

    fn last_term(&mut self, place: Place<'a>, index: LogIndex, term: Term) {
        let Some(&applied) = self.applied.get(&index).filter(|applied| applied.term != term) else { return };
        let what =
            format!("stored a snapshot up to index {index} with term {term} instead of {}", applied.term);
        let proof = [(applied.place, format!("applied entry {index} of term {}", applied.term))];
        self.violations.add(ViolationKind::SnapshotWithAWrongLastTerm, place, &what, &proof);
    }

    fn members(&mut self, place: Place<'a>, index: LogIndex, term: Term, members: &Members) {
        let found = KnownMembers { index, voters: &members.voters, learners: &members.learners, place };
        let leader_logs = self.leader_logs.get_or_init(|| LeaderLogs::from_evidence(self.evidence));
        let Some(latest) = leader_logs.contradiction((index, term), &found) else { return };
        let what = format!("stored a snapshot up to index {index} with {found} instead of {latest}");
        let proof = [(latest.place, format!("used {}, which applies at index {index}", latest.source()))];
        self.violations.add(ViolationKind::SnapshotWithAWrongMembership, place, &what, &proof);
    }

    fn encoding(&mut self, place: Place<'a>, index: LogIndex, data: Digest) {
        let (known, first) = *self.encodings.entry(index).or_insert((data, place));
        if known == data {
            return;
        }
        let text =
            format!("{} and {} have different snapshots up to index {index}", first.node(), place.node());
        let sides = [(first, format!("data {known}")), (place, format!("data {data}"))];
        self.violations.add_difference(ViolationKind::DifferentSnapshotsUpToTheSameIndex, text, sides);
    }

    fn restored(&mut self, place: Place<'a>, index: LogIndex, state: Digest) {
        let Some(&applied) = self.applied.get(&index).filter(|applied| applied.state != state) else {
            return;
        };
        let what = format!("restored a snapshot up to index {index} with the wrong state {state}");
        let proof = [(applied.place, format!("had state {} after applying this index", applied.state))];
        self.violations.add(ViolationKind::SnapshotWithAWrongState, place, &what, &proof);
    }
}
