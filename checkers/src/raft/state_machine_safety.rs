//! State machine safety: if a node has applied an entry at an index, no other node will ever apply a different entry at
//! that index (Figure 3). All nodes apply the entries in order, and their state machines are deterministic. So all
//! nodes have the same state after the same index, even after a restart or the installation of a snapshot. The checker
//! `snapshot-matches-log` checks the content of snapshots.

use super::{Anomalies, entry_map, label, when};
use crate::evidence::{Evidence, TraceCoverage};
use crate::finding::{AnomalyKind, Budget, Checker, Finding};
use crate::history::trace::{Digest, LogIndex, Place, Term, TraceEvent};
use crate::text::count;
use rustc_hash::FxHashMap;

pub(crate) const CHECKER: Checker = Checker {
    name: "state-machine-safety",
    about: "all nodes apply the same entries in the same order and reach the same states (Raft, Figure 3)",
    promise: Some("nodes apply the same entries"),
    needs: TraceCoverage::Everything,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut check = Check {
        evidence,
        anomalies: Anomalies::new(),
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
    if applied == 0 && check.anomalies.found == 0 {
        return Finding::unknown("not checked: no node applied an entry");
    }
    let nodes = evidence.traces.iter().filter(|trace| !trace.lines().is_empty()).count();
    let valid = format!("{} applied identically on {}", count(applied, "entry"), count(nodes, "node"));
    check.anomalies.finding(evidence, valid).with_checked("applied", applied)
}

struct Check<'a> {
    evidence: &'a Evidence,
    anomalies: Anomalies,
    /// The first entry applied at each index.
    entries: FxHashMap<LogIndex, (Digest, Place<'a>)>,
    /// The first state recorded after each index.
    states: FxHashMap<LogIndex, (Digest, Place<'a>)>,
    /// The first term recorded for each committed or applied index.
    terms: FxHashMap<LogIndex, (Term, Place<'a>)>,
    /// The progress of the node whose trace is being checked; `None` before its first boot.
    progress: Option<Progress<'a>>,
}

/// The last index that a node has applied since its last boot, and the event that shows this.
#[derive(Clone, Copy)]
struct Progress<'a> {
    applied: LogIndex,
    place: Place<'a>,
}

impl<'a> Check<'a> {
    fn event(&mut self, place: Place<'a>, event: &TraceEvent) {
        match *event {
            TraceEvent::Boot { snapshot_index, .. } => {
                self.progress = Some(Progress { applied: snapshot_index, place });
            }
            TraceEvent::Commit { index, entry_term, .. } | TraceEvent::Snapshot { index, entry_term, .. } => {
                self.term(place, index, entry_term);
            }
            TraceEvent::Apply { index, entry_term, digest, state, .. } => {
                self.apply_in_order(place, index);
                // If two nodes applied different entries, the terms and the resulting states usually differ too. One
                // anomaly is enough for all these differences.
                if self.same_entry(place, index, digest) {
                    self.term(place, index, entry_term);
                    self.state(place, index, state);
                }
            }
            TraceEvent::Restore { index, .. } => {
                if let Some(progress) = &mut self.progress {
                    *progress = Progress { applied: index, place };
                }
            }
            _ => {}
        }
    }

    /// Checks that all nodes have applied the same entry at an index. Returns false if the entries differ.
    fn same_entry(&mut self, place: Place<'a>, index: LogIndex, digest: Digest) -> bool {
        let (known, first) = *self.entries.entry(index).or_insert((digest, place));
        if known != digest {
            self.anomalies.add(AnomalyKind::DifferentEntriesAppliedAtTheSameIndex, &[first, place], || {
                vec![
                    format!(
                        "{} and {} applied different entries at index {index}",
                        first.node(),
                        place.node()
                    ),
                    format!("{}: entry {known}", label(self.evidence, first)),
                    format!("{}: entry {digest}", label(self.evidence, place)),
                ]
            });
        }
        known == digest
    }

    fn state(&mut self, place: Place<'a>, index: LogIndex, state: Digest) {
        let (known, first) = *self.states.entry(index).or_insert((state, place));
        if known != state {
            self.anomalies.add(AnomalyKind::DifferentStatesAfterTheSameIndex, &[first, place], || {
                vec![
                    format!(
                        "{} and {} have different states after index {index}",
                        first.node(),
                        place.node()
                    ),
                    format!("{}: state {known}", label(self.evidence, first)),
                    format!("{}: state {state}", label(self.evidence, place)),
                ]
            });
        }
    }

    /// Checks that all nodes record the same term for a committed entry.
    fn term(&mut self, place: Place<'a>, index: LogIndex, term: Term) {
        let (known, first) = *self.terms.entry(index).or_insert((term, place));
        if known != term {
            self.anomalies.add(
                AnomalyKind::EntriesOfDifferentTermsCommittedAtTheSameIndex,
                &[first, place],
                || {
                    vec![
                        format!(
                            "entries of term {known} and of term {term} were both committed at index {index}"
                        ),
                        format!("{}: term {known}", label(self.evidence, first)),
                        format!("{}: term {term}", label(self.evidence, place)),
                    ]
                },
            );
        }
    }

    fn apply_in_order(&mut self, place: Place<'a>, index: LogIndex) {
        let Some(progress) = &mut self.progress else { return };
        let Progress { applied, place: before, .. } = *progress;
        progress.applied = index;
        progress.place = place;
        if index != applied + 1 {
            self.anomalies.add(AnomalyKind::AppliedOutOfOrder, &[before, place], || {
                vec![
                    format!("{} applied index {index} right after {applied}", when(self.evidence, place)),
                    "each entry must be applied once, in the order of the log".to_owned(),
                ]
            });
        }
    }
}
