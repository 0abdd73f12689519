//! The target of a fault. The plan contains a symbolic target, which is resolved to nodes when the fault is
//! injected.
//!
//! For instance, the plan contains `leader` and not the number of a node, because the leader is not known
//! before the run. If a target cannot be resolved, for instance because there is no leader, the injection is
//! skipped and the reason is recorded.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use evidence::Topology;
use evidence::history::NodeId;
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};

use crate::Rng;

mod links;
pub(crate) mod roles;

pub use links::LinkTarget;
pub use roles::Roles;

/// A choice of nodes, written as `one`, `leader`, `followers`, `minority`, `majority`, `all`, `leader+1`,
/// `followers-2`, `n3`, `n1+n2`, `@role` or `@a+@b`; or a choice of links, such as `leader->n2`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// A random node.
    One,
    /// The leader of the highest known term.
    Leader,
    /// A random node except the leader.
    Follower,
    /// All nodes except the leader.
    Followers,
    /// A random minority of the nodes, as large as possible. The minority may include the leader.
    Minority,
    /// A minority, as large as possible, of the leader and the nodes whose last fault is longest ago. The
    /// node that was hurt last is not among them, so the others need it.
    Healthiest,
    /// A random majority of the nodes, as small as possible.
    Majority,
    /// All nodes.
    All,
    /// All nodes without a role, or without a fault as long as no role is assigned.
    Rest,
    /// The leader and the given number of other nodes, chosen at random.
    LeaderAnd(usize),
    /// The given number of nodes, chosen at random from all nodes except the leader.
    SomeFollowers(usize),
    /// These nodes.
    Nodes(BTreeSet<NodeId>),

    /// `one`, `minority`, `majority` or `all` among the nodes of the group with this name.
    InGroup(Box<Target>, String),
    /// The nodes of a role that the script defines.
    Role(String),
    /// The nodes of several roles and names, such as `@a+@b` or `@a+n3`.
    Union(Vec<Target>),
    /// These links.
    Links(Vec<LinkTarget>),
}

/// Why a target is invalid, or has no nodes at the moment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum TargetError {
    #[error("`{0}` is not a target; use {names}, a role such as @old, one-of-GROUP, or nodes such as n3 or n1+n2", names = NAMES.each_ref().map(|(name, _)| *name).join(", "))]
    Unknown(String),
    #[error("`{0}` is not a link; write links as `n1->n2, leader<->n3`")]
    NoLink(String),
    #[error("target `{0}` names links; name nodes, or use a fault such as partition, delay or loss")]
    Links(Target),
    #[error("it always affects the whole cluster, so its only target is `all`")]
    OnlyAll,
    #[error("`all` leaves no other node; use leader, one or minority")]
    NoOtherNode,
    #[error("target `{target}` needs a cluster of at least {size_min} nodes; this one has {size}")]
    TooFewNodes { target: Target, size_min: usize, size: usize },
    #[error("there is no role `{0}`; a scenario defines it as in roles = {{ {0} = \"leader\" }}")]
    NoRole(String),
    #[error("`{0}` cannot define a role; use a target such as leader, follower or n1")]
    Definition(Target),
    #[error("the system has no group `{0}`; its description defines groups as [groups.NAME]")]
    NoGroup(String),
    #[error("it acts only on members, but the target includes a node of another group")]
    NoMember,
    #[error("no leader is known")]
    NoLeader,
    #[error("no node is left for `rest`")]
    NoRest,
    #[error(
        "`rest` would be all nodes, because none has a role or a fault yet; use a role first, or write `all`"
    )]
    RestIsAll,
    #[error("both ends of the link are the same node")]
    SameEnds,
}

/// The prefixes of the targets that contain a number of nodes.
const LEADER_AND: &str = "leader+";
const SOME_FOLLOWERS: &str = "followers-";

/// What stands between a target and the name of its group.
const OF_GROUP: &str = "-of-";
/// In a scenario, this name stands for one of the extra groups, which the planner draws.
pub const ANY_GROUP: &str = "any";

/// The symbolic targets and their names.
static NAMES: [(&str, Target); 9] = [
    ("one", Target::One),
    ("leader", Target::Leader),
    ("follower", Target::Follower),
    ("followers", Target::Followers),
    ("minority", Target::Minority),
    ("healthiest", Target::Healthiest),
    ("majority", Target::Majority),
    ("all", Target::All),
    ("rest", Target::Rest),
];

/// The notation and meaning of each target, in the order in which `harness list` shows them.
pub const ABOUT: &[(&str, &str)] = &[
    ("one", "any one node"),
    ("leader", "the leader of the highest known term when the line runs"),
    ("follower", "any one node except the leader"),
    ("followers", "all nodes except the leader"),
    ("minority", "the largest random minority, which may include the leader"),
    (
        "healthiest",
        "as many nodes as a minority can have: first the leader, then those whose last fault is oldest; never the node that a fault hit last",
    ),
    ("majority", "the smallest random majority"),
    ("all", "all nodes"),
    (
        "rest",
        "all nodes without a role; as long as no role has nodes, those without another fault; never all nodes",
    ),
    ("leader+1", "the leader and this number of other nodes, preferably nodes without another fault"),
    ("followers-2", "this number of nodes except the leader, preferably nodes without another fault"),
    ("one-of-etcd", "one node of this group; likewise minority-of-, majority-of- and all-of-"),
    ("n1+n2", "these nodes"),
    ("@old", "the nodes of this role, which a scenario defines in `roles`; `@a+@b` has those of both roles"),
    (
        "leader->n2",
        "the links from one target to another, or in both directions with `<->`; one end can be `clients`; for partition and packet faults",
    ),
];

impl Target {
    /// The simple targets of which this one consists: the ends of links, the parts of a union, or else
    /// itself.
    pub fn ends(&self) -> Vec<&Self> {
        match self {
            Self::Links(links) => {
                links.iter().flat_map(|link| [&link.from, &link.to]).flatten().flat_map(Self::ends).collect()
            }
            Self::Union(parts) => parts.iter().collect(),
            nodes => vec![nodes],
        }
    }

    /// Like [`ends`](Self::ends), for changes.
    pub(crate) fn ends_mut(&mut self) -> Vec<&mut Self> {
        match self {
            Self::Links(links) => {
                links.iter_mut().flat_map(|link| [&mut link.from, &mut link.to]).flatten().collect()
            }
            nodes => vec![nodes],
        }
    }

    /// Returns the target with other nodes in place of each numbered one; `None` if no node or no link is
    /// left.
    pub fn with_nodes(&self, replace: &dyn Fn(NodeId) -> Vec<NodeId>) -> Option<Self> {
        match self {
            Self::Nodes(nodes) => {
                let nodes: BTreeSet<_> = nodes.iter().flat_map(|&node| replace(node)).collect();
                (!nodes.is_empty()).then_some(Self::Nodes(nodes))
            }
            Self::Links(links) => {
                let end = |end: &Option<Self>| {
                    end.as_ref().map_or(Some(None), |end| end.with_nodes(replace).map(Some))
                };
                let replaced = |link: &LinkTarget| {
                    Some(LinkTarget { from: end(&link.from)?, to: end(&link.to)?, both_ways: link.both_ways })
                };
                let links: Vec<_> = links.iter().filter_map(replaced).collect();
                (!links.is_empty()).then_some(Self::Links(links))
            }
            other => Some(other.clone()),
        }
    }

    /// Returns the nodes among which the target chooses.
    ///
    /// # Errors
    ///
    /// The group that it names does not exist.
    pub fn candidates(&self, topology: &Topology) -> Result<Vec<NodeId>, TargetError> {
        Ok(match self {
            Self::InGroup(_, name) => {
                topology.named(name).ok_or_else(|| TargetError::NoGroup(name.clone()))?.nodes.clone()
            }
            Self::Minority | Self::Majority => topology.voters(),
            _ if self.needs_leader() || *self == Self::Healthiest => topology.members(),
            _ => topology.all(),
        })
    }

    /// Like [`check`](Self::check), for a cluster with groups.
    ///
    /// # Errors
    ///
    /// The reason why the target is not possible.
    pub fn check_in(&self, topology: &Topology) -> Result<(), TargetError> {
        self.check(topology.all().len())?;
        self.ends().into_iter().try_for_each(|end| end.check(end.candidates(topology)?.len()))
    }

    /// Resolves the target to a sorted list of its [candidates](Self::candidates), which are `all`. Random
    /// choices prefer nodes that are not in `affected`.
    ///
    /// # Errors
    ///
    /// The reason why the target cannot be resolved.
    pub(crate) fn resolve(
        &self,
        all: &[NodeId],
        leader: Option<NodeId>,

        affected: &BTreeSet<NodeId>,
        rng: &mut Rng,
    ) -> Result<Vec<NodeId>, TargetError> {
        let leader = || leader.ok_or(TargetError::NoLeader);
        let followers =
            || leader().map(|leader| all.iter().copied().filter(|&node| node != leader).collect::<Vec<_>>());

        self.check(all.len())?;
        match self {
            Self::One | Self::Minority | Self::Majority => {
                Ok(sample(all, self.count(all.len()), affected, rng))
            }
            Self::Follower | Self::SomeFollowers(_) => {
                Ok(sample(&followers()?, self.count(all.len()), affected, rng))
            }
            Self::Leader => Ok(vec![leader()?]),
            Self::Followers => followers(),
            Self::LeaderAnd(more) => {
                let mut nodes = sample(&followers()?, *more, affected, rng);
                nodes.push(leader()?);
                nodes.sort_unstable();
                Ok(nodes)
            }
            Self::All => Ok(all.to_vec()),
            Self::InGroup(part, _) => part.resolve(all, None, affected, rng),
            Self::Rest => rest(all, affected),
            Self::Role(_) | Self::Union(_) | Self::Links(_) | Self::Healthiest => {
                unreachable!("`Resolver` resolves these")
            }
            Self::Nodes(nodes) => Ok(nodes.iter().copied().collect()),
        }
    }

    /// Checks that the target is possible in a cluster of `size` nodes.
    ///
    /// # Errors
    ///
    /// The reason why the target is not possible.
    pub fn check(&self, size: usize) -> Result<(), TargetError> {
        let size_min = match self {
            Self::One | Self::Leader | Self::Majority | Self::All | Self::Role(_) => 1,
            Self::Union(_) | Self::Links(_) => {
                self.ends().iter().try_for_each(|end| end.check(size))?;
                2
            }
            Self::Follower | Self::Followers | Self::Rest => 2,
            Self::LeaderAnd(others) | Self::SomeFollowers(others) => others.saturating_add(1),
            Self::Minority | Self::Healthiest => 3,
            Self::InGroup(part, _) => return part.check(size),
            Self::Nodes(nodes) => nodes.last().map_or(0, |node| usize::from(node.0)),
        };
        if size >= size_min {
            return Ok(());
        }
        Err(TargetError::TooFewNodes { target: self.clone(), size_min, size })
    }

    /// The number of nodes to which the target resolves in a cluster of `size` nodes. It is 0 for a role.
    pub fn count(&self, size: usize) -> usize {
        match self {
            Self::One | Self::Leader | Self::Follower => 1,
            Self::Followers | Self::Rest => size.saturating_sub(1),
            Self::Minority | Self::Healthiest => size.saturating_sub(1) / 2,
            Self::Majority => size / 2 + 1,
            Self::All => size,
            Self::InGroup(part, _) => part.count(size),
            Self::LeaderAnd(more) => more.saturating_add(1),
            Self::SomeFollowers(many) => *many,
            Self::Nodes(nodes) => nodes.len(),
            Self::Role(_) => 0,
            Self::Union(_) | Self::Links(_) => {
                self.ends().iter().map(|end| end.count(size)).sum::<usize>().min(size)
            }
        }
    }

    /// Whether resolving the target requires a known leader.
    pub fn needs_leader(&self) -> bool {
        match self {
            Self::Leader | Self::Follower | Self::Followers => true,
            Self::LeaderAnd(_) | Self::SomeFollowers(_) => true,
            Self::Links(_) => self.ends().into_iter().any(Self::needs_leader),
            _ => false,
        }
    }
}

/// Returns the nodes that are not `named`. If none is named, a fault for a part of the cluster would hit all
/// of it.
fn rest(all: &[NodeId], named: &BTreeSet<NodeId>) -> Result<Vec<NodeId>, TargetError> {
    let rest: Vec<_> = all.iter().copied().filter(|node| !named.contains(node)).collect();
    if rest.is_empty() {
        Err(TargetError::NoRest)
    } else if rest.len() == all.len() {
        Err(TargetError::RestIsAll)
    } else {
        Ok(rest)
    }
}

fn sample(nodes: &[NodeId], count: usize, affected: &BTreeSet<NodeId>, rng: &mut Rng) -> Vec<NodeId> {
    let mut shuffled = nodes.to_vec();
    shuffled.shuffle(rng);
    // Nodes without a fault are sorted to the front. The sort is stable, so nodes with the same sort key stay
    // in random order.
    shuffled.sort_by_key(|node| affected.contains(node));
    shuffled.truncate(count);
    shuffled.sort_unstable();
    shuffled
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes(nodes) => f.pad(&nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join("+")),
            Self::Role(name) => f.pad(&format!("@{name}")),
            Self::Union(parts) => f.pad(&parts.iter().map(ToString::to_string).collect::<Vec<_>>().join("+")),
            Self::Links(links) => {
                f.pad(&links.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
            }

            Self::InGroup(part, group) => f.pad(&format!("{part}{OF_GROUP}{group}")),
            Self::LeaderAnd(more) => f.pad(&format!("{LEADER_AND}{more}")),
            Self::SomeFollowers(many) => f.pad(&format!("{SOME_FOLLOWERS}{many}")),
            _ => {
                let named = NAMES.iter().find(|(_, target)| target == self);
                f.pad(named.expect("every other symbolic target has a name").0)
            }
        }
    }
}

impl FromStr for Target {
    type Err = TargetError;

    fn from_str(text: &str) -> Result<Self, TargetError> {
        if let Some((_, target)) = NAMES.iter().find(|(name, _)| *name == text) {
            return Ok(target.clone());
        }

        if text.contains("->") {
            return text.split(',').map(str::parse).collect::<Result<_, _>>().map(Self::Links);
        }

        if text.contains('@') && text.contains('+') {
            let part =
                |part: &str| part.parse().ok().filter(|part| matches!(part, Self::Role(_) | Self::Nodes(_)));
            let parts = text.split('+').map(part).collect::<Option<_>>();
            return parts.map(Self::Union).ok_or_else(|| TargetError::Unknown(text.to_owned()));
        }

        if let Some(name) = text.strip_prefix('@') {
            return Ok(Self::Role(name.to_owned()));
        }

        if let Some((part, group)) = text.split_once(OF_GROUP)
            && let Ok(part @ (Self::One | Self::Minority | Self::Majority | Self::All)) = part.parse()
        {
            return Ok(Self::InGroup(part.into(), group.to_owned()));
        }

        let number = |prefix| text.strip_prefix(prefix)?.parse().ok().filter(|number| *number > 0);
        let nodes = text.split('+').map(|node| node.parse().ok()).collect::<Option<_>>();
        let target =
            number(LEADER_AND).map(Self::LeaderAnd).or(number(SOME_FOLLOWERS).map(Self::SomeFollowers));
        target.or(nodes.map(Self::Nodes)).ok_or_else(|| TargetError::Unknown(text.to_owned()))
    }
}

impl Serialize for Target {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Target {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::targets::roles::Assigned;
    use crate::targets::roles::Resolver;

    fn five() -> Vec<NodeId> {
        (1..=5).map(NodeId).collect()
    }

    fn resolve(text: &str, leader: Option<u16>, seed: u64) -> Result<Vec<u16>, TargetError> {
        resolve_with_affected(text, leader, &[], seed)
    }

    fn resolve_with_affected(
        text: &str,
        leader: Option<u16>,
        affected: &[u16],
        seed: u64,
    ) -> Result<Vec<u16>, TargetError> {
        let target = text.parse::<Target>()?;
        let affected = affected.iter().copied().map(NodeId).collect();
        let resolver = Resolver {
            hurt: &[],
            topology: Topology::alike(&five()),
            leader: leader.map(NodeId),
            affected,
            down: BTreeSet::new(),
            roles: &Roles::new(),
            assigned: &mut Assigned::new(),
        };
        let (nodes, _) = resolver.resolve(&target, &mut Rng::new(seed, 0))?;
        Ok(nodes.into_iter().map(|node| node.0).collect())
    }

    #[test]
    fn a_role_goes_to_a_node_that_runs() {
        for seed in 0..20 {
            let down = BTreeSet::from([1, 2, 3].map(NodeId));
            let resolver = Resolver {
                hurt: &[],
                topology: Topology::alike(&five()),
                leader: Some(NodeId(5)),
                affected: down.clone(),
                down,
                roles: &Roles::from([("victim".to_owned(), Target::Follower)]),
                assigned: &mut Assigned::new(),
            };
            let resolved = resolver.resolve(&Target::Role("victim".to_owned()), &mut Rng::new(seed, 0));
            assert_eq!(resolved.expect("a leader is known").0, [NodeId(4)]);
        }
    }

    #[test]
    fn the_rest_is_the_same_wherever_a_line_names_it() {
        let roles = [("a", "n1"), ("b", "n2"), ("others", "rest")];
        let roles = Roles::from(roles.map(|(name, target)| (name.to_owned(), target.parse().expect(target))));
        let links = |text: &str| {
            let resolver = Resolver {
                hurt: &[],
                topology: Topology::alike(&five()),
                leader: Some(NodeId(1)),
                affected: BTreeSet::new(),
                down: BTreeSet::new(),
                roles: &roles,
                assigned: &mut Assigned::new(),
            };
            resolver.resolve(&text.parse().expect(text), &mut Rng::new(0, 0)).map(|(_, links)| links)
        };
        for (text, meant) in [
            ("@a->rest, @b->rest", "n1+n2->n3+n4+n5"),
            ("rest->@a, rest->@b", "n3+n4+n5->n1+n2"),
            ("@others->@a, @others->@b", "n3+n4+n5->n1+n2"),
            ("rest->@a+@b", "n3+n4+n5->n1+n2"),
            ("rest->leader", "followers->leader"),
        ] {
            assert_eq!(links(text), Ok(links(meant).expect(meant)), "{text}");
        }
        for text in ["rest", "@others"] {
            assert_eq!(links(text), Err(TargetError::RestIsAll), "{text}");
        }
    }

    #[test]
    fn targets_are_printed_in_the_notation_that_is_parsed() {
        let symbols =
            ["one", "leader", "followers", "minority", "majority", "all", "leader+1", "followers-2"];
        for text in symbols.into_iter().chain([
            "n3",
            "n1+n2",
            "@old",
            "@a+@b<->@c+n3",
            "leader->all-of-etcd",
            "n1->@old, leader<->rest, clients->one",
        ]) {
            let target = text.parse::<Target>().expect(text);
            assert_eq!(target.to_string(), text);
        }
    }

    #[test]
    fn the_error_for_an_unknown_target_lists_the_valid_ones() {
        let reason = "leadr".parse::<Target>().expect_err("no such target").to_string();
        assert!(reason.contains("`leadr` is not a target; use one, leader, follower, followers"), "{reason}");
    }

    #[test]
    fn symbolic_targets_depend_on_the_leader() {
        assert_eq!(resolve("leader", Some(4), 0), Ok(vec![4]));
        assert_eq!(resolve("followers", Some(4), 0), Ok(vec![1, 2, 3, 5]));
        for seed in 0..20 {
            let both = resolve("leader+1", Some(4), seed).expect("five nodes");
            assert!(both.len() == 2 && both.contains(&4) && both.is_sorted(), "{both:?}");
        }
        assert_eq!(resolve("leader", None, 0), Err(TargetError::NoLeader));
    }

    #[test]
    fn a_number_of_nodes_prefers_nodes_without_a_fault() {
        for seed in 0..20 {
            let with = resolve("leader+1", Some(4), seed).expect("five nodes");
            assert!(with.len() == 2 && with.contains(&4), "{with:?}");
            let without = resolve("followers-2", Some(4), seed).expect("five nodes");
            assert!(without.len() == 2 && !without.contains(&4), "{without:?}");
            let free = resolve_with_affected("followers-2", Some(4), &[1, 2], seed);
            assert_eq!(free, Ok(vec![3, 5]));
        }
        assert!(Target::LeaderAnd(5).check(5).is_err(), "the cluster has only four followers");
    }

    #[test]
    fn a_minority_sometimes_includes_the_leader() {
        let minorities = (0..100).map(|seed| resolve("minority", Some(4), seed).expect("five nodes"));
        let with_leader =
            minorities.inspect(|nodes| assert_eq!(nodes.len(), 2)).filter(|n| n.contains(&4)).count();
        assert!((20..60).contains(&with_leader), "{with_leader} of 100, expected about 40");
    }

    #[test]
    fn the_same_seed_selects_the_same_nodes() {
        assert_eq!(resolve("majority", None, 7), resolve("majority", None, 7));
        assert_eq!(resolve("majority", None, 7).expect("five nodes").len(), 3);
    }

    #[test]
    fn random_targets_prefer_nodes_without_a_fault() {
        for seed in 0..50 {
            assert_eq!(resolve_with_affected("one", None, &[1, 2, 4, 5], seed), Ok(vec![3]));
            assert_eq!(resolve_with_affected("follower", Some(3), &[1, 2, 4], seed), Ok(vec![5]));
            let majority = resolve_with_affected("majority", None, &[1, 2, 3, 4], seed).expect("five nodes");
            assert!(majority.len() == 3 && majority.contains(&5));
            assert_eq!(
                resolve_with_affected("leader", Some(4), &[4], seed),
                Ok(vec![4]),
                "this target is not random"
            );
        }
    }

    #[test]
    fn a_node_that_does_not_exist_is_an_error() {
        let reason = resolve("n2+n9", None, 0).expect_err("five nodes").to_string();
        assert_eq!(reason, "target `n2+n9` needs a cluster of at least 9 nodes; this one has 5");
    }
}
