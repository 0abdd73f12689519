//! Disk writes that are in progress, and the actions that wait until these writes are durable.
//!
//! A restart must not revoke anything that a node has sent to other nodes (Figure 2, persistent state). A
//! node therefore waits until its data is durable before it sends or counts a vote, acknowledges entries or
//! reports an installed snapshot. Writes become durable in the order of their `seq`, so when one write is
//! durable, all earlier writes are durable, too.
//!
//! Messages that do not depend on a write are sent at once. In particular, a leader sends entries to its
//! followers while it writes the same entries to its own disk. The leader counts its own replica only when
//! this replica is durable, like the replicas of followers (thesis §10.2.1).

use std::collections::VecDeque;

use evidence::trace::TraceEvent;

use super::{Entry, Envelope, HardState, Index, NodeId, Output, Raft, Snapshot, Term, Write};

/// An action that is performed when a write is durable.
#[derive(Debug)]
pub(super) enum AfterSync {
    /// Send a message that depends on the write.
    Send(Envelope),
    /// Send a vote for `candidate`.
    Vote { term: Term, candidate: NodeId },
    /// Count this candidate's own vote and request the votes of the other nodes.
    Campaign { term: Term },
    /// Record in the trace that a snapshot is durable.
    Trace(TraceEvent),
}

/// The state of all writes since the node started.
#[derive(Debug, Default)]
pub(super) struct PendingWrites {
    /// The write that collects the changes of the current step.
    building: Write,
    /// `seq` of the last write that was passed to the storage.
    issued: u64,
    /// `seq` of the last write that is durable.
    persisted: u64,
    /// `seq` of the last write that contains term and vote.
    pub(super) hard_state_seq: u64,
    /// The log is durable up to this index.
    pub(super) durable: Index,
    /// For each pending write: its `seq`, and the index up to which the log is durable after this write.
    pending_ends: VecDeque<(u64, Index)>,
    promises: Vec<(u64, AfterSync)>,
}

impl PendingWrites {
    /// Returns the state of a node that has just started. `durable` is the last index of the log on the
    /// node's disk.
    pub(super) fn new(durable: Index) -> Self {
        Self { durable, ..Self::default() }
    }

    /// Returns the `seq` of the write after which all changes so far are durable.
    pub(super) fn latest_seq(&self) -> u64 {
        if self.is_building() { self.issued + 1 } else { self.issued }
    }

    pub(super) fn save(&mut self, hard_state: HardState) {
        self.building.hard_state = Some(hard_state);
        self.hard_state_seq = self.issued + 1;
    }

    pub(super) fn append(&mut self, entries: &[Entry]) {
        self.building.entries.extend_from_slice(entries);
    }

    /// Whether the current write already changes the log. The parts of a write are applied in a fixed order:
    /// snapshot, truncation, entries. A snapshot or truncation after another change therefore needs a new
    /// write.
    pub(super) fn changes_log(&self) -> bool {
        let Write { snapshot, truncate_from, entries, .. } = &self.building;
        snapshot.is_some() || truncate_from.is_some() || !entries.is_empty()
    }

    pub(super) fn truncate(&mut self, from: Index) {
        assert!(!self.changes_log(), "a write truncates before it appends");
        self.building.truncate_from = Some(from);
        self.limit_durable(from);
    }

    pub(super) fn snapshot(&mut self, snapshot: Snapshot, reset_log: bool) {
        assert!(!self.changes_log(), "a snapshot comes first in its write");
        if reset_log {
            self.limit_durable(0);
        }
        self.building.reset_log = reset_log;
        self.building.snapshot = Some(snapshot);
    }

    /// Records that no entry at or after the index `from` is durable, even if a pending write contains such
    /// entries.
    fn limit_durable(&mut self, from: Index) {
        let last = from.saturating_sub(1);
        self.durable = self.durable.min(last);
        for (_, index) in &mut self.pending_ends {
            *index = last.min(*index);
        }
    }

    fn is_building(&self) -> bool {
        self.changes_log() || self.building.hard_state.is_some()
    }

    /// Returns the write of this step, if there is anything to write.
    pub(super) fn issue(&mut self) -> Option<Write> {
        if !self.is_building() {
            return None;
        }
        self.issued += 1;
        let mut write = std::mem::take(&mut self.building);
        write.seq = self.issued;
        let snapshot_index = write.snapshot.as_ref().map(|snapshot| snapshot.index);
        if let Some(index) = write.entries.last().map(|entry| entry.index).or(snapshot_index) {
            self.pending_ends.push_back((write.seq, index));
        }
        Some(write)
    }

    /// Records that all writes up to `seq` are durable. Returns the actions that waited for these writes.
    fn persisted(&mut self, seq: u64) -> Vec<AfterSync> {
        assert!(seq <= self.issued, "only what was handed out becomes durable");
        self.persisted = self.persisted.max(seq);
        while let Some((_, index)) = self.pending_ends.pop_front_if(|(reached, _)| *reached <= seq) {
            self.durable = self.durable.max(index);
        }
        let due = self.promises.extract_if(.., |(due, _)| *due <= seq);
        due.map(|(_, promise)| promise).collect()
    }
}

impl Raft {
    /// Performs an action as soon as the write `seq` is durable.
    pub(super) fn promise(&mut self, seq: u64, promise: AfterSync) {
        if seq <= self.disk.persisted {
            self.perform(promise);
        } else {
            self.disk.promises.push((seq, promise));
        }
    }

    /// Handles the report that all writes up to `seq` are durable.
    pub(super) fn on_persisted(&mut self, seq: u64) {
        let durable_before = self.disk.durable;
        let due = self.disk.persisted(seq);
        let index = self.disk.durable;
        if index > durable_before
            && let Some(entry_term) = self.log.term(index)
        {
            self.trace(TraceEvent::Durable { index, entry_term });
        }
        for promise in due {
            self.perform(promise);
        }
        self.advance_commit();
    }

    fn perform(&mut self, promise: AfterSync) {
        match promise {
            // Do not send a reply from an earlier term. The receiver would ignore the reply, and this node's
            // log may have changed in the meantime.
            AfterSync::Send(envelope) if envelope.term == self.term => {
                self.outputs.push(Output::Send(envelope));
            }
            AfterSync::Vote { term, candidate } if term == self.term => self.send_vote(candidate),
            AfterSync::Campaign { term } if term == self.term => self.request_votes(),
            AfterSync::Send(_) | AfterSync::Vote { .. } | AfterSync::Campaign { .. } => {}
            AfterSync::Trace(event) => self.trace(event),
        }
    }
}
