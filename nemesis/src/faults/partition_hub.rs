//! Connects three core nodes with each other, and every other node to only one of the core nodes.
//!
//! ```text
//!     d ── b ── a ── c ── e        a, b, c are connected with each other; d only to b, e only to c
//!           ╲_______╱
//! ```
//!
//! With five nodes, each core node is connected to a majority. An outer node is connected to only one core node, and
//! campaigns if this core node is not the leader. Without PreVote, no leader is stable. With PreVote, a stable leader
//! is possible. In larger clusters, the additional nodes are connected alternately to `b` and `c`, so only `b` and `c`
//! are connected to a majority.
//!
//! A single target becomes node `a`. If node `a` is the leader of a cluster of five nodes, it has a quorum, but the
//! outer nodes do not receive its heartbeats. If all nodes are targets, their places in the topology are random.

use std::collections::BTreeSet;

use checkers::history::NodeId;
use rand::seq::SliceRandom;

use super::shape::{Service, Shape, all_links, both_ways};
use crate::Rng;
use crate::net::Link;
use crate::target::Target;

/// Cuts links so that a hub topology remains. This fault always affects the whole cluster.
pub(super) static PARTITION_HUB: Shape = Shape {
    name: "partition-hub",
    about: "connect three nodes with each other, and every other node to only one of them",
    targets: &[Target::All],
    nodes_min: 5,
    service: Service::Uncertain,
    cuts,
};

fn cuts(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let mut order = nodes.to_vec();
    order.shuffle(rng);
    // The targets are sorted to the front. The sort is stable, so nodes with the same sort key stay in random order.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_of_five_nodes_are_connected_to_a_majority() {
        let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
        for seed in 0..20 {
            let cuts = cuts(&nodes, &nodes, &mut Rng::new(seed, 0));
            assert!(cuts.iter().all(|link| cuts.contains(&link.reversed())));
            let connected =
                |node: NodeId| nodes.iter().filter(|&&other| !cuts.contains(&Link::new(node, other))).count();
            let mut counts = nodes.iter().map(|&node| connected(node)).collect::<Vec<_>>();
            counts.sort_unstable();
            // Each count includes the node itself. The outer nodes have one neighbor each, `a` has two neighbors, and
            // `b` and `c` have three.
            assert_eq!(counts, [2, 2, 3, 4, 4]);
        }
    }

    #[test]
    fn a_single_target_is_the_middle_node() {
        let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
        for seed in 0..20 {
            let cuts = cuts(&nodes, &[NodeId(4)], &mut Rng::new(seed, 0));
            let cut_off = cuts.iter().filter(|link| link.from == NodeId(4).into()).count();
            assert_eq!(cut_off, 2, "it is connected to the core and not to the outer nodes");
        }
    }
}
