//! Compares the events of watches with the updates of clients. This finds the errors on which all watches
//! agree.
//!
//! The history does not contain the revision of an update. But each value is written once, so an event
//! identifies its write, and the real-time order limits the revisions of all other updates:
//!
//! ```text
//! write 1  |---|                     its event has revision 4
//! write 2         |---|              ← lost, if watches covered revisions 5 to 8 without an event for it
//! write 3                |---|       its event has revision 9
//! ```

use std::collections::BTreeMap;

use evidence::history::{History, Op, Operation, Revision, Time, Value};

use super::{DUPLICATED, LOST, REORDERED, WatchViolation, Watched, client, ended};
use crate::finding::ViolationKind;

/// A write with the revision of its event.
type Located<'h> = (Revision, &'h Operation);

/// Adds the violations to `violations`. Returns the number of acknowledged writes that have no event and may
/// be at a revision that no watch covered.
pub(super) fn check(history: &History, watched: &Watched<'_>, violations: &mut Vec<WatchViolation>) -> usize {
    let located = locate(history, watched, violations);
    let order = RevisionOrder::from_writes(located.values().copied().collect());
    let covered = covered(watched);
    let mut unchecked = 0;

    for update in history.operations() {
        let Some((key, value)) = change(update) else { continue };
        if let Some(&write) = value.and_then(|value| located.get(&(key, value))) {
            violations.extend(order.before(update).and_then(|earlier| reordered(watched, earlier, write)));
            continue;
        }
        if update.reply().is_none() {
            continue;
        }

        // A delete of a missing key has no event. But after a write of the key, this delete or another one
        // has an event.
        let before = if value.is_some() {
            order.before(update)
        } else {
            let writes = located.range((key, 0)..=(key, Value::MAX)).map(|(_, write)| *write);
            let earlier =
                writes.filter(|(_, write)| write.reply().is_some() && ended(write) < update.invoked_at);
            let Some(last) = earlier.max_by_key(|(revision, _)| *revision) else { continue };
            Some(last)
        };

        // A missing event is a violation only if watches covered every revision that the update can have.
        let low = before.map_or(0, |(revision, _)| revision);
        let is_covered = |&(high, _): &Located<'_>| {
            low < high && covered.range(..=low + 1).next_back().is_some_and(|(_, until)| *until >= high)
        };
        let Some((high, after)) = order.after(update).filter(is_covered) else {
            unchecked += usize::from(value.is_some());
            continue;
        };

        if !watched.log.range(low..high).any(|(_, (event, _))| event.key == key && event.value == value) {
            let text = format!(
                "the {} on key {key} by {} was acknowledged between revisions {low} and {high}, but no watch received its event",
                update.op,
                client(update),
            );
            let proof =
                [update, after, watched.log[&high].1].into_iter().chain(before.map(|(_, write)| write));
            violations.push(WatchViolation::new(LOST, text, proof));
        }
    }

    unchecked
}

/// Returns the key and the new value of a write or a delete that did not fail.
fn change(operation: &Operation) -> Option<(&str, Option<Value>)> {
    match &operation.op {
        _ if operation.failed() => None,
        Op::Write { key, value } => Some((key, Some(*value))),
        Op::Delete { key } => Some((key, None)),
        _ => None,
    }
}

/// Assigns an update to each event, and reports the events that are left over. Returns the writes by key and
/// value.
fn locate<'h>(
    history: &'h History,
    watched: &Watched<'h>,
    violations: &mut Vec<WatchViolation>,
) -> BTreeMap<(&'h str, Value), Located<'h>> {
    // The deletes of a key all look the same. Each event takes the earliest one, which is the last in its
    // list.
    let mut unused: BTreeMap<_, Vec<&Operation>> = BTreeMap::new();
    for operation in history.operations().iter().rev() {
        if let Some(change) = change(operation) {
            unused.entry(change).or_default().push(operation);
        }
    }

    let mut located: BTreeMap<_, Located<'h>> = BTreeMap::new();
    for (&revision, &(event, watch)) in &watched.log {
        let written = event.value.map(|value| (event.key.as_str(), value));
        let updates = unused.entry((event.key.as_str(), event.value)).or_default();
        if let Some(update) = updates.pop_if(|update| update.invoked_at <= ended(watch)) {
            located.extend(written.map(|written| (written, (revision, update))));
        } else if let Some(&(first, write)) = written.and_then(|written| located.get(&written)) {
            let text = format!("{event} was sent once, but has events at revisions {first} and {revision}");
            violations.push(WatchViolation::new(DUPLICATED, text, [write, watched.log[&first].1, watch]));
        } else {
            let text = format!(
                "{} received {event} at revision {revision}, but no update of a client explains it",
                client(watch)
            );
            violations.push(WatchViolation::new(ViolationKind::EventWithoutAnUpdate, text, [watch]));
        }
    }
    located
}

/// Checks the revisions of two writes. The first write was acknowledged before the second one was invoked.
fn reordered(
    watched: &Watched<'_>,
    (first, earlier): Located<'_>,
    (second, later): Located<'_>,
) -> Option<WatchViolation> {
    (first > second).then(|| {
        let (one, watch) = watched.log[&first];
        let (other, other_watch) = watched.log[&second];
        let text = format!(
            "{one} was acknowledged before {other} began, but their revisions are {first} and {second}"
        );
        WatchViolation::new(REORDERED, text, [earlier, later, watch, other_watch])
    })
}

/// Returns the first and the last revision of each range that the replies cover without a gap.
fn covered(watched: &Watched<'_>) -> BTreeMap<Revision, Revision> {
    let mut ranges = watched.batches.iter().map(|batch| (batch.from, batch.until)).collect::<Vec<_>>();
    ranges.sort_unstable();
    let mut merged: Vec<(Revision, Revision)> = Vec::new();
    for (from, until) in ranges {
        match merged.last_mut() {
            Some((_, end)) if from <= end.saturating_add(1) => *end = until.max(*end),
            Some(_) | None => merged.push((from, until)),
        }
    }
    merged.into_iter().collect()
}

/// Finds the writes whose revisions are the closest known limits for the revision of an update.
struct RevisionOrder<'h> {
    /// For each time, the write with the highest revision that was acknowledged until then.
    acknowledged: BTreeMap<Time, Located<'h>>,
    /// For each time, the write with the lowest revision that was invoked from then on.
    invoked: BTreeMap<Time, Located<'h>>,
}

impl<'h> RevisionOrder<'h> {
    fn from_writes(mut writes: Vec<Located<'h>>) -> Self {
        writes.sort_by_key(|(revision, _)| *revision);
        let mut acknowledged = BTreeMap::new();
        let mut invoked = BTreeMap::new();
        for &(revision, write) in writes.iter().rev().filter(|(_, write)| write.reply().is_some()) {
            if acknowledged.first_key_value().is_none_or(|(time, _)| ended(write) < *time) {
                acknowledged.insert(ended(write), (revision, write));
            }
        }
        for (revision, write) in writes {
            if invoked.last_key_value().is_none_or(|(time, _)| write.invoked_at > *time) {
                invoked.insert(write.invoked_at, (revision, write));
            }
        }
        Self { acknowledged, invoked }
    }

    fn before(&self, update: &Operation) -> Option<Located<'h>> {
        self.acknowledged.range(..update.invoked_at).next_back().map(|(_, write)| *write)
    }

    fn after(&self, update: &Operation) -> Option<Located<'h>> {
        self.invoked.range(ended(update).checked_add(1)?..).next().map(|(_, write)| *write)
    }
}
