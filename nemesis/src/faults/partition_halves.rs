//! Splits the cluster into two halves, neither of which has a majority.
//!
//! If the number of nodes is odd, the remaining node is isolated: five nodes are split into 2 + 2 + 1. Until the heal,
//! no leader can be elected and no entry can be committed. If a node acknowledges a new write before the heal, the
//! system has a bug.

use std::collections::BTreeSet;

use checkers::history::NodeId;
use rand::seq::SliceRandom;

use super::shape::{Service, Shape, both_ways};
use crate::Rng;
use crate::net::Link;
use crate::target::Target;

/// Splits the cluster into two equal halves. This fault always affects the whole cluster.
pub(super) static PARTITION_HALVES: Shape = Shape {
    name: "partition-halves",
    about: "split the cluster into two halves without a majority; if the number of nodes is odd, one node is isolated",
    targets: &[Target::All],
    nodes_min: 2,
    service: Service::Unavailable,
    cuts: |nodes, _, rng| cuts(nodes, rng),
};

fn cuts(nodes: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let mut order = nodes.to_vec();
    order.shuffle(rng);
    let half = order.len() / 2;
    let side = |place: usize| place / half;
    let places = (0..order.len()).flat_map(|one| (0..one).map(move |other| (one, other)));
    let apart = places.filter(|&(one, other)| side(one) != side(other));
    apart.flat_map(|(one, other)| both_ways(order[one], order[other])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_node_is_connected_to_a_majority() {
        for size in 2..=8 {
            let nodes = (1..=size).map(NodeId).collect::<Vec<_>>();
            for seed in 0..10 {
                let cuts = cuts(&nodes, &mut Rng::new(seed, 0));
                for &node in &nodes {
                    let connected =
                        nodes.iter().filter(|&&other| !cuts.contains(&Link::new(node, other))).count();
                    assert!(2 * connected <= nodes.len(), "{node} of {size} is connected to {connected}");
                }
            }
        }
    }

    #[test]
    fn four_nodes_form_two_pairs() {
        let nodes = (1..=4).map(NodeId).collect::<Vec<_>>();
        assert_eq!(cuts(&nodes, &mut Rng::new(1, 0)).len(), 8);
    }
}
