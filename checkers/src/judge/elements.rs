//! The elements and reads of a set that only grows, as far as the models `set` and `set-full` judge them alike.

use std::collections::HashMap;

use super::report::{Report, phrase};
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, Recording, Time};

/// An element of a set.
pub(super) struct Element<'a> {
    pub(super) value: &'a Edn,
    /// The addition that was invoked first, of those that may have taken effect.
    pub(super) attempt: Option<&'a RecordedOperation>,
    /// The addition that returned first, of those that took effect.
    added: Option<&'a RecordedOperation>,
    /// An addition that had no effect.
    failed: Option<&'a RecordedOperation>,
    /// The read that returned the element and completed first.
    first_seen: Option<&'a RecordedOperation>,
    /// The read that returned the element and was invoked last.
    pub(super) last_seen: Option<&'a RecordedOperation>,
    /// Whether the element was in the set before its first addition.
    pub(super) is_initial: bool,
}

impl<'a> Element<'a> {
    /// Returns the first operation that proves that the element was in the set: an addition or a read.
    pub(super) fn proof(&self) -> Option<&'a RecordedOperation> {
        let proofs = [self.added, self.first_seen].into_iter().flatten();
        proofs.min_by_key(|operation| operation.completed)
    }

    /// Returns the time since which the element was certainly in the set. `None` if this is not known.
    pub(super) fn known_since(&self) -> Option<Time> {
        if self.is_initial { Some(0) } else { self.proof()?.returned() }
    }
}

/// A completed read of a set.
pub(super) struct Read<'a> {
    pub(super) operation: &'a RecordedOperation,
    /// The positions of the elements, in ascending order and without repetitions.
    pub(super) elements: Vec<usize>,
    /// The first element that the read returned more than once.
    repeated: Option<usize>,
}

impl Read<'_> {
    pub(super) fn invoked(&self) -> Time {
        self.operation.invoked.time
    }
}

/// The elements and reads of one set.
pub(super) struct Elements<'a> {
    pub(super) elements: Vec<Element<'a>>,
    /// The completed reads, in the order of their invocations.
    pub(super) reads: Vec<Read<'a>>,
}

impl<'a> Elements<'a> {
    /// Interprets the operations of one set. `initial` contains the initial elements, and `has_results` is the result of
    /// [`has_results`]. Fails with a reason if a read did not return a set.
    pub(super) fn of(
        operations: &[&'a RecordedOperation],
        initial: Option<&'a Edn>,
        has_results: bool,
    ) -> Result<Elements<'a>, String> {
        let mut positions = HashMap::new();
        let mut set = Elements { elements: Vec::new(), reads: Vec::new() };
        for value in initial.and_then(Edn::elements).unwrap_or_default() {
            let position = set.position(&mut positions, value);
            set.elements[position].is_initial = true;
        }
        for &operation in operations {
            match (operation.function.as_str(), operation.reply()) {
                // In tests named "comments", clients write elements instead of adding them.
                ("add" | "broadcast" | "write", _) => {
                    let position = set.position(&mut positions, &operation.request);
                    set.elements[position].add(operation);
                }
                ("read" | "get", Some(reply)) if has_results => {
                    let Some(values) = reply.elements().or((*reply == Edn::Nil).then_some(&[])) else {
                        let line = operation.invoked.line;
                        return Err(format!(
                            "line {line}: the read returned {}, which is not a set",
                            reply.shown()
                        ));
                    };
                    let seen = values.iter().map(|value| set.position(&mut positions, value)).collect();
                    set.read(operation, seen);
                }
                _ => {}
            }
        }
        Ok(set)
    }

    fn position(&mut self, positions: &mut HashMap<&'a Edn, usize>, value: &'a Edn) -> usize {
        *positions.entry(value).or_insert_with(|| {
            self.elements.push(Element {
                value,
                attempt: None,
                added: None,
                failed: None,
                first_seen: None,
                last_seen: None,
                is_initial: false,
            });
            self.elements.len() - 1
        })
    }

    fn read(&mut self, operation: &'a RecordedOperation, mut seen: Vec<usize>) {
        seen.sort_unstable();
        let repeated = seen.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0]);
        seen.dedup();
        for &position in &seen {
            let element = &mut self.elements[position];
            element.last_seen = Some(operation);
            if element.first_seen.is_none_or(|first| operation.completed < first.completed) {
                element.first_seen = Some(operation);
            }
        }
        self.reads.push(Read { operation, elements: seen, repeated });
    }

    /// Reports elements that occur twice in one read, and elements that no addition explains.
    pub(super) fn check_origins(&self, report: &mut Report<'_>) {
        for read in &self.reads {
            if let Some(repeated) = read.repeated {
                let value = self.elements[repeated].value.shown();
                report.anomaly("duplicate element", &[read.operation], || {
                    format!("{} returned {value} more than once", phrase(read.operation))
                });
            }
        }
        for element in &self.elements {
            let Some(read) = element.first_seen else { continue };
            if element.is_initial
                || element.attempt.is_some_and(|addition| Some(addition.invoked) < read.completed)
            {
                continue;
            }
            let value = element.value.shown();
            let (title, other, why) = match (element.attempt, element.failed) {
                (Some(late), _) => ("read from the future", Some(late), "before its addition began"),
                (None, Some(failed)) => ("failed addition", Some(failed), "although its addition had failed"),
                (None, None) => ("element from nowhere", None, "which no operation had added"),
            };
            let proof: Vec<_> = std::iter::once(read).chain(other).collect();
            report.anomaly(title, &proof, || format!("{} returned {value}, {why}", phrase(read)));
        }
    }

    /// Finds elements that were in the set before a read began, but that the read did not return. Returns the positions
    /// of these elements for each read. Only the first read that misses an element counts. The reads must be in the order
    /// of their invocations.
    pub(super) fn missing<'r>(
        &self,
        reads: impl IntoIterator<Item = &'r Read<'a>>,
    ) -> Vec<(&'r Read<'a>, Vec<usize>)>
    where
        'a: 'r,
    {
        let mut upcoming = self.in_order_of_proof().into_iter().peekable();
        let mut due = Vec::new();
        let mut missing = Vec::new();
        for read in reads {
            while let Some((_, position)) = upcoming.next_if(|&(known, _)| known < read.invoked()) {
                due.push(position);
            }
            // Each element is either found in the read or removed from the list. So the work is proportional to the size
            // of the recording.
            let (kept, missed): (Vec<usize>, Vec<usize>) =
                due.into_iter().partition(|position| read.elements.binary_search(position).is_ok());
            due = kept;
            if !missed.is_empty() {
                missing.push((read, missed));
            }
        }
        missing
    }

    /// Returns the elements that were certainly in the set at some time, in the order of these times.
    pub(super) fn in_order_of_proof(&self) -> Vec<(Time, usize)> {
        let known = self.elements.iter().enumerate();
        let mut known: Vec<_> =
            known.filter_map(|(position, e)| Some((e.known_since()?, position))).collect();
        known.sort_unstable();
        known
    }
}

impl<'a> Element<'a> {
    fn add(&mut self, operation: &'a RecordedOperation) {
        if operation.failed() {
            self.failed.get_or_insert(operation);
            return;
        }
        self.attempt.get_or_insert(operation);
        if operation.returned().is_some()
            && self.added.is_none_or(|first| operation.completed < first.completed)
        {
            self.added = Some(operation);
        }
    }
}

/// Returns whether the recording contains the results of reads. A tool that records no results writes nil for every read.
/// Otherwise, nil is an empty set.
pub(super) fn has_results(recording: &Recording) -> bool {
    let reads = recording.operations.iter().filter(|operation| operation.is_read());
    reads.filter_map(RecordedOperation::reply).any(|reply| *reply != Edn::Nil)
}
