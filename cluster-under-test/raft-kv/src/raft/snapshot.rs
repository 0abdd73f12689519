//! Snapshots: compacting the log, and sending the state to followers that need compacted entries (§7).
//!
//! From time to time, a node encodes the state of its state machine as a snapshot. The node then compacts its
//! log up to the last entry of the snapshot, but keeps some entries for slow followers. A follower that needs
//! a compacted entry receives the snapshot in chunks (Figure 13), one at a time. The follower replies with
//! the offset of the next chunk that it expects, so that the leader repeats only lost chunks. If the leader
//! takes a newer snapshot, or another leader is elected, the transfer restarts at offset 0.
//!
//! A snapshot never reverts the state of a node, because a node installs only snapshots that end after its
//! commit index.

use evidence::trace::{SnapshotOrigin, TraceEvent};

use super::durability::AfterSync;
use super::events::{member_ids, traced};
use super::membership::Configurations;
use super::progress::{FollowerProgress, ReplicationMode};
use super::rules::LogEnd;
use super::{EncodedState, Index, Members, Message, NodeId, Output, Raft, RoleState, Snapshot};

/// The maximum number of entries by which a follower can delay the next snapshot of its leader.
const DELAYED_ENTRIES_MAX: u64 = 100_000;

/// A received chunk of a snapshot.
#[derive(Debug)]
pub(super) struct Chunk {
    /// The membership configuration at the end of the snapshot, which is the same in all chunks.
    pub(super) members: Members,
    pub(super) offset: u64,
    pub(super) data: Vec<u8>,
    pub(super) done: bool,
}

/// A snapshot that is partly received.
#[derive(Debug)]
pub(super) struct PartialSnapshot {
    end: LogEnd,
    data: Vec<u8>,
}

/// Taking a snapshot on this node.
impl Raft {
    /// Stores a snapshot of this node's state after the entry at `index`, and compacts the log.
    pub(super) fn on_snapshot_taken(&mut self, index: Index, data: EncodedState) {
        self.invariant(index <= self.applied, "a snapshot holds only what was applied");
        // While this snapshot was encoded, the node may have installed a newer snapshot from the leader.
        if index <= self.snapshot_index() {
            return;
        }
        let Some(snapshot) = self.snapshot_of(index, data) else {
            self.invariant(false, "what follows the last snapshot is in the log");
            return;
        };
        self.store(&snapshot, SnapshotOrigin::Taken, false);
        self.log(format_args!("saved snapshot at index {index}"));
        let kept_from = index.saturating_sub(self.config.entries_kept);
        self.log.compact(kept_from);
        self.configurations.compact(kept_from);
        self.snapshot = Some(snapshot);
    }

    /// Whether the next snapshot should wait, because a follower still receives the last one or the entries
    /// after it. Each new snapshot restarts the transfer, so on a slow link the follower would otherwise
    /// never catch up.
    pub(crate) fn delays_snapshot(&self) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        let catches_up = |progress: &FollowerProgress| {
            progress.snapshot_sent == Some(self.snapshot_index())
                && progress.matched + self.config.entries_kept < self.applied
                && progress
                    .last_reply_at
                    .is_some_and(|at| self.now - at <= u64::from(self.config.election_ticks))
        };
        self.applied < self.snapshot_index() + DELAYED_ENTRIES_MAX && leader.progress.values().any(catches_up)
    }

    /// Creates a snapshot from `data`, the encoded state after the entry at `index` was applied. Returns
    /// `None` if the log no longer contains the term of the entry at `index`.
    pub(crate) fn snapshot_of(&self, index: Index, data: EncodedState) -> Option<Snapshot> {
        let term = self.log.term(index)?;
        let members =
            self.configurations.at((self.rules.snapshot_members_index)(index, self.log.last_index())).clone();
        Some(Snapshot { index, term, members, data })
    }

    /// Adds a snapshot to the write of this step. Records the snapshot in the trace when it is durable.
    fn store(&mut self, snapshot: &Snapshot, origin: SnapshotOrigin, reset_log: bool) {
        if self.disk.changes_log() {
            self.issue_write();
        }
        self.disk.snapshot(snapshot.clone(), reset_log);
        let event = TraceEvent::Snapshot {
            index: snapshot.index,
            entry_term: snapshot.term,
            origin,
            data: snapshot.data.digest(),
            members: Some(Box::new(member_ids(&snapshot.members))),
        };
        self.promise(self.disk.latest_seq(), AfterSync::Trace(event));
    }
}

/// Sending a snapshot, on the leader.
impl Raft {
    /// Starts to send a snapshot to a follower that needs compacted entries.
    pub(super) fn begin_snapshot(&mut self, to: NodeId) {
        if !self.rules.sends_snapshots {
            return;
        }
        let index = self.snapshot_index();
        self.invariant(index >= self.log.base.index, "what is compacted is in a snapshot");
        let RoleState::Leader(leader) = &mut self.state else { return };
        leader.progress.get_mut(&to).expect("there is a progress for every peer").begin_snapshot(index);
        self.trace(TraceEvent::SnapshotSent { index, to: traced(to) });
        self.send_chunk(to, 0);
    }

    pub(super) fn send_chunk(&mut self, to: NodeId, offset: u64) {
        let Some(snapshot) = &self.snapshot else { return };
        let RoleState::Leader(leader) = &mut self.state else { return };
        let progress = leader.progress.get_mut(&to).expect("there is a progress for every peer");
        let ReplicationMode::Snapshot(transfer) = progress.mode else { return };
        let mut offset = offset.min(snapshot.data.len() as u64);
        if transfer.index != snapshot.index {
            progress.begin_snapshot(snapshot.index);
            offset = 0;
        }
        progress.sent_chunk(offset);
        let begin = usize::try_from(offset).expect("a snapshot fits into memory");
        let end = snapshot.data.len().min(begin + self.config.snapshot_chunk_bytes);
        let message = Message::InstallSnapshot {
            index: snapshot.index,
            last_term: snapshot.term,
            members: snapshot.members.clone(),
            offset,
            data: snapshot.data[begin..end].to_vec(),
            done: end == snapshot.data.len(),
            round: leader.rounds.latest,
        };
        self.send(to, message);
    }

    pub(super) fn on_snapshot_reply(
        &mut self,
        from: NodeId,
        index: Index,
        next_offset: u64,
        installed: bool,
        round: u64,
    ) {
        let last_index = self.log.last_index();
        let RoleState::Leader(leader) = &mut self.state else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        progress.active = true;
        progress.last_reply_at = Some(self.now);

        if installed {
            progress.installed(index.min(last_index));
            self.advance_commit();
            self.send_updates(from);
        } else if let ReplicationMode::Snapshot(transfer) = progress.mode
            && transfer.index == index
            // A duplicated reply must not start a second stream of chunks.
            && transfer.offset != next_offset
        {
            self.send_chunk(from, next_offset);
        }

        self.on_round_reply(from, round);
    }
}

/// Receiving a snapshot, on a follower.
impl Raft {
    /// Handles a chunk of the leader's snapshot. `end` is the last entry that the snapshot includes.
    pub(super) fn on_install_snapshot(&mut self, from: NodeId, end: LogEnd, chunk: Chunk, round: u64) {
        let index = end.index;
        if !self.rules.snapshot_keeps_later_entries && self.log.term(index) == Some(end.term) {
            self.truncate(index + 1);
        }

        if index <= self.commit && self.rules.keeps_newer_state {
            self.incoming = None;
            self.reply_installed(from, index, round);
            return;
        }

        // A chunk of a different snapshot discards the chunks that were received so far.
        let incoming = match self.incoming.take() {
            Some(incoming) if incoming.end == end => incoming,
            Some(_) | None => PartialSnapshot { end, data: Vec::new() },
        };
        let is_next = chunk.offset == incoming.data.len() as u64;
        if is_next {
            self.trace(TraceEvent::SnapshotChunk { index, offset: chunk.offset });
        }

        let incoming = self.incoming.insert(incoming);
        if is_next {
            incoming.data.extend_from_slice(&chunk.data);
            if chunk.done {
                let data = std::mem::take(&mut incoming.data).into();
                self.incoming = None;
                self.install(Snapshot { index, term: end.term, members: chunk.members, data });
                self.reply_installed(from, index, round);
                return;
            }
        }

        // Tell the leader where to continue, even if this chunk was not the expected one.
        let next_offset = incoming.data.len() as u64;
        self.send(from, Message::SnapshotReply { index, next_offset, installed: false, round });
    }

    /// Replaces the state and the log (Figure 13, steps 6 to 8).
    fn install(&mut self, snapshot: Snapshot) {
        let end = LogEnd { term: snapshot.term, index: snapshot.index };
        let follows = self.log.term(end.index) == Some(end.term);
        if follows {
            // The log contains the last entry of the snapshot, so keep the entries after this entry.
            self.store(&snapshot, SnapshotOrigin::Installed, false);
            self.log.compact(end.index);
        } else {
            let from_index = self.commit.min(end.index) + 1;
            if from_index <= self.log.last_index() {
                self.trace(TraceEvent::Truncate { from_index });
            }
            self.store(&snapshot, SnapshotOrigin::Installed, true);
            self.log.reset(end);
            let members = if self.rules.installs_members { &snapshot.members } else { self.members() };
            self.configurations = Configurations::new(end.index, members.clone());
            self.members_changed();
        }

        self.invariant(end.index > self.commit, "a snapshot never takes a node back");
        let before = self.commit;
        self.commit = end.index;
        self.applied = end.index;
        self.log(format_args!(
            "[commit: {0}] restored snapshot [index: {0}, term: {1}]",
            end.index, end.term
        ));
        self.trace(TraceEvent::Commit { term: self.term, index: end.index, entry_term: end.term });
        self.trace_committed_members(before);

        self.configurations.compact(end.index);
        self.outputs.push(Output::Restore(snapshot.clone()));
        self.snapshot = Some(snapshot);
        self.serve_applied_reads();
    }

    fn reply_installed(&mut self, to: NodeId, index: Index, round: u64) {
        let durable = self.disk.durable >= index;
        let seq = if durable { self.disk.hard_state_seq } else { self.disk.latest_seq() };
        let reply = Message::SnapshotReply { index, next_offset: 0, installed: true, round };
        self.promise(seq, AfterSync::Send(self.envelope(to, reply)));
    }
}
