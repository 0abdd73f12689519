//! The kinds of faults from which a schedule is drawn. A kind is either a single fault that was selected by name, or a
//! selected group of faults. When a group is drawn, one of its members is injected.

use std::collections::BTreeSet;

use rand::seq::IndexedRandom;

use super::{DrawError, ScheduleSpec};
use crate::Rng;
use crate::faults::selection::Choice;
use crate::faults::{self, Fault, Params};
use crate::schedule::Step;
use crate::schedule::trigger::Trigger;
use crate::target::Target;

/// A selected fault with its possible targets. If the user has specified a target, `targets` contains only this target.
/// If the user has not specified a target, `targets` contains all targets of the fault that are possible in this
/// cluster.
pub(super) struct FaultCandidate {
    pub(super) fault: &'static Fault,
    pub(super) targets: Vec<Target>,
    /// Whether the user specified the target.
    pub(super) has_given_target: bool,
    pub(super) params: Params,
}

/// A single fault, or a group of faults of which one is injected at a time.
pub(super) struct FaultPool {
    members: Vec<FaultCandidate>,
    /// The members that were already injected in the current round. A round ends when every member has been injected.
    used: BTreeSet<usize>,
}

impl From<FaultCandidate> for FaultPool {
    fn from(single: FaultCandidate) -> Self {
        Self { members: vec![single], used: BTreeSet::new() }
    }
}

impl FaultPool {
    pub(super) fn members(&self) -> &[FaultCandidate] {
        &self.members
    }

    /// Draws the member to inject next. Prefers members that were not yet injected in the current round, which ends
    /// when every member has been injected.
    pub(super) fn next(&mut self, rng: &mut Rng) -> &FaultCandidate {
        let all = (0..self.members.len()).map(|member| (member, ())).collect::<Vec<_>>();
        let (candidate, ()) = self.one_of(&all, rng).expect("a kind has a member");
        candidate
    }

    /// Draws one of these options. An option consists of the index of a member and an associated value. Like
    /// [`next`](Self::next), prefers members that were not yet injected in the current round.
    pub(super) fn one_of<T: Clone>(
        &mut self,
        options: &[(usize, T)],
        rng: &mut Rng,
    ) -> Option<(&FaultCandidate, T)> {
        let new = options.iter().filter(|(member, _)| !self.used.contains(member)).collect::<Vec<_>>();
        let (member, value) = match new.choose(rng) {
            Some(option) => (*option).clone(),
            None => options.choose(rng)?.clone(),
        };
        self.used.insert(member);
        if self.used.len() == self.members.len() {
            self.used.clear();
        }
        Some((&self.members[member], value))
    }
}

/// Returns all selected faults that are possible in this cluster. The faults of a selected group are returned
/// individually.
pub(super) fn all(spec: &ScheduleSpec<'_>) -> Result<Vec<FaultCandidate>, DrawError> {
    let all = spec.faults.iter().map(|choice| FaultCandidate::new(choice, spec));
    all.filter(|candidate| !matches!(candidate, Err(DrawError::Impossible { .. }))).collect()
}

/// Returns one kind for each fault that was selected by name, and one for each selected group. A group contains only
/// the members that are possible in this cluster.
///
/// # Errors
///
/// A fault that was selected by name is not possible in this cluster, or no member of a selected group is possible.
pub(super) fn grouped(spec: &ScheduleSpec<'_>) -> Result<Vec<FaultPool>, DrawError> {
    let mut kinds: Vec<(Option<&str>, FaultPool)> = Vec::new();
    let mut impossible = Vec::new();
    for choice in spec.faults {
        let candidate = match FaultCandidate::new(choice, spec) {
            Err(error @ DrawError::Impossible { .. }) if choice.group.is_some() => {
                impossible.push((choice.group, error));
                continue;
            }
            candidate => candidate?,
        };
        match kinds.iter_mut().find(|(group, _)| group.is_some() && *group == choice.group) {
            Some((_, kind)) => kind.members.push(candidate),
            None => kinds.push((choice.group, FaultPool::from(candidate))),
        }
    }
    let empty_group = impossible.into_iter().find(|(of, _)| kinds.iter().all(|(group, _)| group != of));
    empty_group.map_or_else(|| Ok(kinds.into_iter().map(|(_, kind)| kind).collect()), |(_, error)| Err(error))
}

impl FaultCandidate {
    pub(super) fn new(
        Choice { fault, target, params, .. }: &Choice,
        spec: &ScheduleSpec<'_>,
    ) -> Result<Self, DrawError> {
        let fault = faults::find(fault)?;
        let nodes = spec.nodes;
        let size = usize::from(nodes);
        let impossible = |reason| DrawError::Impossible { fault: fault.name, reason };
        if nodes < fault.nodes_min {
            let reason =
                format!("needs a cluster of at least {} nodes; this one has {nodes}", fault.nodes_min);
            return Err(impossible(reason));
        }
        let is_resolvable = |target: &Target| spec.is_leader_seen || !target.needs_leader();
        let leader_unknown = || {
            impossible(
                "its target depends on the leader, which the harness cannot observe for this system"
                    .to_owned(),
            )
        };
        let targets = match target {
            Some(target) if !is_resolvable(target) => return Err(leader_unknown()),
            Some(target) => {
                target.check(size).map_err(impossible)?;
                vec![target.clone()]
            }
            None => {
                let targets = fault.targets.iter().filter(|target| target.check(size).is_ok());
                targets.filter(|target| is_resolvable(target)).cloned().collect::<Vec<_>>()
            }
        };
        if targets.is_empty() {
            return Err(leader_unknown());
        }
        Ok(Self { fault, targets, has_given_target: target.is_some(), params: params.clone() })
    }

    pub(super) fn step(&self, at_ms: u64, duration_ms: u64, target: Target, settings: &mut Rng) -> Step {
        let trigger = target.needs_leader().then_some(Trigger::LEADER_KNOWN);
        let params = self.params.complete(self.fault.params, settings);
        let fault = self.fault.name.to_owned();
        Step { at_ms, duration_ms, fault, target, params, trigger, until: None }
    }
}
