//! Heals each fault when its step ends, and all remaining faults when the schedule ends.

use std::time::Duration;

use evidence::history::{FaultPhase, Source};
use evidence::sort::OrderBy;

use super::injector::{Ended, Injector, TaskState};
use super::record::{FaultRecord, waited_for};
use super::{Heal, Injection, Nemesis, NemesisError, RunningTask};
use crate::faults::{FaultError, heal};
use crate::target::StepProgress;

impl<'e, I: Injector> Nemesis<'_, 'e, I> {
    /// Heals the faults whose duration is over. A fault with an `until` condition is healed when this condition holds,
    /// or when the time limit of the condition is reached.
    pub(super) fn heal_due(&mut self) -> Result<(), NemesisError> {
        let mut now = self.pace.now();
        let mut at = 0;
        while at < self.injections.len() {
            let injection = &self.injections[at];
            if injection.in_progress.is_some() || injection.recheck_at.unwrap_or(injection.due) > now {
                at += 1;
                continue;
            }
            let step = injection.step;
            let waited = now.saturating_sub(injection.due);
            let mut reason = None;
            if let Some(until) = &step.until {
                let signals = self.injector.signals();
                let holds = self.holds(&until.when, &signals, &self.injections[at].began);
                if !holds && waited < self.span(until.within_ms) {
                    self.injections[at].recheck_at = Some(self.poll_at(now));
                    at += 1;
                    continue;
                }
                reason = Some(waited_for(&until.when, holds, waited, until.within_ms));
            }
            if self.await_failover(step.until.as_ref().is_some_and(|until| until.when.needs_successor()))? {
                // Other injections and heals may have ended meanwhile.
                now = self.pace.now();
                at = 0;
                continue;
            }
            if reason.is_some() {
                self.shift_later_steps(step.end_ms());
                self.heal(at, reason)?;
                continue;
            }
            let waited = self.take_waited();
            self.heal(at, waited)?;
            if self.is_ordered {
                self.before = self.injector.signals();
                self.shift_later_steps(step.end_ms());
            }
        }
        Ok(())
    }

    /// Heals the fault at the index `at` of `injections`. `reason` describes how the wait for the `until` condition of
    /// the step ended.
    fn heal(&mut self, at: usize, reason: Option<String>) -> Result<(), NemesisError> {
        let mut injection = self.injections.remove(at);
        self.note_heal();
        let heal = Heal { began: self.pace.now(), reason };
        let state = self.begin_heal(&mut injection);
        self.continue_heal(injection, heal, state)
    }

    /// Begins to undo the changes of a fault. A change is not undone if another fault in force has made the same
    /// change.
    fn begin_heal(&mut self, injection: &mut Injection<'e, I>) -> TaskState<I> {
        let others = self.injections.iter().map(|other| &other.active).collect::<Vec<_>>();
        self.injector.heal(std::mem::take(&mut injection.active), &others)
    }

    /// Handles a heal whose task has begun to wait or has ended.
    pub(super) fn continue_heal(
        &mut self,
        mut injection: Injection<'e, I>,
        heal: Heal,
        state: TaskState<I>,
    ) -> Result<(), NemesisError> {
        match state {
            TaskState::Ended(ended) => self.finish_heal(injection, heal, *ended),
            TaskState::Waiting(task, active) => {
                injection.active = *active;
                injection.in_progress = Some((RunningTask::Heal(heal), task));
                self.injections.push(injection);
                Ok(())
            }
        }
    }

    /// Records a heal that has ended.
    fn finish_heal(
        &mut self,
        injection: Injection<'_, I>,
        heal: Heal,
        (mut result, _): Ended<I::Changes>,
    ) -> Result<(), NemesisError> {
        if let (Ok(receipt), Some(reason)) = (&mut result, heal.reason) {
            receipt.evidence.insert(0, Source::Until.saw(reason));
        }
        let record =
            FaultRecord::new(FaultPhase::Heal, Some(injection.index), injection.fault.name, &injection.nodes);
        let error = self.records.add(record, heal.began, result, None);
        let signals = self.injector.signals();
        self.progress[injection.index] = StepProgress::Healed(injection.nodes, Box::new(signals));
        // The next removal has waited for this heal, and its trigger still needs its own time.
        if let Some(&(next, fault)) = self.steps.get(self.next)
            && fault.removes_members()
            && injection.fault.removes_members()
        {
            self.shift_later_steps(next.at_ms);
        }
        match error.filter(FaultError::is_fatal) {
            Some(source) => Err(NemesisError::Fault("heal", injection.fault.name, source)),
            None => Ok(()),
        }
    }

    /// Heals the faults in force, beginning with the latest one, and then performs the final heal.
    pub(super) fn heal_all(&mut self) -> Result<(), NemesisError> {
        let now = self.pace.now();
        // Heals that are already in progress are completed last, because they may need nodes or links that other faults
        // still affect.
        self.injections.order_by(|injection| !injection.is_healing());
        while let Some(mut injection) = self.injections.pop() {
            let (heal, state) = match injection.in_progress.take() {
                Some((RunningTask::Heal(heal), task)) => (heal, TaskState::Waiting(task, Box::default())),
                Some((RunningTask::Injection(_), _)) => {
                    unreachable!("injections in progress were aborted before")
                }
                None => {
                    let reason =
                        (now >= self.limit).then(|| self.record_cut_short(&injection, now)).flatten();
                    (Heal { began: self.pace.now(), reason }, self.begin_heal(&mut injection))
                }
            };
            let ended = self.finish(state, true);
            // The error is ignored here, because `finish_heal` has already recorded it. The final heal below undoes the
            // remaining changes of the fault.
            let _recorded = self.finish_heal(injection, heal, ended);
        }
        let nodes = self.injector.nodes();
        let (began, removed) = (self.pace.now(), std::mem::take(&mut self.removed));
        let state = self.injector.heal_everything(removed);
        let (healed, _) = self.finish(state, true);
        let record = FaultRecord::new(FaultPhase::Heal, None, heal::FINAL_HEAL, &nodes);
        match self.records.add(record, began, healed, None) {
            Some(source) => Err(NemesisError::Fault("heal", heal::FINAL_HEAL, source)),
            None => Ok(()),
        }
    }

    /// If the time limit ends this fault too early, records this and returns a description. A fault ends too early if
    /// its duration is not over or its `until` condition does not hold yet.
    fn record_cut_short(&mut self, injection: &Injection<'_, I>, now: Duration) -> Option<String> {
        let left = injection.due.saturating_sub(now);
        let early = match &injection.step.until {
            _ if !left.is_zero() => format!("{:.1} s before its end", left.as_secs_f64()),
            Some(until) => format!("before this condition held: {}", until.when),
            None => return None,
        };
        let (number, fault) = (injection.index + 1, injection.fault.name);
        self.cut_short.push(format!("step {number} ({fault}) was healed {early}"));
        Some(format!("healed at the time limit, {early}"))
    }
}
