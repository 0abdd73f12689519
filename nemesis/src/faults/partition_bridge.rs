//! Splits the cluster into two halves that are connected only through the targets.
//!
//! ```text
//!     a ─┐       ┌─ c
//!     │  ├─ n3 ──┤  │        n3 is the target; a and b are cut off from c and d
//!     b ─┘       └─ d
//! ```
//!
//! With three nodes, the result is the chain a – n3 – c. The nodes a and c are not connected with each other, and
//! without PreVote they increase the term alternately. All nodes except the targets are assigned to the two halves at
//! random, and one half may have one node more.

use std::collections::BTreeSet;

use checkers::history::NodeId;
use rand::seq::SliceRandom;

use super::shape::{Service, Shape, both_ways};
use crate::Rng;
use crate::net::Link;
use crate::target::Target;

/// Splits the other nodes into two halves, with the targets as a bridge between them.
pub(super) static PARTITION_BRIDGE: Shape = Shape {
    name: "partition-bridge",
    about: "split the other nodes into two halves that are connected only through the target nodes",
    targets: &[Target::One, Target::Leader],
    nodes_min: 3,
    service: Service::Uncertain,
    cuts,
};

fn cuts(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let mut rest = nodes.iter().copied().filter(|node| !targets.contains(node)).collect::<Vec<_>>();
    rest.shuffle(rng);
    let (left, right) = rest.split_at(rest.len() / 2);
    let across = left.iter().flat_map(|&from| right.iter().map(move |&to| (from, to)));
    across.flat_map(|(from, to)| both_ways(from, to)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::shape::cuts_in_words;
    use super::*;

    #[test]
    fn three_nodes_form_a_chain() {
        assert_eq!(cuts_in_words(&PARTITION_BRIDGE, 3, &[2], 0), "n1→n3 n3→n1");
    }

    #[test]
    fn five_nodes_form_two_pairs_that_share_the_bridge() {
        let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
        for seed in 0..20 {
            let cuts = cuts(&nodes, &[NodeId(4)], &mut Rng::new(seed, 0));
            assert_eq!(cuts.len(), 8, "two nodes with two others, in both directions");
            assert!(cuts.iter().all(|link| link.from != NodeId(4).into() && link.to != NodeId(4).into()));
        }
    }

    #[test]
    fn nothing_is_cut_if_all_nodes_are_targets() {
        assert_eq!(cuts_in_words(&PARTITION_BRIDGE, 3, &[1, 2, 3], 0), "");
    }
}
