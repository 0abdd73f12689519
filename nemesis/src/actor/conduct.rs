//! The moves with which a script conducts a stepped run. They see only roles and commits, never the content of a message.
//!
//! A move does only what a network and drifting clocks could do. Its choices may therefore fail, as when the chosen candidate
//! has too short a log. The script then continues, and the next receipt records the miss.

use std::time::Duration;

use evidence::history::trace::Role;
use evidence::history::{NodeId, Source};

use super::{Halt, Injector, Nemesis};
use crate::cluster::{Request, Steps};
use crate::faults::Needs;
use crate::net::{Endpoint, Link};
use crate::script::Move;
use crate::target::TargetError;

/// A timer of Raft expires within this number of election timeouts. hashicorp/raft looks at its timer only every one or two.
const TIMEOUTS_MAX: u64 = 4;
/// A candidate may first need a connection, and then the term of each voter.
const CAMPAIGNS_MAX: usize = 5;
/// Nodes can answer each other endlessly.
const TRIPS_MAX: u64 = 200;

impl<I: Injector> Nemesis<'_, I> {
    pub(super) fn conduct(&mut self, step: &Move, missed: Source) -> Result<(), Halt> {
        // A move would disturb the measurement of a clock.
        while self.faults.is_proving(Needs::Clocks) {
            self.sleep(super::POLL_MS)?;
        }
        let source = if self.make(step) == Ok(true) { Source::Until } else { missed };
        self.faults.records.waits.push(source.saw(format!("`{step}` reaches its aim")));
        // Other faults make progress, and the moves get different times in the history.
        self.sleep(1)
    }

    /// Returns whether the move has reached its aim.
    fn make(&mut self, step: &Move) -> Result<bool, TargetError> {
        let all = self.faults.injector.nodes();
        let links = self.faults.links_of(step.targets()[0])?;
        let mut nodes = Vec::new();
        for target in step.targets() {
            nodes.push(self.faults.nodes_of(target)?);
            self.faults.draws += 1;
        }
        let Some(steps) = self.faults.injector.steps() else { return Ok(false) };
        steps.announce(step.to_string());
        let heartbeat_ms = self.execution.heartbeat_ms;
        let baton = Baton { steps, heartbeat_ms, election_ms: self.execution.election_ms };
        match *step {
            Move::Elect { .. } => {
                let candidate = nodes[0][0];
                let mut voters = nodes.get(1).unwrap_or(&all).clone();
                voters.retain(|&voter| voter != candidate);
                return Ok(baton.elect(candidate, &voters));
            }
            Move::Deliver { trips, until_commit, .. } => {
                return Ok(baton.deliver(&nodes[0], &links, trips, until_commit));
            }
            Move::Lose(_) => baton.lose(&links),
            Move::Write(times, _) => {
                for &node in &nodes[0].repeat(times as usize) {
                    steps.request(node, Request::Write);
                }
            }
            Move::Read(_) => nodes[0].iter().for_each(|&node| steps.request(node, Request::Read)),
            Move::Advance(time_ms, _) => {
                for _ in 0..time_ms.div_ceil(heartbeat_ms) {
                    let _has_passed_for_all = nodes[0].iter().any(|&node| baton.beat(node));
                }
            }
        }
        Ok(true)
    }
}

/// The links between two groups of nodes, those from the first group first.
pub(super) fn links_between(ones: &[NodeId], others: &[NodeId]) -> Vec<Link> {
    let mut links = Vec::new();
    for &one in ones {
        for &other in others {
            if one != other && !links.contains(&Link::new(one, other)) {
                links.extend([Link::new(one, other), Link::new(other, one)]);
            }
        }
    }
    links
}

/// A node that gets its segments one by one, and the condition that ends a move after one of them.
type Aim<'a> = (NodeId, &'a dyn Fn() -> bool);

struct Baton<'a> {
    steps: &'a dyn Steps,
    heartbeat_ms: u64,
    election_ms: u64,
}

impl Baton<'_> {
    fn beat(&self, node: NodeId) -> bool {
        self.steps.advance(node, Duration::from_millis(self.heartbeat_ms))
    }

    fn leads(&self, node: NodeId) -> bool {
        self.steps.state(node).leads()
    }

    fn seeks_election(&self, node: NodeId) -> bool {
        matches!(self.steps.state(node).role, Some(Role::PreCandidate | Role::Candidate))
    }

    /// Advances the clock of a node until it seeks election or stops leading.
    fn time_out(&self, node: NodeId) {
        let before = (self.steps.timeouts(node), self.leads(node));
        // A new election cannot time out within the rest of half a timeout.
        for _ in 0..2 * TIMEOUTS_MAX {
            self.steps.advance(node, Duration::from_millis(self.election_ms / 2));
            if (self.steps.timeouts(node), self.leads(node)) != before {
                return;
            }
        }
    }

    /// A reset makes a sender flush its own queue, so this takes several rounds.
    fn lose(&self, links: &[Link]) {
        for &link in &links.repeat(4) {
            if self.steps.waiting(link) > 0 {
                self.steps.lose(link);
            }
        }
    }

    /// Delivers what waits on each link, in turn. Returns `None` as soon as the aim is reached, and else whether anything has waited.
    fn trip(&self, links: &[Link], aim: Option<Aim<'_>>) -> Option<bool> {
        let mut has_moved = false;
        for &link in links {
            let waiting = self.steps.waiting(link);
            has_moved |= waiting > 0;
            match aim {
                Some((node, is_reached)) if link.to == node.into() => {
                    for _ in 0..waiting {
                        self.steps.deliver(link, false);
                        if is_reached() {
                            return None;
                        }
                    }
                }
                _ if waiting > 0 => self.steps.deliver(link, true),
                _ => {}
            }
        }
        Some(has_moved)
    }

    /// Makes trips until nothing waits. Returns whether the aim was reached.
    fn exchange(&self, links: &[Link], aim: Aim<'_>) -> bool {
        (0..TRIPS_MAX).map(|_| self.trip(links, Some(aim))).find(|moved| *moved != Some(true)) == Some(None)
    }

    /// Ends at the delivery that makes the candidate the leader, so no other node has heard of it yet.
    fn elect(&self, candidate: NodeId, voters: &[NodeId]) -> bool {
        let links = links_between(&[candidate], voters);
        if self.leads(candidate) {
            self.time_out(candidate);
        }
        // A voter that still trusts a leader would refuse. Its own campaign must not arrive.
        for &voter in voters {
            if !self.seeks_election(voter) {
                self.time_out(voter);
            }
        }
        self.lose(&links);
        let old = self.steps.state(candidate);
        for _ in 0..CAMPAIGNS_MAX {
            self.time_out(candidate);
            // Not every log shows candidates.
            let has_sought = self.seeks_election(candidate);
            let has_won = || self.leads(candidate) && self.steps.state(candidate) != old;
            let is_decided = || has_won() || (has_sought && !self.seeks_election(candidate));
            self.campaign(voters, &links, (candidate, &is_decided));
            if has_won() {
                return true;
            }
            // It may have voted for a rival, which must not win.
            if is_decided() {
                self.lose(&Vec::from_iter(voters.iter().map(|&voter| Link::new(candidate, voter))));
            }
        }
        false
    }

    /// Delivers until the candidate wins or follows.
    fn campaign(&self, voters: &[NodeId], links: &[Link], aim: Aim<'_>) {
        if self.exchange(links, aim) {
            return;
        }
        // A voter may need time to connect again, or send only at its ticks.
        for &voter in &voters.repeat(2) {
            self.beat(voter);
            if self.exchange(links, aim) {
                return;
            }
        }
    }

    /// Makes this number of round trips, or as many as the nodes need. A leader repairs a follower only at its heartbeats.
    fn deliver(&self, nodes: &[NodeId], links: &[Link], trips: Option<u64>, until_commit: bool) -> bool {
        let leader = nodes
            .iter()
            .copied()
            .filter(|&node| self.leads(node))
            .max_by_key(|&node| self.steps.state(node).term);
        let mut links = links.to_vec();
        links.sort_by_key(|link| Some(link.from) != leader.map(Endpoint::from));
        let committed = || self.steps.committed(leader.filter(|_| until_commit)?);
        let before = committed();
        if until_commit && before.is_none() {
            return false;
        }
        // A leader that stops answering ends the move too, because each request to it would take a whole timeout.
        let has_committed = || committed() != before;
        let aim = leader.filter(|_| until_commit).map(|leader| (leader, &has_committed as _));
        let mut beats = if until_commit { self.election_ms / self.heartbeat_ms } else { 2 };
        for _ in 0..trips.unwrap_or(TRIPS_MAX) {
            match (self.trip(&links, aim), leader) {
                (None, _) => return committed() > before,
                (Some(true), _) => {}
                (Some(false), Some(leader)) if beats > 0 => {
                    beats -= 1;
                    self.beat(leader);
                }
                (Some(false), _) => break,
            }
        }
        !until_commit
    }
}
