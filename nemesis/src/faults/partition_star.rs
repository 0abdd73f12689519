//! Cuts all links except those of one central node, which is not the target. If the target is the leader, it loses its
//! quorum.
//!
//! ```text
//!         d
//!         │
//!     b ─ a ─ c        only a is connected to a majority; the target c was the leader
//!         │
//!         e
//! ```
//!
//! Only the central node `a` can win an election, but `a` still receives the heartbeats of the old leader. Without
//! CheckQuorum, the old leader never steps down and `a` never campaigns, so an outage until the heal is permitted. With
//! CheckQuorum, `a` is eventually elected. In a cluster of three nodes, the target and `a` are a majority, so the old
//! leader stays the leader.

use std::collections::BTreeSet;

use checkers::history::NodeId;
use rand::seq::IndexedRandom;

use super::shape::{Service, Shape, all_links};
use crate::Rng;
use crate::net::{Endpoint, Link};
use crate::target::Target;

/// Cuts links so that a star topology remains. The target is never the center of the star.
pub(super) static PARTITION_STAR: Shape = Shape {
    name: "partition-star",
    about: "connect all nodes only to one central node, which is not the target",
    targets: &[Target::Leader, Target::One],
    nodes_min: 3,
    service: Service::Uncertain,
    cuts,
};

fn cuts(nodes: &[NodeId], targets: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
    let rest = nodes.iter().filter(|node| !targets.contains(node)).collect::<Vec<_>>();
    let Some(&&centre) = rest.choose(rng) else { return BTreeSet::new() };
    let centre = Endpoint::Node(centre);
    all_links(nodes).filter(|link| link.from != centre && link.to != centre).collect()
}

#[cfg(test)]
mod tests {
    use super::super::shape::cut_pairs;
    use super::*;

    #[test]
    fn the_target_is_never_the_centre() {
        let stars = (0..40).map(|seed| cut_pairs(&PARTITION_STAR, 4, &[1], seed)).collect::<BTreeSet<_>>();
        let expected = ["n1-n2 n1-n3 n2-n3", "n1-n2 n1-n4 n2-n4", "n1-n3 n1-n4 n3-n4"];
        assert_eq!(stars, expected.map(str::to_owned).into());
    }
}
