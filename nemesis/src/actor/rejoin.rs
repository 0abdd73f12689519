//! Executes `until rejoined`: shows that every member takes part in commits again.
//!
//! A follower that forwards or refuses requests looks the same to clients whether or not it has rejoined, and
//! its status does not show whether the leader counts its answers. So as many other followers as the cluster
//! can spare are paused, and the leader gets a write, which now needs every remaining node.
//!
//! The test must not cause an election, because that cures many nodes that are stuck. Yet a correct node may
//! still be waiting to reconnect. So each pause is too brief for any timer of Raft, and a failed attempt is
//! repeated until the recovery limit:
//!
//! ```text
//! the returned node    |·····reconnects·····|
//! another follower     |-|      |-|      |-|      ||
//! the write             ✗        ✗        ✗        ✓
//! ```
//!
//! Unlike a partition, a pause loses no packet, and so starts no back-off of its own.
//!
//! After the recovery limit, one last pause lasts until a write succeeds. Any pause that a timer could notice
//! is recorded as a fault, and the checker `recovery` doubts a write that needed an election during it.

use std::collections::BTreeSet;
use std::time::Duration;

use evidence::history::NodeId;
use rand::RngExt;

use super::{Awaited, Injector, Nemesis, ScheduleAbort};

/// A pause lasts for the election timeout divided by this number, plus the usual time for a write. The
/// shortest timer of a library is the leader lease of hashicorp/raft, with half an election timeout.
const BRIEF_DIVISOR: u32 = 4;

impl<I: Injector> Nemesis<'_, I> {
    /// Returns whether each member has been needed for a write.
    pub(super) fn await_rejoin(&mut self) -> Result<bool, ScheduleAbort> {
        let Some(failover) = self.execution.failover else { return Ok(false) };
        let began = self.counted_time();
        let recovery_limit = Duration::from_millis(self.execution.recovery_ms);
        if !self.await_service(self.execution.recovery_ms)? {
            return Ok(false);
        }

        let members = self.faults.injector.topology().members();
        let mut unproven: BTreeSet<_> = members.iter().copied().collect();
        let mut fastest_write = None::<Duration>;
        let mut rng = crate::Rng::new(self.execution.seed, u64::MAX - self.faults.begun as u64);
        while !unproven.is_empty() {
            let is_last_attempt = self.counted_time().saturating_sub(began) >= recovery_limit;
            let brief = failover.election / BRIEF_DIVISOR + fastest_write.unwrap_or_default();
            let limit = if is_last_attempt { failover.limit } else { brief };

            if let Some(paused) = self.spare_followers(&members, &unproven)
                && self.write_without(&paused, limit, failover.election)?
            {
                unproven.retain(|node| paused.contains(node));
                continue;
            }
            if is_last_attempt {
                return Ok(false);
            }

            // A write without a pause shows whether the store is just slow.
            let sent = self.time_source.now();
            if self.write_within(failover.election)? {
                let took = self.time_source.now() - sent;
                fastest_write = Some(fastest_write.map_or(took, |fastest| fastest.min(took)));
            }

            // Some stores send entries only with their heartbeats, so vary the time until the next one.
            let election_ms = self.execution.timers.shortest_ms;
            self.sleep(rng.random_range(election_ms / 2..=election_ms))?;
        }

        Ok(true)
    }

    /// The time so far, without what an overload has taken.
    fn counted_time(&mut self) -> Duration {
        self.time_source.now().saturating_sub(self.faults.injector.uncounted_time())
    }

    /// Returns as many followers as the cluster can spare, preferring those that are proven already; `None`
    /// without a leader.
    fn spare_followers(&mut self, members: &[NodeId], unproven: &BTreeSet<NodeId>) -> Option<Vec<NodeId>> {
        let leader = self.faults.injector.leader()?;
        let mut followers = members.to_vec();
        followers.retain(|&node| node != leader);
        followers.sort_by_key(|node| unproven.contains(node));
        followers.truncate((members.len() - 1) / 2);
        followers.sort_unstable();
        Some(followers)
    }

    /// Returns whether a write succeeds within the limit while these nodes are paused.
    fn write_without(
        &mut self,
        paused: &[NodeId],
        limit: Duration,
        election: Duration,
    ) -> Result<bool, ScheduleAbort> {
        if paused.is_empty() {
            return self.write_within(limit);
        }

        let mut pause = self.faults.begin_pause(paused)?;
        // The checkers allow every node this much lateness without a fault.
        let unnoticeable = election / 2;
        let mut has_written = Ok(false);
        if pause.is_proven() {
            has_written = self.write_within(limit.min(unnoticeable));
            if matches!(has_written, Ok(false)) && limit > unnoticeable {
                self.faults.record_pause(&mut pause);
                has_written =
                    self.await_write_after(pause.proven_at, self.time_source.now() + limit - unnoticeable);
            }
        }

        // On a busy machine, even a brief pause can last long.
        if self.time_source.now() - pause.began > unnoticeable {
            self.faults.record_pause(&mut pause);
        }
        self.faults.end_pause(pause)?;
        has_written
    }

    /// Sends a write to the leader, and returns whether any new write succeeds within the limit.
    fn write_within(&mut self, limit: Duration) -> Result<bool, ScheduleAbort> {
        let now = self.faults.injector.counts().now;
        self.faults.injector.write_to_leader();
        self.wait_for(limit.as_millis() as u64, &|_| Awaited::write_after(now))
    }
}
