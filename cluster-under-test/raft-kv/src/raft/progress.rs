//! The leader's state for one follower: how far the follower's log matches, and which messages are
//! unanswered.
//!
//! ```text
//!            matches                          conflict, or lost entries
//!   Probe ────────────▶ Replicate     Replicate ────────────▶ Probe
//!     │ the entries it needs are compacted
//!     └───────────────▶ Snapshot ────────────▶ Probe
//!                                  installed
//! ```
//!
//! In `Probe`, the leader sends one message at a time and repeats it with each heartbeat. In `Replicate`, the
//! leader sends the next entries before the previous entries are acknowledged (thesis §10.2.1), up to a
//! limit.

use std::collections::VecDeque;

use super::Index;

/// A leader's view of one follower.
#[derive(Debug, Default)]
pub(super) struct FollowerProgress {
    /// The index up to which the follower's log is durable and matches the leader's log (`matchIndex`). This
    /// index never decreases within a term, because a follower does not remove entries that it has
    /// acknowledged to the leader.
    pub(super) matched: Index,
    /// The index of the next entry to send (`nextIndex`), which is always greater than `matched`.
    pub(super) next: Index,
    pub(super) mode: ReplicationMode,
    /// The last index of each unanswered message with entries.
    unanswered: VecDeque<Index>,
    /// The commit index in the last message to the follower.
    pub(super) commit_sent: Index,
    /// Whether the follower has replied since the last quorum check.
    pub(super) active: bool,
    /// The tick at which the follower's last reply arrived.
    pub(super) last_reply_at: Option<u64>,
    /// The index of the last snapshot that was sent to the follower.
    pub(super) snapshot_sent: Option<Index>,
}

/// How the leader sends entries to the follower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReplicationMode {
    /// The leader searches for the last entry on which its own log and the follower's log agree.
    #[default]
    Probe,
    /// The logs match. The leader sends entries without waiting for replies.
    Replicate,
    /// The leader sends a snapshot in chunks.
    Snapshot(SnapshotTransfer),
}

/// A snapshot transfer, with one unanswered chunk at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SnapshotTransfer {
    /// The last index that the snapshot includes.
    pub(super) index: Index,
    /// The offset of the chunk that was sent last.
    pub(super) offset: u64,
    /// The number of heartbeats since the last chunk was sent.
    pub(super) heartbeats: u32,
}

impl FollowerProgress {
    /// Returns the state for a follower whose log is unknown. `next` is the index after the leader's last
    /// entry (§5.3).
    pub(super) fn new(next: Index) -> Self {
        assert!(next > 0, "log indexes begin at 1");
        Self { next, ..Self::default() }
    }

    /// Whether the leader may send another message with entries to the follower.
    pub(super) fn has_room(&self, pipeline_max: usize) -> bool {
        match self.mode {
            ReplicationMode::Probe => self.unanswered.is_empty(),
            ReplicationMode::Replicate => self.unanswered.len() < pipeline_max,
            ReplicationMode::Snapshot(_) => false,
        }
    }

    /// Records that entries up to `last` were sent.
    pub(super) fn sent(&mut self, last: Index) {
        self.unanswered.push_back(last);
        if self.mode == ReplicationMode::Replicate {
            // Assume that the entries arrive. If the entries are lost, the follower reports a conflict in its
            // reply to the next heartbeat.
            self.next = last + 1;
        }
    }

    /// Treats all unanswered messages as lost.
    pub(super) fn clear_unanswered(&mut self) {
        self.unanswered.clear();
    }

    /// Records that the follower's log matches up to `index`. Returns true if `matched` has increased.
    pub(super) fn match_to(&mut self, index: Index) -> bool {
        let advanced = index > self.matched;
        // A heartbeat with `prev_index` 0 matches every log, so the reply does not show up to which index the
        // logs match.
        let found = advanced || index + 1 >= self.next;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched + 1);
        while self.unanswered.front().is_some_and(|&last| last <= index) {
            self.unanswered.pop_front();
        }
        if self.mode == ReplicationMode::Probe && found {
            self.mode = ReplicationMode::Replicate;
            self.unanswered.clear();
        }
        advanced
    }

    /// Decreases `next`, because the follower's log does not match at `rejected`. The logs may match at
    /// `hint - 1`.
    pub(super) fn decrease_next(&mut self, rejected: Index, hint: Index) {
        let stale = match self.mode {
            // The rejection is out of date if `next` has changed since the leader sent the rejected message.
            ReplicationMode::Probe => rejected + 1 != self.next,
            ReplicationMode::Replicate => rejected <= self.matched,
            ReplicationMode::Snapshot(_) => true,
        };
        if stale || rejected <= self.matched {
            return;
        }
        self.next = hint.min(rejected).max(self.matched + 1);
        self.mode = ReplicationMode::Probe;
        self.unanswered.clear();
    }

    /// Starts to send the snapshot that ends at `index`, because the entries that the follower needs are
    /// compacted.
    pub(super) fn begin_snapshot(&mut self, index: Index) {
        self.snapshot_sent = Some(index);
        self.unanswered.clear();
        self.mode = ReplicationMode::Snapshot(SnapshotTransfer { index, offset: 0, heartbeats: 0 });
    }

    /// Records that the chunk at `offset` was sent.
    pub(super) fn sent_chunk(&mut self, offset: u64) {
        if let ReplicationMode::Snapshot(transfer) = &mut self.mode {
            transfer.offset = offset;
            transfer.heartbeats = 0;
        }
    }

    /// Counts a heartbeat. Returns true if the leader should send the unanswered chunk again.
    pub(super) fn chunk_is_late(&mut self) -> bool {
        let ReplicationMode::Snapshot(transfer) = &mut self.mode else { return false };
        transfer.heartbeats += 1;
        transfer.heartbeats > 1
    }

    /// Records that the follower has installed the snapshot that ends at `index`, so its log matches up to
    /// this index. Returns true if `matched` has increased.
    pub(super) fn installed(&mut self, index: Index) -> bool {
        if let ReplicationMode::Snapshot(_) = self.mode {
            self.mode = ReplicationMode::Probe;
            // Send the entries after `matched` again, because entries that were sent before the snapshot may
            // not have arrived.
            self.next = self.matched + 1;
        }
        let advanced = index > self.matched;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched + 1);
        advanced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_match_at_zero_does_not_end_the_probe() {
        let mut progress = FollowerProgress::new(8);
        assert!(!progress.match_to(0));
        assert_eq!(progress.mode, ReplicationMode::Probe);
        progress.match_to(7);
        assert_eq!(progress.mode, ReplicationMode::Replicate);
    }

    fn replicating(matched: Index) -> FollowerProgress {
        let mut progress = FollowerProgress::new(1);
        progress.match_to(matched);
        progress
    }

    #[test]
    fn the_match_index_never_goes_down() {
        let mut progress = replicating(5);
        assert!(!progress.match_to(3), "an old reply does not change anything");
        progress.decrease_next(4, 2);
        assert_eq!((progress.matched, progress.next, progress.mode), (5, 6, ReplicationMode::Replicate));
    }

    #[test]
    fn a_probe_sends_one_message_at_a_time() {
        let mut progress = FollowerProgress::new(8);
        assert!(progress.has_room(9));
        progress.sent(10);
        assert!(!progress.has_room(9));
        assert_eq!(progress.next, 8, "the entries are not acknowledged yet");
        progress.decrease_next(7, 4);
        assert_eq!(progress.next, 4);
        assert!(progress.has_room(9));
        progress.decrease_next(7, 2);
        assert_eq!(progress.next, 4, "a duplicate reply is ignored");
    }

    #[test]
    fn a_pipeline_is_bounded_and_answers_make_room() {
        let mut progress = replicating(0);
        for last in 1..=3 {
            assert!(progress.has_room(3));
            progress.sent(last);
        }
        assert!(!progress.has_room(3));
        assert_eq!(progress.next, 4);
        assert!(progress.match_to(2), "one reply can acknowledge two messages");
        assert!(progress.has_room(2));
    }

    #[test]
    fn a_probe_follows_a_snapshot() {
        let mut progress = FollowerProgress::new(3);
        progress.begin_snapshot(20);
        assert!(!progress.match_to(0), "a heartbeat at 0 does not end the transfer");
        assert!(matches!(progress.mode, ReplicationMode::Snapshot(_)));
        assert!(progress.installed(20));
        assert_eq!((progress.matched, progress.next, progress.mode), (20, 21, ReplicationMode::Probe));
    }
}
