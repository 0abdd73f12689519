//! Durable commit: an entry is committed only when a majority of the voters has the entry on disk (Raft
//! paper, Figure 2, rules for leaders). A leader may send an entry before its own copy is on disk, but it
//! must count only copies that are on disk (Raft thesis, §10.2.1).
//!
//! If a majority has a committed entry only in memory, a power failure can remove the entry after the client
//! received a successful reply. The traces show the violation even without a power failure: at the time of
//! the commit, less than a majority of the voters had recorded the event `durable` for the entry.
//!
//! Timestamps of different nodes are comparable, because all nodes run on one machine and read the same
//! clock, `CLOCK_MONOTONIC`. A node records `durable` before it acknowledges an entry, and the leader records
//! `commit` after it has received the acknowledgement. So in a correct run, a majority has recorded `durable`
//! no later than the time of the commit.
//!
//! If a node truncates an entry that was on its disk, the copy still counts as on disk, because the leader
//! may receive the acknowledgement later. A copy also counts as on disk if the traces do not show whether it
//! was on disk, for example on a node without a trace. Counting too many copies can hide a violation, but
//! never causes a false alarm.
//!
//! [`commits`] checks which entries a leader or a follower may commit, and [`acknowledgements`] which replies
//! count.

mod acknowledgements;
mod commits;

use std::collections::BTreeSet;

use self::commits::{Commit, Commits};
use super::log_view::LogView;
use super::{Violations, entry_map, label, silent_nodes, when};
use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, ViolationKind};
use evidence::history::NodeId;
use evidence::history::trace::{LogIndex, Place, Term, Trace, TraceEvent};
use evidence::text::count;
use evidence::{Evidence, Observable};
use rustc_hash::FxHashMap;

pub(crate) const CHECKER: Checker = Checker {
    name: "durable-commit",
    about: "a leader commits only an entry of its term that a majority has on disk, and followers commit only after a leader (Raft, Figure 2 and thesis 10.2.1)",
    promise: Some("commits are on a majority of disks"),
    needs: &[Observable::Entry],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let disks: Vec<StoredEntries<'_>> = evidence.traces.iter().map(StoredEntries::from_trace).collect();
    if disks.iter().all(|disk| disk.durable_events == 0) {
        return Finding::unknown(
            UnknownReason::MissingEvidence,
            "not checked: no node recorded what it has on disk",
        );
    }

    let all_commits = Commits::from_evidence(evidence);
    let commits = all_commits.earliest();
    if commits.is_empty() {
        return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no entry was committed");
    }

    let all_nodes = all_nodes(evidence);
    let all_silent = silent_nodes(evidence);
    let mut violations = Violations::new(evidence);
    all_commits.judge_leaders(&mut violations);
    acknowledgements::judge(evidence, &mut violations);
    if all_silent.is_empty() {
        all_commits.judge_followers(evidence, &mut violations);
    }

    for &&Commit { entry: (index, term), place, voters, .. } in &commits {
        // Only copies on the voters of the latest configuration count (Raft thesis, §4.1).
        let voters = voters.unwrap_or(&all_nodes);
        let nodes = voters.len();
        let quorum = voters.len() / 2 + 1;
        let silent = voters.iter().filter(|voter| all_silent.contains(voter)).count();

        // A voter that left no trace may have stored the entry, so such a voter counts as a copy.
        let disks = disks.iter().filter(|disk| voters.contains(&disk.node));
        let stored = disks.clone().filter_map(|disk| disk.stored(index, term));
        let in_time = stored.clone().filter(|stored| stored.at_ns() <= place.at_ns()).take(quorum).count();
        if in_time + silent >= quorum {
            continue;
        }

        let copies = format!("{in_time} of {nodes} copies on disk; a majority is {quorum}");
        let mut text =
            vec![format!("{} committed entry {index} of term {term} with {copies}", when(evidence, place))];
        text.extend(disks.map(|disk| disk.describe(evidence, index, term)));
        let at = evidence.time(place);
        let places: Vec<_> = [place].into_iter().chain(stored).collect();
        violations.add_text(ViolationKind::CommittedBeforeAMajorityHadItOnDisk, Some(at), &places, text);
    }

    let valid =
        format!("{}, each reported durable by a majority before the commit", count(commits.len(), "commit"));
    violations
        .finding(Opportunities::new(commits.len(), "no entry was committed"), valid)
        .with_checked("commits", commits.len())
}

/// Returns all nodes of the run, for traces that do not contain the voters.
fn all_nodes(evidence: &Evidence) -> Vec<NodeId> {
    let traced = evidence.member_traces().map(Trace::node);
    evidence.expectations.nodes.iter().copied().chain(traced).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The entries that reached the disk of one node, with the events that show this.
struct StoredEntries<'a> {
    node: NodeId,
    /// The number of `durable` events in the trace of the node.
    durable_events: usize,
    entries: FxHashMap<(LogIndex, Term), Place<'a>>,
    /// Ranges of indexes whose terms the trace does not contain.
    unknown: Vec<(LogIndex, LogIndex, Place<'a>)>,
    /// Snapshots, by increasing index. A snapshot contains all entries up to its index.
    snapshots: Vec<(LogIndex, Place<'a>)>,
}

impl<'a> StoredEntries<'a> {
    fn from_trace(trace: &'a Trace) -> Self {
        let mut disk = StoredEntries {
            node: trace.node(),
            durable_events: 0,
            entries: entry_map(),
            unknown: Vec::new(),
            snapshots: Vec::new(),
        };

        let mut log = LogView::default();
        // The entries up to this index have already been recorded in `disk`.
        let mut confirmed = 0;
        for (place, event) in trace.events() {
            log.follow(event);
            match *event {
                TraceEvent::Boot { snapshot_index, last_index, .. } => {
                    disk.snapshot(snapshot_index, place);
                    disk.store(&log, 0, last_index, place);
                    confirmed = last_index;
                }
                TraceEvent::Truncate { from_index } => {
                    confirmed = confirmed.min(from_index.saturating_sub(1));
                }
                TraceEvent::Append { first_index, .. } => confirmed = confirmed.min(first_index - 1),
                TraceEvent::Durable { index, entry_term } => {
                    disk.durable_events += 1;
                    disk.store(&log, confirmed, index, place);
                    disk.entries.entry((index, entry_term)).or_insert(place);
                    confirmed = confirmed.max(index);
                }
                TraceEvent::Snapshot { index, .. } => disk.snapshot(index, place),
                _ => {}
            }
        }

        disk
    }

    /// Records that the entries after `after` and up to `upto` are on disk.
    fn store(&mut self, log: &LogView, after: LogIndex, upto: LogIndex, place: Place<'a>) {
        let mut next = after + 1;
        for (index, term) in log.terms(after, upto + 1) {
            self.unknown(next, index - 1, place);
            self.entries.entry((index, term)).or_insert(place);
            next = index + 1;
        }
        self.unknown(next, upto, place);
    }

    fn unknown(&mut self, from: LogIndex, upto: LogIndex, place: Place<'a>) {
        if from <= upto {
            self.unknown.push((from, upto, place));
        }
    }

    fn snapshot(&mut self, index: LogIndex, place: Place<'a>) {
        if self.snapshots.last().map_or(0, |(newest, _)| *newest) < index {
            self.snapshots.push((index, place));
        }
    }

    /// Returns the earliest event after which the entry was, or may have been, on disk.
    fn stored(&self, index: LogIndex, term: Term) -> Option<Place<'a>> {
        let entry = self.entries.get(&(index, term)).copied();
        let covers = self.snapshots.partition_point(|(upto, _)| *upto < index);
        let snapshot = self.snapshots.get(covers).map(|(_, place)| *place);
        let unknown = self.unknown.iter().find(|(from, upto, _)| (*from..=*upto).contains(&index));
        let unknown = unknown.map(|(_, _, place)| *place);
        [entry, snapshot, unknown].into_iter().flatten().min_by_key(Place::at_ns)
    }

    fn describe(&self, evidence: &Evidence, index: LogIndex, term: Term) -> String {
        match self.stored(index, term) {
            Some(place) => format!("{}: the entry is on disk", label(evidence, place)),
            None => format!("{} never had the entry on disk", self.node),
        }
    }
}
