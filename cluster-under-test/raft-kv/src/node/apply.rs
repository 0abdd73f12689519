//! The node's use of its store: applying committed entries, and taking and restoring snapshots.

use evidence::trace::{Role, TraceEvent};

use super::{Host, Node, NodeEffect, NodeError, Waiting};
use crate::api::Done;
use crate::failpoint;
use crate::kv::{Kv, Txn};
use crate::raft::events::{entry_digest, request_digest};
use crate::raft::{Entry, Input, Payload, RequestId, Snapshot};
use crate::storage::{self, Files, StorageError};

/// A copy of the store that must be encoded and written as a snapshot.
pub struct SnapshotJob {
    /// The snapshot, still without its data.
    snapshot: Snapshot,
    kv: Kv,
}

impl SnapshotJob {
    /// Encodes the store and makes the snapshot durable. Returns the input that reports this to the node.
    pub fn run(self, files: &Files) -> Result<Input, StorageError> {
        let snapshot = Snapshot { data: self.kv.encode().into(), ..self.snapshot };
        // Release the copy of the store as early as possible. While this copy exists, the node must duplicate
        // each shared piece of the store before it can change the piece.
        drop(self.kv);
        storage::write_taken(files, &snapshot)?;
        Ok(Input::SnapshotTaken { index: snapshot.index, data: snapshot.data })
    }
}

impl Node {
    pub(super) fn apply(&mut self, entry: &Entry, host: &mut dyn Host) -> Result<(), NodeError> {
        if self.failpoints.is_any_armed() {
            // The commit of the entry must be in the trace when the failpoint ends the process.
            host.flush_trace()?;
            self.failpoints.hit(failpoint::BEFORE_APPLY);
        }

        self.applied_index = entry.index;
        let mut executed = None;
        match &entry.payload {
            Payload::Noop => {}
            Payload::Members { request, .. } => {
                if let Some(reply) = self.take_admin_reply(*request) {
                    self.effects.push(NodeEffect::AdminAnswer(reply, Ok(self.cluster())));
                }
            }
            Payload::Command { request, command } => {
                let is_duplicate =
                    self.retries_writes && self.rules.detects_duplicates && !self.kv.admit(*request);
                if !is_duplicate && (self.raft.role() == Role::Leader || self.rules.followers_apply) {
                    self.execute(*request, command);
                    executed = Some(request_digest(*request));
                }
            }
        }

        if let Some(request) = self.appended.remove(&entry.index)
            && let Some(Waiting { txn, reply, .. }) = self.take_waiting(request)
        {
            // A planted bug answers the request that was once appended at this index.
            let outcome = self.kv.clone().apply(&txn, 0);
            self.effects.push(NodeEffect::Applied(reply, Done { outcome, term: self.raft.term() }));
        }

        host.trace(TraceEvent::Apply {
            index: entry.index,
            entry_term: entry.term,
            digest: entry_digest(entry),
            state: self.kv.digest(),
            request: executed,
        });
        Ok(())
    }

    fn execute(&mut self, request: RequestId, command: &[u8]) {
        let txn = Txn::decode(command).expect("a committed command was encoded by a node of this version");
        let outcome = self.kv.apply(&txn, (self.rules.state_salt)(self.raft.id()));
        // Find the client's request by its id, not by the index of the entry: another leader's entry may have
        // replaced the original entry.
        if let Some(Waiting { reply, .. }) = self.take_waiting(request) {
            self.effects.push(NodeEffect::Applied(reply, Done { outcome, term: self.raft.term() }));
        }
    }

    /// Marks the requests of this node that these entries contain.
    pub(super) fn note_appended(&mut self, entries: &[Entry]) {
        for entry in entries {
            if let Payload::Command { request, .. } = entry.payload
                && self.is_own(request)
                && let Some(waiting) = self.waiting.get_mut(&request.sequence)
            {
                waiting.was_appended = true;
                if !self.rules.answers_by_request_id {
                    self.appended.insert(entry.index, request);
                }
            }
        }
    }

    /// Starts to take a snapshot if one is due. Another thread encodes a copy of the store and writes the
    /// snapshot. The snapshot therefore delays neither heartbeats nor the next sync of the log. The protocol
    /// uses the snapshot only after it is durable.
    pub(super) fn take_snapshot(&mut self, host: &mut dyn Host) {
        let is_due = self.applied_index >= self.snapshot_index.saturating_add(self.snapshot_entries);
        if !is_due || self.is_taking_snapshot || self.raft.delays_snapshot() {
            return;
        }
        let index = (self.rules.snapshot_index)(self.applied_index);
        let Some(snapshot) = self.raft.snapshot_of(index, Vec::new().into()) else { return };
        self.snapshot_index = self.applied_index;
        self.is_taking_snapshot = true;
        let mut kv = self.kv.clone();
        if !self.rules.snapshots_contain_sessions {
            kv.forget_sessions();
        }
        host.take_snapshot(SnapshotJob { snapshot, kv });
    }

    pub(super) fn restore(&mut self, snapshot: &Snapshot, host: &mut dyn Host) -> Result<(), NodeError> {
        let index = snapshot.index;
        self.kv = Kv::decode(&snapshot.data).map_err(|source| NodeError::Restore { index, source })?;
        self.applied_index = index;
        self.snapshot_index = index;
        host.trace(TraceEvent::Restore { index, state: self.kv.digest() });
        Ok(())
    }
}
