//! The nemesis executes a schedule of faults on a cluster, and records every injection and every heal.
//!
//! The function [`run`] returns when the schedule is complete, the time limit is reached or the run is stopped. Before
//! [`run`] returns, it heals every fault in force. The function [`crate::faults::heal::everything`] then
//! repairs all remaining effects of faults.
//!
//! Each injection and each heal is a [`Task`]. If a task has to wait, the nemesis continues with other steps
//! and resumes the task later. If an injection still waits when the duration of its step is over, the nemesis aborts
//! the injection and heals its changes.
//!
//! A schedule guarantees how long each fault and each fault-free interval lasts, but not when they begin. If a step
//! begins or ends late, all later steps are delayed by the same time. The total delay never exceeds the slack, which is
//! the time between the planned end of the schedule and the time limit. If a fault would be delayed by more than the
//! slack, the nemesis shortens or skips the fault. Only the wait for a [`Failover`] moves the time limit itself.
//!
//! Overlapping faults may conflict. For instance, an earlier fault may have killed the target of a later fault. If an
//! injection has no effect, the nemesis retries the injection until the duration of the step is over. If no attempt has
//! an effect, the nemesis skips the step and records why the last attempt failed.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use evidence::history::{FaultPhase, NodeId, Receipt};

use crate::cluster::{Cluster, Signals};
use crate::faults::{Fault, FaultError, Params};
use crate::schedule::trigger::{Condition, ConditionInput, Otherwise};
use crate::schedule::{Schedule, ScheduleError, Step, Wait};
use crate::target::roles::Assigned;
use crate::target::{Roles, StepProgress};

use failover::LeaderLoss;
use record::{Records, skipped, waited_for};
use task::TaskRunner;

pub use failover::Failover;
pub use injector::{Changes, Ended, Injector, Task, TaskState};
pub use pace::{NemesisStop, RealTime, TimeSource, WaitEnd};
pub use record::FaultRecord;

mod failover;
mod heals;
mod injections;
mod injector;
mod pace;
mod record;
mod task;
mod waits;

/// The interval at which the nemesis evaluates the conditions of steps and retries injections.
const TRIGGER_POLL: Duration = Duration::from_millis(20);

/// An error of the nemesis itself, not a finding about the cluster.
#[derive(Debug, thiserror::Error)]
pub enum NemesisError {
    /// The schedule is invalid.
    #[error(transparent)]
    Schedule(#[from] ScheduleError),
    /// A fault could not be injected, repeated or healed. The fields are the action and the name of the fault.
    #[error("failed to {0} {1}: {2}")]
    Fault(&'static str, &'static str, #[source] FaultError),
}

/// Executes the schedule, and then heals all faults. At `time_limit`, the schedule ends early. `targets_seed` is the
/// seed for the choice of random targets. Returns one line of text for each step that the time limit shortened or
/// prevented. With `failover`, faults that take the leader away wait for a write.
///
/// If a fault cannot affect its targets, the nemesis records the fault as skipped or indeterminate, and continues the
/// schedule.
///
/// # Errors
///
/// The schedule is invalid, or the operating system refused an operation. If the operating system refuses an operation,
/// the nemesis aborts the schedule and heals all faults.
pub fn run(
    pace: &(dyn TimeSource + Sync),
    schedule: &Schedule,
    time_limit: Duration,
    failover: Option<Failover>,
    cluster: &mut (dyn Cluster + Send),
    targets_seed: u64,
    record: &mut dyn FnMut(FaultRecord),
) -> Result<Vec<String>, NemesisError> {
    thread::scope(|scope| {
        run_with(
            TaskRunner::new(scope, pace, cluster),
            pace,
            schedule,
            time_limit,
            failover,
            targets_seed,
            record,
        )
    })
}

/// Like [`run`], for any environment.
///
/// # Errors
///
/// As for [`run`].
pub fn run_with(
    mut injector: impl Injector,
    pace: &dyn TimeSource,
    schedule: &Schedule,
    time_limit: Duration,
    failover: Option<Failover>,
    targets_seed: u64,
    record: &mut dyn FnMut(FaultRecord),
) -> Result<Vec<String>, NemesisError> {
    // The whole schedule is validated before any fault is injected, because the plan may have been edited by hand.
    let steps = schedule.checked(injector.nodes().len())?;
    let start = injector.signals();
    let origin = pace.now();
    // The times of a schedule with waits give only the order of its events.
    let slack = if schedule.waits.is_empty() {
        time_limit.saturating_sub(schedule.ends_at() / pace.speed())
    } else {
        time_limit
    };
    let mut nemesis = Nemesis {
        injector,
        pace,
        records: Records { pace, write: record, waits: Vec::new(), changed_at: origin },
        targets_seed,
        origin,
        limit: origin.saturating_add(time_limit),
        slack,
        waits: &schedule.waits,
        is_ordered: !schedule.waits.is_empty(),
        waiting: None,
        waited: Vec::new(),
        failover,
        leader_loss: None,
        expired_failovers: 0,
        progress: vec![StepProgress::Pending; steps.len()],
        steps,
        roles: &schedule.roles,
        assigned: Assigned::new(),
        next: 0,
        recheck_at: None,
        attempts: Vec::new(),
        injections: Vec::new(),
        removed: BTreeSet::new(),
        delay: Duration::ZERO,
        before: start.clone(),
        start,
        cut_short: Vec::new(),
        is_over: false,
    };
    let done = nemesis.run_steps();
    nemesis.skip_remaining();
    let healed = nemesis.heal_all();
    done.and(healed).map(|()| nemesis.cut_short)
}

struct Nemesis<'a, 'e, I: Injector> {
    injector: I,
    pace: &'e dyn TimeSource,
    records: Records<'a>,
    targets_seed: u64,
    steps: Vec<(&'e Step, &'static Fault)>,
    roles: &'e Roles,
    assigned: Assigned,
    /// The state of each step.
    progress: Vec<StepProgress>,
    /// The index of the first step that is not due yet or still waits for its trigger.
    next: usize,
    /// When to evaluate the trigger of the next step again; `None` if that step does not wait for its trigger.
    recheck_at: Option<Duration>,
    /// Steps whose injection had no effect so far and will be retried.
    attempts: Vec<Attempt>,
    /// Faults that are in force, or whose injection or heal is in progress.
    injections: Vec<Injection<'e, I>>,
    /// Nodes that any fault has removed from the cluster.
    removed: BTreeSet<NodeId>,
    /// The waits that are not over.
    waits: &'e [Wait],
    /// Whether the schedule has waits.
    is_ordered: bool,
    /// When the first of `waits` was reached, and when to evaluate its condition again.
    waiting: Option<(Duration, Duration)>,
    /// How the waits since the last step have ended.
    waited: Vec<String>,
    failover: Option<Failover>,
    /// The last loss of a leader, until the nemesis has waited for its failover.
    leader_loss: Option<LeaderLoss>,
    /// The number of failovers for which the nemesis has waited in vain.
    expired_failovers: u32,
    /// The time at which the schedule began.
    origin: Duration,
    /// The time at which the time limit is reached.
    limit: Duration,
    /// The maximum delay at which all steps still end before the time limit.
    slack: Duration,
    /// The time by which all later steps are currently delayed.
    delay: Duration,
    /// The state of the cluster when the schedule began.
    start: Signals,
    /// The state of the cluster when the previous step began.
    before: Signals,
    /// One line of text for each step that the time limit shortened or prevented.
    cut_short: Vec<String>,
    /// Whether the schedule has ended.
    is_over: bool,
}

/// A step that is due and whose fault the nemesis is trying to inject.
struct Attempt {
    /// The index of the step in the schedule.
    index: usize,
    /// When the first attempt began.
    since: Duration,
    /// When the current attempt began.
    began: Duration,
    /// How the wait for the trigger ended; `None` if the step has no trigger.
    waited: Option<String>,
    /// The state of the cluster when the wait for the trigger ended.
    signals: Signals,
    /// Whether later steps must wait until this injection has ended. The nemesis sets this field to false as soon as
    /// the injection itself has to wait for something.
    blocks_later_steps: bool,
    /// The targets and the receipt of the previous attempt to inject the fault; `None` during the first attempt.
    refused: Option<(Vec<NodeId>, Receipt)>,
    params: Params,
}

impl Attempt {
    fn wakes_at(&self) -> Duration {
        self.began + TRIGGER_POLL
    }
}

/// A fault that is in force, or whose injection or heal is in progress.
struct Injection<'e, I: Injector> {
    /// The index of the step in the schedule.
    index: usize,
    step: &'e Step,
    fault: &'static Fault,
    nodes: Vec<NodeId>,
    active: I::Changes,
    /// The time at which the duration of the step is over.
    due: Duration,
    /// When to evaluate the `until` condition again; `None` if the duration of the step is not over yet.
    recheck_at: Option<Duration>,
    /// When the fault repeats its action; `None` if the fault acts only once.
    pulse: Option<Pulse>,
    /// The state of the cluster when the injection began.
    began: Signals,
    /// The task that injects or heals this fault, if the task is waiting.
    in_progress: Option<(RunningTask, Task<I>)>,
}

/// An injection or a heal that is in progress.
enum RunningTask {
    Injection(Box<Attempt>),
    Heal(Heal),
}

/// The part of a heal's record that is known when the heal begins.
#[derive(Default)]
struct Heal {
    began: Duration,
    /// Why the fault was not healed at its planned time.
    reason: Option<String>,
}

#[derive(Clone, Copy)]
struct Pulse {
    period: Duration,
    next: Duration,
}

impl<I: Injector> Injection<'_, I> {
    fn wakes_at(&self) -> Duration {
        match &self.in_progress {
            Some((RunningTask::Injection(_), task)) => task.wakes_at.min(self.due),
            Some((RunningTask::Heal(_), task)) => task.wakes_at,
            None => {
                let heals = self.recheck_at.unwrap_or(self.due);
                self.pulse.map_or(heals, |pulse| pulse.next.min(heals))
            }
        }
    }

    fn is_healing(&self) -> bool {
        matches!(self.in_progress, Some((RunningTask::Heal(_), _)))
    }
}

impl<'e, I: Injector> Nemesis<'_, 'e, I> {
    /// Injects and heals faults until the schedule is complete, the time limit is reached, or the run is stopped.
    fn run_steps(&mut self) -> Result<(), NemesisError> {
        loop {
            self.order_heals();
            let injections = self.injections.iter().map(Injection::wakes_at).chain(self.wait_wakes_at());
            let wakes =
                injections.chain(self.attempts.iter().map(Attempt::wakes_at)).chain(self.begins_at()).min();
            let Some(wakes) = wakes else { return Ok(()) };
            if self.pace.wait_until(wakes.min(self.limit)) == WaitEnd::Stopped {
                return Ok(());
            }
            self.resume_tasks()?;
            self.heal_due()?;
            if self.pace.now() >= self.limit {
                self.await_failover(false)?;
                return Ok(());
            }
            self.pulse_due()?;
            self.retry()?;
            if !self.continue_wait()? {
                return Ok(());
            }
            // The heals above may have delayed the next step, so its start time is computed again.
            if self.begins_at().is_some_and(|begins| begins <= self.pace.now()) {
                self.begin()?;
            }
        }
    }

    /// Returns when to begin the next step or to evaluate its trigger. Returns `None` if no step is left, or if the
    /// next step waits for an earlier step.
    fn begins_at(&self) -> Option<Duration> {
        let (step, fault) = self.steps.get(self.next)?;
        let outlasts = |injection: &Injection<'_, I>| {
            (self.is_ordered || injection.step.until.is_some())
                && step.at_ms >= injection.step.end_ms()
                && !injection.is_healing()
        };
        if self.injections.iter().any(outlasts)
            || (fault.removes_members() && self.is_adding_member())
            || self.waits.first().is_some_and(|wait| wait.at_ms <= step.at_ms)
            || self.attempts.iter().any(|attempt| attempt.blocks_later_steps)
        {
            return None;
        }
        Some(self.recheck_at.unwrap_or(self.planned(step.at_ms)))
    }

    /// Whether the heal of a removal is in progress. It can last much longer than the plan expects.
    fn is_adding_member(&self) -> bool {
        self.injections.iter().any(|injection| injection.fault.removes_members() && injection.is_healing())
    }

    /// Whether a condition holds `now`, for a step that began with the signals `step`.
    fn holds(&self, condition: &Condition, now: &Signals, step: &Signals) -> bool {
        let (start, steps, roles) = (&self.start, &self.progress, &self.assigned);
        condition.holds(&ConditionInput { now, start, step, steps, roles })
    }

    /// The real length of a time in the schedule.
    fn span(&self, time_ms: u64) -> Duration {
        Duration::from_millis(time_ms) / self.pace.speed()
    }

    /// When to evaluate a condition again.
    fn poll_at(&self, now: Duration) -> Duration {
        now + TRIGGER_POLL / self.pace.speed()
    }

    fn planned(&self, at_ms: u64) -> Duration {
        self.origin + self.span(at_ms) + self.delay
    }

    /// The latest time at which this step may end without shortening the later steps.
    fn ends_by(&self, step: &Step) -> Duration {
        (self.origin + self.span(step.end_ms())).saturating_add(self.slack)
    }

    /// Delays all later steps, because an event that was planned for `at_ms` happens only now. The total delay never
    /// exceeds `slack`, so that all steps still end before the time limit.
    fn shift_later_steps(&mut self, at_ms: u64) {
        let delay = self.pace.now().saturating_sub(self.origin + self.span(at_ms));
        self.delay = self.delay.max(delay).min(self.slack);
    }

    /// Begins the next step, skips it, or waits for its trigger.
    fn begin(&mut self) -> Result<(), NemesisError> {
        let index = self.next;
        let (step, _) = self.steps[index];
        let (now, planned) = (self.pace.now(), self.planned(step.at_ms));
        let signals = self.injector.signals();
        let mut waited = self.take_waited();
        let mut skips =
            (now > self.ends_by(step)).then(|| "too little time was left before the time limit".to_owned());
        if let Some(trigger) = step.trigger.as_ref().filter(|_| skips.is_none()) {
            let holds = self.holds(&trigger.when, &signals, &self.before);
            if !holds && now < planned + self.span(trigger.within_ms) {
                self.recheck_at = Some(self.poll_at(now));
                return Ok(());
            }
            waited = Some(waited_for(&trigger.when, holds, now.saturating_sub(planned), trigger.within_ms));
            if !holds && trigger.otherwise == Otherwise::Skip {
                skips = waited.take();
            }
        }
        (self.next, self.recheck_at) = (index + 1, None);
        if let Some(reason) = skips {
            self.progress[index] = StepProgress::Skipped;
            self.skip(index, &[], skipped(reason));
            self.begun(step, signals);
            return Ok(());
        }
        let (refused, params) = (None, Params::default());
        self.inject(Attempt {
            index,
            since: now,
            began: now,
            waited,
            signals,
            blocks_later_steps: true,
            refused,
            params,
        })
    }

    /// Stores the state of the cluster for the trigger of the next step, and delays all later steps if this step began
    /// late.
    fn begun(&mut self, step: &Step, signals: Signals) {
        self.before = signals;
        self.shift_later_steps(step.at_ms);
    }

    /// Resumes each injection and each heal whose wait is over, and aborts each injection whose duration is over.
    fn resume_tasks(&mut self) -> Result<(), NemesisError> {
        let now = self.pace.now();
        let is_due =
            |injection: &Injection<'_, I>| injection.in_progress.is_some() && injection.wakes_at() <= now;
        let due =
            self.injections.iter().filter(|injection| is_due(injection)).map(|injection| injection.index);
        for index in due.collect::<Vec<_>>() {
            let at = self
                .injections
                .iter()
                .position(|injection| injection.index == index)
                .expect("its index was just read from this list");
            let mut injection = self.injections.remove(at);
            match injection.in_progress.take().expect("only injections in progress are selected") {
                (RunningTask::Injection(attempt), task) => {
                    let state = self.injector.resume(task.suspended, now < injection.due);
                    self.continue_injection(injection, *attempt, state)?;
                }
                (RunningTask::Heal(heal), task) => {
                    let state = self.injector.resume(task.suspended, true);
                    self.continue_heal(injection, heal, state)?;
                }
            }
        }
        Ok(())
    }

    /// Repeats the action of each periodic fault whose next action is due.
    fn pulse_due(&mut self) -> Result<(), NemesisError> {
        for injection in self.injections.iter_mut().filter(|injection| injection.in_progress.is_none()) {
            let Some(pulse) = injection.pulse.as_mut().filter(|pulse| pulse.next <= self.pace.now()) else {
                continue;
            };
            let acted = self.injector.pulse(injection.fault, &mut injection.active);
            // The period is counted from the end of the previous action. So even on a slow machine, there is a pause
            // between two actions.
            pulse.next = self.pace.now() + pulse.period;
            if let Some(source) = acted.err().filter(FaultError::is_fatal) {
                return Err(NemesisError::Fault("inject", injection.fault.name, source));
            }
        }
        Ok(())
    }

    /// Runs a task until it ends. No other step of the schedule runs in the meantime.
    fn finish(&mut self, mut state: TaskState<I>, may_continue: bool) -> Ended<I::Changes> {
        loop {
            match state {
                TaskState::Ended(ended) => return *ended,
                TaskState::Waiting(task, _) => {
                    if may_continue {
                        self.pace.sleep_until(task.wakes_at);
                    }
                    state = self.injector.resume(task.suspended, may_continue);
                }
            }
        }
    }

    /// Aborts the injections that are in progress, and skips all steps that have not begun.
    fn skip_remaining(&mut self) {
        // `is_over` prevents `finish_injection` from scheduling another attempt.
        self.is_over = true;
        for mut injection in std::mem::take(&mut self.injections) {
            match injection.in_progress.take() {
                Some((RunningTask::Injection(attempt), task)) => {
                    let ended = self.finish(TaskState::Waiting(task, Box::default()), false);
                    // The error is ignored here, because `finish_injection` has already recorded it. `heal_all` undoes
                    // the changes of the aborted injection.
                    let _recorded = self.finish_injection(injection, *attempt, ended);
                }
                in_progress => {
                    injection.in_progress = in_progress;
                    self.injections.push(injection);
                }
            }
        }
        for attempt in std::mem::take(&mut self.attempts) {
            let (nodes, receipt) = attempt.refused.expect("a retried step has been skipped before");
            self.skip(attempt.index, &nodes, receipt);
        }
        let is_limit = self.pace.now() >= self.limit;
        let reason = if is_limit {
            "the time limit was reached first"
        } else if self.waiting.is_some() {
            "the cluster did not get ready for the next step, or the run ended before it"
        } else {
            "the run ended before this step was due"
        };
        for index in self.next..self.steps.len() {
            self.skip(index, &[], skipped(reason.to_owned()));
            if is_limit {
                let fault = self.steps[index].1.name;
                self.cut_short.push(format!("step {} ({fault}) did not begin", index + 1));
            }
        }
    }

    fn skip(&mut self, index: usize, nodes: &[NodeId], receipt: Receipt) {
        let (step, fault) = self.steps[index];
        let record = FaultRecord::new(FaultPhase::Inject, Some(index), fault.name, nodes);
        // `add` returns an error only if the given result is an error.
        let _none = self.records.add(record, self.pace.now(), Ok(receipt), Some(step));
    }
}
