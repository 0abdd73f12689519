//! Resolves targets that contain roles and links.
//!
//! A role is a name for nodes, such as `old = "leader"`. It is assigned when the first step that targets it begins, and
//! keeps its nodes for the rest of the run. A random choice prefers nodes without a role, so that two roles that are both
//! defined as `follower` get different nodes.

use std::collections::{BTreeMap, BTreeSet};

use evidence::history::NodeId;

use super::{StepProgress, Target};
use crate::Rng;
use crate::net::Link;

/// The definitions of the roles of a schedule, by name.
pub type Roles = BTreeMap<String, Target>;
/// The nodes of the roles that are assigned.
pub(crate) type Assigned = BTreeMap<String, Vec<NodeId>>;

/// The state of a run from which the target of one step is resolved.
pub(crate) struct Resolver<'a> {
    pub(crate) all: Vec<NodeId>,
    pub(crate) leader: Option<NodeId>,
    pub(crate) steps: &'a [StepProgress],
    /// The nodes that random choices avoid.
    pub(crate) affected: BTreeSet<NodeId>,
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
    ) -> Result<(Vec<NodeId>, Option<BTreeSet<Link>>), String> {
        let Target::Links(named) = target else { return Ok((self.nodes(target, rng)?, None)) };
        let (mut ends, mut links) = (BTreeSet::new(), BTreeSet::new());
        for link in named {
            let (sources, destinations) = (self.nodes(&link.from, rng)?, self.nodes(&link.to, rng)?);
            for &from in &sources {
                for &to in destinations.iter().filter(|&&to| to != from) {
                    ends.extend([from, to]);
                    links.insert(Link::new(from, to));
                    links.extend(link.both_ways.then(|| Link::new(to, from)));
                }
            }
        }
        Ok((ends.into_iter().collect(), Some(links)))
    }

    fn nodes(&mut self, target: &Target, rng: &mut Rng) -> Result<Vec<NodeId>, String> {
        let mut resolve = |target: &Target, avoided: &BTreeSet<NodeId>| {
            target.resolve(&self.all, self.leader, self.steps, avoided, rng)
        };
        let nodes = match target {
            Target::Role(name) => {
                if !self.assigned.contains_key(name) {
                    // Each tactic has its own roles.
                    let tactic = |name: &str| name.split_once('.').map(|(_, number)| number.to_owned());
                    let others = self.assigned.iter().filter(|(other, _)| tactic(other) == tactic(name));
                    let taken = others.flat_map(|(_, nodes)| nodes).copied().collect();
                    self.assigned.insert(name.clone(), resolve(&self.roles[name], &taken)?);
                }
                self.assigned[name].clone()
            }
            other => resolve(other, &self.affected)?,
        };
        // The ends of `one->one` must differ.
        self.affected.extend(&nodes);
        Ok(nodes)
    }
}

/// Checks the definition of a role for a cluster of `size` nodes.
pub(crate) fn check_definition(target: &Target, size: usize) -> Result<(), String> {
    if matches!(target, Target::Step(_) | Target::Beside(_) | Target::Role(_) | Target::Links(_)) {
        return Err(format!("`{target}` cannot define a role; use a target such as leader, follower or n1"));
    }
    target.check(size)
}

/// Checks that the target is not an undefined role.
pub(crate) fn check_defined(target: &Target, roles: &Roles) -> Result<(), String> {
    match target {
        Target::Role(name) if !roles.contains_key(name) => {
            Err(format!("there is no role `{name}`; define it under [roles], as in `{name} = \"leader\"`"))
        }
        _ => Ok(()),
    }
}
