//! Builds the [step commands](super::step_commands) from single steps: a delivery on one link, a loss, or an
//! advance of one clock.
//!
//! The driver observes roles, terms, commits, and whether data waits on a link. It never looks into a message
//! or counts messages, so it needs no knowledge of a protocol. Four habits of real stores shape it:
//!
//! - A remote call has a deadline. So the clock of a candidate advances in small steps, and its messages are
//!   delivered after each.
//! - A lasting connection begins with a handshake. So deliveries continue until nothing waits.
//! - A node dials again only after a back-off. So an election takes several attempts, in which time passes.
//! - A node waits for all its peers, or passes a request on to the leader that it knew before. So a command
//!   that is stuck [loses](StepDriver::unblock) messages to other nodes, which ends those calls.

mod deliveries;
mod elections;
mod miss;
mod writes;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::script::{LinkBytes, StepEffect};
use sandbox::net::{Endpoint, Link};

use crate::Timers;
use crate::cluster::{Arrival, Request, StepControl};
pub(super) use miss::Miss;
use miss::States;

/// The heartbeat intervals that pass in a delivery without a goal.
const SETTLING_HEARTBEATS: u64 = 2;
/// How often a delivery or a write is tried. A node may have to find out twice that a peer is not the leader.
const TRIES: usize = 4;

pub(super) struct StepDriver<'a> {
    pub(super) steps: &'a dyn StepControl,
    heartbeat_ms: u64,
    timers: Timers,
    /// The links from the nodes of this command to other nodes, unless a later command delivers their
    /// messages.
    spare_links: Vec<Link>,
    pub(super) ledger: RefCell<Ledger>,
}

/// What a command has done so far.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) effect: StepEffect,
    /// The spare links on which the command has dropped messages.
    pub(super) unblocked: BTreeSet<Link>,
    /// The links to whose data the receiver has reacted.
    heard: BTreeSet<Link>,
}

impl<'a> StepDriver<'a> {
    pub(super) fn new(
        steps: &'a dyn StepControl,
        timers: Timers,
        heartbeat_ms: u64,
        spare_links: Vec<Link>,
    ) -> Self {
        Self { steps, heartbeat_ms, timers, spare_links, ledger: RefCell::default() }
    }

    /// Delivers one segment of a link, or `all`. Returns whether the receiver has reacted.
    fn deliver_segments(&self, link: Link, all: bool) -> bool {
        let Arrival { bytes, has_reacted } = self.steps.deliver(link, all);
        let ledger = &mut *self.ledger.borrow_mut();
        count(link, bytes, &mut ledger.effect.delivered);
        if has_reacted && bytes > 0 {
            ledger.heard.insert(link);
        }
        has_reacted
    }

    /// Lets a client send a request. Returns `false` if the node has refused it at once.
    fn request(&self, node: NodeId, request: Request) -> bool {
        let is_taken = self.steps.request(node, request);
        self.ledger.borrow_mut().effect.written.extend(self.steps.requested_write());
        is_taken
    }

    /// Whether one of these nodes has won an election since it had this state.
    fn has_winner(&self, States(before): &States) -> bool {
        before.iter().any(|&(node, old)| {
            let now = self.steps.state(node);
            now.leads() && now != old
        })
    }

    fn leads(&self, node: NodeId) -> bool {
        self.steps.state(node).leads()
    }

    fn states(&self, nodes: &[NodeId]) -> States {
        States(nodes.iter().map(|&node| (node, self.steps.state(node))).collect())
    }

    pub(super) fn leader_among(&self, nodes: &[NodeId]) -> Option<NodeId> {
        let leaders = nodes.iter().copied().filter(|&node| self.leads(node));
        leaders.max_by_key(|&node| self.steps.state(node).term)
    }

    /// Advances the clocks of these nodes by exactly this time, at most one heartbeat interval at once.
    pub(super) fn advance(&self, nodes: &[NodeId], time_ms: u64) {
        let mut left_ms = time_ms;
        while left_ms > 0 {
            let step_ms = left_ms.min(self.heartbeat_ms);
            left_ms -= step_ms;
            for &node in nodes {
                let has_advanced_all = self.steps.advance(node, Duration::from_millis(step_ms));
                if has_advanced_all {
                    break;
                }
            }
        }
    }

    /// Drops the waiting segments by resetting their connections. A sender may then send further messages
    /// from its own queue, so this takes several rounds.
    pub(super) fn lose(&self, links: &[Link]) {
        for &link in &links.repeat(4) {
            if self.steps.waiting(link) > 0 {
                self.lose_once(link);
            }
        }
    }

    /// Like [`lose`](Self::lose), but also drops the data that a cut link would deliver after its heal. Other
    /// commands leave that alone, because some scripts cut a link to delay a message.
    pub(super) fn lose_all(&self, links: &[Link]) {
        self.lose(links);
        for &link in &links.repeat(4) {
            if self.steps.has_blocked_data(link) {
                self.lose_once(link);
            }
        }
    }

    fn lose_once(&self, link: Link) {
        let bytes = self.steps.lose(link);
        count(link, bytes, &mut self.ledger.borrow_mut().effect.lost);
    }

    /// Loses the messages that wait on the spare links, and returns whether there were any. A call that has
    /// kept its node waiting then fails, as if the peer had crashed.
    fn unblock(&self) -> bool {
        let mut links = self.spare_links.clone();
        links.retain(|&link| self.steps.waiting(link) > 0);
        self.lose(&links);
        self.ledger.borrow_mut().unblocked.extend(&links);
        !links.is_empty()
    }
}

fn count(link: Link, bytes: usize, sums: &mut Vec<LinkBytes>) {
    if let (Endpoint::Node(from), Endpoint::Node(to)) = (link.from, link.to) {
        LinkBytes(from, to, bytes).add_to(sums);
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
