//! Resolves targets that contain roles and links.
//!
//! A role is a name for nodes, such as `old = "leader"`. It is assigned when the first instruction that
//! targets it begins, and keeps its nodes for the rest of the script. A random choice prefers nodes without a
//! role, so that two roles that are both defined as `follower` get different nodes.
//!
//! `rest` is what the script has not singled out: the nodes without a role, or without a fault as long as no
//! role is assigned.

use std::collections::{BTreeMap, BTreeSet};

use evidence::Topology;
use evidence::history::NodeId;
use sandbox::net::{Endpoint, Link};

use super::{Target, TargetError};
use crate::Rng;

/// The definitions of the roles of a script, by name.
pub type Roles = BTreeMap<String, Target>;
/// The nodes of the roles that are assigned.
pub(crate) type Assigned = BTreeMap<String, Vec<NodeId>>;

/// The state of a run from which the target of one instruction is resolved.
pub(crate) struct Resolver<'a> {
    pub(crate) topology: Topology,
    pub(crate) leader: Option<NodeId>,

    /// The nodes that random choices avoid.
    pub(crate) affected: BTreeSet<NodeId>,
    /// Those of them that do not run.
    pub(crate) down: BTreeSet<NodeId>,
    /// The targets of earlier faults, the last one first.
    pub(crate) hurt: &'a [NodeId],
    pub(crate) roles: &'a Roles,
    pub(crate) assigned: &'a mut Assigned,
}

impl Resolver<'_> {
    /// Returns the nodes of a target, and its links if it names links.
    ///
    /// # Errors
    ///
    /// As for [`Target::resolve`].
    pub(crate) fn resolve(
        mut self,
        target: &Target,
        rng: &mut Rng,
    ) -> Result<(Vec<NodeId>, Option<BTreeSet<Link>>), TargetError> {
        let Target::Links(named) = target else { return Ok((self.nodes(target, rng)?, None)) };

        // `rest` depends on the roles, so the order in which the links name them must not matter.
        if target.ends().into_iter().any(|end| self.is_rest(end)) {
            for end in target.ends() {
                if matches!(end, Target::Role(_)) && !self.is_rest(end) {
                    self.nodes(end, rng)?;
                }
            }
        }

        let mut ends = BTreeSet::new();
        let mut links = BTreeSet::new();
        for link in named {
            let (sources, destinations) = match (&link.from, &link.to) {
                (None, None) => unreachable!("the parser refuses a link without a node"),
                (Some(end), None) | (None, Some(end)) => {
                    for node in self.nodes(end, rng)? {
                        ends.insert(node);
                        let responses = Link::new(node, Endpoint::Harness);
                        let named = if link.to.is_none() { responses } else { responses.reversed() };
                        links.insert(named);
                        if link.both_ways {
                            links.insert(named.reversed());
                        }
                    }
                    continue;
                }
                (Some(from), Some(Target::Rest)) => {
                    let sources = self.nodes(from, rng)?;
                    (sources.clone(), self.rest(&sources)?)
                }
                (Some(Target::Rest), Some(to)) => {
                    let destinations = self.nodes(to, rng)?;
                    (self.rest(&destinations)?, destinations)
                }
                (Some(from), Some(to)) => (self.nodes(from, rng)?, self.nodes(to, rng)?),
            };

            for &from in &sources {
                for &to in destinations.iter().filter(|&&to| to != from) {
                    ends.extend([from, to]);
                    links.insert(Link::new(from, to));
                    if link.both_ways {
                        links.insert(Link::new(to, from));
                    }
                }
            }
        }

        if links.is_empty() {
            return Err(TargetError::SameEnds);
        }
        Ok((ends.into_iter().collect(), Some(links)))
    }

    /// Like [`resolve`](Self::resolve), as if the cluster had only its members.
    pub(crate) fn resolve_members(
        mut self,
        target: &Target,
        rng: &mut Rng,
    ) -> Result<(Vec<NodeId>, Option<BTreeSet<Link>>), TargetError> {
        let members = self.topology.members();
        self.topology.0.retain(|group| group.is_member);
        // An earlier line may have given a role to another node.
        let (nodes, links) = self.resolve(target, rng)?;
        if nodes.iter().all(|node| members.contains(node)) {
            Ok((nodes, links))
        } else {
            Err(TargetError::NoMember)
        }
    }

    fn is_rest(&self, target: &Target) -> bool {
        match target {
            Target::Role(name) => self.roles[name] == Target::Rest,
            other => *other == Target::Rest,
        }
    }

    /// Resolves `rest`, without the `other` end of its link.
    fn rest(&self, other: &[NodeId]) -> Result<Vec<NodeId>, TargetError> {
        let mut named: BTreeSet<_> = self.assigned.values().flatten().copied().collect();
        if named.is_empty() {
            named.clone_from(&self.affected);
        }
        named.extend(other);
        super::rest(&self.topology.all(), &named)
    }

    fn healthiest(&self) -> Vec<NodeId> {
        let mut nodes = self.topology.members();
        nodes.sort_by_key(|node| {
            let age = self.hurt.iter().position(|hurt| hurt == node).unwrap_or(usize::MAX);
            (age == 0, Some(*node) != self.leader, std::cmp::Reverse(age))
        });
        nodes.truncate(Target::Healthiest.count(nodes.len()));
        nodes.sort_unstable();
        nodes
    }

    fn nodes(&mut self, target: &Target, rng: &mut Rng) -> Result<Vec<NodeId>, TargetError> {
        let healthiest = self.healthiest();
        let mut resolve = |target: &Target, avoided: &BTreeSet<NodeId>| match target {
            Target::Healthiest => Ok(healthiest.clone()),
            _ => target.resolve(&target.candidates(&self.topology)?, self.leader, avoided, rng),
        };

        let nodes = match target {
            Target::Role(name) => {
                if !self.assigned.contains_key(name) {
                    let definition = &self.roles[name];
                    let taken: BTreeSet<_> = self.assigned.values().flatten().copied().collect();
                    let mut nodes = resolve(definition, &taken)?;
                    // After `kill leader`, the dead node is a follower too, but no further fault could hit
                    // it.
                    if *definition != Target::Rest && nodes.iter().any(|node| self.down.contains(node)) {
                        let running = resolve(definition, &(&taken | &self.down))?;
                        if !running.iter().any(|node| taken.contains(node)) {
                            nodes = running;
                        }
                    }
                    self.assigned.insert(name.clone(), nodes);
                }
                self.assigned[name].clone()
            }
            Target::Rest => return self.rest(&[]),
            Target::Union(parts) => {
                let mut nodes = BTreeSet::new();
                for part in parts {
                    nodes.extend(self.nodes(part, rng)?);
                }
                nodes.into_iter().collect()
            }
            other => resolve(other, &self.affected)?,
        };

        // The ends of `one->one` must differ.
        self.affected.extend(&nodes);
        Ok(nodes)
    }
}

impl Target {
    /// Like [`check`](Self::check), and also checks the definitions of the roles that the target names.
    pub(crate) fn check_with(&self, roles: &Roles, size: usize) -> Result<(), TargetError> {
        for end in self.ends() {
            let Self::Role(name) = end else { continue };
            match roles.get(name) {
                None => return Err(TargetError::NoRole(name.clone())),
                Some(wrong @ (Self::Role(_) | Self::Union(_) | Self::Links(_))) => {
                    return Err(TargetError::Definition(wrong.clone()));
                }
                Some(definition) => definition.check(size)?,
            }
        }
        self.check(size)
    }
}
