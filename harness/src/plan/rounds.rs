//! Expands the scenario line `rounds` into random step commands (`elect`, `deliver`, `lose`, `write`,
//! `read`).
//!
//! Most deep bugs in Raft need a few short terms that leave different logs behind, as in Figure 8 of the
//! paper. Delivering single messages in random order almost never gets there. So the unit of choice is a
//! whole *round*, one term (compare Bano and others, "Twins", 2021): its winner, its voters, its requests,
//! how far these are replicated, and which node crashes.
//!
//! Each script first draws its own probabilities, often 0 or high. With one fixed set of low probabilities,
//! several rare events would hardly ever meet in one script.
//!
//! The commands are drawn without knowing the logs, so a chosen candidate may be unable to win. Therefore all
//! are optional.

use evidence::history::NodeId;
use nemesis::script::{DeliveryGoal, Instruction, Script, StepCommand};
use nemesis::targets::Target;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::context::ScheduleContext;

/// The time allowed for a fault to take effect or a node to restart, in milliseconds. It is far below any
/// election timeout.
const FAULT_MS: u64 = 30;
/// The faults that can hit a node in a round, each with whether it is injected before the messages of the
/// round are delivered. A paused node then receives all of them at once when it resumes. While a sync hangs,
/// the other threads of the node process them.
const FAULTS: [(&str, bool); 7] = [
    ("kill", false),
    ("power-loss", false),
    ("disk-crash:operation=fsync:nth=1", true),
    ("disk-crash:operation=fsync:nth=2", true),
    ("disk-crash:operation=fsync:nth=3", true),
    ("pause", true),
    ("disk-hang", true),
];
/// The wait before a fault is healed. Confirming that a disk hangs takes longer than [`FAULT_MS`].
const HANG_MS: u64 = 80;

struct Rounds<'s, 'a> {
    context: &'s mut ScheduleContext<'a>,
    script: &'s mut Script,

    /// The nodes that win elections.
    rivals: Vec<NodeId>,
    /// The probability that undelivered messages survive their round, and arrive in a later term.
    late: f64,
    /// The probability that a fault hits a node in a round.
    fault: f64,
    /// The probability that one connection of the new leader is held, so that its later messages overtake
    /// earlier ones.
    overtaken: f64,
    /// The nodes that leaders may still be asked to remove.
    removable: Vec<NodeId>,
    /// The leaders that have replicated entries to only some nodes since all logs were last equal.
    ahead: Vec<NodeId>,
}

/// Adds rounds to a script.
pub(super) fn append(context: &mut ScheduleContext<'_>, script: &mut Script, number: u64) {
    let all = context.plan.topology().members();
    let rivals = context.pick(&[2, all.len()]);
    let removable = if context.rng.random_ratio(1, 4) { all.len().saturating_sub(2).min(2) } else { 0 };
    let mut rounds = Rounds {
        rivals: some_of(context, &all, rivals),
        removable: some_of(context, &all, removable),
        late: context.pick(&[0.0, 0.5, 1.0]),
        fault: context.pick(&[0.0, 0.2, 0.6]),
        overtaken: context.pick(&[0.0, 0.0, 0.7]),
        ahead: Vec::new(),
        context,
        script,
    };
    let mut last = Vec::new();
    for _ in 0..number {
        let candidates = without(&rounds.rivals, &last);
        let winner = rounds.context.pick(&candidates);
        rounds.round(winner, last.pop());
        last.push(winner);
    }
}

fn some_of(context: &mut ScheduleContext<'_>, nodes: &[NodeId], size: usize) -> Vec<NodeId> {
    let mut nodes = nodes.to_vec();
    nodes.shuffle(&mut context.rng);
    nodes.truncate(size);
    nodes
}

impl Rounds<'_, '_> {
    fn round(&mut self, winner: NodeId, predecessor: Option<NodeId>) {
        let all = self.context.plan.topology().members();
        let others = without(&all, &[winner]);
        let needed = all.len() / 2;
        // Prefer voters that never lead. If they are too few, draw either just a quorum or all other nodes.
        let mut voters = without(&all, &self.rivals);
        if voters.len() < needed {
            let size = self.context.pick(&[needed, others.len()]);
            voters = some_of(self.context, &others, size);
        }
        self.add(StepCommand::Elect { candidate: target(&[winner]), voters: Some(target(&voters)) });
        // Read at the new leader now, and at the deposed one below. Neither is sure to know the latest
        // commit, so an answer from its local state could be stale (Raft paper, §8).
        self.add(StepCommand::Read(target(&[winner])));
        if self.context.rng.random()
            && let Some(member) = self.removable.pop()
        {
            self.inject(&format!("remove-member:ask=once {member}"));
        }
        if self.context.rng.random_bool(self.overtaken) {
            let receiver = predecessor.unwrap_or_else(|| self.context.pick(&others));
            self.overtake(winner, receiver);
        }

        let is_hit = self.context.rng.random_bool(self.fault);
        let (fault, is_early) = self.context.pick(&FAULTS);
        let line = format!("{fault} {}", self.context.pick(&[&all[..], &voters].concat()));
        let mut is_injected = is_hit && is_early && self.inject(&line);
        self.write(winner);
        self.replicate(winner, &others, &voters[..needed]);
        if let Some(deposed) = predecessor {
            self.add(StepCommand::Read(target(&[deposed])));
        }
        self.write(winner);
        is_injected |= is_hit && !is_early && self.inject(&line);
        if !self.context.rng.random_bool(self.late) {
            self.add(StepCommand::Lose(Target::All));
        }
        if is_injected {
            self.script.push(Instruction::Wait(HANG_MS));
            self.heal_last();
            self.script.push(Instruction::Wait(FAULT_MS));
        }
    }

    /// Holds the leader's busy connections to `receiver`. Its messages on other connections, and a client's
    /// write, then arrive before the messages that it sent earlier.
    fn overtake(&mut self, leader: NodeId, receiver: NodeId) {
        let Some(stall) = self.context.step(&format!("hold:connections=busy {leader}->{receiver}")) else {
            return;
        };
        self.script.push(stall);
        self.add(StepCommand::Deliver { links: target(&[leader, receiver]), trips: None, until: None });
        self.write(receiver);
        self.heal_last();
    }

    fn heal_last(&mut self) {
        self.script.push(Instruction::Heal([self.script.last_fault()].into()));
    }

    /// Draws how far the entries of a term are replicated: not at all (0), for a few round trips to some
    /// followers (1), until a commit that only the leader knows of (2), or to all nodes (3).
    fn replicate(&mut self, leader: NodeId, others: &[NodeId], quorum: &[NodeId]) {
        // If a leader got ahead twice in a row, its rivals could never win again. So its second term
        // replicates to all nodes.
        let end = if self.ahead.contains(&leader) { 3 } else { self.context.rng.random_range(0..4) };
        match end {
            0 => {}
            3 => self.ahead.clear(),
            _ => self.ahead.push(leader),
        }

        match end {
            0 => {}
            1 => {
                for &other in others {
                    if self.context.rng.random() {
                        let trips = Some(self.context.rng.random_range(1..=4));
                        self.add(StepCommand::Deliver {
                            links: target(&[leader, other]),
                            trips,
                            until: None,
                        });
                    }
                }
            }
            2 => {
                let links = target(&[quorum, &[leader]].concat());
                if self.context.rng.random() {
                    self.add(StepCommand::Deliver { links: links.clone(), trips: None, until: None });
                    self.add(StepCommand::Write(1, target(&[leader])));
                }
                self.add(StepCommand::Deliver { links, trips: None, until: Some(DeliveryGoal::Commit) });
            }
            _ => self.add(StepCommand::Deliver { links: Target::All, trips: None, until: None }),
        }
    }

    fn write(&mut self, node: NodeId) {
        if let times @ 1.. = self.context.pick(&[0, 0, 1, 3]) {
            self.add(StepCommand::Write(times, target(&[node])));
        }
    }

    fn add(&mut self, step: StepCommand) {
        self.script.push(Instruction::StepCommand(step).optional());
    }

    /// Adds a fault if the system allows it, and returns whether it does.
    fn inject(&mut self, line: &str) -> bool {
        let Some(step) = self.context.step(line) else { return false };
        self.script.extend([step, Instruction::Wait(FAULT_MS)]);
        true
    }
}

fn without(nodes: &[NodeId], removed: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !removed.contains(node)).collect()
}

fn target(nodes: &[NodeId]) -> Target {
    Target::Nodes(nodes.iter().copied().collect())
}
