//! Draws the moves for which the line `rounds` stands.
//!
//! A round is one term: a winner, its voters, its requests, how far these get, and who crashes. Most deep bugs of Raft need
//! a few short terms that leave different logs behind. Single random deliveries almost never get there (Bano and others,
//! "Twins", 2021). Each script first draws a style, so that its rare events meet.

use super::stage::{ChosenBy, Stage};
use checkers::history::NodeId;
use nemesis::faults::{self, Params};
use nemesis::script::{Move, Script, Step};
use nemesis::target::Target;
use rand::RngExt;
use rand::seq::SliceRandom;

/// The time in which a fault acts or a node restarts, in milliseconds. It is far below any election timeout.
const FAULT_MS: u64 = 30;
/// The faults that end a node, each with its settings. Those with a sync strike during the next deliveries.
const CRASHES: [(&str, &[(&str, &str)]); 4] = [
    ("kill", &[]),
    ("power-loss", &[]),
    ("disk-crash", &[("operation", "fsync"), ("nth", "1")]),
    ("disk-crash", &[("operation", "fsync"), ("nth", "2")]),
];

struct Rounds<'s, 'a> {
    stage: &'s mut Stage<'a>,
    script: &'s mut Script,
    /// The number of the last fault.
    faults: usize,
    /// The nodes that win elections.
    rivals: Vec<NodeId>,
    /// The probabilities that messages outlive their round, and that a node crashes in it.
    late: f64,
    crash: f64,
    /// The nodes that leaders may still be asked to remove.
    removable: Vec<NodeId>,
    /// The nodes that have sent entries to only some others since all were last level.
    ahead: Vec<NodeId>,
}

impl Stage<'_> {
    /// Adds rounds to a script, in which `skipped` faults have a number but no step.
    pub(super) fn rounds(&mut self, script: &mut Script, number: u64, skipped: usize) {
        let all = self.plan.node_ids();
        let rivals = self.pick(&[2, all.len()]);
        let removable = if self.rng.random_ratio(1, 4) { all.len().saturating_sub(2).min(2) } else { 0 };
        let mut rounds = Rounds {
            faults: script.injections().count() + skipped,
            rivals: self.sample(&all, rivals),
            removable: self.sample(&all, removable),
            late: self.pick(&[0.0, 0.5, 1.0]),
            crash: self.pick(&[0.0, 0.1, 0.4]),
            ahead: Vec::new(),
            stage: self,
            script,
        };
        let mut last = Vec::new();
        for _ in 0..number {
            let candidates = without(&rounds.rivals, &last);
            last = rounds.stage.sample(&candidates, 1);
            for &winner in &last {
                rounds.round(winner);
            }
        }
    }

    fn sample(&mut self, nodes: &[NodeId], size: usize) -> Vec<NodeId> {
        let mut nodes = nodes.to_vec();
        nodes.shuffle(&mut self.rng);
        nodes.truncate(size);
        nodes
    }
}

impl Rounds<'_, '_> {
    fn round(&mut self, winner: NodeId) {
        let all = self.stage.plan.node_ids();
        let others = without(&all, &[winner]);
        let needed = all.len() / 2;
        let mut voters = without(&all, &self.rivals);
        if voters.len() < needed {
            let size = self.stage.pick(&[needed, others.len()]);
            voters = self.stage.sample(&others, size);
        }
        self.add(Move::Elect { candidate: target(&[winner]), voters: Some(target(&voters)) });
        if self.stage.rng.random()
            && let Some(member) = self.removable.pop()
        {
            self.inject("remove-member", &[("ask", "once")], member);
        }

        let crash = self.stage.rng.random_bool(self.crash).then(|| self.stage.pick(&CRASHES));
        let victim = self.stage.pick(&[&all[..], &voters].concat());
        let mut has_crashed =
            crash.is_some_and(|(name, settings)| !settings.is_empty() && self.inject(name, settings, victim));
        self.write(winner);
        self.replicate(winner, &others, &voters[..needed]);
        self.write(winner);
        has_crashed |=
            crash.is_some_and(|(name, settings)| settings.is_empty() && self.inject(name, settings, victim));
        if !self.stage.rng.random_bool(self.late) {
            self.add(Move::Lose(Target::All));
        }
        if has_crashed {
            self.script.steps.extend([
                Step::Wait(FAULT_MS),
                Step::Heal([self.faults].into()),
                Step::Wait(FAULT_MS),
            ]);
        }
    }

    /// The term ends at once, after a few round trips, at its first commit, or when all nodes are level.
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
            2 => self.add(Move::Deliver {
                links: target(&[quorum, &[leader]].concat()),
                trips: None,
                until_commit: true,
            }),
            _ => self.add(Move::Deliver { links: Target::All, trips: None, until_commit: false }),
        }
    }

    fn write(&mut self, node: NodeId) {
        if let times @ 1.. = self.stage.pick(&[0, 0, 1, 3]) {
            self.add(Move::Write(times, target(&[node])));
        }
    }

    fn add(&mut self, step: Move) {
        self.script.steps.push(Step::Move(step));
    }

    /// Returns whether the system allows the fault.
    fn inject(&mut self, name: &str, settings: &[(&str, &str)], node: NodeId) -> bool {
        let fault = faults::find(name).expect("this file names only existing faults");
        let mut params = Params::default();
        for (name, value) in settings {
            params.set(fault.params, name, value).expect("this file has only valid values");
        }
        if self.stage.allows(fault, &params, ChosenBy::Seed).is_err() {
            return false;
        }
        self.script.steps.extend([self.stage.inject(fault, &params, target(&[node])), Step::Wait(FAULT_MS)]);
        self.faults += 1;
        true
    }
}

fn without(nodes: &[NodeId], removed: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !removed.contains(node)).collect()
}

fn target(nodes: &[NodeId]) -> Target {
    Target::Nodes(nodes.iter().copied().collect())
}
