//! Implements [`Links`] for the nemesis, on the network of the sandbox.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use evidence::history::NodeId;
use nemesis::cluster::{ClusterError, Links};
use sandbox::machine::{publish_names, update_names};
use sandbox::mutant;
use sandbox::net::{Link, LinkCounters, Network, Rule, TcpStacks};

/// The links between the nodes, and the names by which they find each other.
#[derive(Clone)]
pub(crate) struct NodeLinks {
    network: Network,
    nodes: Vec<NodeId>,
    /// The file that the nodes see as `/etc/hosts`.
    hosts_file: PathBuf,
}

impl NodeLinks {
    /// Makes the names of the nodes resolve, if the sandbox has namespaces.
    pub(crate) fn new(network: &Network, nodes: Vec<NodeId>, hosts_file: PathBuf) -> Self {
        let links = Self { network: network.clone(), nodes, hosts_file };
        if network.kind().has_namespaces()
            && let Err(error) = publish_names(&links.addresses(), &links.hosts_file)
        {
            tracing::warn!(%error, "failed to replace /etc/hosts in the sandbox; the names of the nodes do not resolve");
        }
        links
    }

    /// The current address of each node.
    pub(crate) fn addresses(&self) -> Vec<(NodeId, Ipv4Addr)> {
        self.nodes.iter().map(|&node| (node, self.network.address(node))).collect()
    }
}

impl Links for NodeLinks {
    fn set(&mut self, link: Link, rule: Rule) {
        if mutant::is("heal-misses-a-link") && link == Link::new(NodeId(1), NodeId(2)) && !rule.block {
            return;
        }
        self.network.set(link, rule);
    }

    fn rule(&self, link: Link) -> Rule {
        self.network.rule(link)
    }

    fn counters(&self, link: Link) -> LinkCounters {
        self.network.counters(link)
    }

    fn probe(&self, link: Link, wait: Duration) -> Result<bool, ClusterError> {
        Ok(self.burst(&[link], 1, wait)?[0])
    }

    fn burst(&self, links: &[Link], count: u32, wait: Duration) -> Result<Vec<bool>, ClusterError> {
        let Some(&link) = links.first() else { return Ok(Vec::new()) };
        self.network.burst(links, count, wait).map_err(|source| ClusterError::Link { link, source })
    }

    fn network(&self) -> Option<&Network> {
        Some(&self.network)
    }

    fn change_address(&self, node: NodeId) -> std::io::Result<()> {
        self.network.change_address(node)?;
        update_names(&self.addresses(), &self.hosts_file)
    }

    fn tcp(&self) -> Option<&dyn TcpStacks> {
        Some(&self.network)
    }
}
