//! Log replication: sending the leader's entries to the followers (§5.3).
//!
//! Every `Append` contains the index and term of the entry that precedes the entries in the message. A
//! follower that has the preceding entry accepts the new entries. A follower that lacks the preceding entry
//! replies with the index at which the logs might match, and the leader continues from there. By induction,
//! two logs that agree on one entry agree on all earlier entries. An `Append` without entries is a heartbeat,
//! which carries the commit index and the number of the leader's read round. A heartbeat also detects lost
//! messages, because it contains the index and term of the last entry that the follower should have.
//!
//! A follower acknowledges its log only up to the last index that the `Append` covers (previous index plus
//! number of entries). The follower sends the acknowledgement when its log is durable up to this index.

use std::collections::BTreeMap;

use evidence::trace::TraceEvent;

use super::durability::AfterSync;
use super::events::traced;
use super::lease::ReadLease;
use super::progress::{FollowerProgress, ReplicationMode};
use super::read::Rounds;
use super::rules::LogEnd;
use super::{AppendOutcome, Config, Entry, Index, Message, NodeId, Raft, RoleState};

/// The state that only a leader has, and that each new leader creates again (Figure 2, volatile state on
/// leaders).
#[derive(Debug, Default)]
pub(super) struct LeaderState {
    pub(super) progress: BTreeMap<NodeId, FollowerProgress>,
    pub(super) rounds: Rounds,
    pub(super) lease: ReadLease,
    since_heartbeat: u32,
    since_quorum_check: u32,
}

impl LeaderState {
    pub(super) fn new(peers: impl Iterator<Item = NodeId>, last_index: Index) -> Self {
        Self {
            progress: peers.map(|peer| (peer, FollowerProgress::new(last_index + 1))).collect(),
            ..Self::default()
        }
    }

    pub(super) fn advance(&mut self, ticks: u32) {
        self.since_heartbeat += ticks;
        self.since_quorum_check += ticks;
    }

    /// Returns the number of ticks until the next heartbeat or quorum check.
    pub(super) fn ticks_until_due(&self, config: &Config) -> u32 {
        let heartbeat = config.heartbeat_ticks.saturating_sub(self.since_heartbeat);
        heartbeat.min(config.election_ticks.saturating_sub(self.since_quorum_check))
    }

    /// Returns the followers that have replied since the last call of this function.
    pub(super) fn take_active(&mut self) -> Vec<NodeId> {
        let active = |(&node, progress): (&NodeId, &mut FollowerProgress)| {
            std::mem::take(&mut progress.active).then_some(node)
        };
        self.progress.iter_mut().filter_map(active).collect()
    }
}

/// Replication on the leader.
impl Raft {
    pub(super) fn tick_leader(&mut self) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let heartbeat_due = leader.since_heartbeat >= self.config.heartbeat_ticks;
        let check_due = leader.since_quorum_check >= self.config.election_ticks;
        if heartbeat_due {
            leader.since_heartbeat = 0;
            self.begin_lease_round();
            self.broadcast_heartbeat();
        }
        if check_due && let RoleState::Leader(leader) = &mut self.state {
            leader.since_quorum_check = 0;
            self.check_quorum();
        }
    }

    pub(super) fn broadcast(&mut self) {
        for peer in self.followers() {
            self.send_updates(peer);
        }
    }

    /// Sends the entries that the follower lacks, as far as the maximum number of unanswered messages allows.
    /// Then sends the current commit index, unless an earlier message contained this index.
    pub(super) fn send_updates(&mut self, to: NodeId) {
        self.send_entries(to);
        let RoleState::Leader(leader) = &self.state else { return };
        let Some(progress) = leader.progress.get(&to) else { return };
        if progress.mode == ReplicationMode::Replicate && progress.commit_sent < self.commit {
            self.send_append(to, Vec::new());
        }
    }

    pub(super) fn broadcast_heartbeat(&mut self) {
        for peer in self.followers() {
            let RoleState::Leader(leader) = &mut self.state else { return };
            let progress = leader.progress.get_mut(&peer).expect("there is a progress for every peer");
            match progress.mode {
                // Repeat the last message, because it may have been lost.
                ReplicationMode::Probe => {
                    progress.clear_unanswered();
                    self.send_entries(peer);
                    let RoleState::Leader(leader) = &self.state else { return };
                    if leader.progress[&peer].has_room(1) {
                        self.send_append(peer, Vec::new());
                    }
                }
                ReplicationMode::Replicate => self.send_append(peer, Vec::new()),
                ReplicationMode::Snapshot(transfer) => {
                    let late = progress.chunk_is_late();
                    self.send_plain_heartbeat(peer);
                    if late {
                        self.send_chunk(peer, transfer.offset);
                    }
                }
            }
        }
    }

    /// Asks every follower to confirm that this node is still the leader. These messages contain no entries,
    /// so unacknowledged entries are not sent again.
    pub(super) fn broadcast_round(&mut self) {
        for peer in self.followers() {
            let RoleState::Leader(leader) = &self.state else { return };
            match leader.progress[&peer].mode {
                ReplicationMode::Replicate => self.send_append(peer, Vec::new()),
                ReplicationMode::Probe | ReplicationMode::Snapshot(_) => self.send_plain_heartbeat(peer),
            }
        }
    }

    /// Sends a heartbeat with `prev_index` 0, which matches every log. The heartbeat carries the commit
    /// index, but the follower does not use this index, because no entries were compared.
    fn send_plain_heartbeat(&mut self, to: NodeId) {
        let RoleState::Leader(leader) = &self.state else { return };
        let round = leader.rounds.latest;
        let commit = self.commit;
        self.send(to, Message::Append { prev_index: 0, prev_term: 0, entries: Vec::new(), commit, round });
    }

    /// Sends entries to a follower until the maximum number of unanswered messages is reached. Sends a
    /// snapshot if the entries are compacted.
    fn send_entries(&mut self, to: NodeId) {
        loop {
            let RoleState::Leader(leader) = &self.state else { return };
            let Some(progress) = leader.progress.get(&to) else { return };
            if !progress.has_room(self.config.pipeline_max) {
                return;
            }
            if progress.next <= self.log.base.index {
                self.begin_snapshot(to);
                return;
            }
            let entries = self.log.slice(progress.next, self.config.append_entries_max);
            if entries.is_empty() {
                return;
            }
            self.send_append(to, entries);
        }
    }

    fn send_append(&mut self, to: NodeId, entries: Vec<Entry>) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let round = leader.rounds.latest;
        let progress = leader.progress.get_mut(&to).expect("there is a progress for every peer");
        let prev_index = progress.next - 1;
        let Some(prev_term) = self.log.term(prev_index) else {
            // The follower needs compacted entries, so send a snapshot instead of this heartbeat.
            self.begin_snapshot(to);
            return;
        };
        if let Some(last) = entries.last() {
            progress.sent(last.index);
        }
        progress.commit_sent = self.commit;
        self.send(to, Message::Append { prev_index, prev_term, entries, commit: self.commit, round });
    }

    pub(super) fn on_append_reply(&mut self, from: NodeId, outcome: AppendOutcome, round: u64) {
        let last_index = self.log.last_index();
        let RoleState::Leader(leader) = &mut self.state else { return };
        // A node that was removed from the cluster may still reply.
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        progress.active = true;
        progress.last_reply_at = Some(self.now);

        match outcome {
            // Limit the index to the end of the leader's log. With a planted bug, a follower may report a
            // higher index.
            AppendOutcome::Matched { index } => {
                let is_first = progress.matched == 0;
                if progress.match_to(index.min(last_index)) && is_first {
                    self.trace(TraceEvent::Matched { term: self.term, follower: traced(from) });
                }
                self.invariant(index <= last_index, "a follower acknowledges only entries that it received");
                self.advance_commit();
            }
            AppendOutcome::Conflict { rejected_index, .. } if !self.rules.rejection_keeps_match_index => {
                progress.match_to(rejected_index.min(last_index));
            }
            AppendOutcome::Conflict { .. } if !self.rules.backs_up_after_rejection => {
                self.send_append(from, Vec::new());
            }
            AppendOutcome::Conflict { term, first_index, rejected_index } => {
                // `term` is the term of the follower's entry that did not match. If the leader's log also has
                // entries of this term, the logs may match up to the last of these entries. If the leader's
                // log has no entries of this term, the leader skips all of the follower's entries of the term
                // at once (§5.3).
                let here = term.and_then(|term| self.log.last_of_term(term));
                progress.decrease_next(rejected_index, here.map_or(first_index, |last| last + 1));
            }
        }

        self.on_round_reply(from, round);
        self.send_updates(from);
        self.advance_transfer();
    }
}

/// Replication on a follower.
impl Raft {
    /// Handles an `Append`: the leader's log has `entries` after `prev`.
    pub(super) fn on_append(
        &mut self,
        from: NodeId,
        mut prev: LogEnd,
        mut entries: Vec<Entry>,
        leader_commit: Index,
        round: u64,
    ) {
        let contiguous = (prev.index + 1..).zip(&entries).all(|(index, entry)| entry.index == index);
        if !contiguous {
            // Ignore this message, because no leader sends entries with gaps between their indexes.
            return;
        }
        if self.disk.durable < self.log.base.index {
            // Do not append entries until the snapshot that replaced the log is durable. The leader sends the
            // entries again later.
            return;
        }

        let is_heartbeat = entries.is_empty();
        let checked = prev.index + entries.len() as u64;
        let base = self.log.base;
        if prev.index < base.index {
            // Compare only the entries after the compacted entries. The compacted entries are committed, so
            // the log of every later leader contains them (leader completeness, §5.4.3).
            entries.retain(|entry| entry.index > base.index);
            prev = base;
        }

        if !(self.rules.prev_log_matches)(self.log.term(prev.index), prev.term) {
            self.reply_conflict(from, prev.index, round);
            return;
        }

        self.append_new_entries(&entries, checked);
        let commit = (self.rules.follower_commit)(leader_commit, checked, self.log.last_index());
        self.commit_to(commit);
        self.reply_matched(from, checked, is_heartbeat, round);
    }

    /// Appends the entries that the log lacks and replaces the entries that conflict (Figure 2, AppendEntries
    /// steps 3 and 4).
    fn append_new_entries(&mut self, entries: &[Entry], checked: Index) {
        let first_new = entries.iter().position(|entry| self.log.term(entry.index) != Some(entry.term));
        if let Some(first_new) = first_new {
            let from = entries[first_new].index;
            if let Some(term) = self.log.term(from) {
                self.log(format_args!("found conflict at index {from} [existing term: {term}]"));
            }
            let kept = from <= self.log.last_index() && !self.rules.truncates_conflicting_entry;
            self.truncate(from + u64::from(kept));
            self.append(&entries[first_new + usize::from(kept)..]);
        } else if !self.rules.truncates_only_at_conflict && !entries.is_empty() {
            self.truncate(checked + 1);
        }
    }

    /// Removes the entry at `from` and all entries after it, if there are any.
    pub(super) fn truncate(&mut self, from: Index) {
        if from > self.log.last_index() {
            return;
        }
        self.invariant(from > self.commit, "a committed entry is never removed");
        self.trace(TraceEvent::Truncate { from_index: from });
        if self.disk.changes_log() {
            self.issue_write();
        }
        self.log.truncate(from);
        self.disk.truncate(from);
        self.roll_back_members(from);
    }

    fn reply_matched(&mut self, to: NodeId, checked: Index, is_heartbeat: bool, round: u64) {
        let index = (self.rules.match_index)(checked, self.log.last_index());
        let durable = self.disk.durable;
        // The reply to a heartbeat acknowledges only durable entries, so the follower need not wait until
        // other entries are durable. But the reply to a heartbeat carries the current term, so this term must
        // be durable.
        let (index, seq) = if is_heartbeat && self.rules.syncs_before_ack {
            (index.min(durable), self.disk.hard_state_seq)
        } else if index <= durable {
            (index, self.disk.hard_state_seq)
        } else {
            (index, self.disk.latest_seq())
        };
        let reply = Message::AppendReply { outcome: AppendOutcome::Matched { index }, round };
        if self.rules.syncs_before_ack {
            self.promise(seq, AfterSync::Send(self.envelope(to, reply)));
        } else {
            self.send(to, reply);
        }
    }

    pub(super) fn reply_conflict(&mut self, to: NodeId, rejected_index: Index, round: u64) {
        let term = self.log.term(rejected_index);
        let first_index = self.log.first_of_term_at(rejected_index).unwrap_or(self.log.last_index() + 1);
        let outcome = AppendOutcome::Conflict { term, first_index, rejected_index };
        self.send(to, Message::AppendReply { outcome, round });
    }
}
