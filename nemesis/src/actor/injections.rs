//! The state machine of each fault, from its instruction in the script to the end of its heal. Such a fault
//! is *open*.
//!
//! The [parent module](super) defines the terms. A *script* is a sequence of instructions, such as faults and
//! waits, and the *schedule* is all scripts of a run. A *receipt* is the outcome of an injection or a heal,
//! with its evidence.
//!
//! ```text
//! Injecting ─▶ InForce ─▶ Healing
//!    ▲  ▼
//!   Retrying
//! ```
//!
//! Overlapping faults may conflict: an earlier one may have killed the target of a later one. So an injection
//! that has changed nothing is retried until its heal, and only then recorded as skipped. A heal aborts an
//! injection that is still in progress.
//!
//! Each injection gets exactly one record, however many attempts it takes. A heal undoes only the changes
//! that no other open fault has made too, so faults can be healed in any order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evidence::history::script::{ScriptEvent, ScriptStart};
use evidence::history::{FINAL_HEAL, FaultAction, FaultEffect, NodeId, Outcome, Receipt, Source, Time};
use sandbox::net::Link;

use super::NemesisError;
use super::injector::{Changes, Ended, Injector, Task, TaskState};
use super::record::{FaultRecord, Record, Records, delayed_by, skipped};
use super::time_source::TimeSource;
use crate::Rng;
use crate::faults::{APPLIED_WITHIN, Fault, FaultError, InjectionParams, Needs, PAUSE, Params};
use crate::script::{FaultId, Injection, Script};
use crate::targets::roles::{Assigned, Resolver};
use crate::targets::{Roles, Target, TargetError};

/// The real time between two attempts of an injection.
const RETRY_PERIOD: Duration = Duration::from_millis(20);

/// The open faults of a schedule, and the state from which targets are resolved to nodes.
pub(super) struct Injections<'a, I: Injector> {
    pub injector: I,
    pub records: Records<'a>,
    /// The number of injections that have begun, which is also the position of the next one in the schedule.
    pub begun: usize,
    /// The position in the schedule of the current script's first injection.
    first: usize,
    /// The position in the schedule of each fault of the current script.
    positions: BTreeMap<FaultId, usize>,
    /// Counts the `until` instructions and the targets of step commands since the last injection. It is part
    /// of the seed for their targets, so that two lines with a target such as `follower` choose
    /// independently.
    pub draws: u64,
    /// The effects of completed injections that the failover logic has not seen yet, each with the leader at
    /// its start.
    pub new_effects: Vec<(FaultEffect, Option<NodeId>)>,
    time_source: &'a dyn TimeSource,
    seed: u64,
    /// The script's names for nodes (`@old`), and the nodes to which they have been bound so far. These are
    /// not Raft's roles.
    roles: Roles,
    assigned: Assigned,
    /// The open faults by their position in the schedule. A fault is removed while its own code runs, so that
    /// code sees only the other faults here.
    open: BTreeMap<usize, (OpenFault<'a, I>, Stage<I>)>,
    /// The nodes that any fault has removed from the cluster.
    removed: BTreeSet<NodeId>,
    /// The targets of the faults that did not hit all nodes, most recent first. The target `healthiest` uses
    /// this order.
    recent_targets: Vec<NodeId>,
    /// The position of the latest injection that has been proven to take effect.
    last_installed: Option<usize>,
}

/// A pause that is not in the schedule, by which `until rejoined` makes a write need certain nodes.
pub(super) struct Pause<I: Injector> {
    /// When the first node may have stopped.
    pub began: Duration,
    /// When all had stopped, in the time of the history.
    pub proven_at: Time,
    nodes: Vec<NodeId>,
    receipt: Receipt,
    changes: I::Changes,
    is_recorded: bool,
}

impl<I: Injector> Pause<I> {
    pub(super) fn is_proven(&self) -> bool {
        self.receipt.outcome == Outcome::Installed
    }
}

struct OpenFault<'a, I: Injector> {
    number: usize,
    injection: &'a Injection,
    /// The complete settings.
    params: Params,
    nodes: Vec<NodeId>,
    /// The leader at the start of the current attempt.
    leader: Option<NodeId>,
    /// What the heal must undo.
    changes: I::Changes,
    /// The start of the first attempt.
    since: Duration,
    /// The start of the current attempt, or of the heal.
    began: Duration,
    /// The receipt of the last attempt without effect.
    last_skip: Option<Receipt>,
}

enum Stage<I: Injector> {
    Injecting(Task<I>),
    /// The last attempt changed nothing. The next one is due at this time.
    Retrying(Duration),
    /// A periodic fault repeats its action at this time. For other faults, it is `Duration::MAX`.
    InForce(Duration),
    Healing(Task<I>),
}

impl<I: Injector> Stage<I> {
    fn due(&self) -> Duration {
        match self {
            Self::Injecting(task) | Self::Healing(task) => task.wakes_at,
            Self::Retrying(due) | Self::InForce(due) => *due,
        }
    }
}

impl<I: Injector> OpenFault<'_, I> {
    fn record(&self, action: FaultAction) -> FaultRecord {
        FaultRecord::new(action, Some(self.number), self.injection.fault.name, &self.nodes)
    }

    fn span(&self) -> tracing::span::EnteredSpan {
        tracing::info_span!("fault", name = self.injection.fault.name, injection = self.number).entered()
    }
}

impl<'a, I: Injector> Injections<'a, I> {
    pub(super) fn new(
        injector: I,
        time_source: &'a dyn TimeSource,
        seed: u64,
        write: &'a mut dyn FnMut(Record),
    ) -> Self {
        Self {
            injector,
            records: Records { time_source, write, changed_at: time_source.now() },
            begun: 0,
            first: 0,
            positions: BTreeMap::new(),
            draws: 0,
            new_effects: Vec::new(),
            time_source,
            seed,
            roles: Roles::new(),
            assigned: Assigned::new(),
            open: BTreeMap::new(),
            removed: BTreeSet::new(),
            recent_targets: Vec::new(),
            last_installed: None,
        }
    }

    /// Each script has its own roles, and its own identities for faults. `OpenFault::number` is the position
    /// in the whole schedule, from 0.
    pub(super) fn begin_script(&mut self, script: &Script) {
        self.roles.clone_from(&script.roles);
        self.assigned.clear();
        self.first = self.begun;
        self.positions = script.faults().map(|(fault, _)| fault).zip(self.first..).collect();
        let first_injection = script.injections().next().map(|_| self.first);
        let start = ScriptStart { name: script.name.clone(), first_injection };
        self.records.note(ScriptEvent::Script(start), self.time_source.now());
    }

    /// The stages of all open faults, or `only` of this fault of the current script.
    fn stages(&self, only: Option<FaultId>) -> impl Iterator<Item = &Stage<I>> {
        let position = only.map(|fault| self.positions[&fault]);
        let open = self.open.values().filter(move |(open, _)| position.is_none_or(|own| open.number == own));
        open.map(|(_, stage)| stage)
    }

    /// Whether an injection has no record yet, because it waits or will be retried.
    pub(super) fn is_injecting(&self, only: Option<FaultId>) -> bool {
        self.stages(only).any(|stage| matches!(stage, Stage::Injecting(_) | Stage::Retrying(_)))
    }

    /// Whether the last injection has a receipt that proves its effect.
    pub(super) fn has_last_taken_effect(&self) -> bool {
        self.last_installed.is_some_and(|number| number + 1 == self.begun)
    }

    /// The nodes that led when one of the open faults began.
    pub(super) fn leaders_at_injections(&self) -> impl Iterator<Item = NodeId> {
        self.open.values().filter_map(|(open, _)| open.leader)
    }

    pub(super) fn is_healing(&self, only: Option<FaultId>) -> bool {
        self.stages(only).any(|stage| matches!(stage, Stage::Healing(_)))
    }

    /// Whether a heal has already taken longer than a cluster with a majority needs for a change of members.
    pub(super) fn is_heal_stuck(&self) -> bool {
        self.open.values().any(|(open, stage)| {
            matches!(stage, Stage::Healing(_)) && self.time_source.now() > open.began + APPLIED_WITHIN
        })
    }

    /// Whether a fault that requires this capability is being injected or healed.
    pub(super) fn is_in_progress(&self, needs: Needs) -> bool {
        self.open.values().any(|(open, stage)| {
            open.injection.fault.needs == needs && matches!(stage, Stage::Injecting(_) | Stage::Healing(_))
        })
    }

    /// The effect of each open fault, including the changes so far of one that is still being injected or
    /// healed.
    pub(super) fn effects(&self) -> impl Iterator<Item = FaultEffect> {
        self.open.values().map(|(open, _)| open.changes.effect())
    }

    pub(super) fn is_joint(&self) -> bool {
        self.open.values().any(|(open, _)| open.changes.is_joint())
    }

    pub(super) fn down(&mut self) -> BTreeSet<NodeId> {
        self.injector.nodes().into_iter().filter(|&node| self.injector.is_down(node)).collect()
    }

    /// Resolves a target to nodes. The first use of a role binds it for the rest of the script.
    pub(super) fn nodes_of(&mut self, target: &Target) -> Result<Vec<NodeId>, TargetError> {
        let rng = &mut self.target_rng();
        Ok(self.resolver().resolve(target, rng)?.0)
    }

    /// Resolves a target to links: those that it names, or else all links among its nodes.
    pub(super) fn links_of(&mut self, target: &Target) -> Result<Vec<Link>, TargetError> {
        let rng = &mut self.target_rng();
        let (nodes, links) = self.resolver().resolve(target, rng)?;
        Ok(links.map_or_else(|| super::driver::links_between(&nodes, &nodes), Vec::from_iter))
    }

    /// Whether a target has the same nodes for the rest of the script. Resolving it then changes nothing.
    pub(super) fn is_fixed(&self, target: &Target) -> bool {
        target.ends().into_iter().all(|end| match end {
            Target::Role(name) => self.assigned.contains_key(name),
            end => matches!(end, Target::Nodes(_) | Target::All),
        })
    }

    /// A fresh generator for each resolution, so that the number of polls, which depends on timing, changes
    /// no random choice.
    fn target_rng(&self) -> Rng {
        Rng::new(self.seed, (self.draws << 32) + self.begun as u64)
    }

    /// Collects the state from which a target is resolved. A node is *affected* if it is down or the target
    /// of an open fault.
    fn resolver(&mut self) -> Resolver<'_> {
        // `hold` (`Needs::Steps`) only hands the delivery of messages to the script, so its nodes count as
        // unaffected.
        let mut affected = self.down();
        affected.extend(
            self.open
                .values()
                .filter(|(open, _)| open.injection.fault.needs != Needs::Steps)
                .flat_map(|(open, _)| &open.nodes),
        );
        Resolver {
            topology: self.injector.topology(),
            leader: self.injector.leader(),
            affected,
            down: self.down(),
            hurt: &self.recent_targets,
            roles: &self.roles,
            assigned: &mut self.assigned,
        }
    }

    /// Begins the next injection of the schedule.
    pub(super) fn inject(&mut self, injection: &'a Injection) -> Result<(), NemesisError> {
        let open = self.next(injection);
        self.attempt(open)
    }

    /// Records the next injection of the schedule as skipped.
    pub(super) fn skip(&mut self, injection: &'a Injection, reason: String) {
        let open = self.next(injection);
        self.record_skipped(OpenFault { last_skip: Some(skipped(reason)), ..open });
    }

    /// Gives an injection the next position in the schedule, and returns its state before the first attempt.
    fn next(&mut self, injection: &'a Injection) -> OpenFault<'a, I> {
        self.begun += 1;
        OpenFault {
            number: self.begun - 1,
            injection,
            params: Params::default(),
            nodes: Vec::new(),
            leader: None,
            changes: I::Changes::default(),
            since: self.time_source.now(),
            began: self.time_source.now(),
            last_skip: None,
        }
    }

    /// Makes one attempt to inject a fault. Each attempt has the same seed, but resolves the target in the
    /// current state.
    fn attempt(&mut self, mut open: OpenFault<'a, I>) -> Result<(), NemesisError> {
        let _span = open.span();
        let Injection { fault, params, target } = open.injection;
        let mut rng = Rng::new(self.seed, open.number as u64);
        let resolved = if fault.needs.is_of_members() {
            self.resolver().resolve_members(target, &mut rng)
        } else {
            self.resolver().resolve(target, &mut rng)
        };

        open.params = params.complete(fault.params, &mut rng);
        open.leader = self.injector.leader();
        open.began = self.time_source.now();

        let skip = |reason| TaskState::Ended(Box::new((Ok(skipped(reason)), I::Changes::default())));
        let state = match resolved {
            Err(error) => skip(error.to_string()),
            Ok((nodes, links)) => {
                open.nodes = nodes;
                let injection =
                    InjectionParams { targets: &open.nodes, links: links.as_ref(), params: &open.params };
                match self.conflict(fault, &open.nodes) {
                    Some(reason) => skip(reason),
                    None => self.injector.inject(fault, injection, rng),
                }
            }
        };
        self.continue_injection(open, state)
    }

    /// Returns why a membership change or the pause of a thread cannot begin while the other faults are open.
    fn conflict(&mut self, fault: &Fault, nodes: &[NodeId]) -> Option<String> {
        if fault.needs == Needs::Threads {
            for (other, stage) in self.open.values() {
                let is_injected = !matches!(stage, Stage::Retrying(_));
                let overlaps = other.nodes.iter().any(|node| nodes.contains(node));
                if is_injected && overlaps && other.injection.fault == fault {
                    return Some("a node can have only one paused thread".to_owned());
                }
            }
        }

        if fault.needs != Needs::Membership {
            return None;
        }

        // The heal of a removal adds the node again. Wait for that before another removal, or another change
        // of the same node.
        let mut remaining = self.injector.topology().members();
        for (other, stage) in self.open.values().filter(|(other, _)| other.injection.fault.removes_members())
        {
            let must_wait = fault.removes_members() || other.nodes.iter().any(|node| nodes.contains(node));
            match stage {
                Stage::Healing(_) if must_wait => {
                    return Some(format!("{} is still being healed", other.injection.fault.name));
                }
                Stage::Retrying(_) => {}
                _ => {
                    remaining.retain(|node| !other.nodes.contains(node));
                    remaining.extend(other.changes.effect().arrived);
                }
            }
        }

        let only_removes = fault.removes_members() && !fault.replaces_members();
        let leaves_none = only_removes && remaining.iter().all(|node| nodes.contains(node));
        leaves_none.then(|| "no member would be left".to_owned())
    }

    /// Handles the result of starting or resuming an injection: it waits, is retried, or is complete and gets
    /// its record.
    fn continue_injection(
        &mut self,
        mut open: OpenFault<'a, I>,
        state: TaskState<I>,
    ) -> Result<(), NemesisError> {
        let (mut result, changes) = match state {
            TaskState::Ended(ended) => *ended,
            TaskState::Waiting(task, changes) => {
                self.keep(OpenFault { changes: *changes, ..open }, Stage::Injecting(task));
                return Ok(());
            }
        };

        open.changes = changes;
        if let Ok(receipt) = &mut result {
            if let Some(last_skip) = &open.last_skip {
                receipt.evidence.push(delayed_by(last_skip, open.began - open.since));
            }
            if !open.params.is_empty() {
                receipt.evidence.insert(0, Source::Params.saw(open.params.to_string()));
            }

            // A retry is safe only if this attempt has left nothing to undo.
            if receipt.outcome == Outcome::Skipped && open.changes.is_empty() {
                open.last_skip = result.ok();
                self.keep(open, Stage::Retrying(self.time_source.now() + RETRY_PERIOD));
                return Ok(());
            }
        }

        // The injection is complete. Note what the final heal, later targets and the failover logic need, and
        // record it.
        let Injection { fault, target, .. } = open.injection;
        let effect = open.changes.effect();
        self.removed.extend(effect.removed.union(&effect.arrived));

        if open.nodes.len() < self.injector.nodes().len()
            && !open.changes.is_empty()
            && fault.needs != Needs::Steps
        {
            self.recent_targets.retain(|node| !open.nodes.contains(node));
            self.recent_targets.splice(..0, open.nodes.iter().copied());
        }
        if result.as_ref().is_ok_and(|receipt| receipt.outcome == Outcome::Installed) {
            self.last_installed = self.last_installed.max(Some(open.number));
        }
        self.new_effects.push((effect.clone(), open.leader));

        let record = FaultRecord { effect, ..open.record(FaultAction::Inject) };
        let error =
            self.records.add(record, open.changes.began().unwrap_or(open.began), result, Some(target));
        if error.is_some() {
            // An injection that has failed halfway is healed at once.
            self.begin_heal(open)?;
        } else {
            self.keep_in_force(open);
        }
        fatal("inject", fault, error)
    }

    fn keep(&mut self, open: OpenFault<'a, I>, stage: Stage<I>) {
        self.open.insert(open.number, (open, stage));
        self.note_waiting_tasks();
    }

    fn note_waiting_tasks(&mut self) {
        let is_waiting =
            self.open.values().any(|(_, stage)| matches!(stage, Stage::Injecting(_) | Stage::Healing(_)));
        self.injector.note_waiting_task(is_waiting);
    }

    /// The period of a periodic fault counts from the end of its last action, so that there is a pause even
    /// on a slow machine.
    fn keep_in_force(&mut self, open: OpenFault<'a, I>) {
        let period = open.injection.fault.period(&open.params);
        self.keep(
            open,
            Stage::InForce(period.map_or(Duration::MAX, |period| self.time_source.now() + period)),
        );
    }

    fn record_skipped(&mut self, open: OpenFault<'a, I>) {
        let record = open.record(FaultAction::Inject);
        let last_skip = open.last_skip.expect("a skipped injection has a reason");
        self.records.add(record, self.time_source.now(), Ok(last_skip), Some(&open.injection.target));
    }

    /// The time at which [`continue_due`](Self::continue_due) has work.
    pub(super) fn next_due(&self) -> Duration {
        self.open.values().map(|(_, stage)| stage.due()).min().unwrap_or(Duration::MAX)
    }

    /// Resumes each task, retry and periodic action that is due, in the order of the schedule.
    pub(super) fn continue_due(&mut self) -> Result<(), NemesisError> {
        let now = self.time_source.now();
        let due: Vec<_> = self
            .open
            .iter()
            .filter(|(_, (_, stage))| stage.due() <= now)
            .map(|(number, _)| *number)
            .collect();

        for number in due {
            let Some((mut open, stage)) = self.open.remove(&number) else { continue };
            match stage {
                Stage::Retrying(_) => self.attempt(open)?,
                Stage::Injecting(task) => {
                    let state = self.injector.resume(task.suspended, true);
                    self.continue_injection(open, state)?;
                }
                Stage::Healing(task) => {
                    let state = self.injector.resume(task.suspended, !self.time_source.is_abandoned());
                    self.continue_heal(open, state)?;
                }
                Stage::InForce(_) => {
                    let fault = open.injection.fault;
                    let acted = self.injector.repeat_fault(fault, &mut open.changes);
                    self.keep_in_force(open);
                    fatal("inject", fault, acted.err())?;
                }
            }
        }
        Ok(())
    }

    /// Begins to heal these faults of the current script, or all if there are none, in the order of their
    /// injections.
    pub(super) fn heal(&mut self, faults: &BTreeSet<FaultId>) -> Result<(), NemesisError> {
        let named: BTreeSet<_> = faults.iter().map(|fault| self.positions[fault]).collect();
        for number in self.first..self.begun {
            if named.is_empty() || named.contains(&number) {
                self.heal_one(number)?;
            }
        }
        Ok(())
    }

    fn heal_one(&mut self, number: usize) -> Result<(), NemesisError> {
        let Some((open, stage)) = self.open.remove(&number) else { return Ok(()) };
        match stage {
            Stage::Injecting(task) => {
                // `false` makes the task end without another wait. It gets its record, and the second call
                // heals what it changed.
                let aborted = self.injector.resume(task.suspended, false);
                self.continue_injection(open, aborted)?;
                self.heal_one(number)?;
            }
            Stage::Retrying(_) => self.record_skipped(open),
            Stage::InForce(_) => self.begin_heal(open)?,
            Stage::Healing(_) => self.keep(open, stage),
        }
        Ok(())
    }

    /// Starts a heal. A change that another open fault has made too, such as a cut link, stays until that
    /// fault is healed.
    fn begin_heal(&mut self, mut open: OpenFault<'a, I>) -> Result<(), NemesisError> {
        let _span = open.span();
        open.began = self.time_source.now();
        let others: Vec<_> = self.open.values().map(|(other, _)| &other.changes).collect();
        let state = self.injector.heal(std::mem::take(&mut open.changes), &others);
        self.continue_heal(open, state)
    }

    fn continue_heal(&mut self, open: OpenFault<'a, I>, state: TaskState<I>) -> Result<(), NemesisError> {
        match state {
            TaskState::Waiting(task, changes) => {
                self.keep(OpenFault { changes: *changes, ..open }, Stage::Healing(task));
                Ok(())
            }
            TaskState::Ended(ended) => {
                let error = self.records.add(open.record(FaultAction::Heal), open.began, ended.0, None);
                self.note_waiting_tasks();
                fatal("heal", open.injection.fault, error)
            }
        }
    }

    /// Heals the open faults, newest first, and waits for them. Then the *final heal* repairs whatever is
    /// left, such as members that are still removed. Returns the first error, but continues after it.
    pub(super) fn heal_everything(mut self) -> Result<(), NemesisError> {
        let mut result = Ok(());
        for number in (self.first..self.begun).rev() {
            result = result.and(self.heal_one(number));
        }
        while !self.open.is_empty() {
            self.time_source.sleep_until(self.next_due());
            result = result.and(self.continue_due());
        }
        let began = self.time_source.now();
        let state = self.injector.heal_everything(std::mem::take(&mut self.removed));
        let (healed, _) = self.finish(state);
        let record = FaultRecord::new(FaultAction::Heal, None, FINAL_HEAL, &self.injector.nodes());
        match self.records.add(record, began, healed, None) {
            Some(source) => result.and(Err(NemesisError { action: "heal", fault: FINAL_HEAL, source })),
            None => result,
        }
    }

    /// Pauses these nodes, without a record so far.
    pub(super) fn begin_pause(&mut self, nodes: &[NodeId]) -> Result<Pause<I>, NemesisError> {
        let began = self.time_source.now();
        let injection = InjectionParams { targets: nodes, links: None, params: &Params::default() };
        let state = self.injector.inject(&PAUSE, injection, Rng::new(self.seed, 0));
        let (result, changes) = self.finish(state);
        let receipt = match result {
            Ok(receipt) => receipt,
            Err(error) => {
                let evidence = vec![Source::Error.saw(error.to_string())];
                fatal("inject", &PAUSE, Some(error))?;
                Receipt { outcome: Outcome::Indeterminate, evidence }
            }
        };
        let proven_at = self.injector.counts().now;
        Ok(Pause { began, proven_at, nodes: nodes.to_vec(), receipt, changes, is_recorded: false })
    }

    /// Records the pause as a fault, unless that has been done. It has no position in the schedule.
    pub(super) fn record_pause(&mut self, pause: &mut Pause<I>) {
        if std::mem::replace(&mut pause.is_recorded, true) {
            return;
        }
        let record = FaultRecord::new(FaultAction::Inject, None, PAUSE.name, &pause.nodes);
        let record = FaultRecord { effect: pause.changes.effect(), ..record };
        let mut receipt = pause.receipt.clone();
        receipt.evidence.insert(0, Source::RejoinTest.saw("a write must need all other nodes"));
        self.records.add(record, pause.began, Ok(receipt), None);
    }

    /// Resumes the nodes, and records that if the pause has a record.
    pub(super) fn end_pause(&mut self, mut pause: Pause<I>) -> Result<(), NemesisError> {
        let began = self.time_source.now();
        let others: Vec<_> = self.open.values().map(|(other, _)| &other.changes).collect();
        let state = self.injector.heal(std::mem::take(&mut pause.changes), &others);
        let (result, _) = self.finish(state);
        if !pause.is_recorded {
            return fatal("heal", &PAUSE, result.err());
        }
        let record = FaultRecord::new(FaultAction::Heal, None, PAUSE.name, &pause.nodes);
        fatal("heal", &PAUSE, self.records.add(record, began, result, None))
    }

    /// Runs a task to its end.
    fn finish(&mut self, mut state: TaskState<I>) -> Ended<I::Changes> {
        loop {
            match state {
                TaskState::Ended(ended) => return *ended,
                TaskState::Waiting(task, _) => {
                    self.time_source.sleep_until(task.wakes_at);
                    state = self.injector.resume(task.suspended, !self.time_source.is_abandoned());
                }
            }
        }
    }
}

/// Fails if the harness or the machine has caused the error. Other errors, such as a target that has just
/// crashed, are only recorded in the receipt.
fn fatal(action: &'static str, fault: &Fault, error: Option<FaultError>) -> Result<(), NemesisError> {
    match error {
        Some(source) if source.is_fatal() => Err(NemesisError { action, fault: fault.name, source }),
        _ => Ok(()),
    }
}
