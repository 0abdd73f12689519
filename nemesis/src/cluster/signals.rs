//! The observed state of a cluster during a run: the leader, and the log position and answered operations of each node.
//!
//! The observed state is some milliseconds old, and incomplete for systems without a trace. So this state is used only
//! to evaluate the conditions of steps. Some values are counters: the difference between two snapshots shows what
//! happened between them.

use std::collections::{BTreeMap, BTreeSet};

use evidence::history::{NodeId, Op};

/// The observed state of the cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Signals {
    /// The leader of the highest known term; `None` if this leader is down or not known.
    pub leader: Option<NodeId>,
    /// The number of leaders that were elected since the start of the run. A node that is elected again in a later term
    /// is counted again.
    pub elections: u64,
    /// The highest term in which a client has received the acknowledgement of a write.
    pub written_term: u64,
    /// The observed state of each node.
    pub nodes: BTreeMap<NodeId, NodeSignals>,
    /// How far the newest leader has replaced the previous one.
    pub succession: Succession,
    /// Whether the nemesis waits for an injection.
    pub is_injecting: bool,
}

/// Follows whether clients ask the previous leader for what the newest one has written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Succession {
    /// The previous leader and the newest one.
    nodes: [Option<NodeId>; 2],
    /// Some of the keys that were written through other nodes than the previous leader, since the last election.
    written: BTreeSet<String>,
    /// The number of leaders so far, and this number at the last request of that kind.
    pub(crate) leaders: u64,
    pub(crate) asked: u64,
    /// The number of requests so far, and the highest number of a request that has written.
    pub(crate) requests: u64,
    pub(crate) last_write: u64,
}

impl Succession {
    /// Notes the leader of a new term.
    pub fn elected(&mut self, node: NodeId) {
        (self.nodes, self.leaders) = ([self.nodes[1], Some(node)], self.leaders + 1);
        self.written.clear();
    }

    /// Notes an acknowledged write, with the number of its request.
    pub fn wrote(&mut self, node: NodeId, op: &Op, request: u64) {
        self.last_write = self.last_write.max(request);
        if self.nodes[0].is_some_and(|old| old != node) && self.asked < self.leaders {
            self.written.insert(op.key().unwrap_or_default().to_owned());
        }
    }

    /// Notes a request, and returns its number.
    pub fn invoked(&mut self, node: NodeId, op: &Op) -> u64 {
        if self.nodes[0] == Some(node) && self.written.contains(op.key().unwrap_or_default()) {
            self.asked = self.leaders;
        }
        self.requests += 1;
        self.requests
    }
}

/// The observed state of a node at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSignals {
    /// The number of operations that this node has acknowledged to clients.
    pub acknowledged: u64,
    /// The index of the last entry in the log of the node.
    pub last_index: u64,
    /// The commit index of the node.
    pub commit_index: u64,
    /// How often each event occurs in the trace of the node. Role changes are also counted separately for each new
    /// role, as `role leader`, `role candidate`, ….
    pub events: BTreeMap<String, u64>,
}

impl Signals {
    /// The observed state of a node; all zero if nothing has been observed yet.
    pub(crate) fn of(&self, node: NodeId) -> NodeSignals {
        self.nodes.get(&node).cloned().unwrap_or_default()
    }

    /// The number of operations that the nodes have acknowledged to clients, summed over all nodes.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.nodes.values().map(|node| node.acknowledged).sum()
    }

    /// The difference between the highest and the lowest commit index of the nodes.
    pub(crate) fn commit_spread(&self) -> u64 {
        let commits = || self.nodes.values().map(|node| node.commit_index);
        commits().max().unwrap_or(0) - commits().min().unwrap_or(0)
    }
}

impl NodeSignals {
    /// The number of log entries after the commit index.
    pub(crate) fn uncommitted(&self) -> u64 {
        self.last_index.saturating_sub(self.commit_index)
    }

    /// How often this event occurs in the trace of the node. The event `role leader` means that the node became the
    /// leader.
    pub(crate) fn seen(&self, event: &str) -> u64 {
        self.events.get(event).copied().unwrap_or(0)
    }
}
