//! The partition faults. Each has a shape, which computes the links to cut from the nodes and the targets.
//!
//! Each shape also specifies whether a correct system can still serve clients. Clients can reach all nodes,
//! unless the shape cuts the links to the clients.

use std::collections::BTreeSet;

use evidence::history::NodeId;
use rand::seq::{IndexedRandom, SliceRandom};
use sandbox::net::{Endpoint, Link};

use super::{ExpectedService, all_links, both_ways, client_links, is_among};
use crate::Rng;
use crate::faults::port::PORT;
use crate::faults::{Fault, Mechanism, Needs};
use crate::targets::Target;

/// The defaults of the partition faults.
const SHAPE: Fault = Fault {
    targets: &[Target::Leader, Target::One, Target::Minority],
    nodes_min: 2,
    params: &[PORT],
    ..Fault::on(Needs::Links)
};

/// Cuts the targets off from all other nodes, in both directions.
///
/// The targets stay connected with each other, so the cluster is split into two components. Clients can still
/// reach a leader that is cut off. The fault exposes bugs in the answers of a leader that is cut off, and in
/// the handling of uncommitted entries after the heal.
pub(crate) const PARTITION: Fault = Fault {
    name: "partition",
    noun: "partition",
    about: "cut the target nodes off from all other nodes, in both directions; clients still reach all nodes",
    takes_links: true,
    mechanism: Mechanism::Cut(ExpectedService::Majority, crate::faults::connections::around),
    ..SHAPE
};

/// Cuts only the links from the targets to the other nodes. The other nodes receive nothing from the targets,
/// but the targets still receive messages from the other nodes.
///
/// If the target is the leader, its heartbeats are lost, but it still receives the vote requests of the other
/// nodes. Without PreVote, this leader is deposed, either immediately or after the heal. The TCP
/// acknowledgements that the targets send are lost as well, so the connections of the targets fail after some
/// time.
pub(crate) const PARTITION_ONE_WAY: Fault = Fault {
    name: "partition-one-way",
    noun: "outbound partition",
    about: "drop all packets from the target nodes to other nodes; packets to the target nodes still arrive",
    simpler: Some(&PARTITION),
    mechanism: Mechanism::Cut(ExpectedService::Uncertain, |nodes, targets, _| {
        all_links(nodes).filter(|link| is_among(targets, link.from) && !is_among(targets, link.to)).collect()
    }),
    ..SHAPE
};

/// Cuts only the links from the other nodes to the targets. The targets receive nothing from the other nodes,
/// but the other nodes still receive messages from the targets.
///
/// This fault is the opposite of [`PARTITION_ONE_WAY`]. If the target is the leader, it continues to send
/// heartbeats but receives no answers, so it cannot commit anything. Without CheckQuorum, this leader never
/// steps down, and its heartbeats prevent an election. If the target is a follower, it campaigns repeatedly,
/// and the other nodes receive its vote requests.
pub(crate) const PARTITION_DEAF: Fault = Fault {
    name: "partition-deaf",
    noun: "inbound partition",
    about: "drop all packets from other nodes to the target nodes; packets from the target nodes still arrive",
    simpler: Some(&PARTITION),
    mechanism: Mechanism::Cut(ExpectedService::Uncertain, |nodes, targets, _| {
        all_links(nodes).filter(|link| !is_among(targets, link.from) && is_among(targets, link.to)).collect()
    }),
    ..SHAPE
};

/// Cuts links so that every node receives messages from a majority, but no two nodes receive them from the
/// same majority.
///
/// The nodes form a ring in random order. Each node receives messages only from a window of the ring. The
/// window contains ⌊n/2⌋ + 1 adjacent nodes, including the node itself:
///
/// ```text
/// n = 5, window 3: the node and one neighbor on each side.       n = 3, window 2: it and its predecessor.
///
///       a ── b                                                        a ──▶ b
///      ╱      ╲        a and c, b and d, … are cut                    ▲     │
///     e        c       10 of 20 directed links                        └─ c ◀┘
///      ╲      ╱
///         d
/// ```
///
/// If the size of the window is odd (n = 4, 5, 8, 9, …), the node is in the middle of the window, and every
/// cut affects both directions. If the size of the window is even (n = 3, 6, 7, 10, …), the window contains
/// one more predecessor than successors. The node then receives messages from its farthest predecessor, but
/// this predecessor receives nothing from the node. With n = 3, no two nodes are connected in both
/// directions, so no leader can keep its quorum and an outage is permitted.
pub(crate) const PARTITION_RING: Fault = Fault {
    name: "partition-ring",
    noun: "ring partition",
    about: "cut links so that every node receives messages from a majority, but no two nodes from the same one",
    simpler: Some(&PARTITION),
    targets: &[Target::All],
    nodes_min: 3,
    mechanism: Mechanism::Cut(ExpectedService::Uncertain, ring),
    ..SHAPE
};

pub(super) fn ring(nodes: &[NodeId], _: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let mut ring = nodes.to_vec();
    ring.shuffle(rng);
    let window = ring.len() / 2 + 1;
    let behind = window / 2;
    let mut cuts = all_links(nodes).collect::<BTreeSet<_>>();
    for (at, &to) in ring.iter().enumerate() {
        // The window begins `behind` places before the node. The length of the ring is added to avoid a
        // negative index.
        for offset in 0..window {
            let from = ring[(at + ring.len() - behind + offset) % ring.len()];
            cuts.remove(&Link::new(from, to));
        }
    }
    cuts
}

/// Splits the cluster into two halves that are connected only through the targets.
///
/// ```text
///     a ─┐       ┌─ c
///     │  ├─ n3 ──┤  │        n3 is the target; a and b are cut off from c and d
///     b ─┘       └─ d
/// ```
///
/// With three nodes, the result is the chain a – n3 – c. The nodes a and c are not connected with each other,
/// and without PreVote they increase the term alternately. All nodes except the targets are assigned to the
/// two halves at random, and one half may have one node more.
pub(crate) const PARTITION_BRIDGE: Fault = Fault {
    name: "partition-bridge",
    noun: "bridge partition",
    about: "split the other nodes into two halves that are connected only through the target nodes",
    simpler: Some(&PARTITION),
    targets: &[Target::One, Target::Leader],
    nodes_min: 3,
    mechanism: Mechanism::Cut(ExpectedService::Uncertain, bridge),
    ..SHAPE
};

pub(super) fn bridge(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let mut rest = nodes.iter().copied().filter(|node| !targets.contains(node)).collect::<Vec<_>>();
    rest.shuffle(rng);
    let (left, right) = rest.split_at(rest.len() / 2);
    let across = left.iter().flat_map(|&from| right.iter().map(move |&to| (from, to)));
    across.flat_map(|(from, to)| both_ways(from, to)).collect()
}

/// Cuts the link between two nodes. All other links stay open.
///
/// ```text
///     a ── n1 ── b        only n1 and n3 are not connected with each other
///      ╲        ╱
///       ── n3 ──
/// ```
///
/// With three nodes, the result is a chain with the target at one end. Such a chain caused the outage of a
/// large network in 2020. In this outage, a leader and a follower lost their connection, but both were still
/// connected to a third node. Without PreVote, the follower increases the term and the leader is deposed.
/// After that, the two ends of the chain can depose each other for hours. In the fault [`PARTITION_BRIDGE`],
/// the target is the middle node of the chain.
pub(crate) const PARTITION_CHAIN: Fault = Fault {
    name: "partition-chain",
    noun: "cut link",
    about: "cut the link between the target node and one other node; both stay connected to all other nodes",
    simpler: Some(&PARTITION),
    targets: &[Target::Leader, Target::One],
    nodes_min: 3,
    mechanism: Mechanism::Cut(ExpectedService::Majority, chain),
    ..SHAPE
};

pub(super) fn chain(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let rest = nodes.iter().filter(|node| !targets.contains(node)).collect::<Vec<_>>();
    let lost = targets.iter().filter_map(|&target| Some((target, **rest.choose(rng)?)));
    lost.flat_map(|(target, other)| both_ways(target, other)).collect()
}

/// Connects three core nodes with each other, and every other node to only one of the core nodes.
///
/// ```text
///     d ── b ── a ── c ── e        a, b, c are connected with each other; d only to b, e only to c
///           ╲_______╱
/// ```
///
/// With five nodes, each core node is connected to a majority. An outer node is connected to only one core
/// node, and campaigns if this core node is not the leader. Without PreVote, no leader is stable. With
/// PreVote, a stable leader is possible. In larger clusters, the additional nodes are connected alternately
/// to `b` and `c`, so only `b` and `c` are connected to a majority.
///
/// A single target becomes node `a`. If node `a` is the leader of a cluster of five nodes, it has a quorum,
/// but the outer nodes do not receive its heartbeats. If all nodes are targets, their places in the topology
/// are random.
pub(crate) const PARTITION_HUB: Fault = Fault {
    name: "partition-hub",
    noun: "hub partition",
    about: "connect three nodes with each other, and every other node to only one of them",
    simpler: Some(&PARTITION),
    targets: &[Target::All],
    nodes_min: 5,
    mechanism: Mechanism::Cut(ExpectedService::Uncertain, hub),
    ..SHAPE
};

pub(super) fn hub(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let mut order = nodes.to_vec();
    order.shuffle(rng);
    // The targets are sorted to the front. The sort is stable, so nodes with the same sort key stay in random
    // order.
    order.sort_by_key(|node| !targets.contains(node));
    let (core, leaves) = order.split_at(3);
    let mut cuts = all_links(nodes).collect::<BTreeSet<_>>();
    let within_core = [(core[0], core[1]), (core[0], core[2]), (core[1], core[2])];
    let to_leaves = leaves.iter().copied().zip(core[1..].iter().copied().cycle());
    for link in within_core.into_iter().chain(to_leaves).flat_map(|(one, other)| both_ways(one, other)) {
        cuts.remove(&link);
    }
    cuts
}

/// Cuts all links except those of one central node, which is not the target. If the target is the leader, it
/// loses its quorum.
///
/// ```text
///         d
///         │
///     b ─ a ─ c        only a is connected to a majority; the target c was the leader
///         │
///         e
/// ```
///
/// Only the central node `a` can win an election, but `a` still receives the heartbeats of the old leader.
/// Without CheckQuorum, the old leader never steps down and `a` never campaigns, so an outage until the heal
/// is permitted. With CheckQuorum, `a` is eventually elected. In a cluster of three nodes, the target and `a`
/// are a majority, so the old leader stays the leader.
pub(crate) const PARTITION_STAR: Fault = Fault {
    name: "partition-star",
    noun: "star partition",
    about: "connect all nodes only to one central node, which is not the target",
    simpler: Some(&PARTITION),
    targets: &[Target::Leader, Target::One],
    nodes_min: 3,
    mechanism: Mechanism::Cut(ExpectedService::Uncertain, star),
    ..SHAPE
};

pub(super) fn star(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let rest = nodes.iter().filter(|node| !targets.contains(node)).collect::<Vec<_>>();
    let Some(&&centre) = rest.choose(rng) else { return BTreeSet::new() };
    let centre = Endpoint::Node(centre);
    all_links(nodes).filter(|link| link.from != centre && link.to != centre).collect()
}

/// Splits the cluster into two halves, neither of which has a majority.
///
/// If the number of nodes is odd, the remaining node is isolated: five nodes are split into 2 + 2 + 1. Until
/// the heal, no leader can be elected and no entry can be committed. If a node acknowledges a new write
/// before the heal, the system has a bug.
pub(crate) const PARTITION_NO_MAJORITY: Fault = Fault {
    name: "partition-no-majority",
    noun: "split without a majority",
    about: "split the cluster into two halves without a majority; if the number of nodes is odd, one node is isolated",
    simpler: Some(&PARTITION),
    targets: &[Target::All],
    mechanism: Mechanism::Cut(ExpectedService::Unavailable, halves),
    ..SHAPE
};

pub(super) fn halves(nodes: &[NodeId], _: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let mut order = nodes.to_vec();
    order.shuffle(rng);
    let half = order.len() / 2;
    let side = |place: usize| place / half;
    let places = (0..order.len()).flat_map(|one| (0..one).map(move |other| (one, other)));
    let apart = places.filter(|&(one, other)| side(one) != side(other));
    apart.flat_map(|(one, other)| both_ways(order[one], order[other])).collect()
}

/// Cuts the targets off from all other nodes and from clients, in both directions.
///
/// The targets stay connected with each other. The logs of the targets may contain client requests that no
/// other node has. After the heal, clients receive late answers from the targets, while the cluster still has
/// to handle the uncommitted entries.
pub(crate) const PARTITION_ISLAND: Fault = Fault {
    name: "partition-island",
    noun: "fully isolated node",
    about: "cut the target nodes off from all other nodes and from clients, in both directions",
    simpler: Some(&PARTITION),
    mechanism: Mechanism::Cut(ExpectedService::Majority, |nodes, targets, _| {
        let to_other_nodes =
            all_links(nodes).filter(|link| is_among(targets, link.from) != is_among(targets, link.to));
        to_other_nodes.chain(client_links(targets)).collect()
    }),
    ..SHAPE
};

/// Cuts the links between the targets and the clients. All nodes stay connected with each other.
///
/// A leader that no client can reach stays the leader, so the other nodes must forward the requests of
/// clients to this leader. The harness still reads the logs, but its status requests take the same links as
/// the clients.
pub(crate) const PARTITION_CLIENTS: Fault = Fault {
    name: "partition-clients",
    noun: "partition from clients",
    about: "cut the target nodes off from clients, in both directions; all nodes stay connected with each other",
    simpler: Some(&PARTITION),
    targets: &[Target::Leader, Target::One],
    nodes_min: 1,
    mechanism: Mechanism::Cut(ExpectedService::Majority, |_, targets, _| client_links(targets).collect()),
    ..SHAPE
};
