//! Tests of the shapes of partitions.

use super::shapes::*;
use super::*;
use crate::faults::{Fault, Mechanism};

/// The links that a shape cuts, as text for tests: `n1→n2 n1→n3`.
fn cuts_in_words(shape: &Fault, size: u16, targets: &[u16], seed: u64) -> String {
    let nodes = (1..=size).map(NodeId).collect::<Vec<_>>();
    let targets = targets.iter().copied().map(NodeId).collect::<Vec<_>>();
    let Mechanism::Cut(_, cuts) = shape.mechanism else { panic!("not a partition") };
    let cuts = cuts(&nodes, &targets, &mut Rng::new(seed, 0));
    cuts.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

/// The links that a shape cuts, as text for tests: `n1-n2 n1-n3`. The shape must cut every link in both
/// directions.
fn cut_pairs(shape: &Fault, size: u16, targets: &[u16], seed: u64) -> String {
    let nodes = (1..=size).map(NodeId).collect::<Vec<_>>();
    let targets = targets.iter().copied().map(NodeId).collect::<Vec<_>>();
    let Mechanism::Cut(_, cuts) = shape.mechanism else { panic!("not a partition") };
    let cuts = cuts(&nodes, &targets, &mut Rng::new(seed, 0));
    assert!(cuts.iter().all(|link| cuts.contains(&link.reversed())), "{cuts:?}");
    let pairs =
        cuts.iter().filter(|link| link.from < link.to).map(|link| format!("{}-{}", link.from, link.to));
    pairs.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_single_target_loses_all_links_in_both_directions() {
    assert_eq!(cuts_in_words(&PARTITION, 3, &[2], 0), "n1→n2 n2→n1 n2→n3 n3→n2");
}

#[test]
fn targets_stay_connected_with_each_other() {
    assert_eq!(cuts_in_words(&PARTITION, 4, &[1, 2], 0), "n1→n3 n1→n4 n2→n3 n2→n4 n3→n1 n3→n2 n4→n1 n4→n2");
}

#[test]
fn a_partition_cuts_nothing_if_all_nodes_are_targets() {
    assert_eq!(cuts_in_words(&PARTITION, 3, &[1, 2, 3], 0), "");
}

#[test]
fn only_links_from_the_targets_are_cut() {
    assert_eq!(cuts_in_words(&PARTITION_ONE_WAY, 3, &[2], 0), "n2→n1 n2→n3");
    assert_eq!(cuts_in_words(&PARTITION_ONE_WAY, 4, &[1, 2], 0), "n1→n3 n1→n4 n2→n3 n2→n4");
}

#[test]
fn only_links_to_the_targets_are_cut() {
    assert_eq!(cuts_in_words(&PARTITION_DEAF, 3, &[2], 0), "n1→n2 n3→n2");
    assert_eq!(cuts_in_words(&PARTITION_DEAF, 4, &[1, 2], 0), "n3→n1 n3→n2 n4→n1 n4→n2");
}

#[test]
fn both_one_way_partitions_together_isolate_the_target() {
    let both =
        [cuts_in_words(&PARTITION_ONE_WAY, 3, &[2], 0), cuts_in_words(&PARTITION_DEAF, 3, &[2], 0)].join(" ");
    assert_eq!(both, "n2→n1 n2→n3 n1→n2 n3→n2");
}

fn senders(size: u16, seed: u64) -> Vec<BTreeSet<NodeId>> {
    let nodes = (1..=size).map(NodeId).collect::<Vec<_>>();
    let cuts = ring(&nodes, &[], &mut Rng::new(seed, 0));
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
                assert_eq!(own.len(), usize::from(size) / 2 + 1, "{node} of {size} receives from {own:?}");
            }
            let distinct = senders.iter().collect::<BTreeSet<_>>();
            assert_eq!(distinct.len(), senders.len(), "{senders:?}");
        }
    }
}

#[test]
fn links_of_five_nodes_are_cut_in_both_directions() {
    let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
    let cuts = ring(&nodes, &[], &mut Rng::new(1, 0));
    assert_eq!(cuts.len(), 10);
    assert!(cuts.iter().all(|link| cuts.contains(&link.reversed())));
}

#[test]
fn each_of_three_nodes_receives_only_from_its_predecessor() {
    let nodes = (1..=3).map(NodeId).collect::<Vec<_>>();
    let cuts = ring(&nodes, &[], &mut Rng::new(1, 0));
    assert_eq!(cuts.len(), 3);
    assert!(cuts.iter().all(|link| !cuts.contains(&link.reversed())));
}

#[test]
fn three_nodes_form_a_chain() {
    assert_eq!(cuts_in_words(&PARTITION_BRIDGE, 3, &[2], 0), "n1→n3 n3→n1");
}

#[test]
fn five_nodes_form_two_pairs_that_share_the_bridge() {
    let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
    for seed in 0..20 {
        let cuts = bridge(&nodes, &[NodeId(4)], &mut Rng::new(seed, 0));
        assert_eq!(cuts.len(), 8, "two nodes with two others, in both directions");
        assert!(cuts.iter().all(|link| link.from != NodeId(4).into() && link.to != NodeId(4).into()));
    }
}

#[test]
fn a_bridge_cuts_nothing_if_all_nodes_are_targets() {
    assert_eq!(cuts_in_words(&PARTITION_BRIDGE, 3, &[1, 2, 3], 0), "");
}

#[test]
fn three_nodes_form_a_chain_with_the_target_at_one_end() {
    let chains = (0..20).map(|seed| cut_pairs(&PARTITION_CHAIN, 3, &[1], seed)).collect::<BTreeSet<_>>();
    assert_eq!(chains, BTreeSet::from(["n1-n2".to_owned(), "n1-n3".to_owned()]));
}

#[test]
fn a_chain_cuts_nothing_if_all_nodes_are_targets() {
    assert_eq!(cut_pairs(&PARTITION_CHAIN, 3, &[1, 2, 3], 0), "");
}

#[test]
fn three_of_five_nodes_are_connected_to_a_majority() {
    let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
    for seed in 0..20 {
        let cuts = hub(&nodes, &nodes, &mut Rng::new(seed, 0));
        assert!(cuts.iter().all(|link| cuts.contains(&link.reversed())));
        let connected =
            |node: NodeId| nodes.iter().filter(|&&other| !cuts.contains(&Link::new(node, other))).count();
        let mut counts = nodes.iter().map(|&node| connected(node)).collect::<Vec<_>>();
        counts.sort_unstable();
        // Each count includes the node itself. The outer nodes have one neighbor each, `a` has two neighbors,
        // and `b` and `c` have three.
        assert_eq!(counts, [2, 2, 3, 4, 4]);
    }
}

#[test]
fn a_single_target_is_the_middle_node() {
    let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
    for seed in 0..20 {
        let cuts = hub(&nodes, &[NodeId(4)], &mut Rng::new(seed, 0));
        let cut_off = cuts.iter().filter(|link| link.from == NodeId(4).into()).count();
        assert_eq!(cut_off, 2, "it is connected to the core and not to the outer nodes");
    }
}

#[test]
fn the_target_is_never_the_centre() {
    let stars = (0..40).map(|seed| cut_pairs(&PARTITION_STAR, 4, &[1], seed)).collect::<BTreeSet<_>>();
    let expected = ["n1-n2 n1-n3 n2-n3", "n1-n2 n1-n4 n2-n4", "n1-n3 n1-n4 n3-n4"];
    assert_eq!(stars, expected.map(str::to_owned).into());
}

#[test]
fn no_node_is_connected_to_a_majority() {
    for size in 2..=8 {
        let nodes = (1..=size).map(NodeId).collect::<Vec<_>>();
        for seed in 0..10 {
            let cuts = halves(&nodes, &[], &mut Rng::new(seed, 0));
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
    assert_eq!(halves(&nodes, &[], &mut Rng::new(1, 0)).len(), 8);
}

#[test]
fn targets_stay_connected_only_with_each_other() {
    assert_eq!(cut_pairs(&PARTITION_ISLAND, 4, &[1, 2], 0), "n1-n3 n1-n4 n1-harness n2-n3 n2-n4 n2-harness");
}

#[test]
fn only_links_with_clients_are_cut() {
    assert_eq!(cuts_in_words(&PARTITION_CLIENTS, 3, &[2], 0), "n2→harness harness→n2");
}
