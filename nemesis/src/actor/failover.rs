//! Delays the heal of faults that have disabled the leader, until the remaining majority has acknowledged a
//! write.
//!
//! The [parent module](super) describes the *script*, the sequence of faults and waits that calls for the
//! heal. To *heal* a fault is to undo it.
//!
//! Most faults are shorter than the time limit of the checker `availability`. A system that never replaces
//! its leader would therefore pass, because each heal brings the old leader back in time. So the nemesis
//! keeps such faults in force until a write succeeds or the limit has passed. The script is suspended
//! meanwhile: the checker needs a period in which no fault begins or ends.

use std::time::Duration;

use evidence::connectivity::StablePeriod;
use evidence::history::{FaultEffect, Source, Time};

use super::injector::Injector;
use super::{Awaited, Nemesis, ScheduleAbort};

/// A heal within this number of election timeouts is meant to come before or during the election, so it does
/// not wait.
const ELECTION_TIMEOUTS: u32 = 2;

/// After this number of expired waits, the nemesis stops waiting for failovers. More would only make the run
/// longer.
const EXPIRED_MAX: u32 = 3;

/// The time limits for a failover, as durations of the [`TimeSource`](super::TimeSource), the clock on which
/// the nemesis waits.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// The election timeout.
    pub election: Duration,
    /// The time without a write after which the checker `availability` has failed.
    pub limit: Duration,
}

/// The state of the waits for failovers in one run.
#[derive(Default)]
pub(super) struct FailoverWatch {
    /// When a fault last disabled the leader: first by the time source, for the nemesis's own waits, and
    /// second in the time of the history, to compare with operations. Only a write that was invoked later
    /// proves a failover, because the old leader may have committed an earlier one.
    loss: Option<(Duration, Time)>,
    /// When a wait last ended because a client had sent a request to the old leader.
    pub asked_at: Option<Duration>,
    /// The number of waits that have expired.
    expired: u32,
    /// The total time spent waiting for writes, and in `await_end_of_spin` for a node that may be in a busy
    /// loop. It does not count towards the deadline of the run.
    pub waited: Duration,
}

impl<I: Injector> Nemesis<'_, I> {
    /// Records a loss of the leader if a newly completed injection separates it from every majority. If no
    /// leader was known, every fault that stops a node or cuts a link counts. Forgets the loss when no such
    /// fault is left.
    pub(super) fn note_leader_loss(&mut self) {
        let Some(failover) = self.execution.failover else { return };
        for (effect, leader) in std::mem::take(&mut self.faults.new_effects) {
            if separates(&effect) && self.connectivity(failover).could_lead().all(|node| Some(node) != leader)
            {
                self.failover_watch.loss = Some((self.time_source.now(), self.faults.injector.counts().now));
            }
        }
        if self.failover_watch.loss.is_some() && !self.faults.effects().any(|effect| separates(&effect)) {
            self.failover_watch.loss = None;
        }
    }

    /// Executes `until served`: waits for a new write as long as a connected majority exists, with or without
    /// the leader.
    pub(super) fn await_write(&mut self, if_expired: Source) -> Result<(), ScheduleAbort> {
        let now = self.faults.injector.counts().now;
        self.await_write_after(now, if_expired)
    }

    /// Waits for a write if the active faults have disabled the leader but left a connected majority.
    /// `is_requested` is true after `until successor`, and false before a heal.
    pub(super) fn await_failover(&mut self, is_requested: bool) -> Result<(), ScheduleAbort> {
        let (Some(failover), Some((lost_at, last_request))) =
            (self.execution.failover, self.failover_watch.loss)
        else {
            return Ok(());
        };
        if !is_requested && self.time_source.now() < lost_at + ELECTION_TIMEOUTS * failover.election {
            return Ok(());
        }
        // No line of the script requires this write, so a timeout is recorded as `Waived`, which unlike
        // `Expired` does not make the run unknown. The checker `availability` reports the outage.
        self.await_write_after(last_request, Source::Waived)
    }

    /// Gives the old leader one heartbeat interval for the request that has ended `until successor`. An
    /// immediate heal or fault could overtake that request, before the leader has answered from its stale
    /// state. Waiting for the answer would not do, because a correct leader has none until the heal.
    pub(super) fn let_old_leader_answer(&mut self) -> Result<(), ScheduleAbort> {
        let Some(asked_at) = self.failover_watch.asked_at.take() else { return Ok(()) };
        let elapsed_ms = (self.time_source.now() - asked_at).as_millis() as u64;
        if elapsed_ms < self.execution.heartbeat_ms {
            self.sleep(self.execution.heartbeat_ms - elapsed_ms)?;
        }
        Ok(())
    }

    /// Waits until a write that was invoked after `last_request` is acknowledged. Without a connected
    /// majority, Raft promises no progress, so the wait ends.
    fn await_write_after(&mut self, last_request: Time, if_expired: Source) -> Result<(), ScheduleAbort> {
        let Some(failover) = self.execution.failover else { return Ok(()) };
        let began = self.time_source.now();
        let mut source = Source::Until;
        while self.failover_watch.expired < EXPIRED_MAX && self.connectivity(failover).spares_majority() {
            // The write is recorded as a failover only if the leader was lost, and only once for each loss.
            if self.failover_watch.loss.take().is_some() {
                source = Source::Failover;
            }
            let now = self.time_source.now();
            let records = &mut self.faults.records;
            if self.faults.injector.counts().last_write_request > last_request {
                let seen = format!(
                    "a write succeeded; the faults were extended by {} ms",
                    (now - began).as_millis()
                );
                records.waits.push(source.saw(seen));
                break;
            }
            // The limit counts from the last injection or heal, which began the current period of unchanged
            // faults.
            if now >= records.changed_at + failover.limit {
                // The record of an expired wait names the condition that was not met.
                records.waits.push(if_expired.saw("the remaining majority acknowledges a write"));
                self.failover_watch.expired += 1;
                if self.faults.effects().all(|effect| effect.is_empty()) {
                    // No fault is active, so no heal can end this outage, and another fault could destroy its
                    // evidence.
                    return Err(ScheduleAbort::NotReady);
                }
                break;
            }
            let end = records.changed_at + failover.limit;
            self.await_next(Awaited::counters(move |now| now.last_write_request > last_request), end)?;
        }
        self.failover_watch.waited += self.time_source.now() - began;
        Ok(())
    }

    /// Returns which nodes run and can reach each other under the active faults, in the model that the
    /// checkers use.
    fn connectivity(&mut self, failover: Failover) -> StablePeriod {
        let mut effects: Vec<_> = self.faults.effects().collect();
        // A node may also have exited without a fault.
        effects.push(FaultEffect { down: self.faults.down(), ..FaultEffect::default() });
        StablePeriod::under(&self.faults.injector.topology(), &effects, failover.election.as_nanos() as Time)
    }
}

/// Whether a fault keeps some node from sending to another one.
fn separates(effect: &FaultEffect) -> bool {
    !effect.down.is_empty() || !effect.stopped.is_empty() || !effect.cut.is_empty()
}
