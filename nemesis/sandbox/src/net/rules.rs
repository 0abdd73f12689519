//! The rules and the counters of all directed links.
//!
//! All threads share one table of rules and counters. Any thread can change the rules, and the switch reads
//! the rules for each packet. The switch holds a lock on the rules while it handles a packet. So a new rule
//! is in force when [`Table::set`] returns, and the counters include every packet that has arrived.
//!
//! For each TCP or UDP port that a fault of the run names, a link has another *lane*, which carries the
//! packets from and to that port. A lane has its own number, so the switch and the relay treat it as another
//! link. Its packets are subject to its own rule and to that of the whole link. The lanes exist from the
//! start, so a connection never changes its lane.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::AtomicBool;

use evidence::history::NodeId;
use nix::sys::eventfd::{EfdFlags, EventFd};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

use super::rule::Rule;

/// The source or destination of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Endpoint {
    /// A node.
    Node(NodeId),
    /// The harness and its clients.
    Harness,
}

impl From<NodeId> for Endpoint {
    fn from(node: NodeId) -> Self {
        Self::Node(node)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Harness => f.pad("harness"),
            Self::Node(node) => node.fmt(f),
        }
    }
}

/// A directed link between two endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Link {
    /// The source of the packets.
    pub from: Endpoint,
    /// The destination of the packets.
    pub to: Endpoint,
    /// If set, only the packets that have this TCP or UDP port at either end.
    pub port: Option<u16>,
}

impl Link {
    /// The link from `from` to `to`.
    pub fn new(from: impl Into<Endpoint>, to: impl Into<Endpoint>) -> Self {
        Self { from: from.into(), to: to.into(), port: None }
    }

    /// The link in the opposite direction.
    #[must_use]
    pub fn reversed(self) -> Self {
        Self { from: self.to, to: self.from, ..self }
    }

    /// The same link on one port, or with `None`, on all.
    #[must_use]
    pub fn on(self, port: Option<u16>) -> Self {
        Self { port, ..self }
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}→{}", self.from, self.to)?;
        self.port.map_or(Ok(()), |port| write!(f, " on port {port}"))
    }
}

/// The counters of one directed link since the network was created, in packets.
///
/// `seen + duplicated + redelivered` is the sum of `delivered`, `blocked`, `lost`, `overflowed`,
/// `write_errors` and the number of packets that are currently delayed. Of the packets on a port that has its
/// own counters, a whole link counts only those that it has `seen` and `delivered`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounters {
    /// Packets that the switch received from the source.
    pub seen: u64,
    /// Those of them that had data of a node or a client, unlike probes and handshakes.
    pub with_data: u64,
    /// The UDP datagrams among those with data. A stepped run does not hold them.
    pub datagrams: u64,
    /// Packets that the switch wrote to the network device of the receiver.
    pub delivered: u64,
    /// Packets that were dropped because of `block`, or because `flap` had taken the link down.
    pub blocked: u64,
    /// The part of `blocked` that the switch received while `flap` had taken the link down.
    pub flapped: u64,
    /// Packets that were dropped because of `loss`.
    pub lost: u64,
    /// Copies that were created because of `duplicate`.
    pub duplicated: u64,
    /// Packets that were held back because of `reorder`.
    pub reordered: u64,
    /// Packets in which a bit was flipped without correcting the checksum.
    pub corrupted: u64,
    /// Packets in which a bit was flipped and the checksum was corrected.
    pub altered: u64,
    /// Packets that were delayed for any reason.
    pub delayed: u64,
    /// Packets that were dropped because the queue for `bandwidth` or the memory for delayed packets was
    /// full.
    pub overflowed: u64,
    /// Packets that the network device of the receiver did not accept.
    pub write_errors: u64,
    /// TCP segments that were dropped, and sent again by the switch when the link was healed.
    pub redelivered: u64,
    /// The resets that the switch has returned to the source. Their causes count as `blocked`.
    pub refused: u64,
    /// How often the source has addressed the destination in a way that does not pass the relay, such as UDP.
    pub bypassed: u64,
}

/// The numbers of packets that belong to no link, since the network was created. The switch drops all of
/// these packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnroutedPackets {
    /// Packets whose destination address belongs to no endpoint.
    pub unknown: u64,
    /// Packets whose source address is not the address of the endpoint that sent them.
    pub spoofed: u64,
    /// Packets that are not valid IPv4.
    pub malformed: u64,
}

/// The rules and counters of all directed links between the ports of the switch.
pub(super) struct Table {
    ports: usize,
    /// The TCP or UDP port of each lane. The first lane has `None`, and carries all other packets.
    pub(super) lanes: Vec<Option<u16>>,
    /// The rules as they were set. This lock is taken before that of `rules`.
    own: Mutex<Vec<Rule>>,
    /// The rules in force, which for a port include that of its whole link.
    rules: RwLock<Vec<Rule>>,
    /// The numbers of the links whose new rule drops fewer packets. The switch must deliver the TCP segments
    /// that it has kept for these links.
    eased: Mutex<Vec<usize>>,
    /// Wakes the switch when links are added to `eased`.
    pub(super) wake: EventFd,
    counted: Vec<Mutex<LinkCounters>>,
    unrouted: Mutex<UnroutedPackets>,
    /// Whether the node at each port has lost its power.
    pub(super) is_off: Vec<AtomicBool>,
    /// The segments that wait in a stepped run.
    pub(super) held: super::held::HeldSegments,
}

impl Table {
    pub(super) fn new(ports: usize, lanes: &BTreeSet<u16>) -> nix::Result<Self> {
        let lanes: Vec<_> = [None].into_iter().chain(lanes.iter().copied().map(Some)).collect();
        let links = lanes.len() * ports * ports;
        Ok(Self {
            ports,
            lanes,
            own: Mutex::new(vec![Rule::OPEN; links]),
            rules: RwLock::new(vec![Rule::OPEN; links]),
            eased: Mutex::default(),
            wake: EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?,
            counted: (0..links).map(|_| Mutex::default()).collect(),
            unrouted: Mutex::default(),
            is_off: (0..ports).map(|_| AtomicBool::default()).collect(),
            held: super::held::HeldSegments::new(links),
        })
    }

    /// The number that identifies the link from the port `from` to the port `to`.
    pub(super) fn link(&self, from: usize, to: usize) -> usize {
        from * self.ports + to
    }

    /// The number of links, including their lanes.
    pub(super) fn links(&self) -> usize {
        self.counted.len()
    }

    /// The lane of a link for packets that have these TCP or UDP ports.
    pub(super) fn lane(&self, link: usize, ports: &[u16]) -> usize {
        let lane = self.lanes.iter().position(|port| port.is_some_and(|port| ports.contains(&port)));
        link + lane.unwrap_or(0) * self.ports * self.ports
    }

    /// All lanes of a link, beginning with the link itself.
    pub(super) fn lanes_of(&self, link: usize) -> impl Iterator<Item = usize> + use<> {
        (link..self.links()).step_by(self.ports * self.ports)
    }

    /// The number of the port to which a link leads.
    pub(super) fn end(&self, link: usize) -> usize {
        link % self.ports
    }

    pub(super) fn set(&self, link: usize, rule: Rule) {
        let mut own = self.own.lock();
        own[link] = rule;
        let whole = link % (self.ports * self.ports);
        for lane in self.lanes_of(whole) {
            let rule = if lane == whole { own[whole] } else { own[whole].and(own[lane]) };
            let before = std::mem::replace(&mut self.rules.write()[lane], rule);
            if rule.drops_less_than(&before) {
                self.ease([lane]);
            }
        }
    }

    /// The rule that was last set for a link or a lane.
    pub(super) fn own_rule(&self, link: usize) -> Rule {
        self.own.lock()[link]
    }

    /// The rule in force.
    pub(super) fn rule(&self, link: usize) -> Rule {
        self.rules()[link]
    }

    pub(super) fn clear(&self) {
        self.own.lock().fill(Rule::OPEN);
        let mut rules = self.rules.write();
        let eased =
            (0..rules.len()).filter(|&link| Rule::OPEN.drops_less_than(&rules[link])).collect::<Vec<_>>();
        rules.fill(Rule::OPEN);
        drop(rules);
        self.ease(eased);
    }

    pub(super) fn take_eased(&self) -> Vec<usize> {
        std::mem::take(&mut *self.eased.lock())
    }

    /// Makes the switch redeliver the segments that it has dropped on these links.
    pub(super) fn ease(&self, links: impl IntoIterator<Item = usize>) {
        self.eased.lock().extend(links);
        self.held.notify();
        if let Err(errno) = self.wake.write(1) {
            tracing::warn!(%errno, "failed to wake the switch; connections recover only with the next TCP retransmission");
        }
    }

    /// Locks the rules for reading. The switch holds this lock while it handles a packet.
    pub(super) fn rules(&self) -> RwLockReadGuard<'_, Vec<Rule>> {
        self.rules.read()
    }

    /// Locks the counters of a link. The switch holds this lock while it handles a packet of the link.
    pub(super) fn counted(&self, link: usize) -> MutexGuard<'_, LinkCounters> {
        self.counted[link].lock()
    }

    pub(super) fn unrouted(&self) -> MutexGuard<'_, UnroutedPackets> {
        self.unrouted.lock()
    }
}
