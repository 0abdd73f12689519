//! Injects the fault of a step: resolves its targets, retries it while it has no effect, and records the result.

use std::collections::BTreeSet;

use evidence::history::{FaultPhase, NodeId, Outcome, Source};

use super::injector::{Changes, Ended, Injector, TaskState};
use super::record::{FaultRecord, delayed_by, skipped};
use super::{Attempt, Injection, Nemesis, NemesisError, Pulse, RunningTask};
use crate::Rng;
use crate::faults::{Fault, FaultError, InjectionParams, Needs};
use crate::target::StepProgress;
use crate::target::roles::Resolver;

impl<'e, I: Injector> Nemesis<'_, 'e, I> {
    /// Retries each skipped injection whose next attempt is due.
    pub(super) fn retry(&mut self) -> Result<(), NemesisError> {
        let now = self.pace.now();
        while let Some(at) = self.attempts.iter().position(|attempt| attempt.wakes_at() <= now) {
            let attempt = self.attempts.remove(at);
            self.inject(attempt)?;
        }
        Ok(())
    }

    pub(super) fn inject(&mut self, mut attempt: Attempt) -> Result<(), NemesisError> {
        let (step, fault) = self.steps[attempt.index];
        attempt.began = self.pace.now();
        // Each step has its own random stream. So if a step is removed from a plan, the targets of the other steps stay
        // the same.
        let mut rng = Rng::new(self.targets_seed, step.at_ms);
        let affected = self.affected_nodes();
        let (all, leader) = (self.injector.nodes(), self.injector.leader());
        let resolved = Resolver {
            all,
            leader,
            steps: &self.progress,
            affected,
            roles: self.roles,
            assigned: &mut self.assigned,
        }
        .resolve(&step.target, &mut rng);
        let resolved = resolved.and_then(|(nodes, links)| Ok((self.may_change(fault, nodes)?, links)));
        attempt.params = step.params.complete(fault.params, &mut rng).at_speed(self.pace.speed());
        let nodes = resolved.clone().unwrap_or_default().0;
        let state = match resolved {
            Ok((targets, links)) => self.injector.inject(
                fault,
                InjectionParams { targets: &targets, links: links.as_ref(), params: &attempt.params },
                rng,
            ),
            Err(reason) => TaskState::Ended(Box::new((Ok(skipped(reason)), I::Changes::default()))),
        };
        // The duration of a step is counted from the current attempt if later steps wait for this injection. If later
        // steps do not wait for this injection, the duration is counted from the first attempt to inject the fault.
        let from = if attempt.blocks_later_steps { attempt.began } else { attempt.since };
        let due = (from + self.span(step.duration_ms)).min(self.ends_by(step));
        let began = attempt.signals.clone();
        let (index, active, recheck_at, pulse) = (attempt.index, I::Changes::default(), None, None);
        let injection =
            Injection { index, step, fault, nodes, active, due, recheck_at, pulse, began, in_progress: None };
        self.continue_injection(injection, attempt, state)
    }

    /// Handles an injection whose task has begun to wait or has ended.
    pub(super) fn continue_injection(
        &mut self,
        mut injection: Injection<'e, I>,
        mut attempt: Attempt,
        state: TaskState<I>,
    ) -> Result<(), NemesisError> {
        let (task, active) = match state {
            TaskState::Ended(ended) => return self.finish_injection(injection, attempt, *ended),
            TaskState::Waiting(task, active) => (task, active),
        };
        // A rule for links acts at once. Its injection waits only for its ramp and for its probes.
        if injection.fault.takes_links {
            self.progress[injection.index] = StepProgress::InForce(injection.nodes.clone());
        }
        if std::mem::take(&mut attempt.blocks_later_steps) {
            self.begun(injection.step, attempt.signals.clone());
        }
        injection.active = *active;
        injection.in_progress = Some((RunningTask::Injection(Box::new(attempt)), task));
        self.injections.push(injection);
        Ok(())
    }

    /// Records an injection that has ended. If the injection was skipped and the duration of its step is not over,
    /// schedules another attempt and records nothing.
    pub(super) fn finish_injection(
        &mut self,
        mut injection: Injection<'e, I>,
        mut attempt: Attempt,
        (mut result, active): Ended<I::Changes>,
    ) -> Result<(), NemesisError> {
        let Injection { index, step, fault, .. } = injection;
        if let Ok(receipt) = &mut result {
            if let Some((_, refused)) = &attempt.refused {
                receipt.evidence.push(delayed_by(refused, attempt.began.saturating_sub(attempt.since)));
            }
            let params = (!attempt.params.is_empty()).then(|| Source::Params.saw(attempt.params.to_string()));
            let waited = attempt.waited.clone().map(|waited| Source::Trigger.saw(waited));
            receipt.evidence.splice(0..0, waited.into_iter().chain(params));
        }
        let now = self.pace.now();
        let retry_until = (attempt.since + self.span(step.duration_ms)).min(self.ends_by(step));
        let is_skipped = result.as_ref().is_ok_and(|receipt| receipt.outcome == Outcome::Skipped);
        if let Ok(receipt) = &result
            && is_skipped
            && active.is_empty()
            && !self.is_over
            && now < retry_until
        {
            self.progress[index] = StepProgress::Pending;
            attempt.refused = Some((injection.nodes, receipt.clone()));
            self.attempts.push(attempt);
            return Ok(());
        }
        let began = active.began().unwrap_or(attempt.began);
        let effect = active.effect();
        self.removed.extend(&effect.removed);
        let record = FaultRecord::new(FaultPhase::Inject, Some(index), fault.name, &injection.nodes);
        let error =
            self.records.add(FaultRecord { effect: effect.clone(), ..record }, began, result, Some(step));
        self.progress[index] = StepProgress::Skipped;
        if !is_skipped || !active.is_empty() {
            self.progress[index] = StepProgress::InForce(injection.nodes.clone());
            if error.is_some() {
                // An injection that failed halfway is healed immediately.
                injection.due = now;
            }
            injection.pulse =
                fault.period(&attempt.params).map(|period| Pulse { period, next: now + period });
            injection.active = active;
            self.injections.push(injection);
            self.note_leader_loss(&effect, attempt.signals.leader);
        }
        if attempt.blocks_later_steps {
            self.begun(step, attempt.signals);
        }
        match error.filter(FaultError::is_fatal) {
            Some(source) => Err(NemesisError::Fault("inject", fault.name, source)),
            None => Ok(()),
        }
    }

    /// The targets of all current faults, and the nodes that are down.
    fn affected_nodes(&mut self) -> BTreeSet<NodeId> {
        let mut affected =
            self.injections.iter().flat_map(|injection| injection.nodes.clone()).collect::<BTreeSet<_>>();
        let nodes = self.injector.nodes();
        affected.extend(nodes.into_iter().filter(|&node| self.injector.is_down(node)));
        affected
    }

    /// Returns `nodes`, unless the fault changes the membership and must wait for other such faults: one is still being
    /// healed, or no member would be left.
    fn may_change(&mut self, fault: &Fault, nodes: Vec<NodeId>) -> Result<Vec<NodeId>, String> {
        if fault.needs != Needs::Membership {
            return Ok(nodes);
        }
        let mut left = self.injector.nodes();
        for other in self.injections.iter().filter(|other| other.fault.removes_members()) {
            let conflicts = fault.removes_members() || other.nodes.iter().any(|node| nodes.contains(node));
            if other.is_healing() && conflicts {
                return Err(format!("{} is still being healed", other.fault.name));
            }
            left.retain(|node| !other.nodes.contains(node));
        }
        let leaves_one = !fault.removes_members() || left.iter().any(|node| !nodes.contains(node));
        if leaves_one { Ok(nodes) } else { Err("no member would be left".to_owned()) }
    }
}
