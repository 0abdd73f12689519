//! The log of one node, reconstructed from the appends, truncations, snapshots and restarts in its trace.
//!
//! If a crash may have removed an entry, the entry is unknown until the trace shows it again. Checkers must
//! not report a violation because of an unknown entry. This rule avoids false alarms, but may delay the
//! detection of a violation.

mod terms;

use evidence::history::trace::{LogIndex, SnapshotOrigin, Term, TraceEvent};

use self::terms::Terms;

/// What a trace shows about the log at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogView {
    /// The known terms of the entries in memory.
    terms: Terms,
    /// The terms of the entries that were durable at the last `durable` event.
    durable: Terms,
    /// The index from which `durable` may differ from `terms`.
    unconfirmed_from: LogIndex,
    /// The index of the last entry; `None` while the end of the log is unknown.
    last: Option<LogIndex>,
    /// The index of the last entry that the snapshot contains.
    snapshot_index: LogIndex,
    /// The last index of the latest snapshot that replaced the state and the log. A leader sent this
    /// snapshot, or the node found it on disk at the last boot.
    installed_index: LogIndex,
}

/// The place of new entries relative to the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppendPosition {
    /// The new entries directly follow the last entry, which has the given term.
    After(Term),
    /// The new entries do not directly follow the last entry.
    Apart {
        /// The index of the last entry.
        last: LogIndex,
    },
    /// The trace does not show where the log ends or which term the last entry has.
    Unknown,
}

/// What a log holds at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryAtIndex {
    /// The log holds an entry of this term.
    Term(Term),
    /// The log ends before this index.
    Missing {
        /// The index of the last entry.
        last: LogIndex,
    },
    /// The entry is in the snapshot, or the trace does not show the entry.
    Unknown,
}

impl LogView {
    /// Updates the reconstructed log with an event of the trace.
    #[inline]
    pub(crate) fn follow(&mut self, event: &TraceEvent) {
        match event {
            &TraceEvent::Boot { snapshot_index, last_index, last_term, .. } => {
                self.restart(snapshot_index, last_index, last_term);
            }
            TraceEvent::Append { first_index, entries, .. } => {
                self.cut(*first_index);
                for (index, &(term, _)) in (*first_index..).zip(entries) {
                    self.terms.push(index, term);
                }
                self.last = Some(first_index + entries.len() as LogIndex - 1);
            }
            &TraceEvent::Truncate { from_index } => {
                self.cut(from_index);
                self.last = Some(from_index.saturating_sub(1).max(self.snapshot_index));
            }
            &TraceEvent::Durable { index, .. } => self.confirm(index),
            &TraceEvent::Snapshot { index, entry_term, origin: SnapshotOrigin::Installed, .. } => {
                self.install(index);
                // After the installation, the log contains the last entry of the snapshot, and possibly later
                // entries.
                self.terms.insert(index, entry_term);
            }
            &TraceEvent::Snapshot { index, origin: SnapshotOrigin::Taken, .. } => {
                self.snapshot_index = self.snapshot_index.max(index);
            }
            &TraceEvent::Restore { index, .. } => self.install(index),
            _ => {}
        }
    }

    pub(super) fn append_position(&self, first_index: LogIndex) -> AppendPosition {
        match self.last {
            None => AppendPosition::Unknown,
            Some(last) if last + 1 != first_index => AppendPosition::Apart { last },
            Some(0) => AppendPosition::After(0),
            Some(last) => self.terms.get(last).map_or(AppendPosition::Unknown, AppendPosition::After),
        }
    }

    pub(crate) fn entry_at(&self, index: LogIndex) -> EntryAtIndex {
        match (self.terms.get(index), self.last) {
            (Some(term), _) => EntryAtIndex::Term(term),
            (None, Some(last)) if index > last && index > self.snapshot_index => {
                EntryAtIndex::Missing { last }
            }
            (None, _) => EntryAtIndex::Unknown,
        }
    }

    /// Returns the index of the last entry, or 0 for an empty log. Returns `None` while the end of the log is
    /// unknown.
    pub(crate) fn last(&self) -> Option<LogIndex> {
        self.last
    }

    /// Returns the term of an entry, if the term is known.
    pub(crate) fn term(&self, index: LogIndex) -> Option<Term> {
        self.terms.get(index)
    }

    /// Returns the known terms of the entries after `after` and before `before`.
    pub(super) fn terms(
        &self,
        after: LogIndex,
        before: LogIndex,
    ) -> impl Iterator<Item = (LogIndex, Term)> + use<'_> {
        self.terms.range(after + 1, before)
    }

    /// Handles a restart. After a crash, the disk contains the durable log, the log that was in memory, or,
    /// after a truncation that was not durable, a mixture of both. The last entry found on disk shows which
    /// of the two logs the disk contains. If one of the two logs has an entry with the same index and the
    /// same term as the last entry on disk, all earlier entries are the same too. This conclusion is wrong
    /// only if log matching is violated, which the checker `log-matching` reports.
    fn restart(&mut self, snapshot_index: LogIndex, last_index: LogIndex, last_term: Term) {
        self.cut(last_index + 1);
        self.durable.cut(last_index + 1);
        let ends_with_last = |terms: &Terms| terms.get(last_index) == Some(last_term);
        if !ends_with_last(&self.terms) {
            self.terms = if ends_with_last(&self.durable) { self.durable.clone() } else { Terms::default() };
        }
        if last_index > 0 {
            self.terms.insert(last_index, last_term);
        }
        self.snapshot_index = snapshot_index;
        self.installed_index = snapshot_index;
        self.last = Some(last_index);
        self.durable.clone_from(&self.terms);
        self.unconfirmed_from = last_index + 1;
    }

    /// Handles a snapshot that a leader sent. If the log contains the last entry of the snapshot, the node
    /// keeps all later entries. Otherwise, the snapshot replaces the whole log (Raft paper, §7). The log is
    /// unknown until the next append event shows whether the snapshot replaced the whole log.
    ///
    /// A node records the installation of a snapshot twice: when the snapshot replaces the state, and when
    /// the snapshot is durable. The node may append entries between these two events, so only the first event
    /// counts. The restore event after a boot is ignored, because the boot event has already recorded the
    /// snapshot.
    fn install(&mut self, index: LogIndex) {
        if index <= self.installed_index {
            return;
        }
        self.installed_index = index;
        self.snapshot_index = self.snapshot_index.max(index);
        self.terms.cut(0);
        self.unconfirmed_from = 0;
        self.last = None;
    }

    fn cut(&mut self, from_index: LogIndex) {
        self.terms.cut(from_index);
        self.unconfirmed_from = self.unconfirmed_from.min(from_index);
    }

    /// Records that the log is durable up to `index`. Processes only the entries since the last call, because
    /// a long log would otherwise take quadratic time.
    fn confirm(&mut self, index: LogIndex) {
        self.durable.cut(self.unconfirmed_from);
        if index >= self.unconfirmed_from {
            self.terms
                .range(self.unconfirmed_from, index + 1)
                .for_each(|(index, term)| self.durable.push(index, term));
            self.unconfirmed_from = index + 1;
        }
    }
}
