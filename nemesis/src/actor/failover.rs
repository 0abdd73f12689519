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
use evidence::history::script::ScriptEvent;
use evidence::history::{FaultEffect, MILLISECOND, Time};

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
    /// What is added to the limit if the term rises during the wait, for elections that no node wins.
    pub extension: Duration,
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
        if self.execution.failover.is_none() {
            return;
        }
        for (effect, leader) in std::mem::take(&mut self.faults.new_effects) {
            if separates(&effect) && self.connectivity().could_lead().all(|node| Some(node) != leader) {
                self.failover_watch.loss = Some((self.time_source.now(), self.faults.injector.counts().now));
            }
        }
        if self.failover_watch.loss.is_some() && !self.faults.effects().any(|effect| separates(&effect)) {
            self.failover_watch.loss = None;
        }
    }

    /// Executes `until served`, and returns whether a new write has succeeded.
    ///
    /// While the majority depends on an open change of members, the wait goes on, because the change may yet
    /// be confirmed. But if a heal is stuck too, the majority is probably gone, and that heal would time out.
    /// The wait then ends after `limit_ms`.
    pub(super) fn await_write(&mut self, limit_ms: u64) -> Result<bool, ScheduleAbort> {
        let end = self.time_source.now() + Duration::from_millis(limit_ms);
        let is_worthwhile = |this: &mut Self| {
            let has_time = this.time_source.now() < end || !this.faults.is_heal_stuck();
            this.has_majority() || (has_time && this.may_have_majority())
        };
        let now = self.faults.injector.counts().now;
        Ok(self.await_majority_write(now, is_worthwhile)? == Some(true))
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
        let began = self.time_source.now();
        if self.await_majority_write(last_request, Self::has_majority)? == Some(false) {
            // No line of the script requires this write, and the checker `availability` reports the outage.
            self.faults.records.note(ScriptEvent::Failover(false), began);
        }
        Ok(())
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

    /// Waits for a write that was invoked after `last_request`, until the checker `availability` can decide.
    /// Returns whether one has succeeded, or `None` if there is no point in waiting: without a connected
    /// majority, Raft promises no progress.
    fn await_majority_write(
        &mut self,
        last_request: Time,
        is_worthwhile: impl Fn(&mut Self) -> bool,
    ) -> Result<Option<bool>, ScheduleAbort> {
        let Some(failover) = self.execution.failover else { return Ok(None) };

        let began = self.time_source.now();
        let first_term = self.faults.injector.counts().highest_term;
        let mut limit = failover.limit;
        let mut result = None;
        let mut is_failover = false;
        while result.is_none() && self.failover_watch.expired < EXPIRED_MAX && is_worthwhile(self) {
            // The write is recorded as a failover only if the leader was lost, and only once for each loss.
            is_failover |= self.failover_watch.loss.take().is_some();

            // The limit counts from the last injection or heal, which began the current period of unchanged
            // faults. One that is still in progress can move it.
            let end = self.faults.records.changed_at + limit;
            let next_look = end.min(self.time_source.now() + failover.election);
            if self.await_write_after(last_request, next_look)? {
                result = Some(true);
                continue;
            }

            if self.faults.injector.counts().highest_term > first_term {
                limit = failover.limit + failover.extension;
            }
            if self.time_source.now() >= self.faults.records.changed_at + limit {
                result = Some(false);
            }
        }

        let waited = self.time_source.now() - began;
        self.failover_watch.waited += waited;
        if result == Some(true) && is_failover {
            self.faults.records.note(ScriptEvent::Failover(true), began);
        }

        if result == Some(false) {
            self.failover_watch.expired += 1;
            // If no fault is active, no heal can end this outage, and another fault could destroy its
            // evidence.
            if self.faults.effects().all(|effect| effect.is_empty()) {
                return Err(ScheduleAbort::NotReady);
            }
        }

        Ok(result)
    }

    /// Waits until a write that was invoked after `last_request` is acknowledged, but at most until `end`.
    /// At a low rate, the workload may draw no write for a long time. So a leader that has a majority gets
    /// one in each election timeout.
    pub(super) fn await_write_after(
        &mut self,
        last_request: Time,
        end: Duration,
    ) -> Result<bool, ScheduleAbort> {
        while self.faults.injector.counts().last_write_request <= last_request {
            let left = end.saturating_sub(self.time_source.now());
            if left.is_zero() {
                return Ok(false);
            }
            let leader = self.faults.injector.leader();
            let periods = self.possible_connectivities();
            if periods.iter().flat_map(StablePeriod::could_lead).any(|node| Some(node) == leader) {
                self.faults.injector.write_to_leader();
            }
            let limit_ms =
                (left.as_nanos().div_ceil(MILLISECOND.into()) as u64).min(self.execution.timers.shortest_ms);
            self.wait_for(limit_ms, &|_| Awaited::write_after(last_request))?;
        }
        Ok(true)
    }

    /// Returns which nodes run and can reach each other under the active faults, in the model that the
    /// checkers use.
    pub(super) fn connectivity(&mut self) -> StablePeriod {
        self.connectivity_under(self.faults.effects().collect())
    }

    /// The same if the removals whose outcome is open have been committed, and if they have been lost.
    fn possible_connectivities(&mut self) -> [StablePeriod; 2] {
        let mut effects: Vec<_> = self.faults.effects().collect();
        for effect in effects.iter_mut().filter(|effect| effect.abandoned) {
            // Those that would have arrived stay learners.
            effect.removed = std::mem::take(&mut effect.arrived);
        }
        [self.connectivity(), self.connectivity_under(effects)]
    }

    fn has_majority(&mut self) -> bool {
        let [committed, lost] = self.possible_connectivities();
        let is_replacing = self.faults.effects().any(|effect| effect.abandoned && !effect.arrived.is_empty());
        if is_replacing {
            return committed.joint_with(lost).spares_majority();
        }
        committed.spares_majority() && lost.spares_majority()
    }

    fn may_have_majority(&mut self) -> bool {
        self.possible_connectivities().iter().any(StablePeriod::spares_majority)
    }

    fn connectivity_under(&mut self, mut effects: Vec<FaultEffect>) -> StablePeriod {
        // A node may also have exited without a fault.
        effects.push(FaultEffect { down: self.faults.down(), ..FaultEffect::default() });
        StablePeriod::under(
            &self.faults.injector.topology(),
            &effects,
            self.execution.timers.shortest_ms * MILLISECOND,
        )
    }
}

/// Whether a fault keeps some node from sending to another one.
fn separates(effect: &FaultEffect) -> bool {
    !effect.down.is_empty() || !effect.stopped.is_empty() || !effect.cut.is_empty()
}
