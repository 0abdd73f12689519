//! Watch: no event is lost, duplicated or reordered.
//!
//! A reply to `watch` claims to contain every event from the requested revision up to its last event. A
//! client requests the revision after its last event, whether it continues a stream or has reconnected. So a
//! gap or a repetition between two replies shows in the second reply alone. This file compares the replies
//! with each other, and [`updates`] compares them with the writes and deletes of the clients.
//!
//! ```text
//! p1  watch from 4 → 4 5 6
//! p2  watch from 2 → compacted before 5        correct: the client knows that it has missed events
//! p2  watch from 5 → 6                         ← the event at revision 5 is lost
//! ```
//!
//! A watch may be late by any time, so an event counts as lost only when a later event has arrived.

use std::collections::BTreeMap;

use evidence::Evidence;
use evidence::history::{History, Op, OpKind, Operation, Reply, Revision, Time, WatchEvent};
use evidence::text::{count, seconds};

use crate::finding::{
    Budget, Checker, Finding, Opportunities, UnknownReason, Violation, ViolationKind, Workloads, listed,
};

mod updates;

const LOST: ViolationKind = ViolationKind::LostEvent;
const DUPLICATED: ViolationKind = ViolationKind::DuplicatedEvent;
const REORDERED: ViolationKind = ViolationKind::EventsOutOfOrder;

pub(crate) const CHECKER: Checker = Checker {
    name: "watch",
    about: "a watch delivers every update from its start revision once and in order, or reports a compaction",
    applies: |evidence| {
        evidence.history.operations().iter().any(|operation| operation.op.kind() == OpKind::Watch)
    },
    needs_plan: false,
    workloads: Workloads::Each,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    let watched = Watched::from_history(history);
    if watched.batches.is_empty() {
        return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no watch delivered an event");
    }
    let of_batch = |batch: &Batch<'_>| watched.disorder(batch).or_else(|| watched.difference(batch));
    let mut found = watched.batches.iter().filter_map(of_batch).collect::<Vec<_>>();
    let unchecked = updates::check(history, &watched, &mut found);
    found.sort_by_key(|violation| violation.proof(history).map(ended).max());

    let events = watched.batches.iter().map(|batch| batch.events.len()).sum();
    let mut valid = format!(
        "{} for {} arrived once and in order, across {}",
        count(events, "event"),
        count(watched.log.len(), "update"),
        count(watched.compactions.len(), "reported compaction"),
    );
    if unchecked > 0 {
        valid += &format!("; no watch covered {}", count(unchecked, "acknowledged write"));
    }
    let violations = listed(&found, |violation| violation.kind).map(|violation| violation.violation(history));
    Finding::new(Opportunities::new(events, "no watch delivered an event"), violations.collect(), valid)
        .of_total(found.len())
        .with_checked("events", events)
        .with_checked("updates", watched.log.len())
        .with_checked("compactions", watched.compactions.len())
}

/// A reply with at least one event.
struct Batch<'h> {
    watch: &'h Operation,
    from: Revision,
    /// The revision of the last event.
    until: Revision,
    events: &'h [WatchEvent],
}

/// What all watches of a history have delivered.
#[derive(Default)]
struct Watched<'h> {
    batches: Vec<Batch<'h>>,
    /// The event of each revision, with the watch that received it first.
    log: BTreeMap<Revision, (&'h WatchEvent, &'h Operation)>,
    /// The revision of each compaction, with the watch that reported it first.
    compactions: BTreeMap<Revision, &'h Operation>,
}

impl<'h> Watched<'h> {
    fn from_history(history: &'h History) -> Self {
        let mut operations = history.operations().iter().collect::<Vec<_>>();
        operations.sort_by_key(|operation| operation.complete_event);
        let mut watched = Self::default();
        for watch in operations {
            match (&watch.op, watch.reply()) {
                (&Op::Watch { from }, Some(Reply::Events { events })) => {
                    let batch = events.last().map(|last| Batch { watch, from, until: last.revision, events });
                    watched.batches.extend(batch);
                    for event in events {
                        watched.log.entry(event.revision).or_insert((event, watch));
                    }
                }
                (_, Some(&Reply::Compacted { revision })) => {
                    watched.compactions.entry(revision).or_insert(watch);
                }
                _ => (),
            }
        }
        watched
    }

    /// Checks that the revisions of a reply increase, beginning with the requested revision.
    fn disorder(&self, batch: &Batch<'_>) -> Option<WatchViolation> {
        let client = client(batch.watch);
        let from = batch.from;
        if let Some(old) = batch.events.iter().find(|event| event.revision < from) {
            let text = format!(
                "{client} expected revision {from} or later, but received revision {}, {old}",
                old.revision
            );
            let (_, first) = self.log[&old.revision];
            return Some(WatchViolation::new(
                ViolationKind::EventBeforeTheRequestedRevision,
                text,
                [first, batch.watch],
            ));
        }
        let at = batch.events.windows(2).position(|pair| pair[1].revision <= pair[0].revision)?;
        let before = batch.events[at].revision;
        let event = &batch.events[at + 1];
        let (kind, how) = match batch.events[..=at].contains(event) {
            true => (DUPLICATED, "twice".to_owned()),
            false => (REORDERED, format!("after revision {before}")),
        };
        let text = format!("{client} received revision {}, {event}, {how}", event.revision);
        Some(WatchViolation::new(kind, text, [batch.watch]))
    }

    /// Compares a reply, whose revisions must increase, with the events that other watches received.
    fn difference(&self, batch: &Batch<'_>) -> Option<WatchViolation> {
        let known = self.log.range(batch.from..=batch.until).map(|(_, known)| *known);
        let ((expected, witness), event) =
            known.zip(batch.events).find(|((known, _), event)| known != event)?;
        let other = client(witness);
        let client = client(batch.watch);
        let revision = expected.revision;
        if revision == event.revision {
            let text =
                format!("at revision {revision}, {client} received {event}, but {other} received {expected}");
            return Some(WatchViolation::new(
                ViolationKind::DifferentEventsAtOneRevision,
                text,
                [witness, batch.watch],
            ));
        }
        let compaction = self.compactions.get(&revision).copied();
        let text = format!(
            "{client} watched from revision {} and received revision {}, but not {expected} at revision {revision}{}",
            batch.from,
            event.revision,
            compaction.map_or("", |_| ", which is the revision of a compaction"),
        );
        Some(WatchViolation::new(LOST, text, [witness, batch.watch].into_iter().chain(compaction)))
    }
}

/// A violation, before it is put into words.
struct WatchViolation {
    kind: ViolationKind,
    headline: String,
    /// The indexes of the operations that prove the violation, in ascending order.
    operations: Vec<usize>,
}

impl WatchViolation {
    fn new<'h>(
        kind: ViolationKind,
        headline: String,
        proof: impl IntoIterator<Item = &'h Operation>,
    ) -> Self {
        let mut operations = proof.into_iter().map(|operation| operation.index).collect::<Vec<_>>();
        operations.sort_unstable();
        operations.dedup();
        Self { kind, headline, operations }
    }

    fn proof<'h>(&self, history: &'h History) -> impl Iterator<Item = &'h Operation> {
        self.operations.iter().map(|&index| &history.operations()[index])
    }

    fn violation(&self, history: &History) -> Violation {
        let rows = self.proof(history).map(|operation| {
            let key = operation.op.on_key();
            let what = history.result(operation);
            let (from, until) = (seconds(operation.invoked_at), seconds(ended(operation)));
            format!("  {from} – {until}  {}: {what}{key}", client(operation))
        });
        let events =
            self.proof(history).map(|operation| operation.complete_event.unwrap_or(operation.invoke_event));
        Violation::new(
            self.kind,
            std::iter::once(self.headline.clone()).chain(rows).collect(),
            events.map(|event| history.locate(event)).collect(),
        )
    }
}

/// Returns the time of the last event of an operation.
fn ended(operation: &Operation) -> Time {
    operation.completed_at.unwrap_or(operation.invoked_at)
}

/// Names the client of an operation: `p3 at n1`.
fn client(operation: &Operation) -> String {
    let node = operation.node.map(|node| format!(" at {node}")).unwrap_or_default();
    format!("p{}{node}", operation.process.0)
}
