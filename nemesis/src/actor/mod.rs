//! The nemesis executes the scripts of a schedule on a cluster, and records every injection and every heal.
//!
//! It takes one step after the other. An injection or a heal that has to wait, for a commit or for its proof, becomes a
//! [`Task`], and continues whenever the script waits:
//!
//! ```text
//! script   remove-member │ wait 2        │ kill │ until injected  │ heal
//! tasks    request ┄┄┄┄┄┄┄┄ poll ┄┄ poll ┄┄┄┄┄┄┄┄┄┄ poll ┄ receipt
//! ```
//!
//! No step has a planned time, so a slow system makes a run longer, and never changes the order of its steps. Every wait has
//! a limit. However the schedule ends, [`run`] heals all faults before it returns.

mod conduct;
mod failover;
mod injections;
mod injector;
mod pace;
mod record;
mod task;

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use evidence::history::{NodeId, Source};
use evidence::timeline::CounterValues;

pub use failover::Failover;
pub use injector::{Changes, Ended, Injector, Task, TaskState};
pub use pace::{NemesisStop, RealTime, TimeSource, WaitEnd};
pub use record::FaultRecord;

use crate::cluster::Cluster;
use crate::faults::FaultError;
use crate::script::{Condition, Schedule, Script, Step};
use crate::target::{Target, TargetError};
use failover::FailoverWatch;
use injections::Injections;
use task::TaskRunner;

/// The interval at which conditions are evaluated, on the clocks of the nodes.
const POLL_MS: u64 = 20;

/// A target waits for a leader for this number of election timeouts: two elections with the longest timeout.
const LEADER_TIMEOUTS: u64 = 4;

/// A schedule, and what the nemesis must know about its run. Times in milliseconds are those of the nodes.
#[derive(Clone, Copy, Debug)]
pub struct Execution<'a> {
    /// The scripts, each of whose steps has passed [`Script::check`].
    pub schedule: &'a Schedule,
    /// The seed for the choice of nodes.
    pub seed: u64,
    /// The minimum election timeout.
    pub election_ms: u64,
    /// The time between two heartbeats.
    pub heartbeat_ms: u64,
    /// The time within which the cluster must serve again between two scripts.
    pub recovery_ms: u64,
    /// The time after which no further script begins.
    pub deadline_ms: Option<u64>,
    /// The number of clients, which belong to the nodes in turn.
    pub clients: usize,
    /// Whether the harness can observe the leader.
    pub shows_leader: bool,
    /// How long faults that take the leader away wait for a write; `None` if they do not.
    pub failover: Option<Failover>,
}

/// The operating system refused to inject or heal a fault. This is no finding about the cluster.
#[derive(Debug, thiserror::Error)]
#[error("failed to {action} {fault}: {source}")]
pub struct NemesisError {
    action: &'static str,
    fault: &'static str,
    source: FaultError,
}

/// Why a schedule ends early. The message goes into the receipts of the remaining injections.
#[derive(Debug, thiserror::Error)]
enum Halt {
    #[error("the run ended before this step was due")]
    Stopped,
    #[error("the cluster did not get ready for the next step")]
    NotReady,
    #[error("a node computed without a pause for the recovery limit, and a kill would have hidden a spin")]
    MaySpin,
    #[error("the run had already taken twice its time limit")]
    Late,
    #[error(transparent)]
    Failed(#[from] NemesisError),
}

/// Executes a schedule on real processes, and then heals all faults. A fault that cannot affect its targets is recorded as
/// skipped or indeterminate, and the schedule continues.
///
/// # Errors
///
/// The operating system refused an operation.
pub fn run(
    cluster: &mut (dyn Cluster + Send),
    pace: &(dyn TimeSource + Sync),
    execution: Execution<'_>,
    record: &mut dyn FnMut(FaultRecord),
) -> Result<(), NemesisError> {
    thread::scope(|scope| run_with(TaskRunner::new(scope, pace, cluster), pace, execution, record))
}

/// Like [`run`], for any environment.
///
/// # Errors
///
/// As for [`run`].
pub fn run_with(
    injector: impl Injector,
    pace: &dyn TimeSource,
    execution: Execution<'_>,
    record: &mut dyn FnMut(FaultRecord),
) -> Result<(), NemesisError> {
    let faults = Injections::new(injector, pace, execution.seed, record);
    let mut nemesis = Nemesis { execution, pace, faults, watch: FailoverWatch::default() };
    let ended = nemesis.run_scripts();
    let mut faults = nemesis.faults;
    if let Err(halt) = &ended {
        for injection in execution.schedule.injections().skip(faults.begun) {
            faults.skip(injection, halt.to_string());
        }
    }
    let healed = faults.heal_everything();
    match ended {
        Err(Halt::Failed(error)) => Err(error),
        _ => healed,
    }
}

struct Nemesis<'a, I: Injector> {
    execution: Execution<'a>,
    pace: &'a dyn TimeSource,
    faults: Injections<'a, I>,
    watch: FailoverWatch,
}

impl<'a, I: Injector> Nemesis<'a, I> {
    fn run_scripts(&mut self) -> Result<(), Halt> {
        let began = self.pace.now();
        let mut examined = Duration::ZERO;
        for (position, script) in self.execution.schedule.0.iter().enumerate() {
            if position == 0 {
                // The boot has shown that the cluster serves, so this wait only lets the clients begin.
                self.await_service(self.execution.election_ms)?;
            } else if self.await_service(self.execution.recovery_ms)? {
                let before = self.pace.now();
                self.faults.injector.between_scripts();
                examined += self.pace.now() - before;
            } else {
                // A further fault could repair the node that does not serve.
                return Err(Halt::NotReady);
            }
            let elapsed = self.pace.now() - began - self.watch.waited - examined;
            if self.execution.deadline_ms.is_some_and(|deadline_ms| elapsed > self.real(deadline_ms)) {
                return Err(Halt::Late);
            }
            self.run_script(script)?;
        }
        Ok(())
    }

    /// Waits until all heals are complete, and each node that has a client has answered and caught up since then.
    fn await_service(&mut self, limit_ms: u64) -> Result<bool, Halt> {
        // A heal may take long, for example if it adds a member. It has its own limit.
        while self.faults.is_healing() {
            self.sleep(POLL_MS)?;
        }
        let Execution { clients, shows_leader, .. } = self.execution;
        let mut nodes = self.faults.injector.nodes();
        nodes.truncate(clients);
        let before = self.faults.injector.counts();
        let has_ended = self.wait_for(limit_ms, &|faults| {
            if faults.injector.has_lost_a_node() {
                return true;
            }
            let now = faults.injector.counts();
            let has_answered = |&node: &NodeId| {
                now.get("answers", Some(node)) > before.get("answers", Some(node))
                    && now.has_caught_up(node, &before)
            };
            nodes.iter().all(has_answered) && (!shows_leader || faults.injector.leader().is_some())
        })?;
        Ok(has_ended && !self.faults.injector.has_lost_a_node())
    }

    fn run_script(&mut self, script: &'a Script) -> Result<(), Halt> {
        self.faults.begin_script(script);
        // The counters at the last step other than `wait`.
        let mut before = self.faults.injector.counts();
        // The counters at the first of the last faults in a row. On a slow machine, a successor can be there before the second.
        let mut before_faults = None;
        for step in &script.steps {
            let before_earlier_faults = before_faults.take();
            let missed = if matches!(step, Step::Optional(_)) { Source::Waived } else { Source::Expired };
            match step.unmarked() {
                Step::Inject(injection) => {
                    self.faults.draws = 0;
                    let limit_ms = LEADER_TIMEOUTS * self.execution.election_ms;
                    self.wait_for(limit_ms, &|faults| {
                        faults.nodes_of(&injection.target) != Err(TargetError::NoLeader)
                    })?;
                    if injection.fault.takes_down {
                        self.await_end_of_computation(&injection.target)?;
                    }
                    before = self.faults.injector.counts();
                    before_faults = before_earlier_faults.or_else(|| Some(before.clone()));
                    self.faults.inject(injection)?;
                    self.note_leader_loss();
                }
                Step::Heal(numbers) => {
                    self.heal(numbers)?;
                    before = self.faults.injector.counts();
                }
                Step::Wait(time_ms) => self.sleep(*time_ms)?,
                Step::Move(step) => self.conduct(step, missed)?,
                Step::Optional(_) => unreachable!("a step has at most one mark"),
                Step::Until(condition, limit_ms) => {
                    if let Condition::Counted { counter: "successors" | "successor_writes", .. } = condition {
                        before = before_earlier_faults.unwrap_or(before);
                    }
                    self.until(condition, *limit_ms, &before, missed)?;
                    self.faults.draws += 1;
                    before = self.faults.injector.counts();
                }
            }
        }
        self.heal(&BTreeSet::new())
    }

    /// Waits while a node of this target may spin, because a kill would repair it. If it goes on for the recovery limit, the
    /// schedule ends. The run then shows whether the node still computes without faults and without clients.
    fn await_end_of_computation(&mut self, target: &Target) -> Result<(), Halt> {
        let began = self.pace.now();
        let has_ended = self.wait_for(self.execution.recovery_ms, &|faults| {
            let nodes = faults.nodes_of(target).unwrap_or_default();
            !nodes.into_iter().any(|node| faults.injector.may_spin(node))
        })?;
        self.watch.waited += self.pace.now() - began;
        if has_ended { Ok(()) } else { Err(Halt::MaySpin) }
    }

    fn heal(&mut self, numbers: &BTreeSet<usize>) -> Result<(), Halt> {
        self.await_failover(false)?;
        self.faults.heal(numbers)?;
        self.note_leader_loss();
        Ok(())
    }

    /// Waits for a condition. The next receipt says how the wait has ended: with the source `missed` if it has expired.
    fn until(
        &mut self,
        condition: &Condition,
        limit_ms: u64,
        before: &CounterValues,
        missed: Source,
    ) -> Result<(), Halt> {
        if *condition == Condition::Served && self.execution.failover.is_some() {
            return self.await_write(missed);
        }
        let began = self.pace.now();
        let holds = self.wait_for(limit_ms, &|faults| {
            let now = faults.injector.counts();
            match condition {
                Condition::Injected => !faults.is_injecting(),
                Condition::Healed => !faults.is_healing(),
                Condition::Served => now.last_write_request > before.now,
                Condition::CaughtUp => {
                    faults.injector.nodes().into_iter().all(|node| now.has_caught_up(node, before))
                }
                Condition::Counted { counter, times, by } => {
                    let has_risen = |node| now.get(counter, node) >= before.get(counter, node) + times;
                    match by {
                        Some(target) => faults
                            .nodes_of(target)
                            .is_ok_and(|nodes| nodes.into_iter().map(Some).all(has_risen)),
                        None => has_risen(None),
                    }
                }
            }
        })?;
        let waited_ms = (self.pace.now() - began).as_millis();
        self.faults.records.waits.push(if holds {
            Source::Until.saw(format!("{condition}, after {waited_ms} ms"))
        } else {
            missed.saw(condition.to_string())
        });
        if let Condition::Counted { counter: "successors" | "successor_writes", .. } = condition {
            self.await_failover(true)?;
        }
        Ok(())
    }

    /// Returns whether the condition has held within the limit.
    fn wait_for(
        &mut self,
        limit_ms: u64,
        holds: &dyn Fn(&mut Injections<'a, I>) -> bool,
    ) -> Result<bool, Halt> {
        let end = self.pace.now() + self.real(limit_ms);
        while !holds(&mut self.faults) {
            if self.pace.now() >= end {
                return Ok(false);
            }
            self.sleep(POLL_MS)?;
        }
        Ok(true)
    }

    /// Lets time pass, and continues the tasks that become due.
    fn sleep(&mut self, time_ms: u64) -> Result<(), Halt> {
        let end = self.pace.now() + self.real(time_ms);
        loop {
            if self.pace.wait_until(self.faults.next_due().min(end)) == WaitEnd::Stopped {
                return Err(Halt::Stopped);
            }
            self.faults.continue_due()?;
            self.note_leader_loss();
            if self.pace.now() >= end {
                return Ok(());
            }
        }
    }

    /// The real length of a time of the nodes.
    fn real(&self, time_ms: u64) -> Duration {
        Duration::from_millis(time_ms) / self.pace.speed()
    }
}
