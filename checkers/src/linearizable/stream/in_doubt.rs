//! Writes and compare-and-sets that are *in doubt*: they timed out, and no operation has observed their values. The
//! value of a write in doubt may still be observed at any later time. If the stream checker forgot the value, it would
//! report a valid read as a violation. So it must keep the value of every write in doubt until the end of the run. For
//! a compare-and-set in doubt, it also keeps the value that the compare-and-set replaces.
//!
//! The time L is the earliest invocation among the operations that are open and have not timed out. If a write in doubt
//! was invoked after L, the stream checker also keeps the invocation time of the write. When L reaches this time, the
//! stream checker no longer needs it. Every operation that observes the value later was invoked at L or later, and only
//! the latest invocation of an operation on the value matters.

use std::collections::{HashMap, VecDeque};

use crate::history::Time;
use crate::history::hash::BuildMix;

/// The writes and compare-and-sets that timed out and whose values were not observed.
#[derive(Debug, Default)]
pub(super) struct InDoubt {
    /// For each value that a compare-and-set writes, the value that it replaces. A plain write replaces no specific
    /// value, so the map contains the written value twice, as key and as value. Each entry needs 17 bytes, plus the
    /// unused capacity of the hash table.
    swapped_from: HashMap<u64, u64, BuildMix>,
    /// The values and invocation times of the writes whose invocation times are still needed, in the order in which the
    /// writes timed out.
    waiting: VecDeque<(u64, Time)>,
}

impl InDoubt {
    /// Records that a write of this value timed out.
    pub(super) fn add(&mut self, value: u64, invoked: Time) {
        self.waiting.push_back((value, invoked));
    }

    /// Removes and returns the next value whose write was invoked at `least_open` or earlier.
    pub(super) fn pop_settled(&mut self, least_open: Time) -> Option<u64> {
        self.waiting.pop_front_if(|(_, invoked)| *invoked <= least_open).map(|(value, _)| value)
    }

    /// Stores the value of a write in doubt. For a compare-and-set, `from` is the value that it replaces, which always
    /// differs from `value`.
    pub(super) fn keep(&mut self, value: u64, from: Option<u64>) {
        self.swapped_from.insert(value, from.unwrap_or(value));
    }

    /// Returns whether [`InDoubt::keep`] stored this value.
    pub(super) fn holds(&self, value: u64) -> bool {
        self.swapped_from.contains_key(&value)
    }

    /// Removes a value that was observed. Returns `None` if the value is not stored. Otherwise, returns the value that
    /// a compare-and-set replaced, or `Some(None)` for a plain write.
    pub(super) fn take(&mut self, value: u64) -> Option<Option<u64>> {
        let from = self.swapped_from.remove(&value)?;
        Some((from != value).then_some(from))
    }

    pub(super) fn len(&self) -> usize {
        self.swapped_from.len() + self.waiting.len()
    }
}
