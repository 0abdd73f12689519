//! Keeps the faults that have taken the leader away in force until the other nodes have acknowledged a write.
//!
//! Most faults are shorter than the limit of the checker `availability`, so their heal would rescue a system that never
//! replaces its leader. While the nemesis waits, the script stands still: the checker needs a period in
//! which no fault begins or ends.

use std::time::Duration;

use evidence::connectivity::StablePeriod;
use evidence::history::{FaultEffect, Source, Time};

use super::injector::Injector;
use super::{Halt, Nemesis};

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

/// What the nemesis remembers about failovers.
#[derive(Default)]
pub(super) struct FailoverWatch {
    /// When a fault last took the leader away, by the clocks of the nemesis and of the timeline. The old leader may have
    /// committed any earlier request.
    loss: Option<(Duration, Time)>,
    /// The number of waits in vain.
    expired: u32,
    /// The length of all waits.
    pub waited: Duration,
}

impl<I: Injector> Nemesis<'_, I> {
    /// Notes whether an injection that has just ended keeps the leader from its majority, or whether the last fault that may have
    /// done so is being healed. If no leader was known, any fault that stops a node or cuts a link may do so.
    pub(super) fn note_leader_loss(&mut self) {
        let Some(failover) = self.execution.failover else { return };
        for (effect, leader) in std::mem::take(&mut self.faults.recent) {
            if separates(&effect) && self.connectivity(failover).could_lead().all(|node| Some(node) != leader)
            {
                self.watch.loss = Some((self.pace.now(), self.faults.injector.counts().now));
            }
        }
        if self.watch.loss.is_some() && !self.faults.effects().any(|effect| separates(&effect)) {
            self.watch.loss = None;
        }
    }

    /// Waits for a new write while the faults in force spare a majority, whether or not the leader is part of it.
    pub(super) fn await_write(&mut self, missed: Source) -> Result<(), Halt> {
        let now = self.faults.injector.counts().now;
        self.await_write_after(now, missed)
    }

    /// Waits for a write, if the faults in force have taken the leader away and spare a majority. `is_requested` says that the
    /// script itself has waited for a successor.
    pub(super) fn await_failover(&mut self, is_requested: bool) -> Result<(), Halt> {
        let (Some(failover), Some((lost_at, last_request))) = (self.execution.failover, self.watch.loss)
        else {
            return Ok(());
        };
        if !is_requested && self.pace.now() < lost_at + ELECTION_TIMEOUTS * failover.election {
            return Ok(());
        }
        // No line of the script demands this write. The checker `availability` judges its absence.
        self.await_write_after(last_request, Source::Waived)
    }

    fn await_write_after(&mut self, last_request: Time, missed: Source) -> Result<(), Halt> {
        let Some(failover) = self.execution.failover else { return Ok(()) };
        let began = self.pace.now();
        let mut source = Source::Until;
        while self.watch.expired < EXPIRED_MAX && self.connectivity(failover).spares_majority() {
            // A write through a leader that has kept its majority is no failover.
            if self.watch.loss.take().is_some() {
                source = Source::Failover;
            }
            let now = self.pace.now();
            let records = &mut self.faults.records;
            if self.faults.injector.counts().last_write_request > last_request {
                let seen = format!(
                    "a write succeeded; the faults were extended by {} ms",
                    (now - began).as_millis()
                );
                records.waits.push(source.saw(seen));
                break;
            }
            if now >= records.changed_at + failover.limit {
                records.waits.push(missed.saw("the remaining majority acknowledges a write"));
                self.watch.expired += 1;
                if self.faults.effects().all(|effect| effect.is_empty()) {
                    // No heal can end this outage, and a further fault could destroy its evidence.
                    return Err(Halt::NotReady);
                }
                break;
            }
            self.sleep(self.execution.election_ms.div_ceil(10))?;
        }
        self.watch.waited += self.pace.now() - began;
        Ok(())
    }

    fn connectivity(&mut self, failover: Failover) -> StablePeriod {
        let mut effects: Vec<_> = self.faults.effects().collect();
        // A node may also have stopped by itself.
        effects.push(FaultEffect { down: self.faults.down(), ..FaultEffect::default() });
        StablePeriod::under(&self.faults.injector.nodes(), &effects, failover.election.as_nanos() as Time)
    }
}

/// Whether a fault keeps some node from sending to another one.
fn separates(effect: &FaultEffect) -> bool {
    !effect.down.is_empty() || !effect.stopped.is_empty() || !effect.cut.is_empty()
}
