//! The target of a fault. The plan contains a symbolic target, which is resolved to nodes when the step runs.
//!
//! For instance, the plan contains `leader` and not the number of a node, because the leader is not known before the
//! run. If a target cannot be resolved, for instance because there is no leader, the step is skipped and the reason is
//! recorded.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use evidence::history::NodeId;
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};

use crate::Rng;
use crate::cluster::Signals;

mod links;
pub(crate) mod roles;

pub use links::LinkTarget;
pub use roles::Roles;

/// A choice of nodes, written as `one`, `leader`, `followers`, `minority`, `majority`, `all`, `leader+1`,
/// `followers-2`, `n3`, `n1+n2`, `step-1`, `beside-step-1` or `@role`; or a choice of links, such as `leader->n2`.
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
    /// A random majority of the nodes, as small as possible.
    Majority,
    /// All nodes.
    All,
    /// All nodes without a role, or without a fault if this target defines no role.
    Rest,
    /// The leader and the given number of other nodes, chosen at random.
    LeaderAnd(usize),
    /// The given number of nodes, chosen at random from all nodes except the leader.
    SomeFollowers(usize),
    /// These nodes.
    Nodes(BTreeSet<NodeId>),
    /// The nodes that an earlier step of the schedule affected. Steps are numbered from 1.
    Step(usize),
    /// A random node except the leader and the nodes that an earlier step affected.
    Beside(usize),
    /// The nodes of a role that the schedule defines.
    Role(String),
    /// These links.
    Links(Vec<LinkTarget>),
}

/// The prefixes of the targets that refer to a step.
const STEP: &str = "step-";
const BESIDE: &str = "beside-step-";
/// The prefixes of the targets that contain a number of nodes.
const LEADER_AND: &str = "leader+";
const SOME_FOLLOWERS: &str = "followers-";

/// The symbolic targets and their names.
static NAMES: [(&str, Target); 8] = [
    ("one", Target::One),
    ("leader", Target::Leader),
    ("follower", Target::Follower),
    ("followers", Target::Followers),
    ("minority", Target::Minority),
    ("majority", Target::Majority),
    ("all", Target::All),
    ("rest", Target::Rest),
];

/// The notation and meaning of each target, in the order in which `harness list` shows them.
pub const ABOUT: &[(&str, &str)] = &[
    ("one", "any one node"),
    ("leader", "the leader of the highest known term when the step runs"),
    ("follower", "any one node except the leader"),
    ("followers", "all nodes except the leader"),
    ("minority", "the largest random minority, which may include the leader"),
    ("majority", "the smallest random majority"),
    ("all", "all nodes"),
    ("rest", "all nodes without another fault; in the definition of a role, all nodes without a role"),
    ("leader+1", "the leader and this number of other nodes, preferably nodes without another fault"),
    ("followers-2", "this number of nodes except the leader, preferably nodes without another fault"),
    ("n1+n2", "these nodes"),
    ("step-1", "the nodes that this earlier step of the schedule affected; only in plans"),
    ("beside-step-1", "any one node except the leader and the nodes that this step affected; only in plans"),
    ("@old", "the nodes of this role, which a scenario defines under [roles]"),
    (
        "leader->n2",
        "the links from one target to another, or in both directions with `<->`; for partition and packet faults",
    ),
];

impl Target {
    /// The targets at the ends of the links, or this target itself if it names nodes.
    pub(crate) fn ends(&self) -> Vec<&Self> {
        match self {
            Self::Links(links) => links.iter().flat_map(|link| [&link.from, &link.to]).collect(),
            nodes => vec![nodes],
        }
    }

    /// Like [`ends`](Self::ends), for changes.
    pub fn ends_mut(&mut self) -> Vec<&mut Self> {
        match self {
            Self::Links(links) => links.iter_mut().flat_map(|link| [&mut link.from, &mut link.to]).collect(),
            nodes => vec![nodes],
        }
    }

    /// Resolves the target to a sorted list of nodes. `steps` contains the state of each step of the schedule. Random
    /// choices prefer nodes that are not in `affected`.
    ///
    /// # Errors
    ///
    /// The reason why the target cannot be resolved, as text that can follow "skipped: ".
    pub(crate) fn resolve(
        &self,
        all: &[NodeId],
        leader: Option<NodeId>,
        steps: &[StepProgress],
        affected: &BTreeSet<NodeId>,
        rng: &mut Rng,
    ) -> Result<Vec<NodeId>, String> {
        let leader = || leader.ok_or_else(|| "no leader is known".to_owned());
        let followers =
            || leader().map(|leader| all.iter().copied().filter(|&node| node != leader).collect::<Vec<_>>());
        let hit = |number: usize| {
            steps
                .get(number - 1)
                .and_then(StepProgress::hit)
                .ok_or_else(|| format!("step {number} affected no node"))
        };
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
            Self::Rest => Some(Vec::from_iter(all.iter().copied().filter(|node| !affected.contains(node))))
                .filter(|rest| !rest.is_empty())
                .ok_or_else(|| "no node is left for `rest`".to_owned()),
            Self::Role(_) | Self::Links(_) => unreachable!("`Resolver` resolves roles and links"),
            Self::Nodes(nodes) => match nodes.iter().find(|node| !all.contains(node)) {
                Some(unknown) => Err(format!("there is no node {unknown} in this cluster")),
                None => Ok(nodes.iter().copied().collect()),
            },
            Self::Step(number) => hit(*number).map(<[_]>::to_vec),
            Self::Beside(number) => {
                let (hit, mut others) = (hit(*number)?, followers()?);
                others.retain(|node| !hit.contains(node));
                if others.is_empty() {
                    return Err(format!("there is no node except the leader and the nodes of step {number}"));
                }
                Ok(sample(&others, 1, affected, rng))
            }
        }
    }

    /// Checks that the target is possible in a cluster of `size` nodes.
    ///
    /// # Errors
    ///
    /// The reason why the target is not possible.
    pub fn check(&self, size: usize) -> Result<(), String> {
        let size_min = match self {
            Self::One | Self::Leader | Self::Majority | Self::All | Self::Step(_) | Self::Role(_) => 1,
            Self::Links(_) => {
                self.ends().iter().try_for_each(|end| end.check(size))?;
                2
            }
            Self::Follower | Self::Followers | Self::Rest => 2,
            Self::LeaderAnd(others) | Self::SomeFollowers(others) => others.saturating_add(1),
            Self::Minority | Self::Beside(_) => 3,
            Self::Nodes(nodes) => nodes.last().map_or(0, |node| usize::from(node.0)),
        };
        if size >= size_min {
            return Ok(());
        }
        Err(format!("target `{self}` needs a cluster of at least {size_min} nodes; this one has {size}"))
    }

    /// The number of nodes to which the target resolves in a cluster of `size` nodes. The number is 0 for the target
    /// `step-N`, because the nodes are already counted for step N. It is also 0 for a role.
    pub fn count(&self, size: usize) -> usize {
        match self {
            Self::One | Self::Leader | Self::Follower | Self::Beside(_) => 1,
            Self::Followers | Self::Rest => size.saturating_sub(1),
            Self::Minority => size.saturating_sub(1) / 2,
            Self::Majority => size / 2 + 1,
            Self::All => size,
            Self::LeaderAnd(more) => more.saturating_add(1),
            Self::SomeFollowers(many) => *many,
            Self::Nodes(nodes) => nodes.len(),
            Self::Step(_) | Self::Role(_) => 0,
            Self::Links(_) => self.ends().iter().map(|end| end.count(size)).sum::<usize>().min(size),
        }
    }

    /// Adapts the target to a plan from which steps were removed. `number` returns the new number of a step. Returns
    /// `None` if the target refers to a removed step.
    pub(crate) fn renumbered(&self, number: &dyn Fn(usize) -> Option<usize>) -> Option<Self> {
        match self {
            Self::Step(step) => number(*step).map(Self::Step),
            Self::Beside(step) => number(*step).map(Self::Beside),
            other => Some(other.clone()),
        }
    }

    /// Whether resolving the target requires a known leader.
    pub fn needs_leader(&self) -> bool {
        match self {
            Self::Leader | Self::Follower | Self::Followers => true,
            Self::LeaderAnd(_) | Self::SomeFollowers(_) | Self::Beside(_) => true,
            Self::Links(_) => self.ends().into_iter().any(Self::needs_leader),
            _ => false,
        }
    }
}

fn sample(nodes: &[NodeId], count: usize, affected: &BTreeSet<NodeId>, rng: &mut Rng) -> Vec<NodeId> {
    let mut shuffled = nodes.to_vec();
    shuffled.shuffle(rng);
    // Nodes without a fault are sorted to the front. The sort is stable, so nodes with the same sort key stay in random
    // order.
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
            Self::Links(links) => {
                f.pad(&links.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
            }
            Self::Step(number) => f.pad(&format!("{STEP}{number}")),
            Self::Beside(number) => f.pad(&format!("{BESIDE}{number}")),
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
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((_, target)) = NAMES.iter().find(|(name, _)| *name == text) {
            return Ok(target.clone());
        }
        if text.contains("->") {
            return text.split(',').map(str::parse).collect::<Result<_, _>>().map(Self::Links);
        }
        if let Some(name) = text.strip_prefix('@') {
            return Ok(Self::Role(name.to_owned()));
        }
        type Numbered = (&'static str, fn(usize) -> Target);
        const NUMBERED: [Numbered; 4] = [
            (STEP, Target::Step),
            (BESIDE, Target::Beside),
            (LEADER_AND, Target::LeaderAnd),
            (SOME_FOLLOWERS, Target::SomeFollowers),
        ];
        for (begin, target) in NUMBERED {
            if let Some(number) = text.strip_prefix(begin).and_then(|number| number.parse().ok())
                && number > 0
            {
                return Ok(target(number));
            }
        }
        text.split('+').map(str::parse).collect::<Result<_, String>>().map(Self::Nodes).map_err(|_| {
            let names = NAMES.each_ref().map(|(name, _)| *name).join(", ");
            format!("`{text}` is not a target; use {names}, or nodes such as n3 or n1+n2")
        })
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

/// The state of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum StepProgress {
    /// The step has not begun, or its fault has not affected any node yet.
    #[default]
    Pending,
    /// The step was skipped.
    Skipped,
    /// The fault of the step is in force on these nodes.
    InForce(Vec<NodeId>),
    /// The fault of the step was in force on these nodes and has been healed. The signals are the state of the cluster
    /// after the heal.
    Healed(Vec<NodeId>, Box<Signals>),
}

impl StepProgress {
    /// The nodes that the fault of the step affected.
    pub(crate) fn hit(&self) -> Option<&[NodeId]> {
        match self {
            Self::Pending | Self::Skipped => None,
            Self::InForce(nodes) | Self::Healed(nodes, _) => Some(nodes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn five() -> Vec<NodeId> {
        (1..=5).map(NodeId).collect()
    }

    fn resolve(text: &str, leader: Option<u16>, seed: u64) -> Result<Vec<u16>, String> {
        resolve_with_affected(text, leader, &[], seed)
    }

    fn resolve_with_affected(
        text: &str,
        leader: Option<u16>,
        affected: &[u16],
        seed: u64,
    ) -> Result<Vec<u16>, String> {
        let target = text.parse::<Target>()?;
        let affected = affected.iter().copied().map(NodeId).collect();
        let nodes = target.resolve(&five(), leader.map(NodeId), &[], &affected, &mut Rng::new(seed, 0))?;
        Ok(nodes.into_iter().map(|node| node.0).collect())
    }

    #[test]
    fn targets_are_printed_in_the_notation_that_is_parsed() {
        let symbols =
            ["one", "leader", "followers", "minority", "majority", "all", "leader+1", "followers-2"];
        for text in symbols.into_iter().chain([
            "n3",
            "n1+n2",
            "step-2",
            "beside-step-2",
            "@old",
            "n1->@old, leader<->step-1",
        ]) {
            let target = text.parse::<Target>().expect(text);
            assert_eq!(target.to_string(), text);
        }
    }

    #[test]
    fn the_error_for_an_unknown_target_lists_the_valid_ones() {
        let reason = "leadr".parse::<Target>().expect_err("no such target");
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
        assert_eq!(resolve("leader", None, 0), Err("no leader is known".to_owned()));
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
    fn a_step_target_resolves_to_the_nodes_that_the_step_affected() {
        let resolve = |text: &str, leader: Option<u16>, seed: u64| {
            let steps = [StepProgress::Skipped, StepProgress::InForce(vec![NodeId(2), NodeId(4)])];
            let target = text.parse::<Target>().expect("a target");
            target.resolve(&five(), leader.map(NodeId), &steps, &BTreeSet::new(), &mut Rng::new(seed, 1))
        };
        assert_eq!(resolve("step-2", None, 1), Ok(vec![NodeId(2), NodeId(4)]));
        assert_eq!(resolve("step-1", None, 1), Err("step 1 affected no node".to_owned()));
        assert!("step-0".parse::<Target>().is_err());
        let beside = (0..40).map(|seed| resolve("beside-step-2", Some(1), seed).expect("n3 and n5 are left"));
        assert_eq!(beside.collect::<BTreeSet<_>>(), [vec![NodeId(3)], vec![NodeId(5)]].into());
        assert_eq!(resolve("beside-step-1", Some(1), 1), Err("step 1 affected no node".to_owned()));
    }

    #[test]
    fn a_node_that_does_not_exist_is_an_error() {
        let reason = resolve("n2+n9", None, 0).expect_err("five nodes");
        assert_eq!(reason, "target `n2+n9` needs a cluster of at least 9 nodes; this one has 5");
    }
}
