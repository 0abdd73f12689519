//! Cuts links so that the only node that is connected to a majority cannot be elected, because its log is behind.
//!
//! ```text
//!   first     a is isolated; the leader c and the other nodes commit entries that a does not receive
//!   then          d
//!                 │
//!             b ─ a ─ e      c is isolated, and the other nodes are connected only to a
//! ```
//!
//! Only node `a` can reach a quorum, but the other nodes do not vote for `a`, because `a` lacks committed entries. So a
//! correct Raft cluster has no leader until the heal, with or without PreVote and CheckQuorum. A system that elects `a`
//! loses acknowledged writes. There are two exceptions in which a correct cluster can elect a leader. In a cluster of
//! three nodes, the node that is neither `a` nor `c` can be elected with the vote of `a`. If no entry was committed
//! while `a` was isolated, `a` itself can be elected.

use std::collections::BTreeSet;
use std::time::Duration;

use checkers::history::{Evidence, NodeId, Outcome, Receipt};
use rand::seq::IndexedRandom;

use super::shape::{Service, all_links, is_among, nodes_outside_core};
use super::{Fault, FaultError, InjectionParams, Model, Needs, links};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::faults::{Param, Range};
use crate::net::Link;
use crate::target::Target;

/// Cuts two sets of links, one after the other.
pub(super) struct ConstrainedElection;

/// The links to cut first, and the links to cut after that.
struct Plan {
    first: BTreeSet<Link>,
    then: BTreeSet<Link>,
}

const PARAMS: &[Param] = &[Param {
    name: "lag_ms",
    about: "how long the node is isolated while the others commit entries",
    range: Range::Number { min: 0, max: 10_000, usual: &[300, 600] },
}];

impl Fault for ConstrainedElection {
    fn name(&self) -> &'static str {
        "constrained-election"
    }

    fn about(&self) -> &'static str {
        "isolate the target node; the only node connected to a majority lacks recently committed entries"
    }

    fn needs(&self) -> Needs {
        Needs::Links
    }

    fn targets(&self) -> &'static [Target] {
        &[Target::Leader, Target::One]
    }

    fn nodes_min(&self) -> u16 {
        3
    }

    fn max_affected_nodes(&self, size: usize, targets: usize) -> usize {
        let nodes = (1..=u16::try_from(size).expect("clusters are small")).map(NodeId).collect::<Vec<_>>();
        let plan = plan(&nodes, &nodes[..targets.min(size)], &mut Rng::new(0, 0));
        nodes_outside_core(nodes, &plan.then)
    }

    fn params(&self) -> &'static [Param] {
        PARAMS
    }

    fn model(&self, nodes: &[NodeId], injection: &InjectionParams<'_>, rng: &mut Rng) -> Option<Model> {
        let Plan { first, then } = plan(nodes, injection.targets, rng);
        let lag = Duration::from_millis(injection.params.number("lag_ms").unsigned_abs());
        Some(Model::CutInTurn(first, lag, then))
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let Plan { first, then } = plan(&cluster.nodes(), injection.targets, rng);
        // The links that must be opened after the second set of links was cut. Links that another fault has cut must
        // not be opened.
        let links = cluster.links().ok_or(FaultError::NoSwitch)?;
        let opens =
            first.difference(&then).copied().filter(|&link| !links.rule(link).block).collect::<Vec<_>>();
        let behind_cut = links::cut(cluster, &first, active)?;
        let lag_ms = u64::try_from(injection.params.number("lag_ms")).expect("params are within their range");
        // During this wait, the other nodes commit the entries that the isolated node must lack.
        let _in_time = cluster.wait(Duration::from_millis(lag_ms), active);
        // The second set of links is cut before the first set is opened, so that the isolated node cannot catch up in
        // between.
        let target_cut = links::cut(cluster, &then, active)?;
        let mut opened = ActiveFault::default();
        opened.cut.extend(opens.iter().filter_map(|link| active.cut.remove_entry(link)));
        let opened = links::restore(cluster, &mut opened, &ActiveFault::default())?;

        let seen = Service::Uncertain.in_words().to_owned();
        let shape = Evidence { source: "shape".to_owned(), node: None, seen };
        let parts = [&behind_cut, &target_cut, &opened];
        let missing = parts.iter().any(|part| part.outcome == Outcome::Indeterminate);
        let outcome = if missing { Outcome::Indeterminate } else { target_cut.outcome };
        let evidence = [behind_cut.evidence, target_cut.evidence, opened.evidence, vec![shape]].concat();
        Ok(Receipt { outcome, evidence })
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

fn plan(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> Plan {
    let rest = nodes.iter().filter(|node| !targets.contains(node)).collect::<Vec<_>>();
    let Some(&&behind) = rest.choose(rng) else {
        return Plan { first: BTreeSet::new(), then: BTreeSet::new() };
    };
    let touches = |link: &Link| is_among(&[behind], link.from) || is_among(&[behind], link.to);
    let isolates_target = |link: &Link| is_among(targets, link.from) || is_among(targets, link.to);
    Plan {
        first: all_links(nodes).filter(touches).collect(),
        then: all_links(nodes).filter(|link| isolates_target(link) || !touches(link)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_that_was_isolated_first_is_connected_to_a_majority() {
        let nodes = (1..=5).map(NodeId).collect::<Vec<_>>();
        for seed in 0..20 {
            let Plan { first, then } = plan(&nodes, &[NodeId(3)], &mut Rng::new(seed, 0));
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
