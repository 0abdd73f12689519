//! Draws the moves for which the line `rounds` stands.
//!
//! A round is one term: a winner, its voters, its requests, how far these get, and who crashes. Most deep bugs of Raft need
//! a few short terms that leave different logs behind. Single random deliveries almost never get there (Bano and others,
//! "Twins", 2021). Each script first draws a style, so that its rare events meet.

use super::stage::Stage;
use checkers::history::NodeId;

use nemesis::script::{Move, Script, Step};
use nemesis::target::Target;
use rand::RngExt;
use rand::seq::SliceRandom;

/// The time in which a fault acts or a node restarts, in milliseconds. It is far below any election timeout.
const FAULT_MS: u64 = 30;
/// The faults that hit a node in a round, each with whether it begins before the deliveries. A paused node gets all of them at
/// once. While a sync hangs, the other threads of its node go on with them.
const FAULTS: [(&str, bool); 7] = [
    ("kill", false),
    ("power-loss", false),
    ("disk-crash:operation=fsync:nth=1", true),
    ("disk-crash:operation=fsync:nth=2", true),
    ("disk-crash:operation=fsync:nth=3", true),
    ("pause", true),
    ("disk-hang", true),
];
/// The proof that a disk hangs takes longer.
const HANG_MS: u64 = 80;

struct Rounds<'s, 'a> {
    stage: &'s mut Stage<'a>,
    script: &'s mut Script,

    /// The nodes that win elections.
    rivals: Vec<NodeId>,
    /// The probabilities that messages outlive their round, that a fault hits a node in it, and that a connection is overtaken.
    late: f64,
    fault: f64,
    overtaken: f64,
    /// The nodes that leaders may still be asked to remove.
    removable: Vec<NodeId>,
    /// The nodes that have sent entries to only some others since all were last level.
    ahead: Vec<NodeId>,
}

impl Stage<'_> {
    /// Adds rounds to a script.
    pub(super) fn rounds(&mut self, script: &mut Script, number: u64) {
        let all = self.plan.node_ids();
        let rivals = self.pick(&[2, all.len()]);
        let removable = if self.rng.random_ratio(1, 4) { all.len().saturating_sub(2).min(2) } else { 0 };
        let mut rounds = Rounds {
            rivals: self.some_of(&all, rivals),
            removable: self.some_of(&all, removable),
            late: self.pick(&[0.0, 0.5, 1.0]),
            fault: self.pick(&[0.0, 0.2, 0.6]),
            overtaken: self.pick(&[0.0, 0.0, 0.7]),
            ahead: Vec::new(),
            stage: self,
            script,
        };
        let mut last = Vec::new();
        for _ in 0..number {
            let candidates = without(&rounds.rivals, &last);
            let winner = rounds.stage.pick(&candidates);
            rounds.round(winner, last.pop());
            last.push(winner);
        }
    }

    fn some_of(&mut self, nodes: &[NodeId], size: usize) -> Vec<NodeId> {
        let mut nodes = nodes.to_vec();
        nodes.shuffle(&mut self.rng);
        nodes.truncate(size);
        nodes
    }
}

impl Rounds<'_, '_> {
    fn round(&mut self, winner: NodeId, predecessor: Option<NodeId>) {
        let all = self.stage.plan.node_ids();
        let others = without(&all, &[winner]);
        let needed = all.len() / 2;
        let mut voters = without(&all, &self.rivals);
        if voters.len() < needed {
            let size = self.stage.pick(&[needed, others.len()]);
            voters = self.stage.some_of(&others, size);
        }
        self.add(Move::Elect { candidate: target(&[winner]), voters: Some(target(&voters)) });
        // Neither a new leader nor a deposed one can be sure of the last commit.
        self.add(Move::Read(target(&[winner])));
        if self.stage.rng.random()
            && let Some(member) = self.removable.pop()
        {
            self.inject(&format!("remove-member:ask=once {member}"));
        }
        if self.stage.rng.random_bool(self.overtaken) {
            let receiver = predecessor.unwrap_or_else(|| self.stage.pick(&others));
            self.overtake(winner, receiver);
        }

        let is_hit = self.stage.rng.random_bool(self.fault);
        let (fault, is_early) = self.stage.pick(&FAULTS);
        let line = format!("{fault} {}", self.stage.pick(&[&all[..], &voters].concat()));
        let mut is_injected = is_hit && is_early && self.inject(&line);
        self.write(winner);
        self.replicate(winner, &others, &voters[..needed]);
        if let Some(deposed) = predecessor {
            self.add(Move::Read(target(&[deposed])));
        }
        self.write(winner);
        is_injected |= is_hit && !is_early && self.inject(&line);
        if !self.stage.rng.random_bool(self.late) {
            self.add(Move::Lose(Target::All));
        }
        if is_injected {
            self.script.steps.push(Step::Wait(HANG_MS));
            self.heal_last();
            self.script.steps.push(Step::Wait(FAULT_MS));
        }
    }

    /// What the leader sends next on other connections arrives before what it has sent so far, and so do requests of clients.
    fn overtake(&mut self, leader: NodeId, receiver: NodeId) {
        let Some(stall) = self.stage.step(&format!("hold:connections=busy {leader}->{receiver}")) else {
            return;
        };
        self.script.steps.push(stall);
        self.add(Move::Deliver { links: target(&[leader, receiver]), trips: None, until_commit: false });
        self.write(receiver);
        self.heal_last();
    }

    fn heal_last(&mut self) {
        self.script.steps.push(Step::Heal([self.script.injections().count()].into()));
    }

    /// The term ends at once, after a few round trips, at a commit that only the leader knows of, or when all nodes are level.
    fn replicate(&mut self, leader: NodeId, others: &[NodeId], quorum: &[NodeId]) {
        // Rivals that stay behind could not win any later round.
        let end = if self.ahead.contains(&leader) { 3 } else { self.stage.rng.random_range(0..4) };
        match end {
            0 => {}
            3 => self.ahead.clear(),
            _ => self.ahead.push(leader),
        }
        match end {
            0 => {}
            1 => {
                for &other in others {
                    if self.stage.rng.random() {
                        let trips = Some(self.stage.rng.random_range(1..=4));
                        self.add(Move::Deliver {
                            links: target(&[leader, other]),
                            trips,
                            until_commit: false,
                        });
                    }
                }
            }
            2 => {
                let links = target(&[quorum, &[leader]].concat());
                if self.stage.rng.random() {
                    self.add(Move::Deliver { links: links.clone(), trips: None, until_commit: false });
                    self.add(Move::Write(1, target(&[leader])));
                }
                self.add(Move::Deliver { links, trips: None, until_commit: true });
            }
            _ => self.add(Move::Deliver { links: Target::All, trips: None, until_commit: false }),
        }
    }

    fn write(&mut self, node: NodeId) {
        if let times @ 1.. = self.stage.pick(&[0, 0, 1, 3]) {
            self.add(Move::Write(times, target(&[node])));
        }
    }

    fn add(&mut self, step: Move) {
        self.script.steps.push(Step::Move(step).optional());
    }

    /// Returns whether the system allows the fault.
    fn inject(&mut self, line: &str) -> bool {
        let Some(step) = self.stage.step(line) else { return false };
        self.script.steps.extend([step, Step::Wait(FAULT_MS)]);
        true
    }
}

fn without(nodes: &[NodeId], removed: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !removed.contains(node)).collect()
}

fn target(nodes: &[NodeId]) -> Target {
    Target::Nodes(nodes.iter().copied().collect())
}
