//! Executes the *step commands* of a script: `elect`, `deliver`, `lose`, `write`, `read` and `advance`.
//!
//! In a *stepped* run, the harness controls the clocks and the deliveries, and a *step* gives one node one
//! input. The *switch* forwards the packets between the nodes. The [parent module](super) defines scripts and
//! receipts.
//!
//! Some bugs need an exact order of elections and deliveries, such as that of Figure 8 in the Raft paper,
//! which random faults rarely produce. In a stepped run under the fault `hold`, messages wait in the switch,
//! and these commands choose which of them arrive and whose clock advances. They observe only roles, terms
//! and commits, never the content of a message, so they need no knowledge of a system's protocol.
//!
//! A command does only what a network and drifting clocks could do, so it cannot make a correct system
//! violate safety. For the same reason it can fail: a candidate with an outdated log does not win (§5.4.1).
//! The script then continues, and the next receipt records the failure.

use std::time::Duration;

use evidence::history::trace::Role;
use evidence::history::{NodeId, Source};
use sandbox::net::{Endpoint, Link};

use super::{Injector, Nemesis, ScheduleAbort};
use crate::cluster::{Request, StepControl};
use crate::faults::Needs;
use crate::script::StepCommand;
use crate::target::TargetError;

/// An election timer fires within this number of election timeouts. hashicorp/raft checks its timer only
/// every one or two.
const TIMEOUTS_MAX: u64 = 4;
/// The number of campaigns in one `elect`. The first ones may only open a connection, or teach the candidate
/// a voter's higher term.
const CAMPAIGNS_MAX: usize = 5;
/// The limit on the round trips of one delivery, because nodes can answer each other endlessly.
const TRIPS_MAX: u64 = 200;

impl<I: Injector> Nemesis<'_, I> {
    /// Executes a command, and notes its result for the next receipt. A failure is recorded with the source
    /// `if_expired`.
    pub(super) fn run_step_command(
        &mut self,
        command: &StepCommand,
        if_expired: Source,
    ) -> Result<(), ScheduleAbort> {
        // A clock fault measures the node's clock for its receipt. Advancing that clock meanwhile would
        // falsify the measurement.
        while self.faults.is_in_progress(Needs::Clocks) {
            self.sleep(super::POLL_MS)?;
        }
        let source = if self.execute_step_command(command) == Ok(true) { Source::Until } else { if_expired };
        self.faults.records.waits.push(source.saw(format!("`{command}` succeeds")));
        // Let the tasks of other faults continue, and give successive commands different times in the
        // history.
        self.sleep(1)
    }

    /// Returns whether the command has succeeded. In a stepped run, only `elect` and `deliver … until commit`
    /// can return `false`.
    fn execute_step_command(&mut self, command: &StepCommand) -> Result<bool, TargetError> {
        let all = self.faults.injector.topology().members();
        let links = self.faults.links_of(command.targets()[0])?;
        // `nodes` has one list per target of the command. The first has the nodes that it acts on. For
        // `elect`, that is the candidate, and an optional second list has the voters.
        let mut nodes = Vec::new();
        for target in command.targets() {
            nodes.push(self.faults.nodes_of(target)?);
            self.faults.draws += 1;
        }
        let Some(steps) = self.faults.injector.steps() else { return Ok(false) };
        steps.label_next_step(command.to_string());
        let heartbeat_ms = self.execution.heartbeat_ms;
        let driver = StepDriver { steps, heartbeat_ms, election_ms: self.execution.election_ms };
        match *command {
            StepCommand::Elect { .. } => {
                let candidate = nodes[0][0];
                let mut voters = nodes.get(1).unwrap_or(&all).clone();
                voters.retain(|&voter| voter != candidate && all.contains(&voter));
                return Ok(driver.elect(candidate, &voters));
            }
            StepCommand::Deliver { trips, until_commit, .. } => {
                return Ok(driver.deliver(&nodes[0], &links, trips, until_commit));
            }
            StepCommand::Lose(_) => driver.lose(&links),
            StepCommand::Write(times, _) => {
                for &node in &nodes[0].repeat(times as usize) {
                    steps.request(node, Request::Write);
                }
            }
            StepCommand::Read(_) => nodes[0].iter().for_each(|&node| steps.request(node, Request::Read)),
            StepCommand::Advance(time_ms, _) => {
                for _ in 0..time_ms.div_ceil(heartbeat_ms) {
                    for &node in &nodes[0] {
                        // If all clocks have advanced, the other nodes must not advance again.
                        let has_advanced_all = driver.advance_heartbeat(node);
                        if has_advanced_all {
                            break;
                        }
                    }
                }
            }
        }
        Ok(true)
    }
}

/// The links between two groups of nodes. Each link from the first group is followed by its opposite
/// direction.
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

/// A node and a condition. The node receives its TCP segments one at a time, and delivery stops as soon as
/// the condition holds.
type StopCondition<'a> = (NodeId, &'a dyn Fn() -> bool);

/// Builds the commands from single steps: a delivery on one link, or an advance of one clock.
struct StepDriver<'a> {
    steps: &'a dyn StepControl,
    heartbeat_ms: u64,
    election_ms: u64,
}

impl StepDriver<'_> {
    /// Advances the clock of a node by one heartbeat interval. Returns whether that has also advanced the
    /// clocks of all other nodes.
    fn advance_heartbeat(&self, node: NodeId) -> bool {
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
        // Advance by half a timeout at once. What is left of that after the timer has fired is too short for
        // a second timeout.
        for _ in 0..2 * TIMEOUTS_MAX {
            self.steps.advance(node, Duration::from_millis(self.election_ms / 2));
            if (self.steps.timeouts(node), self.leads(node)) != before {
                return;
            }
        }
    }

    /// Drops the waiting segments by resetting their connections. A sender may then send further messages
    /// from its own queue, so this takes several rounds.
    fn lose(&self, links: &[Link]) {
        for &link in &links.repeat(4) {
            if self.steps.waiting(link) > 0 {
                self.steps.lose(link);
            }
        }
    }

    /// Delivers the waiting segments of each link, in order. Returns `None` as soon as the stop condition
    /// holds, and otherwise whether any segment was waiting.
    fn deliver_once(&self, links: &[Link], stop: Option<StopCondition<'_>>) -> Option<bool> {
        let mut has_delivered = false;
        for &link in links {
            let waiting = self.steps.waiting(link);
            has_delivered |= waiting > 0;
            match stop {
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
        Some(has_delivered)
    }

    /// Delivers until no segment waits or the stop condition holds. Returns whether it holds.
    fn deliver_until_quiet(&self, links: &[Link], stop: StopCondition<'_>) -> bool {
        // `Some(true)` is a pass that has delivered something, `Some(false)` one in which nothing waited, and
        // `None` the stop.
        (0..TRIPS_MAX)
            .map(|_| self.deliver_once(links, Some(stop)))
            .find(|delivered| *delivered != Some(true))
            == Some(None)
    }

    /// Tries to make `candidate` the leader of a new term. Stops at the delivery that wins the election, so
    /// no other node has heard from the new leader yet.
    fn elect(&self, candidate: NodeId, voters: &[NodeId]) -> bool {
        let links = links_between(&[candidate], voters);
        // A leader does not campaign. With `CheckQuorum`, it steps down after a timeout without responses
        // (thesis §6.2).
        if self.leads(candidate) {
            self.time_out(candidate);
        }
        // A voter that has recently heard from a leader may ignore vote requests (§6), so let it time out. It
        // then campaigns itself, and its requests must be lost.
        for &voter in voters {
            if !self.seeks_election(voter) {
                self.time_out(voter);
            }
        }
        self.lose(&links);
        let old = self.steps.state(candidate);
        for _ in 0..CAMPAIGNS_MAX {
            self.time_out(candidate);
            // Not every system logs that it is a candidate. Only if it does can we tell that it has become a
            // follower again.
            let has_sought = self.seeks_election(candidate);
            let has_won = || self.leads(candidate) && self.steps.state(candidate) != old;
            // Each status request to a node that does not answer takes a whole timeout, so that ends the
            // attempt.
            let is_silent = || self.steps.state(candidate).role.is_none();
            let is_decided = || has_won() || (has_sought && !self.seeks_election(candidate)) || is_silent();
            self.campaign(voters, &links, (candidate, &is_decided));
            if has_won() {
                return true;
            }
            // The candidate has become a follower, and may have voted for a rival. That vote must not arrive.
            if is_decided() {
                self.lose(&Vec::from_iter(voters.iter().map(|&voter| Link::new(candidate, voter))));
            }
        }
        false
    }

    /// Delivers until the candidate has won or has become a follower.
    fn campaign(&self, voters: &[NodeId], links: &[Link], stop: StopCondition<'_>) {
        if self.deliver_until_quiet(links, stop) {
            return;
        }
        // A voter may need time to reconnect, or may send its response only at its next tick.
        for &voter in &voters.repeat(2) {
            self.advance_heartbeat(voter);
            if self.deliver_until_quiet(links, stop) {
                return;
            }
        }
    }

    /// Makes `trips` round trips, or by default as many as the nodes need. With `until_commit`, stops at the
    /// next commit of the leader among `nodes`, and returns whether there was one.
    fn deliver(&self, nodes: &[NodeId], links: &[Link], trips: Option<u64>, until_commit: bool) -> bool {
        let leader = nodes
            .iter()
            .copied()
            .filter(|&node| self.leads(node))
            .max_by_key(|&node| self.steps.state(node).term);
        let mut links = links.to_vec();
        // With the leader's links first, one pass over the links is a round trip: its requests, and then the
        // responses.
        links.sort_by_key(|link| Some(link.from) != leader.map(Endpoint::from));
        let awaited_leader = if until_commit { leader } else { None };
        let committed = || self.steps.committed(awaited_leader?);
        let before = committed();
        if until_commit && before.is_none() {
            return false;
        }
        // `!=` also ends the command if the leader stops reporting its status, because each later query would
        // take a whole timeout.
        let has_committed = || committed() != before;
        let stop = awaited_leader.map(|leader| (leader, &has_committed as _));
        // When nothing waits, advance the leader's clock: it may retry a lagging follower only at its next
        // heartbeat.
        let mut heartbeats_left = if until_commit { self.election_ms / self.heartbeat_ms } else { 2 };
        for _ in 0..trips.unwrap_or(TRIPS_MAX) {
            match (self.deliver_once(&links, stop), leader) {
                (None, _) => return committed() > before,
                (Some(true), _) => {}
                (Some(false), Some(leader)) if heartbeats_left > 0 => {
                    heartbeats_left -= 1;
                    self.advance_heartbeat(leader);
                }
                (Some(false), _) => break,
            }
        }
        !until_commit
    }
}
