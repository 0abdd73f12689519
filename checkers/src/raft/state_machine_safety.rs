//! State machine safety: if a node has applied an entry at an index, no other node will ever apply a
//! different entry at that index (Figure 3). All nodes apply the entries in order, and their state machines
//! are deterministic. So all nodes have the same state after the same index, even after a restart or the
//! installation of a snapshot. The checker `snapshot-matches-log` checks the content of snapshots.

use super::{Violations, entry_map};
use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, ViolationKind};
use evidence::history::trace::{Digest, LogIndex, Place, Term, TraceEvent};
use evidence::text::count;
use evidence::{Evidence, Observable};
use rustc_hash::FxHashMap;

pub(crate) const CHECKER: Checker = Checker {
    name: "state-machine-safety",
    about: "all nodes apply the same entries in the same order and reach the same states (Raft, Figure 3)",
    promise: Some("nodes apply the same entries"),
    needs: &[Observable::Entry],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut check = AppliedEntries {
        violations: Violations::new(evidence),
        entries: entry_map(),
        states: entry_map(),
        terms: entry_map(),
        progress: None,
    };
    for trace in &evidence.traces {
        check.progress = None;
        for (place, event) in trace.events() {
            check.event(place, event);
        }
    }
    let applied = check.entries.len();
    if applied == 0 && check.violations.found == 0 {
        return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no node applied an entry");
    }
    let nodes = evidence.traces.iter().filter(|trace| !trace.lines().is_empty()).count();
    let valid = format!("{} applied identically on {}", count(applied, "entry"), count(nodes, "node"));
    check
        .violations
        .finding(Opportunities::new(applied, "no node applied an entry"), valid)
        .with_checked("applied", applied)
}

struct AppliedEntries<'a> {
    violations: Violations<'a>,
    /// The first entry applied at each index.
    entries: FxHashMap<LogIndex, (Digest, Place<'a>)>,
    /// The first state recorded after each index.
    states: FxHashMap<LogIndex, (Digest, Place<'a>)>,
    /// The first term recorded for each committed or applied index.
    terms: FxHashMap<LogIndex, (Term, Place<'a>)>,
    /// The last index that the current node has applied since its last boot; `None` before its first boot.
    progress: Option<(LogIndex, Place<'a>)>,
}

impl<'a> AppliedEntries<'a> {
    fn event(&mut self, place: Place<'a>, event: &TraceEvent) {
        match *event {
            TraceEvent::Boot { snapshot_index, .. } => self.progress = Some((snapshot_index, place)),
            TraceEvent::Commit { index, entry_term, .. } | TraceEvent::Snapshot { index, entry_term, .. } => {
                self.term(place, index, entry_term);
            }
            TraceEvent::Apply { index, entry_term, digest, state, .. } => {
                if let Some((applied, before)) = self.progress
                    && index != applied + 1
                {
                    let what = format!("applied index {index} right after {applied}");
                    let proof = [(before, format!("had reached index {applied}"))];
                    self.violations.add(ViolationKind::AppliedOutOfOrder, place, &what, &proof);
                }
                self.progress = self.progress.and(Some((index, place)));
                // If two nodes applied different entries, the terms and the resulting states usually differ
                // too. One violation is enough for all these differences.
                if self.same_entry(place, index, digest) {
                    self.term(place, index, entry_term);
                    self.state(place, index, state);
                }
            }
            TraceEvent::Restore { index, .. } => self.progress = self.progress.and(Some((index, place))),
            _ => {}
        }
    }

    /// Checks that all nodes have applied the same entry at an index. Returns false if the entries differ.
    fn same_entry(&mut self, place: Place<'a>, index: LogIndex, digest: Digest) -> bool {
        let (known, first) = *self.entries.entry(index).or_insert((digest, place));
        if known != digest {
            let text = match (first.node(), place.node()) {
                (one, other) if one == other => {
                    format!("{one} applied two different entries at index {index}")
                }
                (one, other) => format!("{one} and {other} applied different entries at index {index}"),
            };
            let sides = [(first, format!("entry {known}")), (place, format!("entry {digest}"))];
            self.violations.add_difference(ViolationKind::DifferentEntriesAppliedAtTheSameIndex, text, sides);
        }
        known == digest
    }

    fn state(&mut self, place: Place<'a>, index: LogIndex, state: Digest) {
        let (known, first) = *self.states.entry(index).or_insert((state, place));
        if known != state {
            let text =
                format!("{} and {} have different states after index {index}", first.node(), place.node());
            let sides = [(first, format!("state {known}")), (place, format!("state {state}"))];
            self.violations.add_difference(ViolationKind::DifferentStatesAfterTheSameIndex, text, sides);
        }
    }

    /// Checks that all nodes record the same term for a committed entry.
    fn term(&mut self, place: Place<'a>, index: LogIndex, term: Term) {
        let (known, first) = *self.terms.entry(index).or_insert((term, place));
        if known != term {
            let text =
                format!("entries of term {known} and of term {term} were both committed at index {index}");
            let sides = [(first, format!("term {known}")), (place, format!("term {term}"))];
            self.violations.add_difference(
                ViolationKind::EntriesOfDifferentTermsCommittedAtTheSameIndex,
                text,
                sides,
            );
        }
    }
}
