//! Executes the waits of a schedule, and keeps its steps in order around them.

use std::time::Duration;

use evidence::history::Source;

use super::injector::Injector;
use super::record::waited_for;
use super::{Nemesis, NemesisError, RunningTask};

impl<I: Injector> Nemesis<'_, '_, I> {
    /// The planned ends of the faults whose heal has not begun.
    fn ends_ms(&self) -> impl Iterator<Item = u64> {
        self.injections
            .iter()
            .filter(|injection| !injection.is_healing())
            .map(|injection| injection.step.end_ms())
    }

    /// The planned start of the first step that has not begun.
    fn next_start_ms(&self) -> Option<u64> {
        let blocking = self.attempts.iter().find(|attempt| attempt.blocks_later_steps);
        self.steps.get(blocking.map_or(self.next, |attempt| attempt.index)).map(|(step, _)| step.at_ms)
    }

    /// In a schedule with waits, a heal is due only after everything that is planned before it.
    pub(super) fn order_heals(&mut self) {
        if !self.is_ordered {
            return;
        }
        let others = self.next_start_ms().into_iter().chain(self.waits.first().map(|wait| wait.at_ms));
        let first_ms = self.ends_ms().chain(others).min();
        let due = first_ms.map(|at_ms| self.planned(at_ms));
        for injection in self.injections.iter_mut().filter(|injection| injection.recheck_at.is_none()) {
            injection.due = due.filter(|_| first_ms == Some(injection.step.end_ms())).unwrap_or(self.limit);
        }
    }

    /// When to evaluate the next wait; `None` if there is none, or if a start or a heal precedes it.
    pub(super) fn wait_wakes_at(&self) -> Option<Duration> {
        let wait = self.waits.first()?;
        let is_next = self.ends_ms().chain(self.next_start_ms()).all(|at_ms| at_ms >= wait.at_ms);
        is_next.then(|| self.waiting.map_or(self.planned(wait.at_ms), |(_, again)| again))
    }

    /// Evaluates the next wait, if it is due. Returns `false` if the schedule must end.
    pub(super) fn continue_wait(&mut self) -> Result<bool, NemesisError> {
        let now = self.pace.now();
        if self.wait_wakes_at().is_none_or(|at| at > now) {
            return Ok(true);
        }
        let (wait, mut signals) = (&self.waits[0], self.injector.signals());
        let mut tasks = self.injections.iter().filter_map(|injection| injection.in_progress.as_ref());
        signals.is_injecting = tasks.any(|(task, _)| matches!(task, RunningTask::Injection(_)));
        // A heal may take long, for example if it adds a member. It has its own time limit.
        let is_healing = wait.tactic.is_some() && self.injections.iter().any(super::Injection::is_healing);
        let since = self.waiting.filter(|_| !is_healing).map_or(now, |(since, _)| since);
        let holds = !is_healing && self.holds(&wait.when, &signals, &self.before);
        self.waiting = Some((since, self.poll_at(now)));
        if !holds && now - since < self.span(wait.within_ms) {
            return Ok(true);
        }
        if !holds && wait.tactic.is_some() {
            return Ok(false);
        }
        if wait.when.needs_successor() {
            self.await_failover(true)?;
        }
        self.records.waits.extend((!holds).then(|| Source::Expired.saw(wait.when.to_string())));
        let tactic = wait.tactic.as_ref().map(|name| format!("tactic {name}"));
        self.waited
            .push(tactic.unwrap_or_else(|| waited_for(&wait.when, holds, now - since, wait.within_ms)));
        (self.waits, self.waiting, self.before) = (&self.waits[1..], None, signals);
        self.shift_later_steps(wait.at_ms);
        Ok(true)
    }

    /// How the waits since the last step have ended, for the evidence of the next one.
    pub(super) fn take_waited(&mut self) -> Option<String> {
        (!self.waited.is_empty()).then(|| std::mem::take(&mut self.waited).join("; "))
    }
}
