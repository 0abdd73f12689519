//! Cuts the link between two nodes. All other links stay open.
//!
//! ```text
//!     a ── n1 ── b        only n1 and n3 are not connected with each other
//!      ╲        ╱
//!       ── n3 ──
//! ```
//!
//! With three nodes, the result is a chain with the target at one end. Such a chain caused the outage of a large
//! network in 2020. In this outage, a leader and a follower lost their connection, but both were still connected to a
//! third node. Without PreVote, the follower increases the term and the leader is deposed. After that, the two ends of
//! the chain can depose each other for hours. In the fault [`partition_bridge`](super::partition_bridge), the target is
//! the middle node of the chain.

use std::collections::BTreeSet;

use checkers::history::NodeId;
use rand::seq::IndexedRandom;

use super::shape::{Service, Shape, both_ways};
use crate::Rng;
use crate::net::Link;
use crate::target::Target;

/// Cuts each target off from one other node.
pub(super) static PARTITION_CHAIN: Shape = Shape {
    name: "partition-chain",
    about: "cut the link between the target node and one other node; both stay connected to all other nodes",
    targets: &[Target::Leader, Target::One],
    nodes_min: 3,
    service: Service::Majority,
    cuts,
};

fn cuts(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let rest = nodes.iter().filter(|node| !targets.contains(node)).collect::<Vec<_>>();
    let lost = targets.iter().filter_map(|&target| Some((target, **rest.choose(rng)?)));
    lost.flat_map(|(target, other)| both_ways(target, other)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::shape::cut_pairs;
    use super::*;

    #[test]
    fn three_nodes_form_a_chain_with_the_target_at_one_end() {
        let chains = (0..20).map(|seed| cut_pairs(&PARTITION_CHAIN, 3, &[1], seed)).collect::<BTreeSet<_>>();
        assert_eq!(chains, BTreeSet::from(["n1-n2".to_owned(), "n1-n3".to_owned()]));
    }

    #[test]
    fn nothing_is_cut_if_all_nodes_are_targets() {
        assert_eq!(cut_pairs(&PARTITION_CHAIN, 3, &[1, 2, 3], 0), "");
    }
}
