//! Executes the lines of one script, and records each as a [`Step`] when it has ended.
//!
//! A line is what its author has written, so a shorthand such as `restart` is one line with several
//! instructions.

use std::collections::BTreeSet;

use evidence::history::script::{FailureCause, ScriptEvent, Step, StepFailure, StepKind, StepOutcome};
use evidence::timeline::CounterValues;
use rand::RngExt;

use super::stragglers::Stragglers;
use super::{Awaited, Injector, Nemesis, ScheduleAbort};
use crate::script::{FaultId, Injection, Instruction, Script};
use crate::targets::{Target, TargetError};

/// A fault follows the write that it should interrupt by up to this time, about what a commit takes in a
/// stepped run.
const WRITE_LEAD_MAX_MS: u64 = 8;
/// How long an injection waits for a leader if its target needs one, in minimum election timeouts. A
/// randomized timeout is up to twice the minimum, so this allows two elections.
const LEADER_TIMEOUTS: u64 = 4;

/// The line that is being executed.
pub(super) struct OpenLine<'a> {
    pub(super) script: &'a Script,
    /// The position of the current instruction in the script.
    pub(super) position: usize,
    /// The record of the line so far.
    pub(super) step: Step,
}

/// The counters from which `until` counts events.
struct Baselines {
    /// The counters at the last injection, heal or `until`. So an event that occurs during a `wait` or a step
    /// command counts for the following `until`.
    last: CounterValues,
    /// For `until successor`: those before the first of several consecutive injections. On a slow machine,
    /// the new leader may be elected between two of them, and the later baseline would miss it.
    before_faults: Option<CounterValues>,
}

impl<'a, I: Injector> Nemesis<'a, I> {
    /// Executes the lines of a script, and then begins to heal all its faults.
    pub(super) fn run_script(&mut self, script: &'a Script) -> Result<(), ScheduleAbort> {
        self.faults.begin_script(script);
        self.stragglers = Stragglers::default();
        let mut baselines = Baselines { last: self.faults.injector.counts(), before_faults: None };
        if is_fault_among_clients(script, 0) {
            self.wait_with_write(WRITE_LEAD_MAX_MS)?;
        }

        for (mut positions, origin) in script.written_lines() {
            let began = self.time_source.now();
            let step = Step { line: origin.line, ..Step::new(StepKind::Wait, origin.text) };
            let mut line = OpenLine { script, position: positions.start, step };
            let ended = positions.try_for_each(|position| {
                line.position = position;
                self.run_instruction(&mut line, &mut baselines)
            });

            if ended.is_err() && line.step.failure().is_none() {
                line.step.outcome = StepOutcome::Interrupted;
            }
            self.faults.records.note(ScriptEvent::Step(Box::new(line.step)), began);
            ended?;
        }

        self.heal(&BTreeSet::new())
    }

    fn run_instruction(
        &mut self,
        line: &mut OpenLine<'a>,
        baselines: &mut Baselines,
    ) -> Result<(), ScheduleAbort> {
        let &mut OpenLine { script, position, .. } = line;
        let instruction = &script[position];
        if line.step.failure().is_none() {
            line.step.is_optional = matches!(instruction, Instruction::Optional(_));
            line.step.kind = kind(script, position);
        }

        let before_earlier_faults = baselines.before_faults.take();
        match instruction.unmarked() {
            Instruction::Inject(injection) => {
                self.await_turn_of(injection)?;
                baselines.last = self.faults.injector.counts();
                baselines.before_faults = before_earlier_faults.or_else(|| Some(baselines.last.clone()));
                self.faults.inject(injection)?;
                if script.first_hold() == Some(position) && !self.holds_raft() {
                    let seen =
                        "the nodes have sent messages without TCP, and no write has shown that they need TCP";
                    self.fail(line, StepFailure::new(instruction.to_string(), FailureCause::NotHeld, seen));
                }
                self.note_leader_loss();
            }
            Instruction::Heal(faults) => {
                self.heal(faults)?;
                baselines.last = self.faults.injector.counts();
            }
            Instruction::Wait(time_ms) if is_fault_among_clients(script, position + 1) => {
                self.wait_with_write(*time_ms)?;
            }
            Instruction::Wait(time_ms) => self.sleep(*time_ms)?,
            Instruction::StepCommand(command) => self.run_step_command(command, line)?,
            Instruction::Optional(_) => unreachable!("`optional` cannot be nested"),
            Instruction::Until(condition, limit_ms) => {
                let needs_failover = condition.counter().is_some_and(|counter| counter.needs_failover);
                let before = before_earlier_faults.as_ref().filter(|_| needs_failover);
                self.until(condition, *limit_ms, before.unwrap_or(&baselines.last), line)?;
                self.faults.draws += 1;
                baselines.last = self.faults.injector.counts();
            }
        }
        Ok(())
    }

    /// Notes that a line has failed, with what may have led to that. Only the first failure of a line counts.
    pub(super) fn fail(&self, line: &mut OpenLine<'_>, failure: StepFailure) {
        if line.step.failure().is_some() {
            return;
        }
        line.step.outcome = StepOutcome::Failed(StepFailure {
            by_chance: self.has_timed_out_by_chance || failure.cause == FailureCause::OtherCampaign,
            earlier: self.stragglers.first().filter(|_| !line.step.is_optional),
            ..failure
        });
        // A story leaves out an opening, unless it has gone wrong.
        if line.step.kind == StepKind::Opening {
            line.step.kind = StepKind::Command;
        }
    }

    /// Waits for what must precede an injection.
    fn await_turn_of(&mut self, injection: &Injection) -> Result<(), ScheduleAbort> {
        self.let_old_leader_answer()?;
        self.faults.draws = 0;

        // If no leader appears, the injection begins anyway, and is retried until its heal.
        let limit_ms = self.execution.timers.limit_ms(LEADER_TIMEOUTS);
        self.wait_for(limit_ms, &|faults| {
            Awaited::Poll.only_if(faults.nodes_of(&injection.target) == Err(TargetError::NoLeader))
        })?;
        if injection.fault.takes_down {
            self.await_end_of_spin(&injection.target)?;
        }
        Ok(())
    }

    /// Waits, and sends a write just before the end. Many bugs need a fault while an entry is on its way, and
    /// at the low request rate of a search, a fault would rarely meet one by chance.
    fn wait_with_write(&mut self, time_ms: u64) -> Result<(), ScheduleAbort> {
        let mut rng = crate::Rng::new(!self.execution.seed, self.faults.begun as u64);
        let lead_ms = rng.random_range(1..=WRITE_LEAD_MAX_MS).min(time_ms);
        self.sleep(time_ms - lead_ms)?;
        self.faults.injector.send_write();
        self.sleep(lead_ms)
    }

    /// Waits while a node of this target may be in a busy loop, because killing it would hide that bug. If
    /// the node stays CPU-bound for the recovery limit, the schedule ends. The rest of the run then shows
    /// whether it still uses the CPU without faults and clients, which distinguishes a busy loop from load.
    fn await_end_of_spin(&mut self, target: &Target) -> Result<(), ScheduleAbort> {
        let began = self.time_source.now();
        let has_ended = self.wait_for(self.execution.recovery_ms, &|faults| {
            let nodes = faults.nodes_of(target).unwrap_or_default();
            Awaited::Poll.only_if(nodes.into_iter().any(|node| faults.injector.may_spin(node)))
        })?;
        self.failover_watch.waited += self.time_source.now() - began;
        if has_ended { Ok(()) } else { Err(ScheduleAbort::MaySpin) }
    }

    /// Begins to heal these faults of the current script, or all if there are none. A pending failover
    /// comes first.
    fn heal(&mut self, faults: &BTreeSet<FaultId>) -> Result<(), ScheduleAbort> {
        self.await_failover(false)?;
        self.let_old_leader_answer()?;
        self.faults.heal(faults)?;
        self.note_leader_loss();
        Ok(())
    }
}

/// Whether this instruction is a fault that should meet a write. From its first `hold` on, a script sends its
/// own requests. Later lines must not affect earlier ones, or shrinking would change the part of a run that
/// it keeps.
fn is_fault_among_clients(script: &Script, position: usize) -> bool {
    matches!(script.get(position), Some(Instruction::Inject(_)))
        && script.first_hold().is_none_or(|hold| position < hold)
}

fn kind(script: &Script, position: usize) -> StepKind {
    match script[position].unmarked() {
        Instruction::Inject(_) => StepKind::Fault,
        Instruction::Heal(_) => StepKind::Heal,
        Instruction::Wait(_) => StepKind::Wait,
        Instruction::Until(..) => StepKind::Until,
        _ if position < script.opening_length() => StepKind::Opening,
        _ => StepKind::Command,
    }
}
