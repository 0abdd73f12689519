//! The elements and reads of a grow-only set. The checkers of linearizable and of eventually consistent sets
//! both use them.

use super::positions::Positions;
use crate::finding::{FindingBuilder, ViolationKind};
use evidence::history::{History, Op, Operation, Reply, Time, Value};
use rustc_hash::FxHashMap;

/// An element of a set.
pub(crate) struct SetElement<'a> {
    pub(crate) value: Value,
    /// The addition that was invoked first, of those that may have taken effect.
    pub(crate) attempt: Option<&'a Operation>,
    /// The addition that returned first, of those that took effect.
    added: Option<&'a Operation>,
    /// An addition that had no effect.
    failed: Option<&'a Operation>,
    /// The read that returned the element and completed first.
    first_seen: Option<&'a Operation>,
    /// The read that returned the element and was invoked last.
    pub(crate) last_seen: Option<&'a Operation>,
    /// Whether the element was in the set before its first addition.
    pub(crate) is_initial: bool,
}

impl<'a> SetElement<'a> {
    /// Returns the first operation that proves that the element was in the set: an addition or a read.
    pub(crate) fn proof(&self) -> Option<&'a Operation> {
        let proofs = [self.added, self.first_seen].into_iter().flatten();
        proofs.min_by_key(|operation| operation.complete_event)
    }

    /// Returns the time since which the element was certainly in the set. `None` if this is not known.
    pub(crate) fn known_since(&self) -> Option<Time> {
        if self.is_initial { Some(0) } else { self.proof()?.returned() }
    }
}

/// A completed read of a set.
pub(crate) struct SetRead<'a> {
    pub(crate) operation: &'a Operation,
    /// The positions of the elements.
    pub(crate) elements: Positions,
    /// The first element that the read returned more than once.
    repeated: Option<usize>,
}

impl SetRead<'_> {
    pub(crate) fn invoked(&self) -> Time {
        self.operation.invoked_at
    }
}

/// The elements and reads of one set.
pub(crate) struct Elements<'a> {
    pub(crate) elements: Vec<SetElement<'a>>,
    /// The completed reads, in the order of their invocations.
    pub(crate) reads: Vec<SetRead<'a>>,
}

impl<'a> Elements<'a> {
    /// Interprets the operations of one set of a history.
    pub(crate) fn new(history: &History, operations: &[&'a Operation]) -> Elements<'a> {
        let mut positions = FxHashMap::default();
        let mut set = Elements { elements: Vec::new(), reads: Vec::new() };
        for &value in history.initial_elements() {
            let position = set.position(&mut positions, value);
            set.elements[position].is_initial = true;
        }
        for &operation in operations {
            if let Op::Add { value, .. } = operation.op {
                let position = set.position(&mut positions, value);
                set.elements[position].add(operation);
            } else if let Some(Reply::ReadList { values }) = operation.reply() {
                let seen = values.iter().map(|&value| set.position(&mut positions, value)).collect();
                set.read(operation, seen);
            }
        }
        set
    }

    fn position(&mut self, positions: &mut FxHashMap<Value, usize>, value: Value) -> usize {
        *positions.entry(value).or_insert_with(|| {
            self.elements.push(SetElement {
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

    fn read(&mut self, operation: &'a Operation, mut seen: Vec<usize>) {
        seen.sort_unstable();
        let repeated = seen.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0]);
        for &position in &seen {
            let element = &mut self.elements[position];
            element.last_seen = Some(operation);
            if element.first_seen.is_none_or(|first| operation.complete_event < first.complete_event) {
                element.first_seen = Some(operation);
            }
        }
        self.reads.push(SetRead { operation, elements: Positions::from_sorted(&seen), repeated });
    }

    /// Reports elements that occur twice in one read, and elements that no addition explains.
    pub(crate) fn check_origins(&self, report: &mut FindingBuilder<'_>) {
        for read in &self.reads {
            if let Some(repeated) = read.repeated {
                let value = report.history.values().show(self.elements[repeated].value);
                report.violation(ViolationKind::DuplicateElement, &[read.operation], &|| {
                    vec![format!("{} returned {value} more than once", read.operation.label())]
                });
            }
        }

        for element in &self.elements {
            let Some(read) = element.first_seen else { continue };
            if element.is_initial
                || element.attempt.is_some_and(|addition| Some(addition.invoked_at) <= read.completed_at)
            {
                continue;
            }

            let value = report.history.values().show(element.value);
            let (kind, other, why) = match (element.attempt, element.failed) {
                (Some(late), _) => {
                    (ViolationKind::ReadFromTheFuture, Some(late), "before its addition began")
                }
                (None, Some(failed)) => {
                    (ViolationKind::FailedAddition, Some(failed), "although its addition had failed")
                }
                (None, None) => (ViolationKind::ElementFromNowhere, None, "which no operation had added"),
            };
            let proof: Vec<_> = std::iter::once(read).chain(other).collect();
            report.violation(kind, &proof, &|| vec![format!("{} returned {value}, {why}", read.label())]);
        }
    }

    /// Finds elements that were in the set before a read began, but that the read did not return. Returns the
    /// positions of these elements for each read. Only the first read that misses an element counts. The
    /// reads must be in the order of their invocations.
    pub(crate) fn missing<'r>(
        &self,
        reads: impl IntoIterator<Item = &'r SetRead<'a>>,
    ) -> Vec<(&'r SetRead<'a>, Vec<usize>)>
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
            // Each element is either found in the read or removed from the list. So the work is proportional
            // to the size of the recording.
            let missed: Vec<usize> =
                due.extract_if(.., |position| !read.elements.contains(*position)).collect();
            if !missed.is_empty() {
                missing.push((read, missed));
            }
        }
        missing
    }

    /// Returns the elements that were certainly in the set at some time, in the order of these times.
    pub(crate) fn in_order_of_proof(&self) -> Vec<(Time, usize)> {
        let known = self.elements.iter().enumerate();
        let mut known: Vec<_> =
            known.filter_map(|(position, e)| Some((e.known_since()?, position))).collect();
        known.sort_unstable();
        known
    }
}

impl<'a> SetElement<'a> {
    fn add(&mut self, operation: &'a Operation) {
        if operation.failed() {
            self.failed.get_or_insert(operation);
            return;
        }
        self.attempt.get_or_insert(operation);
        if operation.returned().is_some()
            && self.added.is_none_or(|first| operation.complete_event < first.complete_event)
        {
            self.added = Some(operation);
        }
    }
}
