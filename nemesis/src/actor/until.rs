//! Executes `until`: waits for a [`Condition`], and notes whether it has come true.
//!
//! The invariant: a wait succeeds only if its event has occurred. One that ends for any other reason, such as
//! its time limit or a cluster in which the event is impossible, has timed out.

use evidence::history::script::{FailureCause, StepEffect, StepFailure};
use evidence::timeline::{Counter, CounterValues};

use super::injections::Injections;
use super::lines::OpenLine;
use super::{Awaited, Injector, Nemesis, ScheduleAbort};
use crate::cluster::{ReadBack, StepControl};
use crate::script::{Condition, FaultId};
use crate::targets::Target;

impl<'a, I: Injector> Nemesis<'a, I> {
    /// Executes `until`, with events counted since `before`. After a timeout the script continues, unless the
    /// cluster is stuck.
    pub(super) fn until(
        &mut self,
        condition: &Condition,
        limit_ms: u64,
        before: &CounterValues,
        line: &mut OpenLine<'_>,
    ) -> Result<(), ScheduleAbort> {
        let has_occurred = self.await_condition(condition, limit_ms, before, line)?;
        if !has_occurred {
            self.fail(line, StepFailure::new(format!("until {condition}"), FailureCause::TimedOut, ""));
        }

        // The next fault could cure a cluster that is stuck. The checker `recovery` reports the node.
        if !has_occurred && matches!(condition, Condition::Recovered | Condition::Rejoined) {
            return Err(ScheduleAbort::NotReady);
        }
        if has_occurred && condition.counter().is_some_and(|counter| counter.asks_old_leader) {
            self.failover_watch.asked_at = Some(self.time_source.now());
        }
        if condition.counter().is_some_and(|counter| counter.needs_failover) {
            // The script expects a failover. Even if its own wait has expired, keep the faults until the
            // checker can decide.
            self.await_failover(true)?;
        }
        Ok(())
    }

    /// Returns whether the event has occurred. A wait that must outlast the limit of a checker ignores
    /// `limit_ms`.
    fn await_condition(
        &mut self,
        condition: &Condition,
        limit_ms: u64,
        before: &CounterValues,
        line: &mut OpenLine<'_>,
    ) -> Result<bool, ScheduleAbort> {
        let only = line.script.awaited_fault(line.position);
        let effect = &mut line.step.effect;
        match condition {
            Condition::Injected => {
                let has_ended = self.await_injections(limit_ms, only)?;
                Ok(has_ended && self.faults.has_last_taken_effect())
            }
            Condition::Healed => self.await_heals(limit_ms, only),
            Condition::Joint => {
                effect.saw_joint =
                    self.wait_for(limit_ms, &|faults| Awaited::Task.only_if(!faults.is_joint()))?;
                Ok(effect.saw_joint)
            }
            Condition::Served if self.execution.failover.is_some() => self.await_write(limit_ms),
            Condition::Served => self.wait_for(limit_ms, &|_| Awaited::write_after(before.now)),
            Condition::CaughtUp => self.wait_for(limit_ms, &|faults| caught_up(faults, before.clone())),
            Condition::Recovered => self.await_recovery(),
            Condition::Rejoined => {
                effect.needed_all = self.await_rejoin()?;
                Ok(effect.needed_all)
            }
            Condition::SteppedDown => self.await_step_down(limit_ms),
            Condition::ReadBack => self.await_read_back(limit_ms, effect),
            Condition::Counted { counter, times, by } => {
                self.wait_for(limit_ms, &|faults| rise(faults, counter, *times, by.as_ref(), before.clone()))
            }
        }
    }

    fn await_injections(&mut self, limit_ms: u64, only: Option<FaultId>) -> Result<bool, ScheduleAbort> {
        self.wait_for(limit_ms, &|faults| Awaited::Task.only_if(faults.is_injecting(only)))
    }

    /// In a stepped run, also waits for the startup commands of restarted nodes. They run in the time of the
    /// harness, which stands still during step commands. But one of them may need messages that are held, so
    /// this wait is short, and cannot fail.
    fn await_heals(&mut self, limit_ms: u64, only: Option<FaultId>) -> Result<bool, ScheduleAbort> {
        let has_healed = self.wait_for(limit_ms, &|faults| Awaited::Task.only_if(faults.is_healing(only)))?;
        self.wait_for(self.execution.timers.shortest_ms, &|faults| {
            Awaited::Poll.only_if(faults.injector.steps().is_some_and(StepControl::is_any_node_starting))
        })?;
        Ok(has_healed)
    }

    fn await_recovery(&mut self) -> Result<bool, ScheduleAbort> {
        let began = self.faults.injector.counts().now;
        let limit_ms = self.execution.recovery_ms;
        if !self.await_service(limit_ms)? {
            return Ok(false);
        }
        // Without a limit for failovers, the workload may have no writes that must succeed.
        if self.execution.failover.is_none() {
            return Ok(true);
        }
        self.wait_despite_overload(limit_ms, &|_| Awaited::write_after(began))
    }

    /// The checker `check-quorum` reports a leader that stays. One such leader is enough, so later waits fail
    /// at once.
    fn await_step_down(&mut self, injection_limit_ms: u64) -> Result<bool, ScheduleAbort> {
        let Some(limit_ms) = self.execution.step_down_ms else { return Ok(false) };
        self.await_injections(injection_limit_ms, None)?;
        let links = self.connectivity();
        let is_cut_off = |leader| links.running.contains(&leader) && links.lacks_majority(leader);
        if !self.faults.leaders_at_injections().any(is_cut_off) {
            return Ok(false);
        }
        let has_stepped_down =
            self.wait_despite_overload(limit_ms, &|_| Awaited::counters(|now| !now.has_cut_off_leader))?;
        if !has_stepped_down {
            self.execution.step_down_ms = None;
        }
        Ok(has_stepped_down)
    }

    /// Also records whether the reads have shown the state of the leader. They have not if another node has
    /// answered some of them.
    fn await_read_back(&mut self, limit_ms: u64, effect: &mut StepEffect) -> Result<bool, ScheduleAbort> {
        let tenure = |injector: &mut I| (injector.leader(), injector.counts().get("leader_changes", None));
        let at_start = tenure(&mut self.faults.injector);
        self.faults.injector.start_read_back();
        self.wait_for(limit_ms, &|faults| {
            Awaited::Poll.only_if(faults.injector.read_back() == ReadBack::Running)
        })?;
        let is_complete = self.faults.injector.read_back() == ReadBack::Complete;
        if let (Some(leader), _) = at_start {
            effect.read_back = Some((leader, is_complete && tenure(&mut self.faults.injector) == at_start));
        }
        Ok(is_complete)
    }
}

/// Every member has reported an index, and none is behind what any had reported `before`.
fn caught_up(faults: &mut Injections<'_, impl Injector>, before: CounterValues) -> Awaited {
    let mut nodes = faults.injector.topology().members();
    // A removed node gets no more entries, unless it has returned as a learner.
    for effect in faults.effects() {
        nodes.retain(|node| !effect.removed.contains(node) || effect.learners.contains(node));
    }
    Awaited::counters(move |now| {
        nodes.iter().all(|node| now.reached.contains_key(node) && now.has_caught_up(*node, &before))
    })
}

/// A counter has risen by `times` since `before`: on each node of the target `by`, or in the whole cluster.
fn rise(
    faults: &mut Injections<'_, impl Injector>,
    counter: &'static str,
    times: u64,
    by: Option<&Target>,
    before: CounterValues,
) -> Awaited {
    let owners = match by.map(|target| faults.nodes_of(target)) {
        None => vec![None],
        Some(Ok(nodes)) => nodes.into_iter().map(Some).collect(),
        Some(Err(_)) => return Awaited::Poll,
    };
    let has_risen = move |now: &CounterValues| {
        owners.iter().all(|&node| now.get(counter, node) >= before.get(counter, node) + times)
    };
    // A target such as `leader` can come to mean another node during the wait.
    let is_fixed = by.is_none_or(|target| !target.needs_leader());
    let follows_events = Counter::find(counter).is_some_and(Counter::follows_events);
    if is_fixed && follows_events {
        return Awaited::counters(has_risen);
    }

    let poll = if follows_events { Awaited::Poll } else { Awaited::PollClosely };
    poll.only_if(!has_risen(&faults.injector.counts()))
}
