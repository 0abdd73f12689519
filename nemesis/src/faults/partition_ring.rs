//! Cuts links so that every node receives messages from a majority, but no two nodes receive them from the same
//! majority.
//!
//! The nodes form a ring in random order. Each node receives messages only from a window of the ring. The window
//! contains ⌊n/2⌋ + 1 adjacent nodes, including the node itself:
//!
//! ```text
//! n = 5, window 3: the node and one neighbor on each side.       n = 3, window 2: the node and its predecessor.
//!
//!       a ── b                                                        a ──▶ b
//!      ╱      ╲        a and c, b and d, … are cut                    ▲     │
//!     e        c       10 of 20 directed links                        └─ c ◀┘
//!      ╲      ╱
//!         d
//! ```
//!
//! If the size of the window is odd (n = 4, 5, 8, 9, …), the node is in the middle of the window, and every cut affects
//! both directions. If the size of the window is even (n = 3, 6, 7, 10, …), the window contains one more predecessor
//! than successors. The node then receives messages from its farthest predecessor, but this predecessor receives
//! nothing from the node. With n = 3, no two nodes are connected in both directions, so no leader can keep its quorum
//! and an outage is permitted.

use std::collections::BTreeSet;

use checkers::history::NodeId;
use rand::seq::SliceRandom;

use super::shape::{Service, Shape, all_links};
use crate::Rng;
use crate::net::Link;
use crate::target::Target;

/// Cuts links so that a ring of overlapping majorities remains. This fault always affects the whole cluster.
pub(super) static PARTITION_RING: Shape = Shape {
    name: "partition-ring",
    about: "cut links so that every node receives messages from a majority, but no two nodes from the same one",
    targets: &[Target::All],
    nodes_min: 3,
    service: Service::Uncertain,
    cuts: |nodes, _, rng| cuts(nodes, rng),
};

fn cuts(nodes: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let mut ring = nodes.to_vec();
    ring.shuffle(rng);
    let window = ring.len() / 2 + 1;
    let behind = window / 2;
    let mut cuts = all_links(nodes).collect::<BTreeSet<_>>();
    for (at, &to) in ring.iter().enumerate() {
        // The window begins `behind` places before the node. The length of the ring is added to avoid a negative index.
        for offset in 0..window {
            let from = ring[(at + ring.len() - behind + offset) % ring.len()];
            cuts.remove(&Link::new(from, to));
        }
    }
    cuts
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn senders(size: u16, seed: u64) -> Vec<BTreeSet<NodeId>> {
        let nodes = (1..=size).map(NodeId).collect::<Vec<_>>();
        let cuts = cuts(&nodes, &mut Rng::new(seed, 0));
        nodes
            .iter()
            .map(|&to| nodes.iter().copied().filter(|&from| !cuts.contains(&Link::new(from, to))).collect())
            .collect()
    }

    #[test]
    fn every_node_receives_from_a_different_majority() {
        for size in 3..=9 {
            for seed in 0..20 {
                let senders = senders(size, seed);
                for (node, own) in (1..).map(NodeId).zip(&senders) {
                    assert!(own.contains(&node));
                    assert_eq!(
                        own.len(),
                        usize::from(size) / 2 + 1,
                        "{node} of {size} receives from {own:?}"
                    );
                }
                let distinct = senders.iter().collect::<BTreeSet<_>>();
                assert_eq!(distinct.len(), senders.len(), "{senders:?}");
            }
        }
    }

    #[test]
    fn links_of_five_nodes_are_cut_in_both_directions() {
        let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
        let cuts = cuts(&nodes, &mut Rng::new(1, 0));
        assert_eq!(cuts.len(), 10);
        assert!(cuts.iter().all(|link| cuts.contains(&link.reversed())));
    }

    #[test]
    fn each_of_three_nodes_receives_only_from_its_predecessor() {
        let nodes = (1..=3).map(NodeId).collect::<Vec<_>>();
        let cuts = cuts(&nodes, &mut Rng::new(1, 0));
        assert_eq!(cuts.len(), 3);
        assert!(cuts.iter().all(|link| !cuts.contains(&link.reversed())));
    }
}
