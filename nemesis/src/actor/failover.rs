//! Keeps the faults that have taken the leader away in force until the other nodes have acknowledged a write.
//!
//! Most faults are shorter than the limit of the checker `availability`, so their heal would rescue a system that never
//! replaces its leader. While the nemesis waits, the time of the schedule stands still: the checker needs a period in
//! which no fault begins or ends.

use std::time::Duration;

use evidence::connectivity::StablePeriod;
use evidence::history::{FaultEffect, NodeId, Source, Time};

use super::injector::{Changes, Injector};
use super::{Nemesis, NemesisError, WaitEnd};

/// A heal within this number of election timeouts is meant to come before or during the election, so it does not wait.
const ELECTION_TIMEOUTS: u32 = 2;

/// After this number of waits in vain, more of them would only make the run longer.
const EXPIRED_MAX: u32 = 3;

/// The real times of a failover.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// The election timeout.
    pub election: Duration,
    /// The time without a write after which the checker `availability` has failed.
    pub limit: Duration,
}

/// The moment at which a fault took the leader away.
#[derive(Clone, Copy)]
pub(super) struct LeaderLoss {
    at: Duration,
    /// The number of requests until then. The old leader may have committed any of them.
    requests: u64,
}

impl<I: Injector> Nemesis<'_, '_, I> {
    /// Notes whether the injection that has just ended keeps `leader` from its majority. If no leader was known, any fault
    /// that stops a node or cuts a link may do so.
    pub(super) fn note_leader_loss(&mut self, effect: &FaultEffect, leader: Option<NodeId>) {
        let Some(failover) = self.failover else { return };
        if separates(effect) && self.connectivity(failover).could_lead().all(|node| Some(node) != leader) {
            let requests = self.injector.signals().succession.requests;
            self.leader_loss = Some(LeaderLoss { at: self.pace.now(), requests });
        }
    }

    /// Forgets the loss of the leader when the last fault that may have caused it is being healed.
    pub(super) fn note_heal(&mut self) {
        if !self.injections.iter().any(|injection| separates(&injection.active.effect())) {
            self.leader_loss = None;
        }
    }

    /// Waits for a write, if the faults in force have taken the leader away and spare a majority. `is_requested` says that the
    /// schedule itself has waited for a successor. Returns `false` if there was nothing to wait for.
    pub(super) fn await_failover(&mut self, is_requested: bool) -> Result<bool, NemesisError> {
        let (Some(failover), Some(loss)) = (self.failover, self.leader_loss) else { return Ok(false) };
        let began = self.pace.now();
        if !is_requested && began < loss.at + ELECTION_TIMEOUTS * failover.election {
            return Ok(false);
        }
        let mut has_waited = false;
        while self.expired_failovers < EXPIRED_MAX && self.connectivity(failover).spares_majority() {
            has_waited = true;
            self.leader_loss = None;
            let now = self.pace.now();
            if self.injector.signals().succession.last_write > loss.requests {
                let seen = format!(
                    "a write succeeded; the faults were extended by {} ms",
                    (now - began).as_millis()
                );
                self.records.waits.push(Source::Failover.saw(seen));
                break;
            }
            if now >= self.records.changed_at + failover.limit {
                self.records.waits.push(Source::Expired.saw("a write succeeds without the old leader"));
                self.expired_failovers += 1;
                break;
            }
            if self.pace.wait_until(self.poll_at(now)) == WaitEnd::Stopped {
                break;
            }
            self.postpone(self.pace.now() - now);
            self.resume_tasks()?;
            self.pulse_due()?;
        }
        Ok(has_waited)
    }

    fn connectivity(&mut self, failover: Failover) -> StablePeriod {
        let nodes = self.injector.nodes();
        let mut effects: Vec<FaultEffect> =
            self.injections.iter().map(|injection| injection.active.effect()).collect();
        // A node may also have stopped by itself.
        let down = nodes.iter().copied().filter(|&node| self.injector.is_down(node)).collect();
        effects.push(FaultEffect { down, ..FaultEffect::default() });
        StablePeriod::under(&nodes, &effects, failover.election.as_nanos() as Time)
    }

    /// Moves the rest of the schedule and its time limit.
    fn postpone(&mut self, time: Duration) {
        self.origin += time;
        self.limit = self.limit.saturating_add(time);
        for injection in &mut self.injections {
            injection.due = injection.due.saturating_add(time);
        }
        for attempt in &mut self.attempts {
            attempt.since += time;
        }
    }
}

/// Whether a fault keeps some node from sending to another one.
fn separates(effect: &FaultEffect) -> bool {
    !effect.down.is_empty() || !effect.stopped.is_empty() || !effect.cut.is_empty()
}
