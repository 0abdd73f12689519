//! A simulated network that carries the frames of raft-kv's transport. The links apply the rules of the real
//! switch ([`sandbox::net::link`]) to frames instead of packets.
//!
//! By default, a link behaves like TCP: frames stay in order, a lost frame arrives later, and a cut link
//! holds its frames until the heal or until the sender gives up the connection. With
//! [`Environment::datagrams`], faults really lose, duplicate and reorder frames, which Raft must also
//! tolerate.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use evidence::history::{MILLISECOND, Time};
use harness::plan::{Plan, RandomStream};
use raft_kv::raft::rules::Rules;
use raft_kv::raft::{Envelope, Message};
use raft_kv::transport::frame::{Decoder, Encoder};
use raft_kv::transport::{backoff, unacknowledged_max};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use sandbox::net::link::{self, PacketAction, Transmission};
use sandbox::net::{Endpoint, Link, Rule};

use super::Environment;
use super::agenda::{Due, EventQueue, MICROSECOND, SECOND, nanos};
use super::world::index;

/// The id of every simulated cluster.
pub(super) const CLUSTER: u64 = 1;
/// The time after which TCP sends a lost segment again.
const RETRANSMISSION: Time = 200 * MILLISECOND;
/// The number of datagrams that a cut link delivers at its heal, however old they are.
const STRAGGLERS: usize = 3;
/// The number of messages on one link within a second at which the run ends. It is then incomplete, and never
/// valid.
const FLOOD_MESSAGES: u32 = 20_000;

pub(super) struct SimNetwork {
    nodes: usize,
    /// The links, by sender and then by receiver.
    links: Vec<SimLink>,
    /// Whether each node accepts connections.
    is_listening: Vec<bool>,
    /// The frames in transit, and the unused frames that `unused` lists.
    frames: Vec<Frame>,
    unused: Vec<u32>,
    environment: Environment,
    unacknowledged_max: Time,
    rules: &'static Rules,
    rng: Pcg64Mcg,
    /// The number of messages that the nodes have sent.
    pub(super) messages: u64,
    pub(super) is_flooded: bool,
}

struct SimLink {
    /// `None` while no fault affects the link.
    rule: Option<Rule>,
    switch: link::LinkRuleState,
    /// The sender's end, and whether it is connected.
    encoder: Option<Encoder>,
    is_connected: bool,
    /// The time of the sender's first connection attempt that has not succeeded yet.
    connects_at: Time,
    /// The receiver's end of the connection with the number `connection`.
    decoder: Option<Decoder>,
    connection: u32,
    /// The frames that wait for the end of a cut.
    held: Vec<u32>,
    held_since: Time,
    /// Whether step commands deliver the messages, and those that wait for such a command.
    is_scripted: bool,
    waiting: VecDeque<Envelope>,
    last_arrival: Time,
    /// A second of the run, and the number of messages in it.
    load: (u64, u32),
}

#[derive(Clone, Default)]
struct Frame {
    link: usize,
    connection: u32,
    bytes: Vec<u8>,
    may_duplicate: bool,
}

impl SimLink {
    fn is_down(&mut self, now: Time) -> bool {
        self.rule.as_ref().is_some_and(|rule| self.switch.is_down(rule, Duration::from_nanos(now)))
    }
}

impl SimNetwork {
    pub(super) fn new(plan: &Plan, environment: Environment, rules: &'static Rules) -> Self {
        let nodes = usize::from(plan.nodes);
        let mut rng = Pcg64Mcg::seed_from_u64(plan.seed_of(RandomStream::Packets));
        let link = |_| SimLink {
            rule: None,
            switch: link::LinkRuleState::new(Pcg64Mcg::new(rng.random())),
            encoder: None,
            is_connected: false,
            connects_at: 0,
            decoder: None,
            connection: 0,
            held: Vec::new(),
            held_since: 0,
            is_scripted: false,
            waiting: VecDeque::new(),
            last_arrival: 0,
            load: (0, 0),
        };
        Self {
            nodes,
            links: (0..nodes * nodes).map(link).collect(),
            is_listening: vec![false; nodes],
            frames: Vec::new(),
            unused: Vec::new(),
            environment,
            unacknowledged_max: nanos(unacknowledged_max(Duration::from_millis(plan.settings.election_ms))),
            rules,
            rng,
            messages: 0,
            is_flooded: false,
        }
    }

    /// Replaces the rules of all links. Each item contains the indexes of sender and receiver, and one of
    /// their rules.
    pub(super) fn set_rules(
        &mut self,
        rules: impl Iterator<Item = (usize, usize, Rule)>,
        agenda: &mut EventQueue,
    ) {
        self.links.iter_mut().for_each(|link| link.rule = None);
        for (from, to, rule) in rules {
            let link = &mut self.links[from * self.nodes + to];
            link.rule = Some(link.rule.map_or(rule, |other| other.and(rule)));
        }
        (0..self.links.len()).for_each(|link| self.release(link, agenda));
    }

    /// Resets the connections over these links. The frames in transit are lost.
    pub(super) fn reset(&mut self, links: &BTreeSet<Link>) {
        for &link in links {
            if let Some(number) = self.number(link) {
                self.disconnect(number);
                self.links[number].decoder = None;
                self.links[number].waiting.clear();
            }
        }
    }

    /// The position of a link in `links`; `None` for a link of the clients.
    fn number(&self, link: Link) -> Option<usize> {
        let (Endpoint::Node(from), Endpoint::Node(to)) = (link.from, link.to) else { return None };
        Some(index(from) * self.nodes + index(to))
    }

    /// Leaves the deliveries on these links to step commands. Returns the messages that have waited on
    /// others.
    pub(super) fn set_scripted(&mut self, links: &BTreeSet<Link>) -> Vec<Envelope> {
        let scripted: Vec<_> = links.iter().filter_map(|&link| self.number(link)).collect();
        let mut released = Vec::new();
        for (number, link) in self.links.iter_mut().enumerate() {
            link.is_scripted = scripted.contains(&number);
            if !link.is_scripted {
                released.extend(link.waiting.drain(..));
            }
        }
        released
    }

    /// The messages that a step command can deliver on a link; `None` while the link is cut.
    pub(super) fn waiting(&mut self, link: Link, now: Time) -> Option<&mut VecDeque<Envelope>> {
        let number = self.number(link)?;
        let link = &mut self.links[number];
        (!link.is_down(now)).then_some(&mut link.waiting)
    }

    /// Whether all peers of a node refuse its connections.
    pub(super) fn is_refused_by_all(&self, node: usize) -> bool {
        let rule = |peer: usize| self.links[node * self.nodes + peer].rule;
        (0..self.nodes)
            .all(|peer| peer == node || rule(peer).map_or(!self.is_listening[peer], |rule| rule.refuse))
    }

    /// Records that a node has started or ended. Frames that the node has already sent still arrive.
    pub(super) fn set_running(&mut self, node: usize, is_running: bool, now: Time) {
        self.is_listening[node] = is_running;
        for peer in 0..self.nodes {
            let to = node * self.nodes + peer;
            let from = peer * self.nodes + node;
            (self.links[to].encoder, self.links[from].decoder) = (None, None);
            self.disconnect(to);
            self.disconnect(from);
            self.links[from].waiting.clear();
            self.links[to].connects_at = now;
            // While the node was down, it has refused the attempts of its peer.
            let attempt = &mut self.links[from].connects_at;
            let mut refusals = 0;
            while is_running && *attempt < now {
                *attempt += nanos(backoff(refusals)).max(MILLISECOND);
                refusals += 1;
            }
            *attempt = now.max(*attempt);
        }
    }

    pub(super) fn send(&mut self, envelope: &Envelope, agenda: &mut EventQueue) {
        self.messages += 1;
        let to = (envelope.to as usize).wrapping_sub(1);
        if self.is_listening.get(to) != Some(&true) {
            return;
        }
        let index = (envelope.from as usize - 1) * self.nodes + to;
        self.release(index, agenda);
        let link = &mut self.links[index];
        let second = agenda.now / SECOND;
        link.load = (second, if link.load.0 == second { link.load.1 + 1 } else { 1 });
        self.is_flooded |= link.load.1 >= FLOOD_MESSAGES;
        if !link.is_connected && (agenda.now < link.connects_at || link.is_down(agenda.now)) {
            return;
        }
        let number = self.unused_frame();
        let link = &mut self.links[index];
        let frame = &mut self.frames[number as usize];
        let encoder =
            link.encoder.get_or_insert_with(|| Encoder::new(CLUSTER, envelope.from, envelope.to, self.rules));
        if !link.is_connected {
            let mut hello = Vec::new();
            encoder.hello(&mut hello);
            link.decoder.insert(Decoder::new(CLUSTER, envelope.to, self.rules)).push(&hello);
            link.is_connected = true;
            link.connection += 1;
        }
        frame.bytes.clear();
        encoder.message(envelope, &mut frame.bytes);
        frame.link = index;
        frame.connection = link.connection;
        // The protocol requires that a forwarded request arrives at most once.
        frame.may_duplicate = !matches!(envelope.message, Message::Propose { .. } | Message::Change { .. });
        self.transmit(number, agenda);
    }

    /// Passes the messages in a frame that has arrived to `receive`, unless they must wait for a step
    /// command.
    pub(super) fn deliver(&mut self, number: u32, now: Time, mut receive: impl FnMut(Envelope)) {
        let frame = &self.frames[number as usize];
        let link = &mut self.links[frame.link];
        if link.is_down(now) {
            return self.hold(number, now);
        }
        self.unused.push(number);
        if link.connection != frame.connection {
            return;
        }
        let Some(decoder) = &mut link.decoder else { return };
        // Now and then, a frame arrives in two parts.
        let part_bytes = if now.is_multiple_of(16) { self.rng.random_range(1..frame.bytes.len()) } else { 0 };
        let (start, rest) = frame.bytes.split_at(part_bytes);
        for part in [start, rest].into_iter().filter(|part| !part.is_empty()) {
            decoder.push(part);
            while let Some(decoded) = decoder.message().transpose() {
                let Ok(envelope) = decoded else {
                    link.decoder = None;
                    link.is_connected = false;
                    return;
                };
                if link.is_scripted { link.waiting.push_back(envelope) } else { receive(envelope) }
            }
        }
    }

    fn transmit(&mut self, number: u32, agenda: &mut EventQueue) {
        let frame = &self.frames[number as usize];
        let now = agenda.now;
        let link = &mut self.links[frame.link];
        let Some(rule) = &link.rule else { return self.schedule(number, now, agenda) };
        match link.switch.decide(rule, Duration::from_nanos(now), frame.bytes.len()) {
            PacketAction::Blocked => self.hold(number, now),
            PacketAction::Lost => self.pass(number, Transmission::Overflowed, agenda),
            PacketAction::Sent(first, second) => {
                if let Some(second) = second
                    && self.environment.datagrams
                    && frame.may_duplicate
                {
                    let copy = self.unused_frame();
                    self.frames[copy as usize] = self.frames[number as usize].clone();
                    self.pass(copy, second, agenda);
                }
                self.pass(number, first, agenda);
            }
        }
    }

    fn pass(&mut self, number: u32, passage: Transmission, agenda: &mut EventQueue) {
        if let Transmission::Due { at, corrupt: None, alter, .. } = passage {
            let bytes = &mut self.frames[number as usize].bytes;
            if let Some(bit) = alter.map(|random| random as usize % (8 * bytes.len())) {
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
            self.schedule(number, nanos(at), agenda);
        } else if self.environment.datagrams {
            self.unused.push(number);
        } else {
            self.schedule(number, agenda.now + RETRANSMISSION, agenda);
        }
    }

    fn schedule(&mut self, number: u32, leaves: Time, agenda: &mut EventQueue) {
        let link = &mut self.links[self.frames[number as usize].link];
        let latency =
            if link.is_scripted { 0 } else { Time::from(self.environment.latency_us) * MICROSECOND };
        let mut arrival = leaves + self.rng.random_range(latency / 4..=latency);
        if !self.environment.datagrams || link.rule.is_none() {
            arrival = arrival.max(link.last_arrival + 1);
            link.last_arrival = arrival;
        }
        agenda.add(arrival, Due::Frame(number));
    }

    fn hold(&mut self, number: u32, now: Time) {
        let link = &mut self.links[self.frames[number as usize].link];
        if link.held.is_empty() {
            link.held_since = now;
        }
        let is_kept = link.is_connected
            && (!self.environment.datagrams || link.held.len() < STRAGGLERS && self.rng.random());
        if is_kept { &mut link.held } else { &mut self.unused }.push(number);
    }

    /// Sends the held frames if the link works again, or closes the connection if they have waited for too
    /// long.
    fn release(&mut self, index: usize, agenda: &mut EventQueue) {
        let link = &mut self.links[index];
        if link.held.is_empty() {
            return;
        }
        let is_refused = link.rule.is_some_and(|rule| rule.refuse);
        if is_refused || agenda.now > link.held_since + self.unacknowledged_max && !self.environment.datagrams
        {
            self.disconnect(index);
        } else if !link.is_down(agenda.now) {
            std::mem::take(&mut link.held).into_iter().for_each(|frame| self.transmit(frame, agenda));
        }
    }

    fn disconnect(&mut self, index: usize) {
        self.links[index].is_connected = false;
        self.unused.append(&mut self.links[index].held);
    }

    fn unused_frame(&mut self) -> u32 {
        self.unused.pop().unwrap_or_else(|| {
            self.frames.push(Frame::default());
            self.frames.len() as u32 - 1
        })
    }
}
