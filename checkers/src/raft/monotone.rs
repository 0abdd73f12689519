//! Monotone: the term and the commit index of a node never decrease between restarts, and durable data is
//! never lost.
//!
//! After a restart, both the term and the commit index may be lower: a term that was not on disk is lost, and
//! the commit index is volatile (Raft paper, Figure 2). But after a restart, the node must still have all
//! data that it had recorded as durable: the last snapshot, and all durable log entries that it had not
//! truncated. If a fault wiped the disk, the loss of durable data is not a violation.
//!
//! With complete traces, the checker `durable-votes` checks whether terms are durable. A log does not show
//! when a node stores its term, and a node may log a term that it loses in a crash right afterwards. So a
//! logged term must survive a restart only if the node has acknowledged a write in it: Raft stores a term
//! before it answers in it (Figure 2).
//!
//! Two things contradict the rule without proving a violation, and make the verdict unknown: a fall from or
//! to a term in a [line without a role](super::logged_terms), which may quote another node's message, and the
//! loss of a term that the node held for long, but without a write.

use std::collections::BTreeSet;

use evidence::disturbance::{Disturbance, disturbances};
use evidence::history::trace::{LogIndex, Place, Progress, Term, Trace, TraceEvent};
use evidence::history::{FaultEffect, History, Time, is_write};
use evidence::overload::{self, counted_between};
use evidence::text::count;
use evidence::{Evidence, Observable};

use super::logged_terms::{self, quote};
use super::{Violations, is_wiped, time, when};
use crate::finding::{Budget, Checker, Doubt, Finding, Opportunities, ViolationKind};

/// The time that a node gets to store a logged term, because it may forward a write without the help of its
/// disk.
const STORED_WITHIN: Time = 200_000_000;
/// After this time without a fault, a node has answered its leader in a term, or voted in it, so it should
/// have stored it.
const HELD_MIN: Time = 1_000_000_000;

/// The checker for decreasing terms and commit indexes, and for lost durable data.
pub const CHECKER: Checker = Checker {
    name: "monotone",
    about: "terms and commit indexes never decrease, and durable logs and snapshots survive restarts (Raft, Figure 2)",
    promise: Some("terms never decrease"),
    needs: &[Observable::Leader],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if !evidence.shows(Observable::Term) {
        return Finding::skipped("the system's leaders have no terms");
    }
    if !evidence.shows(Observable::StepDown) {
        return Finding::skipped(super::POLLED);
    }

    let mut violations = Violations::new(evidence);
    let mut restarts = 0;
    let mut steps = 0;
    let mut changes = 0;
    let mut recovered = 0;
    let mut doubt = None;
    for trace in &evidence.traces {
        let mut node = NodeRecord::default();
        node.judge(trace, &mut violations);
        restarts += node.boots.saturating_sub(1);
        steps += node.steps;
        changes += node.changes;
        recovered += node.recovered;
        doubt = doubt.or(node.doubt);
    }

    let is_logged = !evidence.is_traced();
    let what = if is_logged { "terms" } else { "terms and commit indexes" };
    let valid = format!("{what} never decreased, with {}", count(restarts, "restart"));
    let finding = violations.finding(
        Opportunities::new(steps + restarts + changes + recovered, "no log shows a second term"),
        valid,
    );
    let mut finding = finding.with_checked("restarts", restarts).with_checked("steps", steps).doubting(doubt);

    if !is_logged {
        return finding;
    }
    if recovered == 0 && finding.doubts.is_empty() {
        finding = finding
            .without("terms survive restarts", "no log shows a stored term and the term after a restart");
    }
    if evidence.events().any(|(_, event)| matches!(event, TraceEvent::GroupRole { .. })) {
        finding =
            finding.without("terms of extra groups never decrease", "only the first Raft group is followed");
    }
    finding.skipped_if(changes + recovered == 0, "no log shows a second term")
}

/// The state of one node.
#[derive(Default)]
struct NodeRecord<'a> {
    boots: usize,
    /// The number of terms that the node entered, plus the number of changes of its commit index.
    steps: usize,
    /// The number of times that the term or the reported commit index changed while the node ran.
    changes: usize,
    /// The number of restarts after which the term was compared with a stored term.
    recovered: usize,
    /// The terms that the node has entered since its last boot, each with the first event in it.
    terms: Vec<(Term, Place<'a>)>,
    /// Those of them that are certainly its own. In a log, that takes a role.
    own_terms: BTreeSet<Term>,
    /// A logged term that the node had stored before its last boot. `None` once it was compared with a later
    /// term.
    stored: Option<(Term, Place<'a>)>,
    /// Like `stored`, for a term that it has probably stored, for example by holding it for [`HELD_MIN`].
    held: Option<(Term, Place<'a>)>,
    /// The first lower term that does not prove a violation.
    doubt: Option<Doubt>,
    /// The last commit index that the node has recorded since its last boot, and the event that recorded it.
    commit: Option<(LogIndex, Place<'a>)>,
    /// The index of the last log entry that must still exist after a restart, and the event that recorded the
    /// entry.
    durable: Option<(LogIndex, Place<'a>)>,
    /// The index of the snapshot that must still exist after a restart, and the event that recorded the
    /// snapshot.
    snapshot: Option<(LogIndex, Place<'a>)>,
}

impl<'a> NodeRecord<'a> {
    fn judge(&mut self, trace: &'a Trace, violations: &mut Violations<'_>) {
        for (place, event) in trace.events() {
            match *event {
                TraceEvent::Boot { term, snapshot_index, last_index, .. } => {
                    self.boot(place, violations, term, snapshot_index, last_index);
                }
                TraceEvent::Term { term } => {
                    self.steps += 1;
                    self.enter(place, violations, term, true);
                }
                TraceEvent::OlderTerm { term } => {
                    let before = self.terms.last().copied().or(self.stored).or(self.held);
                    self.doubt_if_lower(violations.evidence, place, term, before);
                }
                TraceEvent::Role { term, .. } | TraceEvent::Append { term, .. } => {
                    self.enter(place, violations, term, false);
                    self.own_terms.insert(term);
                }
                TraceEvent::Commit { term, index, .. } => {
                    self.enter(place, violations, term, false);
                    self.steps += 1;
                    self.commit(place, violations, index);
                }
                TraceEvent::Progress(Progress { commit: Some(index), .. }) => {
                    self.changes += usize::from(self.commit.is_some_and(|(last, _)| last != index));
                    self.commit(place, violations, index);
                }
                TraceEvent::Truncate { from_index } => {
                    // A crash can undo a truncation that was not on disk yet. So after a restart, only the
                    // entries before the truncated part must still exist.
                    let kept = from_index.saturating_sub(1);
                    self.durable = self.durable.map(|(index, shown)| (index.min(kept), shown));
                }
                TraceEvent::Durable { index, .. }
                    if self.durable.is_none_or(|(durable, _)| durable < index) =>
                {
                    self.durable = Some((index, place));
                }
                TraceEvent::Snapshot { index, .. }
                    if self.snapshot.is_none_or(|(snapshot, _)| snapshot < index) =>
                {
                    self.snapshot = Some((index, place));
                }
                TraceEvent::Reset => {
                    self.terms.clear();
                    self.own_terms.clear();
                    self.stored = None;
                    self.held = None;
                    self.commit = None;
                }
                _ => {}
            }
        }
    }

    /// Compares what a node has found on its disk with what it had stored.
    fn boot(
        &mut self,
        place: Place<'a>,
        violations: &mut Violations<'_>,
        term: Term,
        snapshot_index: LogIndex,
        last_index: LogIndex,
    ) {
        self.boots += 1;

        let evidence = violations.evidence;
        let probable = self.held_term(evidence, place).into_iter().chain(self.stored_term(evidence, place));
        self.held = probable.max_by_key(|&(term, _)| term).or(self.held);
        self.terms.retain(|(term, _)| self.own_terms.contains(term));
        self.stored = self.stored_term(evidence, place).or(self.stored);
        if is_wiped(violations.evidence, place) {
            self.held = None;
            self.durable = None;
            self.snapshot = None;
            self.stored = None;
        }

        self.terms.clear();
        self.own_terms.clear();
        self.enter(place, violations, term, false);
        self.commit = None;

        // If the traces do not contain truncations, a shorter log can be correct.
        let parts = [
            (ViolationKind::DurableEntriesLost, "log", self.durable, last_index),
            (ViolationKind::DurableSnapshotLost, "snapshot", self.snapshot, snapshot_index),
        ];
        for (kind, part, durable, found) in parts {
            if let Some((index, shown)) = durable.filter(|(index, _)| *index > found)
                && violations.evidence.is_traced()
            {
                let what = format!("restarted with a {part} up to {found} instead of {index}");
                violations.add(kind, place, &what, &[(shown, format!("had a durable {part} up to {index}"))]);
            }
        }

        // From now on, expect only the data that the restart found, so that each loss is reported only
        // once.
        self.durable = Some((last_index, place));
        self.snapshot = Some((snapshot_index, place));
    }

    /// Compares a term with the previous one. In a trace that is derived from a log, 0 stands for an unknown
    /// term, unless the event `is_exact`.
    fn enter(&mut self, place: Place<'a>, violations: &mut Violations<'_>, term: Term, is_exact: bool) {
        if term == 0 && !is_exact && !violations.evidence.is_traced() {
            return;
        }

        let last = self.terms.last().copied();
        if last.is_none_or(|(last, _)| last != term) {
            self.terms.push((term, place));
        }

        let held = self.held.take();
        if self.stored.is_none_or(|(stored, _)| stored <= term) {
            self.doubt_if_lower(violations.evidence, place, term, held);
        }

        let Some((from, entered)) = last.or(self.stored.take()) else { return };
        self.changes += usize::from(term != from);
        self.recovered += usize::from(last.is_none());
        if term < from && last.is_some() {
            // Forget the higher terms, so that each fall is reported once.
            let highest_own = self.own_terms.split_off(&(term + 1)).pop_last();
            let Some(from) = violations.evidence.is_traced().then_some(from).or(highest_own) else {
                return self.doubt_if_lower(violations.evidence, place, term, last);
            };
            let what = format!("returned from term {from} to {term}");
            violations.add(ViolationKind::TermDecreased, place, &what, &[]);
        } else if term < from {
            let what = format!("was in term {term} after a restart, but had been in term {from}");
            let proof = [(entered, format!("had entered term {from}, and acknowledged writes in it"))];
            violations.add(ViolationKind::TermLostAtARestart, place, &what, &proof);
        }
    }

    /// Quotes both lines if a term is lower than the one `before`. Either may be the misleading one.
    fn doubt_if_lower(
        &mut self,
        evidence: &Evidence,
        place: Place<'a>,
        term: Term,
        before: Option<(Term, Place<'a>)>,
    ) {
        let Some((from, entered)) = before.filter(|(from, _)| term < *from && self.doubt.is_none()) else {
            return;
        };
        let has_restarted = place
            .preceding()
            .take_while(|event| !matches!(event, TraceEvent::Term { term } if *term == from))
            .any(|event| matches!(event, TraceEvent::Boot { .. }));
        self.doubt = Some(logged_terms::doubt(format!(
            "{} logged term {term}{}{}, but term {from} at {}{}; the node has lost its term, unless \
             `leader.term` matches more than its own, current term",
            when(evidence, place),
            if has_restarted { " after a restart" } else { "" },
            quote(place),
            time(evidence, entered),
            quote(entered)
        )));
    }

    /// Returns the last logged term that the node had held long enough to store it before this boot, without
    /// a fault that may have kept it from doing so.
    fn held_term(&self, evidence: &Evidence, boot: Place<'a>) -> Option<(Term, Place<'a>)> {
        let history = &evidence.history;
        if evidence.is_traced() || !evidence.shows(Observable::DurableTerm) {
            return None;
        }
        let booted = evidence.time(boot);
        let mut faults = disturbances(evidence);
        faults.retain(|fault| fault.nodes.contains(&boot.node()) && may_delay_storing(&fault.effect));
        let mut local_faults = faults.clone();
        local_faults.retain(|fault| {
            may_delay_storing(&FaultEffect { cut: Default::default(), ..fault.effect.clone() })
        });
        self.terms.iter().copied().rfind(|&(term, place)| {
            let entered = evidence.time(place);
            if longest_calm(history, &faults, entered, booted) > HELD_MIN {
                return true;
            }
            // A candidate stores its term before it asks for votes, whether or not its requests arrive.
            longest_calm(history, &local_faults, entered, booted) > STORED_WITHIN
                && is_first_in(evidence, term, entered)
        })
    }

    /// Returns the last logged term that the node must have stored before this boot.
    fn stored_term(&self, evidence: &Evidence, boot: Place<'a>) -> Option<(Term, Place<'a>)> {
        let history = &evidence.history;
        if evidence.is_traced() || !evidence.shows(Observable::DurableTerm) {
            return None;
        }
        let node = boot.node();
        let booted = evidence.time(boot);
        let faults = disturbances(evidence);
        let is_stored = |entered: Time| {
            let writes =
                history.operations().iter().filter(|write| write.node == Some(node) && is_write(write));
            let stored = overload::after(history, entered, STORED_WITHIN);
            let later = writes.filter(|write| write.invoked_at > stored);
            let Some(written) = later.filter_map(|write| write.completed_at).min() else { return false };
            let mut on_its_disk = faults.iter().filter(|fault| fault.effect.faulty_disk.contains(&node));
            written < booted && !on_its_disk.any(|fault| fault.touches(entered, written))
        };
        self.terms.iter().copied().rfind(|&(_, entered)| is_stored(evidence.time(entered)))
    }

    fn commit(&mut self, place: Place<'a>, violations: &mut Violations<'_>, index: LogIndex) {
        let before = self.commit.replace((index, place));
        let Some((committed, shown)) = before.filter(|(committed, _)| *committed > index) else { return };
        let what = format!("decreased its commit index from {committed} to {index}");
        let proof = [(shown, format!("had set it to {committed}"))];
        violations.add(ViolationKind::CommitIndexDecreased, place, &what, &proof);
    }
}

/// Whether no node was in this term before that time, so that the node which then entered it has begun it.
fn is_first_in(evidence: &Evidence, term: Term, entered: Time) -> bool {
    !evidence
        .events()
        .any(|(place, event)| event.entered_term() == Some(term) && evidence.time(place) < entered)
}

/// Whether a fault acts on a node or on its links to the others. One that only concerns its clients or its
/// old revisions does not.
fn may_delay_storing(effect: &FaultEffect) -> bool {
    let rest =
        FaultEffect { unreachable: Default::default(), compacting: Default::default(), ..effect.clone() };
    !rest.is_empty()
}

/// Returns the longest time between `from` and `until` without any of these faults, which are ordered by
/// their start. The time after a crash does not count, nor that after a disk fault, which may have dropped
/// the write for good.
fn longest_calm(history: &History, faults: &[Disturbance], mut from: Time, until: Time) -> Time {
    let mut longest = 0;
    for fault in faults {
        if !fault.touches(from, until) {
            continue;
        }
        longest = longest.max(counted_between(history, from, fault.began.max(from)));
        match fault.ended {
            Some(ended) if fault.effect.down.is_empty() && fault.effect.faulty_disk.is_empty() => {
                from = from.max(ended).min(until);
            }
            _ => return longest,
        }
    }
    longest.max(counted_between(history, from, until))
}
