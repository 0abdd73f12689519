//! Injects and heals partition faults. Each partition fault has a shape, which computes the links to cut from the nodes
//! and the targets.
//!
//! Each shape also specifies whether a correct system can still serve clients. Clients can reach all nodes, unless the
//! shape cuts the links to the clients.

use std::collections::BTreeSet;

use checkers::history::{Evidence, NodeId, Receipt};

use super::{Fault, FaultError, InjectionParams, Model, Needs, links};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::net::{Endpoint, Link, Rule};
use crate::target::Target;

/// A fault that cuts links.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) targets: &'static [Target],
    pub(super) nodes_min: u16,
    pub(super) service: Service,
    /// Computes the links to cut. The arguments are all nodes, the targets, and a random number generator.
    pub(super) cuts: fn(&[NodeId], &[NodeId], &mut Rng) -> BTreeSet<Link>,
}

/// Whether a correct system must still serve clients while the links are cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// Nodes that are connected to a majority must continue to serve clients, if necessary after an election.
    Majority,
    /// Whether a leader can be elected depends on the logs, the current leader, PreVote and CheckQuorum. A long outage
    /// is permitted.
    Uncertain,
    /// No leader can be elected, because no node is connected to a majority.
    Unavailable,
}

impl Service {
    /// Returns the text that describes the expected service in the receipt.
    pub(super) fn in_words(self) -> &'static str {
        match self {
            Self::Majority => "nodes that are connected to a majority can serve clients",
            Self::Uncertain => {
                "whether a leader can be elected depends on the logs and settings; an outage is permitted"
            }
            Self::Unavailable => "no leader can be elected; an outage is permitted",
        }
    }
}

impl Shape {
    /// The links that an injection cuts.
    fn links(&self, nodes: &[NodeId], injection: &InjectionParams<'_>, rng: &mut Rng) -> BTreeSet<Link> {
        injection.links.cloned().unwrap_or_else(|| (self.cuts)(nodes, injection.targets, rng))
    }
}

impl Fault for Shape {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn needs(&self) -> Needs {
        Needs::Links
    }

    fn targets(&self) -> &'static [Target] {
        self.targets
    }

    fn takes_links(&self) -> bool {
        self.name == super::partition::PARTITION.name
    }

    fn nodes_min(&self) -> u16 {
        self.nodes_min
    }

    fn max_affected_nodes(&self, size: usize, targets: usize) -> usize {
        let nodes = (1..=u16::try_from(size).expect("clusters are small")).map(NodeId).collect::<Vec<_>>();
        // Some shapes choose the links at random, but the number of cuts does not depend on the seed.
        let cuts = (self.cuts)(&nodes, &nodes[..targets.min(size)], &mut Rng::new(0, 0));
        nodes_outside_core(nodes, &cuts)
    }

    fn model(&self, nodes: &[NodeId], injection: &InjectionParams<'_>, rng: &mut Rng) -> Option<Model> {
        Some(Model::Links(self.links(nodes, injection, rng), Rule::BLOCK))
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let nodes = cluster.nodes();
        let cuts = self.links(&nodes, injection, rng);
        let mut receipt = links::cut(cluster, &cuts, active)?;
        if !active.cut.is_empty() && injection.links.is_none() {
            let seen = self.service.in_words().to_owned();
            receipt.evidence.push(Evidence { source: "shape".to_owned(), node: None, seen });
        }
        Ok(receipt)
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        links::restore(cluster, active, others)
    }
}

/// The number of nodes that must be left out so that all remaining nodes are connected with each other. The node with
/// the most cut links is left out first.
pub(super) fn nodes_outside_core(mut nodes: Vec<NodeId>, cuts: &BTreeSet<Link>) -> usize {
    let size = nodes.len();
    loop {
        let cuts_of = |node: NodeId| {
            let among = |link: &&Link| is_among(&nodes, link.from) && is_among(&nodes, link.to);
            cuts.iter()
                .filter(among)
                .filter(|link| link.from == node.into() || link.to == node.into())
                .count()
        };
        match nodes.iter().map(|&node| (cuts_of(node), node)).max() {
            Some((1.., worst)) => nodes.retain(|&node| node != worst),
            _ => return size - nodes.len(),
        }
    }
}

/// Every directed link between two nodes, in order.
pub(super) fn all_links(nodes: &[NodeId]) -> impl Iterator<Item = Link> {
    nodes
        .iter()
        .flat_map(|&from| nodes.iter().map(move |&to| (from, to)))
        .filter(|(from, to)| from != to)
        .map(|(from, to)| Link::new(from, to))
}

/// The links between these nodes and the clients, in both directions.
pub(super) fn client_links(nodes: &[NodeId]) -> impl Iterator<Item = Link> {
    nodes.iter().flat_map(|&node| both_ways(node, Endpoint::Harness))
}

/// The links between two endpoints in both directions.
pub(super) fn both_ways(one: impl Into<Endpoint>, other: impl Into<Endpoint>) -> [Link; 2] {
    let link = Link::new(one, other);
    [link, link.reversed()]
}

/// Whether this endpoint is one of the targets.
pub(super) fn is_among(targets: &[NodeId], end: Endpoint) -> bool {
    matches!(end, Endpoint::Node(node) if targets.contains(&node))
}

/// The links that a shape cuts, as text for tests: `n1→n2 n1→n3`.
#[cfg(test)]
pub(super) fn cuts_in_words(shape: &Shape, size: u16, targets: &[u16], seed: u64) -> String {
    let nodes = (1..=size).map(NodeId).collect::<Vec<_>>();
    let targets = targets.iter().copied().map(NodeId).collect::<Vec<_>>();
    let cuts = (shape.cuts)(&nodes, &targets, &mut Rng::new(seed, 0));
    cuts.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

/// The links that a shape cuts, as text for tests: `n1-n2 n1-n3`. The shape must cut every link in both directions.
#[cfg(test)]
pub(super) fn cut_pairs(shape: &Shape, size: u16, targets: &[u16], seed: u64) -> String {
    let nodes = (1..=size).map(NodeId).collect::<Vec<_>>();
    let targets = targets.iter().copied().map(NodeId).collect::<Vec<_>>();
    let cuts = (shape.cuts)(&nodes, &targets, &mut Rng::new(seed, 0));
    assert!(cuts.iter().all(|link| cuts.contains(&link.reversed())), "{cuts:?}");
    let pairs =
        cuts.iter().filter(|link| link.from < link.to).map(|link| format!("{}-{}", link.from, link.to));
    pairs.collect::<Vec<_>>().join(" ")
}
