//! Draws a fault that begins while another fault is in force.
//!
//! The new fault affects either other nodes than the first fault, or the same nodes in a different way. Two different
//! faults on the same nodes can expose bugs that no single fault exposes. For instance, a leader with a slow clock
//! considers its lease valid for too long, but serves stale reads only if it is also cut off.
//!
//! Overlapping faults always leave a quorum of unaffected nodes, unless the user permits a quorum loss.

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::ScheduleSpec;
use super::kinds::FaultPool;
use crate::Rng;
use crate::faults::{self, Fault, Needs};
use crate::schedule::Step;
use crate::target::Target;

/// The probability that the new fault affects the same nodes as the first fault. This probability applies only if
/// faults are possible both on the same nodes and on other nodes.
const SAME_NODES: f64 = 4.0 / 5.0;

/// Draws a step that begins while the first step of `group` is in force. `number` is the number of the group's first
/// step in the schedule. The new step ends by `ends_by_ms`. Returns `None` if no further fault is possible.
pub(super) fn draw(
    group: &[Step],
    number: usize,
    ends_by_ms: u64,
    kinds: &mut [FaultPool],
    spec: &ScheduleSpec<'_>,
    rng: &mut Rng,
) -> Option<Step> {
    let first = &group[0];
    let limits = OverlapLimits::new(group, spec);
    // First a kind of fault is drawn, and then one of its members. So a group with many members is not drawn more often
    // than a single fault.
    let same_nodes = kinds.iter().map(|kind| limits.on_same_nodes(kind, number)).enumerate();
    let other_nodes = kinds.iter().map(|kind| limits.on_other_nodes(kind)).enumerate();
    let same_nodes = same_nodes.filter(|(_, options)| !options.is_empty()).collect::<Vec<_>>();
    let other_nodes = other_nodes.filter(|(_, options)| !options.is_empty()).collect::<Vec<_>>();
    let is_same = !same_nodes.is_empty() && (other_nodes.is_empty() || rng.random_bool(SAME_NODES));
    let (kind, options) = if is_same { &same_nodes } else { &other_nodes }.choose(rng)?;
    let (candidate, target) = kinds[*kind].one_of(options, rng)?;

    // Two faults on the same nodes have a combined effect only while both are in force, and usually only after an
    // election. So the second fault begins soon after the start of the first fault, and ends after the end of the first
    // fault.
    let (latest_ms, shortest_ms) = match is_same {
        true => (first.duration_ms / 5, first.duration_ms),
        false => (first.duration_ms * 2 / 3, first.duration_ms / 3),
    };
    let at_ms = first.at_ms + rng.random_range(1..=latest_ms.max(1));
    let left_ms = ends_by_ms.saturating_sub(at_ms);
    let duration_ms = rng.random_range(shortest_ms..=first.duration_ms).min(left_ms);
    // The random stream of a step is derived from its start time, so two steps must not have the same start time.
    let is_taken = group.iter().any(|step| step.at_ms == at_ms);
    (!is_taken && duration_ms > 0).then(|| candidate.step(at_ms, duration_ms, target, rng))
}

/// Determines which further faults are possible while the steps of a group are in force.
struct OverlapLimits<'a> {
    group: &'a [Step],
    size: usize,
    /// The number of nodes that the steps of the group affect.
    affected: usize,
    /// The maximum number of nodes that all overlapping faults together may affect.
    affected_max: usize,
}

impl<'a> OverlapLimits<'a> {
    fn new(group: &'a [Step], spec: &ScheduleSpec<'_>) -> Self {
        let size = usize::from(spec.nodes);
        let affected_max = if spec.allow_quorum_loss { size } else { size.saturating_sub(1) / 2 };
        let mut limits = Self { group, size, affected: 0, affected_max };
        let affected_by = |step: &Step| match &step.target {
            Target::Step(_) => limits.beyond_the_targets(fault_of(step)),
            target => fault_of(step).max_affected_nodes(size, target.count(size)),
        };
        limits.affected = group.iter().map(affected_by).sum();
        limits
    }

    /// The number of nodes that are targets of the first step of the group.
    fn targets(&self) -> usize {
        self.group[0].target.count(self.size)
    }

    /// The number of nodes that a fault affects in addition to its targets, if the fault has the same targets as the
    /// first step of the group.
    fn beyond_the_targets(&self, fault: &Fault) -> usize {
        fault.max_affected_nodes(self.size, self.targets()).saturating_sub(self.targets())
    }

    /// The faults of a kind that can affect nodes that no fault affects yet, each with its possible targets. A fault is
    /// identified by its index in the kind.
    fn on_other_nodes(&self, kind: &FaultPool) -> Vec<(usize, Target)> {
        let members = kind.members().iter().enumerate();
        let free = members.filter(|(_, candidate)| self.is_new(candidate.fault));
        let options = free.flat_map(|(member, candidate)| {
            let targets = candidate.targets.iter().filter(|target| {
                let fits = self.affected
                    + candidate.fault.max_affected_nodes(self.size, target.count(self.size))
                    <= self.affected_max;
                fits && !self.is_same_leader(target)
            });
            targets.map(move |target| (member, target.clone()))
        });
        options.collect()
    }

    /// Whether this target would resolve to a leader that another step already affects. Returns false if the other step
    /// takes the leader down, because the target then resolves to the next leader.
    fn is_same_leader(&self, target: &Target) -> bool {
        let leads = |step: &Step| step.target == Target::Leader && !fault_of(step).takes_down;
        *target == Target::Leader && self.group.iter().any(leads)
    }

    /// The faults of a kind that can affect the same nodes as the first step of the group, but in a different way. For
    /// instance, a node that is cut off can also be slowed. `number` is the number of the group's first step in the
    /// schedule.
    fn on_same_nodes(&self, kind: &FaultPool, number: usize) -> Vec<(usize, Target)> {
        let (first, others) = self.group.split_first().expect("a group contains its first step");
        let existing = others.iter().filter(|step| matches!(step.target, Target::Step(_)));
        let existing = existing.chain([first]).map(fault_of).collect::<Vec<_>>();
        let free = kind.members().iter().enumerate().filter(|(_, candidate)| {
            let any_node = !candidate.has_given_target && candidate.targets.contains(&Target::One);
            let is_compatible = |other: &Fault| {
                // Two faults would conflict if, for instance, both changed the same process or the same link.
                let differs = candidate.fault.needs != other.needs && candidate.fault.group != other.group;
                let is_possible =
                    !other.takes_down || matches!(candidate.fault.needs, Needs::Links | Needs::Packets);
                differs && is_possible && (self.keeps_writing(other) || !candidate.fault.waits_for_writes)
            };
            // A partition whose target is `all` affects only some of the nodes, but another fault with the same target
            // may affect all nodes. So the number of nodes that the new fault alone affects must not exceed the maximum
            // either.
            let alone = candidate.fault.max_affected_nodes(self.size, self.targets());
            let together = self.affected + self.beyond_the_targets(candidate.fault);
            let fits = alone <= self.affected_max && together <= self.affected_max;
            any_node && self.targets() > 0 && fits && existing.iter().all(|&other| is_compatible(other))
        });
        let free = free.filter(|(_, candidate)| self.is_new(candidate.fault));
        free.map(|(member, _)| (member, Target::Step(number))).collect()
    }

    /// Whether the targets of the first step still write to disk while this fault is in force on them. A node that was
    /// removed from the cluster does not write. If nodes are cut off, only a leader among them writes.
    fn keeps_writing(&self, fault: &Fault) -> bool {
        match fault.needs {
            Needs::Membership => false,
            Needs::Links | Needs::Packets => self.group[0].target == Target::Leader,
            _ => true,
        }
    }

    fn is_new(&self, fault: &Fault) -> bool {
        self.group.iter().all(|step| step.fault != fault.name)
    }
}

fn fault_of(step: &Step) -> &'static Fault {
    faults::find(&step.fault).expect("steps are created only from existing faults")
}
