//! Cuts links so that the only node that is connected to a majority cannot be elected, because its log is
//! behind.
//!
//! ```text
//!   first     a is isolated; the leader c and the other nodes commit entries that a does not receive
//!   then          d
//!                 │
//!             b ─ a ─ e      c is isolated, and the other nodes are connected only to a
//! ```
//!
//! Only node `a` can reach a quorum, but the other nodes do not vote for `a`, because `a` lacks committed
//! entries. So a correct Raft cluster has no leader until the heal, with or without PreVote and CheckQuorum.
//! A system that elects `a` loses acknowledged writes. There are two exceptions in which a correct cluster
//! can elect a leader. In a cluster of three nodes, the node that is neither `a` nor `c` can be elected with
//! the vote of `a`. If no entry was committed while `a` was isolated, `a` itself can be elected.

use std::collections::BTreeSet;

use evidence::history::NodeId;
use evidence::text::wording::Wording;
use rand::seq::IndexedRandom;
use sandbox::net::Link;

use super::{ExpectedService, all_links, cut, nodes_outside_core, touches};
use crate::Rng;
use crate::cluster::ActiveFault;
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::{Fault, FaultModel, InjectionParams, Mechanism, Needs, Param};
use crate::targets::Target;

pub(crate) const CONSTRAINED_ELECTION: Fault = Fault {
    name: "constrained-election",
    noun: "constrained election",
    about: "isolate the target node; the only node connected to a majority lacks recently committed entries",
    simpler: Some(&super::shapes::PARTITION),
    // The recorded effect has only the second cut.
    wording: Wording::new(
        "a node was cut off until it lagged; then NODES WAS cut off, and the rest reached only the lagging node",
        "the cuts of that constrained election were healed",
    ),
    targets: &[Target::Leader, Target::One],
    params: &[Param::number("lag_ms", [0, 10_000], &[300, 600])
        .about("how long the node is isolated while the others commit entries")],
    nodes_min: 3,
    affected_nodes: |size, targets| {
        nodes_outside_core(|nodes, targets, rng| plan(nodes, targets, rng).then, size, targets)
    },
    mechanism: Mechanism::Custom(cut_in_turn, Some(model)),
    ..Fault::on(Needs::Links)
};

/// The links to cut first, and the links to cut after that.
struct CutPhases {
    first: BTreeSet<Link>,
    then: BTreeSet<Link>,
}

fn model(nodes: &[NodeId], injection: &InjectionParams<'_>, rng: &mut Rng) -> FaultModel {
    let CutPhases { first, then } = plan(nodes, injection.targets, rng);
    FaultModel::CutInTurn(first, injection.params.millis("lag_ms"), then)
}

fn cut_in_turn(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, rng: &mut Rng) -> FaultResult {
    let nodes = super::without_gateways(&cx.cluster.topology(), injection.targets);
    let CutPhases { first, then } = plan(&nodes, injection.targets, rng);
    // The links that must be opened after the second set of links was cut. Links that another fault has cut
    // must not be opened.
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    let opens = first.difference(&then).copied().filter(|&link| !links.rule(link).block).collect::<Vec<_>>();
    cut(cx, &first)?;
    // During this wait, the other nodes commit the entries that the isolated node must lack.
    cx.wait(injection.params.millis("lag_ms"));
    // The second set of links is cut before the first set is opened, so that the isolated node cannot catch
    // up in between.
    super::inject(cx, injection, ExpectedService::Uncertain, &then)?;
    let mut opened = ActiveFault::default();
    opened.cut.extend(opens.iter().filter_map(|link| cx.active.cut.remove_entry(link)));
    let mut heal = FaultContext::new(cx.cluster, &mut opened);
    super::restore(&mut heal, &ActiveFault::default())?;
    cx.proof.append(heal.proof);
    Ok(())
}

fn plan(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> CutPhases {
    let rest = nodes.iter().filter(|node| !targets.contains(node)).collect::<Vec<_>>();
    let Some(&&behind) = rest.choose(rng) else {
        return CutPhases { first: BTreeSet::new(), then: BTreeSet::new() };
    };
    CutPhases {
        first: all_links(nodes).filter(|link| touches(&[behind], link)).collect(),
        then: all_links(nodes).filter(|link| touches(targets, link) || !touches(&[behind], link)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_that_was_isolated_first_is_connected_to_a_majority() {
        let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
        for seed in 0..20 {
            let CutPhases { first, then } = plan(&nodes, &[NodeId(3)], &mut Rng::new(seed, 0));
            let connected = |cuts: &BTreeSet<Link>, node: NodeId| {
                nodes.iter().filter(|&&other| !cuts.contains(&Link::new(node, other))).count()
            };
            let behind = nodes.iter().filter(|&&node| connected(&first, node) == 1).collect::<Vec<_>>();
            assert_eq!(behind.len(), 1);
            assert_ne!(*behind[0], NodeId(3));
            assert_eq!(connected(&then, *behind[0]), 4, "all nodes except the target");
            assert_eq!(connected(&then, NodeId(3)), 1);
            assert_eq!(nodes.iter().filter(|&&node| connected(&then, node) >= 3).count(), 1);
        }
    }
}
