//! Which kinds of nodes a cluster has.
//!
//! In a plain Raft cluster, every node can lead, votes, and serves clients. Deployments split these jobs
//! among *groups* of nodes:
//!
//! | cluster | members | voters | servers |
//! |---|---|---|---|
//! | Raft nodes behind gateways | Raft nodes | Raft nodes | gateways |
//! | two Raft nodes and a witness | all | all | the two |
//! | PostgreSQL with its lock in etcd | PostgreSQL | etcd | PostgreSQL |
//!
//! The *members* are the nodes that can become leader and that replicate its log. Majorities are counted
//! among the *voters*, and clients talk to the *servers*. There is only one set of voters, so a second quorum
//! is modelled as a group without which the cluster cannot serve.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::history::NodeId;

/// The name of the group that every cluster has.
pub const MAIN_GROUP: &str = "main";

/// Nodes of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeGroup {
    /// Its name in the description.
    pub name: String,
    /// Its nodes, in ascending order.
    pub nodes: Vec<NodeId>,
    /// Whether they are members.
    pub is_member: bool,
    /// Whether they are voters.
    pub votes: bool,
    /// Whether they are servers.
    pub serves: bool,
    /// How many of them the cluster can do without; `None` if it needs only a majority and a server.
    pub spare: Option<u16>,
}

/// The groups of a cluster, in the order of their nodes. The members come first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology(pub Vec<NodeGroup>);

impl Topology {
    /// Returns the topology in which each of these nodes does everything.
    pub fn alike(nodes: &[NodeId]) -> Self {
        let name = MAIN_GROUP.to_owned();
        Self(vec![NodeGroup {
            name,
            nodes: nodes.to_vec(),
            is_member: true,
            votes: true,
            serves: true,
            spare: None,
        }])
    }

    /// All nodes.
    pub fn all(&self) -> Vec<NodeId> {
        self.select(|_| true)
    }

    /// The nodes from which the leader comes.
    pub fn members(&self) -> Vec<NodeId> {
        self.select(|group| group.is_member)
    }

    /// The nodes that count towards a majority, before any change of the members.
    pub fn voters(&self) -> Vec<NodeId> {
        self.select(|group| group.votes)
    }

    /// The nodes to which clients send their requests.
    pub fn servers(&self) -> Vec<NodeId> {
        self.select(|group| group.serves)
    }

    /// The servers that only pass requests on: they neither lead nor vote.
    pub fn gateways(&self) -> Vec<NodeId> {
        self.select(|group| group.serves && !group.is_member && !group.votes)
    }

    /// The nodes with which this one forms a cluster, including itself: the members, or else its group.
    pub fn peers(&self, node: NodeId) -> Vec<NodeId> {
        match self.group_of(node) {
            Some(group) if !group.is_member => group.nodes.clone(),
            _ => self.members(),
        }
    }

    /// The group of a node.
    pub fn group_of(&self, node: NodeId) -> Option<&NodeGroup> {
        self.0.iter().find(|group| group.nodes.contains(&node))
    }

    /// The group with this name.
    pub fn named(&self, name: &str) -> Option<&NodeGroup> {
        self.0.iter().find(|group| group.name == name)
    }

    /// Whether these nodes include a server, and lack only spare nodes of each group. Service also needs a
    /// majority.
    pub fn suffices(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let mut has_server = false;
        for group in &self.0 {
            let missing = group.nodes.iter().filter(|node| !nodes.contains(node)).count();
            if group.spare.is_some_and(|spare| missing > spare.into()) {
                return false;
            }
            has_server |= group.serves && missing < group.nodes.len();
        }
        has_server
    }

    fn select(&self, is_wanted: fn(&NodeGroup) -> bool) -> Vec<NodeId> {
        self.0.iter().filter(|group| is_wanted(group)).flat_map(|group| group.nodes.iter().copied()).collect()
    }
}
