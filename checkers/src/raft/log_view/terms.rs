//! The known terms of the entries of a log, stored as runs of entries with the same term.
//!
//! The memory does not depend on the values of the indexes, which a trace can choose freely.

use evidence::history::trace::{LogIndex, Term};

/// A map from indexes to terms that is fast for changes at its end.
#[derive(Clone, Debug, Default)]
pub(super) struct Terms {
    /// Disjoint runs that are not empty, by increasing index.
    runs: Vec<TermRun>,
}

/// The entries from `from` up to, but not including, `before`.
#[derive(Clone, Copy, Debug)]
struct TermRun {
    from: LogIndex,
    before: LogIndex,
    term: Term,
}

impl Terms {
    pub(super) fn get(&self, index: LogIndex) -> Option<Term> {
        self.runs_from(index).first().filter(|run| run.from <= index).map(|run| run.term)
    }

    /// Returns the entries from `from` up to, but not including, `before`.
    pub(super) fn range(&self, from: LogIndex, before: LogIndex) -> impl Iterator<Item = (LogIndex, Term)> {
        let runs = self.runs_from(from).iter().take_while(move |run| run.from < before);
        runs.flat_map(move |run| (run.from.max(from)..run.before.min(before)).map(|index| (index, run.term)))
    }

    pub(super) fn insert(&mut self, index: LogIndex, term: Term) {
        let later = self.runs_from(index + 1).to_vec();
        self.cut(index);
        self.push(index, term);
        self.runs.extend(later.into_iter().map(|run| TermRun { from: run.from.max(index + 1), ..run }));
    }

    /// Adds an entry after all other entries.
    pub(super) fn push(&mut self, index: LogIndex, term: Term) {
        assert!(self.runs_from(index).is_empty(), "entries are pushed in order");
        match self.runs.last_mut() {
            Some(run) if run.before == index && run.term == term => run.before += 1,
            _ => self.runs.push(TermRun { from: index, before: index + 1, term }),
        }
    }

    /// Removes the entry at `from` and all later entries.
    pub(super) fn cut(&mut self, from: LogIndex) {
        while self.runs.pop_if(|run| run.from >= from).is_some() {}
        if let Some(run) = self.runs.last_mut() {
            run.before = run.before.min(from);
        }
    }

    /// Returns the runs that contain `index` or a later index.
    fn runs_from(&self, index: LogIndex) -> &[TermRun] {
        let first = match self.runs.last() {
            Some(last) if last.from <= index => self.runs.len() - usize::from(index < last.before),
            _ => self.runs.partition_point(|run| run.before <= index),
        };
        &self.runs[first..]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::Terms;

    proptest! {
            #[test]
            fn runs_behave_like_a_map(steps in prop::collection::vec((0..12u64, 0..4u64), 0..40)) {
    let mut terms = Terms::default();let mut map = BTreeMap::new();
                for (index, term) in steps {
                    prop_assert_eq!(terms.get(index), map.get(&index).copied());
                    if term == 0 {
                        terms.cut(index);
                        map.split_off(&index);
                    } else {
                        terms.insert(index, term);
                        map.insert(index, term);
                    }
                    prop_assert!(terms.range(2, 10).eq(map.range(2..10).map(|(&index, &term)| (index, term))));
                }
            }
        }
}
