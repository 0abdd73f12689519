//! A cluster of Raft cores without sockets, files or clocks, in which the caller decides what happens next.
//!
//! A node consists of a core, a disk and a state machine that stores the list of the applied commands.
//! Messages wait in one queue until they are delivered, lost or duplicated. Writes are durable at once,
//! unless the node has a slow disk. Writes to a slow disk wait until the caller makes them durable. A crash
//! removes the core and the waiting writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raft_kv::raft::rules::Rules;
use raft_kv::raft::{
    Config, Envelope, Input, MemberChange, NodeId, Output, Payload, Raft, Recovered, RequestId, Term, Write,
};

use super::monitor::SafetyMonitor;

/// The duration of a tick on a node's clock, in ms.
pub(crate) const TICK_MS: u64 = 10;

/// An event that can appear in a story.
#[derive(Debug)]
pub(crate) enum Event {
    /// An output of a core.
    Output { node: NodeId, term: Term, output: Output },
    /// A client has received the reply to its request.
    Answer { node: NodeId, term: Term, command: String },
    /// A message was lost.
    Lost(Envelope),
    /// A violation of Raft's guarantees.
    Violation(String),
}

/// One node.
pub(crate) struct Node {
    id: NodeId,
    /// `None` while the node is down.
    pub(crate) raft: Option<Raft>,
    disk: Recovered,
    /// Whether writes wait for [`Network::persist`].
    pub(crate) slow_disk: bool,
    waiting: VecDeque<Write>,
    /// The state machine.
    pub(crate) state: Vec<String>,
    incarnation: u64,
    requests: u64,
    /// The ticks since the first start of the node, from which the time of the node's clock is calculated.
    ticks: u64,
}

/// The cluster, including all messages in flight.
pub(crate) struct Network {
    config: Config,
    rules: &'static Rules,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) in_flight: Vec<Envelope>,
    /// Copies of delivered messages that will be delivered again.
    pub(crate) late: Vec<Envelope>,
    /// The cut links, as (from, to). Cut links lose all messages.
    pub(crate) cuts: BTreeSet<(NodeId, NodeId)>,
    pub(crate) monitor: SafetyMonitor,
    /// The events since the last command.
    pub(crate) events: Vec<Event>,
    /// The requests that wait for a reply, and their names in the story. The name of a proposal is its
    /// command.
    pub(crate) requests: BTreeMap<RequestId, String>,
}

impl Network {
    /// Starts nodes with empty disks: the voters and `spares` extra nodes, which can be added later.
    /// `config.id` is ignored.
    pub(crate) fn new(config: Config, spares: u64, rules: &'static Rules) -> Self {
        let mut network = Self {
            nodes: BTreeMap::new(),
            in_flight: Vec::new(),
            late: Vec::new(),
            cuts: BTreeSet::new(),
            monitor: SafetyMonitor::default(),
            events: Vec::new(),
            requests: BTreeMap::new(),
            config,
            rules,
        };
        for id in 1..=network.config.voters.len() as NodeId + spares {
            let node = Node {
                id,
                raft: None,
                disk: Recovered::default(),
                slow_disk: false,
                waiting: VecDeque::new(),
                state: Vec::new(),
                incarnation: 0,
                requests: 0,
                ticks: 0,
            };
            network.nodes.insert(id, node);
            network.restart(id);
        }
        network
    }

    pub(crate) fn raft(&self, id: NodeId) -> Option<&Raft> {
        self.nodes[&id].raft.as_ref()
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("the node is a member")
    }

    /// Crashes a node. The node loses everything that is not durable.
    pub(crate) fn crash(&mut self, id: NodeId) {
        let node = self.node(id);
        node.raft = None;
        node.waiting.clear();
        node.state.clear();
    }

    /// Restarts a crashed node from its disk.
    pub(crate) fn restart(&mut self, id: NodeId) {
        let rules = self.rules;
        let mut config = Config { id, ..self.config.clone() };
        let node = self.node(id);
        assert!(node.raft.is_none(), "only a node that is down can start");
        node.incarnation += 1;
        config.seed = config.seed.wrapping_mul(31).wrapping_add(node.incarnation);
        let (raft, outputs) = Raft::new(config, rules, node.disk.clone());
        node.raft = Some(raft);
        self.monitor.restarted(id);
        self.carry_out(id, outputs);
    }

    /// Sets whether the disk of node `id` is slow, so that its writes wait. When the disk is no longer slow,
    /// all waiting writes become durable.
    pub(crate) fn set_slow_disk(&mut self, id: NodeId, slow: bool) {
        self.node(id).slow_disk = slow;
        if !slow {
            self.persist(id, usize::MAX);
        }
    }

    /// Cuts all links of a node in both directions.
    pub(crate) fn isolate(&mut self, id: NodeId) {
        let others = self.nodes.keys().copied().filter(|&other| other != id);
        self.cuts.extend(others.flat_map(|other| [(id, other), (other, id)]).collect::<Vec<_>>());
    }

    /// Handles one input at a node, and makes its writes durable unless its disk is slow.
    pub(crate) fn step(&mut self, id: NodeId, input: Input) {
        self.step_all(id, vec![input]);
    }

    /// Handles several inputs at a node in one step, otherwise like [`Network::step`].
    pub(crate) fn step_all(&mut self, id: NodeId, inputs: Vec<Input>) {
        let node = self.node(id);
        let Some(raft) = &mut node.raft else { return };
        node.ticks += inputs.iter().filter(|input| matches!(input, Input::Tick)).count() as u64;
        raft.observe_clock(TICK_MS * node.ticks + 1);
        let outputs = raft.step(inputs);
        self.carry_out(id, outputs);
        if !self.nodes[&id].slow_disk {
            self.persist(id, usize::MAX);
        }
    }

    /// Makes up to `count` waiting writes of a node durable.
    pub(crate) fn persist(&mut self, id: NodeId, count: usize) {
        let node = self.node(id);
        let mut last = None;
        for _ in 0..count {
            let Some(write) = node.waiting.pop_front() else { break };
            last = Some(write.seq);
            store(&mut node.disk, write);
        }
        if let Some(seq) = last {
            self.step(id, Input::Persisted { seq });
        }
    }

    /// Proposes a command as a client of node `id`.
    pub(crate) fn propose(&mut self, id: NodeId, command: &str) {
        let request = self.request(id, command);
        self.step(id, Input::Propose { request, command: command.as_bytes().to_vec() });
    }

    /// Reads the state as a client of node `id`. `name` identifies the read.
    pub(crate) fn read(&mut self, id: NodeId, name: &str) {
        let request = self.request(id, name);
        self.monitor.read_begins(request);
        self.step(id, Input::Read { request });
    }

    /// Requests a membership change as a client of node `id`.
    pub(crate) fn change(&mut self, id: NodeId, name: &str, change: MemberChange) {
        let request = self.request(id, name);
        self.step(id, Input::Change { request, change });
    }

    /// Requests as a client that node `id` transfers its leadership to node `to`.
    pub(crate) fn transfer(&mut self, id: NodeId, to: NodeId) {
        let request = self.request(id, &format!("the transfer to n{to}"));
        self.step(id, Input::Transfer { request, to });
    }

    fn request(&mut self, id: NodeId, name: &str) -> RequestId {
        let node = self.node(id);
        node.requests += 1;
        let request = RequestId { node: id, incarnation: node.incarnation, sequence: node.requests };
        self.requests.insert(request, name.to_owned());
        request
    }

    /// Takes a snapshot of the state machine of `id`.
    pub(crate) fn take_snapshot(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let Some(raft) = &node.raft else { return };
        let index = raft.applied_index();
        let data = node.state.join(" ").into_bytes().into();
        self.step(id, Input::SnapshotTaken { index, data });
    }

    /// Delivers a message, unless the link is cut or the receiver is down.
    pub(crate) fn deliver(&mut self, envelope: Envelope) {
        let link = (envelope.from, envelope.to);
        if self.cuts.contains(&link) || self.nodes[&envelope.to].raft.is_none() {
            self.events.push(Event::Lost(envelope));
        } else {
            self.step(envelope.to, Input::Message(envelope));
        }
    }

    fn carry_out(&mut self, id: NodeId, outputs: Vec<Output>) {
        for output in outputs {
            let node = self.nodes.get_mut(&id).expect("the node is a member");
            let term = node.raft.as_ref().expect("only a node that is up puts anything out").term();
            let mut answers = Vec::new();
            let mut settled = Vec::new();
            match &output {
                Output::Send(envelope) => self.in_flight.push(envelope.clone()),
                Output::Write(write) => node.waiting.push_back(write.clone()),
                Output::Apply(entries) => {
                    for entry in entries {
                        if let Payload::Members { request, .. } = &entry.payload
                            && (request.node, request.incarnation) == (id, node.incarnation)
                        {
                            settled.push(*request);
                        }
                        let Payload::Command { request, command } = &entry.payload else { continue };
                        let command = String::from_utf8(command.clone()).expect("commands are words");
                        node.state.push(command.clone());
                        if (request.node, request.incarnation) == (id, node.incarnation) {
                            answers.push((*request, command));
                        }
                    }
                }
                Output::Restore(snapshot) => {
                    let text = String::from_utf8(snapshot.data.to_vec()).expect("commands are words");
                    node.state = text.split_whitespace().map(str::to_owned).collect();
                }
                Output::AckEarly { request } => answers.push((*request, self.requests[request].clone())),
                Output::Transferred { request } => settled.push(*request),
                Output::ReadReady { .. }
                | Output::Rejected { .. }
                | Output::Members(_)
                | Output::Log(_)
                | Output::Trace(_) => {}
            }
            self.monitor.output(id, node, &output);
            self.events.push(Event::Output { node: id, term, output });
            for request in settled {
                if let Some(command) = self.requests.remove(&request) {
                    self.events.push(Event::Answer { node: id, term, command });
                }
            }
            for (request, command) in answers {
                if self.requests.remove(&request).is_some() {
                    self.monitor.answered(&command);
                    self.events.push(Event::Answer { node: id, term, command });
                }
            }
            self.events.extend(self.monitor.take_violations().into_iter().map(Event::Violation));
        }
    }
}

impl Node {
    pub(crate) fn id(&self) -> NodeId {
        self.id
    }
}

/// Applies a write to a disk, in the order that [`Write`] specifies.
fn store(disk: &mut Recovered, write: Write) {
    if let Some(snapshot) = write.snapshot {
        if write.reset_log {
            disk.entries.clear();
        } else {
            disk.entries.retain(|entry| entry.index > snapshot.index);
        }
        disk.snapshot = Some(snapshot);
    }
    if let Some(from) = write.truncate_from {
        disk.entries.retain(|entry| entry.index < from);
    }
    // Skip entries that the snapshot includes. The node may have written such entries while it took the
    // snapshot.
    let included = disk.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
    disk.entries.extend(write.entries.into_iter().filter(|entry| entry.index > included));
    if let Some(hard_state) = write.hard_state {
        disk.hard_state = hard_state;
    }
}
