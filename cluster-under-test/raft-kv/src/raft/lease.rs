//! Reads that the leader serves under a lease, without a round of messages (thesis §6.4.1).
//!
//! After a follower has received a message from its leader, it grants no vote until the minimum election
//! timeout has passed (leader stickiness). After a restart, a node also waits for the minimum election
//! timeout before it votes, because it may have received a leader's message just before. If a majority has
//! answered a heartbeat, no other leader can be elected until the minimum election timeout has passed *since
//! the heartbeat was sent*. The lease starts when the heartbeat is sent and not when the replies arrive,
//! because replies can be delayed.
//!
//! ```text
//!   leader    ├─ round sent ──────── replies ─────── lease ends ┤
//!   follower        ├─ received ────── does not vote ────────────────┤
//! ```
//!
//! The leader and its followers measure time with different clocks. The margin of the lease covers small
//! differences between the clocks. If the leader's clock is slower by more than this margin, followers may
//! vote for another node while the lease is still valid. Reads can then return old values, so leases are
//! disabled by default. After a pause, a leader reads its clock before it handles other inputs, so it never
//! uses a lease that ended during the pause.

use std::collections::{BTreeMap, VecDeque};

use super::{NodeId, Raft, RoleState};

/// The number of rounds of messages whose start the leader remembers. Replies to older rounds cannot extend
/// the lease.
const ROUNDS_MAX: usize = 64;

/// The data from which a leader calculates how long its followers grant no vote to another node.
#[derive(Debug, Default)]
pub(super) struct ReadLease {
    /// The number of each round, and the time at which the round started, in ms on the leader's clock.
    started: VecDeque<(u64, u64)>,
    /// For each follower, the start of the latest round that the follower has answered, in ms on the leader's
    /// clock.
    reply_starts: BTreeMap<NodeId, u64>,
    ended: bool,
}

impl ReadLease {
    /// Ends the lease. The leader gets no new lease in this term.
    pub(super) fn end(&mut self) {
        self.ended = true;
    }

    /// Records that a round of messages starts now.
    pub(super) fn begin(&mut self, round: u64, now_ms: u64) {
        self.started.push_back((round, now_ms));
        if self.started.len() > ROUNDS_MAX {
            self.started.pop_front();
        }
    }
}

impl Raft {
    /// Sets the time of the node's monotonic clock. Only leases use this time. All other parts of the
    /// protocol count ticks.
    pub fn observe_clock(&mut self, now_ms: u64) {
        self.clock_ms = now_ms;
    }

    /// Starts a new round if leases are enabled. All later messages carry the number of this round. The
    /// replies repeat the number, which distinguishes them from older replies.
    pub(super) fn begin_lease_round(&mut self) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        if self.config.lease_ms.is_some() {
            let round = leader.rounds.next_number();
            leader.lease.begin(round, self.clock_ms);
        }
    }

    /// Records that a follower has answered a message of this round.
    pub(super) fn extend_lease(&mut self, from: NodeId, round: u64) {
        let from_send = self.rules.lease_begins_at_send;
        let RoleState::Leader(leader) = &mut self.state else { return };
        let started = leader.lease.started.iter().find(|(number, _)| *number == round);
        if let Some(&(_, started_ms)) = started {
            let start = if from_send { started_ms } else { self.clock_ms };
            let reply_starts = leader.lease.reply_starts.entry(from).or_default();
            *reply_starts = start.max(*reply_starts);
        }
    }

    /// Returns the age of the lease in ms, or `None` if there is no valid lease.
    pub(super) fn lease_age_ms(&self) -> Option<u64> {
        let RoleState::Leader(leader) = &self.state else { return None };
        if leader.lease.ended {
            return None;
        }
        let granted_ms = self.config.lease_ms?;
        let start = |voter: NodeId| match voter == self.id() {
            true => self.clock_ms,
            false => leader.lease.reply_starts.get(&voter).copied().unwrap_or(0),
        };
        // `starts` contains the start of the latest round that each voter has answered. The lease starts at
        // the highest of these times that a quorum has reached. `quorum_index` makes the same calculation for
        // match indexes.
        let starts: Vec<u64> = self.members().voters().into_iter().map(start).collect();
        let started_ms = (self.rules.quorum_index)(self.rules, &starts);
        let age_ms = self.clock_ms.saturating_sub(started_ms);
        (started_ms > 0 && age_ms < (self.rules.lease_ms)(granted_ms)).then_some(age_ms)
    }
}
