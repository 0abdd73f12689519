//! Log matching: if two logs contain an entry with the same index and term, then the logs are identical in
//! all entries up through that index (Figure 3).
//!
//! Comparing whole logs at every event would take quadratic time. Instead, this checker verifies that each
//! pair of index and term identifies one entry *and the term of the previous entry*, on all nodes and over
//! all restarts. If two logs contain the same entry, the previous entries then have the same index and the
//! same term, so they are equal too. By induction, all earlier entries are equal.
//!
//! The terms in a log never decrease. `removals` checks which entries a node removes.

mod removals;

use std::cell::OnceCell;

use self::removals::Removals;
use super::log_view::{AppendPosition, LogView};
use super::{Violations, entry_map};
use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, ViolationKind};
use crate::raft::{NO_ENTRIES, NO_TRUNCATION};
use evidence::history::trace::{Digest, LogIndex, Place, Term, Trace, TraceEvent};
use evidence::text::count;
use evidence::{Evidence, Observable};
use rustc_hash::FxHashMap;

/// What the traces show about the entry with a given index and term.
#[derive(Clone, Copy)]
struct Known<'a> {
    digest: Digest,
    digest_place: Place<'a>,
    /// The term of the previous entry, and the event that shows this term. `None` until an append event shows
    /// the term.
    predecessor: Option<(Term, Place<'a>)>,
}

/// The checker for Raft's log matching property.
pub const CHECKER: Checker = Checker {
    name: "log-matching",
    about: "logs that agree on an entry's index and term agree on all entries up to it, and only conflicting entries are removed (Raft, Figure 3)",
    promise: Some("logs match"),
    needs: &[Observable::Leader, Observable::Truncation, Observable::Status],
    needs_times: true,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut check = KnownEntries { entries: entry_map(), violations: Violations::new(evidence) };
    let truncations = commits_stay(evidence, &mut check.violations);

    if !evidence.is_traced() {
        let valid = format!("{}, none of a committed entry", count(truncations, "truncation"));
        return check
            .violations
            .finding(Opportunities::new(truncations, NO_TRUNCATION), valid)
            .with_checked("truncations", truncations)
            .without("equal terms mean equal entries", NO_ENTRIES);
    }

    let leader_logs = OnceCell::new();
    for trace in &evidence.traces {
        let mut removals = Removals::new(&leader_logs);
        let mut log = LogView::default();
        for (place, event) in trace.events() {
            check.event(&log, place, event);
            removals.event(&log, place, event, &mut check.violations);
            log.follow(event);
        }
        check.recoveries(trace);
    }

    let entries = check.entries.len();
    if entries == 0 && check.violations.found == 0 {
        return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no node recorded an entry");
    }

    let valid = format!("{}, each identified by its index and term", count(entries, "entry"));
    check
        .violations
        .finding(Opportunities::new(entries, "no node recorded an entry"), valid)
        .with_checked("entries", entries)
}

struct KnownEntries<'a> {
    entries: FxHashMap<(LogIndex, Term), Known<'a>>,
    violations: Violations<'a>,
}

impl<'a> KnownEntries<'a> {
    fn event(&mut self, log: &LogView, place: Place<'a>, event: &TraceEvent) {
        match event {
            TraceEvent::Append { prev_term, first_index, entries, .. } => {
                self.attach(log, place, *first_index, *prev_term);
                let mut previous = *prev_term;
                for (index, &(term, digest)) in (*first_index..).zip(entries) {
                    self.entry(place, index, term, digest, Some(previous));
                    if term < previous {
                        let what = format!(
                            "appended entry {index} of term {term} after an entry of term {previous}"
                        );
                        self.violations.add(ViolationKind::TermsDecreaseInALog, place, &what, &[]);
                    }
                    previous = term;
                }
            }
            TraceEvent::Apply { index, entry_term, digest, .. } => {
                self.entry(place, *index, *entry_term, *digest, None);
            }
            _ => {}
        }
    }

    /// Checks that a node does not recover a snapshot together with the log that it replaced (Raft paper,
    /// Figure 13).
    fn recoveries(&mut self, trace: &'a Trace) {
        let mut committed = None;
        for (place, event) in trace.events() {
            if let TraceEvent::Commit { index, entry_term, .. } = *event {
                committed = Some((index, entry_term, place));
            } else if let TraceEvent::Boot { snapshot_index, last_index, last_term, .. } = *event
                && let Some((index, term, commit)) = committed.take()
                && index <= snapshot_index
                && snapshot_index < last_index
                && last_term < term
            {
                let what = format!(
                    "restarted with entry {last_index} of term {last_term} after a snapshot of a later term"
                );
                let proof =
                    [(commit, format!("committed entry {index} of term {term}, which is in the snapshot"))];
                self.violations.add(ViolationKind::ReplacedEntriesKeptAfterASnapshot, place, &what, &proof);
            }
        }
    }

    /// Checks that new entries follow the last entry of the log, and that the last entry has the term that
    /// the append event claims (Raft paper, §5.3).
    fn attach(&mut self, log: &LogView, place: Place<'a>, first_index: LogIndex, prev_term: Term) {
        let problem = match log.append_position(first_index) {
            AppendPosition::After(term) if term != prev_term => {
                format!(
                    "claims to follow an entry of term {prev_term}, but the previous entry has term {term}"
                )
            }
            AppendPosition::After(_) | AppendPosition::Unknown => return,
            AppendPosition::Apart { last } => format!("does not follow the last entry of its log, {last}"),
        };
        let what = format!("appended entry {first_index}, which {problem}");
        self.violations.add(ViolationKind::EntryAppendedAtTheWrongPlace, place, &what, &[]);
    }

    fn entry(
        &mut self,
        place: Place<'a>,
        index: LogIndex,
        term: Term,
        digest: Digest,
        previous: Option<Term>,
    ) {
        let fresh = Known { digest, digest_place: place, predecessor: previous.map(|term| (term, place)) };
        let known = self.entries.entry((index, term)).or_insert(fresh);

        if known.digest != digest {
            let first = known.digest_place;
            let one = first.node();
            let other = place.node();
            let text = format!("entry {index} of term {term} differs between {one} and {other}");
            let sides = [(first, known.digest.to_string()), (place, digest.to_string())];
            self.violations.add_difference(
                ViolationKind::DifferentEntriesWithTheSameIndexAndTerm,
                text,
                sides,
            );
        }

        // Logs that share an entry must also agree on the term of the preceding entry.
        match (known.predecessor, previous) {
            (Some((first_term, first)), Some(term_here)) if first_term != term_here => {
                let one = first.node();
                let other = place.node();
                let text = format!(
                    "entry {index} of term {term} is in the logs of {one} and {other}, which differ in the entry before it"
                );
                let side = |place, term| (place, format!("follows an entry of term {term}"));
                let sides = [side(first, first_term), side(place, term_here)];
                self.violations.add_difference(ViolationKind::LogsDifferBeforeACommonEntry, text, sides);
            }
            (None, Some(term_here)) => known.predecessor = Some((term_here, place)),
            (Some(_), Some(_)) | (_, None) => {}
        }
    }
}

/// A node never removes an entry that it has reported as committed. Returns the number of truncations after
/// such a report.
fn commits_stay(evidence: &Evidence, violations: &mut Violations<'_>) -> usize {
    let mut committed = None;
    let mut truncations = 0;
    for (place, event) in evidence.events() {
        match (event, committed) {
            (TraceEvent::Boot { .. }, _) => committed = None,
            (TraceEvent::Progress(progress), _) => {
                committed = progress.commit.or(progress.applied).map(|index| (index, place)).or(committed);
            }
            (&TraceEvent::Truncate { from_index }, Some((index, shown))) => {
                truncations += 1;
                if from_index <= index {
                    let what = format!("removed the committed entry {from_index} from its log");
                    violations.add(
                        ViolationKind::CommittedEntryRemoved,
                        place,
                        &what,
                        &[(shown, format!("had committed index {index}"))],
                    );
                }
            }
            _ => {}
        }
    }
    truncations
}
