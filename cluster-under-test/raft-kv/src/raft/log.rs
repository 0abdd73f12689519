//! The log in memory: the entries after the compacted part, and the term of the last compacted entry.
//!
//! The entries up to `base` are compacted into a snapshot (§7). All compacted entries are committed. Of the
//! compacted entries, only the term of the last one is still needed, for the consistency check of the next
//! entry (§5.3).

use std::collections::VecDeque;

use super::rules::LogEnd;
use super::{Entry, Index, Payload, Term};

/// The maximum total size of the commands in one message, in bytes. An entry that is larger than this maximum
/// is sent alone.
const SLICE_BYTES_MAX: usize = 1 << 20;

/// Consecutive entries from `base.index + 1` on, whose terms never decrease.
#[derive(Debug, Default)]
pub(super) struct MemoryLog {
    /// The term and index of the last compacted entry, or zeros if there is none.
    pub(super) base: LogEnd,
    entries: VecDeque<Entry>,
}

impl MemoryLog {
    /// Returns a log that continues after `base`.
    pub(super) fn new(base: LogEnd, entries: &[Entry]) -> Self {
        let mut log = Self { base, entries: VecDeque::new() };
        log.append(entries);
        log
    }

    /// Returns the term and index of the last entry, whether or not it is compacted.
    pub(super) fn end(&self) -> LogEnd {
        self.entries.back().map_or(self.base, |last| LogEnd { term: last.term, index: last.index })
    }

    pub(super) fn last_index(&self) -> Index {
        self.end().index
    }

    /// Returns the term of the entry at `index`, if the entry is in memory or is the last compacted entry.
    pub(super) fn term(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.position(index).map(|position| self.entries[position].term)
    }

    /// Returns the entries from `first` on: at most `entries_max` entries, and at most [`SLICE_BYTES_MAX`]
    /// bytes unless the first entry alone is larger.
    pub(super) fn slice(&self, first: Index, entries_max: usize) -> Vec<Entry> {
        let Some(position) = self.position(first) else { return Vec::new() };
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += size(entry);
            entry.index == first || bytes <= SLICE_BYTES_MAX
        };
        self.entries.range(position..).take(entries_max).take_while(fits).cloned().collect()
    }

    /// Returns the entries with the indexes `first..=last`, as far as they exist. Returns no entries if the
    /// entry at `first` is not in memory.
    pub(super) fn range(&self, first: Index, last: Index) -> Vec<Entry> {
        let Some(position) = self.position(first) else { return Vec::new() };
        self.entries.range(position..).take_while(|entry| entry.index <= last).cloned().collect()
    }

    /// Adds entries at the end.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            let end = self.end();
            assert_eq!(entry.index, end.index + 1, "the log has no gaps");
            assert!(entry.term > 0, "an entry is created by a leader, and the first leader has term 1");
            self.entries.push_back(entry.clone());
        }
    }

    /// Removes the entry at `from` and all entries after it.
    pub(super) fn truncate(&mut self, from: Index) {
        let kept = from.saturating_sub(self.base.index + 1);
        self.entries.truncate(usize::try_from(kept).expect("a log fits in memory"));
    }

    /// Removes the entries up to `index` from memory. The log must contain the entry at `index`.
    pub(super) fn compact(&mut self, index: Index) {
        if index <= self.base.index {
            return;
        }
        let term = self.term(index).expect("only entries in the log can be compacted");
        self.entries.drain(..=self.position(index).expect("an entry with a term has a position"));
        self.base = LogEnd { term, index };
    }

    /// Removes all entries, because a snapshot that ends at `base` replaces them.
    pub(super) fn reset(&mut self, base: LogEnd) {
        *self = Self { base, entries: VecDeque::new() };
    }

    /// Returns the index of the first entry that has the same term as the entry at `index`.
    ///
    /// This function uses a binary search, because the terms in a log never decrease.
    pub(super) fn first_of_term_at(&self, index: Index) -> Option<Index> {
        let term = self.term(index)?;
        let position = self.entries.partition_point(|entry| entry.term < term);
        Some(self.entries.get(position).map_or(index, |entry| entry.index).min(index))
    }

    /// Returns the index of the last entry of `term`, if there is one.
    pub(super) fn last_of_term(&self, term: Term) -> Option<Index> {
        let after = self.entries.partition_point(|entry| entry.term <= term);
        let last = after.checked_sub(1).map_or(self.base, |position| {
            let entry = &self.entries[position];
            LogEnd { term: entry.term, index: entry.index }
        });
        (last.term == term && last.index > 0).then_some(last.index)
    }

    fn position(&self, index: Index) -> Option<usize> {
        let position = usize::try_from(index.checked_sub(self.base.index + 1)?).ok()?;
        (position < self.entries.len()).then_some(position)
    }
}

fn size(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Noop => 0,
        Payload::Command { command, .. } => command.len(),
        // 32 bytes are an estimate of the size of one member.
        Payload::Members { members, .. } => members.0.len() * 32,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(first: Index, terms: &[Term]) -> Vec<Entry> {
        let entry = |(index, &term)| Entry { index, term, payload: Payload::Noop };
        (first..).zip(terms).map(entry).collect()
    }

    fn log(base: (Term, Index), terms: &[Term]) -> MemoryLog {
        MemoryLog::new(LogEnd { term: base.0, index: base.1 }, &entries(base.1 + 1, terms))
    }

    #[test]
    fn an_empty_log_ends_before_the_first_entry() {
        let log = MemoryLog::default();
        assert_eq!(log.end(), LogEnd { term: 0, index: 0 });
        assert_eq!(log.term(0), Some(0));
        assert_eq!(log.term(1), None);
        assert_eq!(log.last_of_term(0), None);
    }

    #[test]
    fn the_term_at_the_base_is_known_and_before_it_is_not() {
        let log = log((2, 5), &[2, 3]);
        assert_eq!([4, 5, 6, 7, 8].map(|index| log.term(index)), [None, Some(2), Some(2), Some(3), None]);
    }

    #[test]
    fn a_slice_is_bounded_but_never_empty_where_there_is_an_entry() {
        let request = super::super::RequestId { node: 1, incarnation: 1, sequence: 1 };
        let large = Payload::Command { request, command: vec![0; SLICE_BYTES_MAX + 1] };
        let mut log = log((0, 0), &[1, 1, 1]);
        log.append(&[Entry { index: 4, term: 1, payload: large.clone() }]);
        log.append(&[Entry { index: 5, term: 1, payload: large }]);
        assert_eq!(log.slice(1, 2).len(), 2);
        assert_eq!(log.slice(1, 9).len(), 3, "a large entry is sent alone");
        assert_eq!(log.slice(4, 9).len(), 1);
        assert_eq!(log.slice(6, 9).len(), 0);
    }

    #[test]
    fn the_first_and_last_index_of_a_term() {
        let log = log((2, 5), &[2, 2, 4, 4, 4]);
        assert_eq!(log.first_of_term_at(7), Some(6), "what lies before the base is unknown");
        assert_eq!(log.first_of_term_at(10), Some(8));
        assert_eq!(log.first_of_term_at(11), None);
        assert_eq!(log.last_of_term(2), Some(7));
        assert_eq!(log.last_of_term(3), None);
        assert_eq!(log.last_of_term(4), Some(10));
        assert_eq!(super::tests::log((2, 5), &[3]).last_of_term(2), Some(5));
    }

    proptest::proptest! {
        /// Compares the log with a plain list of the terms of all entries, including the compacted entries.
        #[test]
        fn a_log_behaves_like_a_list(steps in proptest::collection::vec((0..4_u8, 0..6_u64), 0..40)) {
            let mut all_terms: Vec<Term> = Vec::new();
            let mut base = 0;
            let mut log = MemoryLog::default();
            for (step, number) in steps {
                let last = all_terms.len() as u64;
                match step {
                    0 | 1 => {
                        let term = all_terms.last().copied().unwrap_or(1) + number / 4;
                        log.append(&entries(last + 1, &[term]));
                        all_terms.push(term);
                    }
                    2 => {
                        let from = (base + 1 + number).min(last + 1);
                        log.truncate(from);
                        all_terms.truncate(usize::try_from(from - 1).unwrap());
                    }
                    _ => {
                        let index = (base + number).min(last);
                        log.compact(index);
                        base = index;
                    }
                }
                let last = all_terms.len() as u64;
                assert_eq!((log.base.index, log.last_index()), (base, last));
                for index in base.max(1)..=last {
                    let term = all_terms[usize::try_from(index - 1).unwrap()];
                    assert_eq!(log.term(index), Some(term));
                    let has_term = |&i: &Index| all_terms[usize::try_from(i - 1).unwrap()] == term;
                    let of_term = || (base.max(1)..=last).filter(has_term);
                    assert_eq!(log.last_of_term(term), of_term().next_back());
                    if index > base {
                        assert_eq!(log.first_of_term_at(index), of_term().find(|&i| i > base));
                    }
                }
                let whole: Vec<_> = log.range(base + 1, last).iter().map(|entry| entry.index).collect();
                assert_eq!(whole, (base + 1..=last).collect::<Vec<_>>());
            }
        }
    }
}
