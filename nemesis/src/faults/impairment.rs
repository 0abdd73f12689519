//! The faults of the group `packets`. These faults drop, delay, duplicate, reorder or corrupt the packets on a link.
//!
//! Each packet fault creates a rule for the switch from its settings. If several faults affect the same link, their
//! rules are combined ([`Rule::and`]), and each heal removes only the rule of its own fault. The effect of the rule is
//! measured at both ends of the links, during and after the fault. The module [`measure`](super::measure)
//! compares the measurements and the switch counters with the rule. Packet faults do not affect the links to clients.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use checkers::history::{NodeId, Receipt};

use super::proof::Proof;
use super::shape::{all_links, is_among};
use super::wait::Measured;
use super::{Fault, FaultError, InjectionParams, Model, Needs, links, measure};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, Links};
use crate::faults::{Param, Params, Range};
use crate::net::{Link, LinkCounters, Rule};
use crate::target::Target;

/// The maximum number of affected links that are measured. If more links are affected, only an evenly spaced sample of
/// them is measured.
const MEASURED_MAX: usize = 4;
/// The maximum number of unaffected links that are measured for comparison.
const CONTROLS_MAX: usize = 2;
/// The maximum number of measurements after an injection. A busy machine also delays packets, so the measurement is
/// repeated until the result agrees with the rule. If no result agrees with the rule, the outcome of the injection is
/// indeterminate.
const ATTEMPTS_MAX: u32 = 3;
/// The time limit within which the measurement of an unaffected or healed link must show no impairment.
const HEALED_WITHIN: Duration = Duration::from_secs(2);

/// The parameter that selects the direction of the affected links.
pub(super) const DIRECTION: Param = Param {
    name: "direction",
    about: "out: packets from the target nodes; in: packets to them; or both",
    range: Range::Word(&["both", "out", "in"]),
};

/// The parameter that makes a delay grow gradually.
pub(super) const RAMP: Param = Param {
    name: "ramp_ms",
    about: "the time in which the delay grows from zero to its full value",
    range: Range::Optional(600_000),
};
/// The time between two increases of a delay during its ramp.
const RAMP_STEP: Duration = Duration::from_millis(20);

/// A fault that impairs packets on the links of its targets.
#[derive(Debug)]
pub(super) struct PacketFault {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    /// The parameters, including [`DIRECTION`].
    pub(super) params: &'static [Param],
    pub(super) opt_in_reason: Option<&'static str>,
    pub(super) rule: fn(&Params) -> Rule,
}

impl Fault for PacketFault {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn needs(&self) -> Needs {
        Needs::Links
    }

    fn targets(&self) -> &'static [Target] {
        &[Target::Leader, Target::All, Target::One, Target::Minority]
    }

    fn takes_links(&self) -> bool {
        true
    }

    fn nodes_min(&self) -> u16 {
        2
    }

    fn group(&self) -> &'static str {
        "packets"
    }

    fn opt_in_reason(&self) -> Option<&'static str> {
        self.opt_in_reason
    }

    fn params(&self) -> &'static [Param] {
        self.params
    }

    fn model(&self, nodes: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        let all = all_links(nodes).collect::<Vec<_>>();
        let affected = links_of(&all, injection);
        let (rule, ramp) = ((self.rule)(injection.params), ramp(injection.params));
        Some(if ramp.is_zero() { Model::Links(affected, rule) } else { Model::Ramp(affected, rule, ramp) })
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let own = (self.rule)(injection.params);
        let all = all_links(&cluster.nodes()).collect::<Vec<_>>();
        let affected = links_of(&all, injection);
        let links = cluster.links().ok_or(FaultError::NoSwitch)?;
        let mut proof = Proof::default();
        if affected.is_empty() {
            proof.note("links", None, "the targets have no links to other nodes");
            return Ok(proof.skipped());
        }

        // Links that another fault has cut are left out, because they cannot be measured.
        let open = affected.iter().copied().filter(|&link| !links.rule(link).block).collect::<Vec<_>>();
        let measured = links::sample(open, MEASURED_MAX);
        let before = measured.iter().map(|&link| (link, links.counters(link))).collect::<Vec<_>>();
        apply(cluster, &affected, own, ramp(injection.params), active)?;
        proof.note("links", None, show(&affected));
        if measured.is_empty() {
            proof.require(
                false,
                "probes",
                None,
                "another fault has cut all of these links, so they cannot be measured",
            );
        }
        let links = Measured::new(cluster, active)?;
        require_impaired(&links, &own, &before, &mut proof)?;
        require_control(&links, &all, &affected, &own, &mut proof)?;
        Ok(proof.receipt())
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let links = cluster.links().ok_or(FaultError::NoSwitch)?;
        let mut proof = Proof::default();
        let mut own = Rule::OPEN;
        let mut clear = Vec::new();
        for (link, rules) in std::mem::take(&mut active.impairment) {
            // The rule of this fault is the same on all links.
            own = rules.first().copied().unwrap_or(own);
            let rest = others.impairment.get(&link).into_iter().flatten();
            let rest = rest.fold(Rule::OPEN, |rest, &rule| rest.and(rule));
            // If the link is cut, another fault has cut it, so it stays cut.
            let rule = Rule { block: links.rule(link).block, ..rest };
            links.set(link, rule);
            proof.require(links.rule(link) == rule, "switch rules", None, format!("{link} is healed"));
            match rule == Rule::OPEN {
                true => clear.push(link),
                false => proof.note("nemesis", None, format!("{link} stays affected by other faults")),
            }
        }
        let links = Measured::new(cluster, active)?;
        require_clear(&links, &links::sample(clear, MEASURED_MAX), &own, &mut proof)?;
        Ok(proof.receipt())
    }
}

/// The parameter `percent` as a probability.
pub(super) fn share(params: &Params) -> f64 {
    params.number("percent") as f64 / 100.0
}

fn ramp(params: &Params) -> Duration {
    Duration::from_millis(params.unsigned(RAMP.name).unwrap_or(0))
}

/// Adds the rule to the links, and returns when its ramp is complete or the fault must end.
fn apply(
    cluster: &mut dyn Cluster,
    affected: &BTreeSet<Link>,
    own: Rule,
    ramp: Duration,
    active: &mut ActiveFault,
) -> Result<(), FaultError> {
    let began = cluster.now();
    active.acts_from(began);
    let mut applied = Rule::OPEN;
    loop {
        let next = own.ramped(cluster.now().saturating_sub(began), ramp);
        let links = cluster.links().ok_or(FaultError::NoSwitch)?;
        for &link in affected {
            // Only delays have ramps, so the previous step has added nothing else that would count twice.
            let mut rest = links.rule(link);
            rest.delay = rest.delay.saturating_sub(applied.delay);
            rest.jitter = rest.jitter.saturating_sub(applied.jitter);
            active.impairment.insert(link, vec![next]);
            links.set(link, rest.and(next));
        }
        applied = next;
        if applied == own || !cluster.wait(RAMP_STEP, active) {
            return Ok(());
        }
    }
}

/// The links that an injection affects. The direction does not apply to a target that names links.
fn links_of(all: &[Link], injection: &InjectionParams<'_>) -> BTreeSet<Link> {
    let direction = injection.params.word(DIRECTION.name);
    injection.links.cloned().unwrap_or_else(|| affected_links(all, injection.targets, direction))
}

/// The links of the targets in this direction, including the links between two targets.
fn affected_links(all: &[Link], targets: &[NodeId], direction: &str) -> BTreeSet<Link> {
    let (out, into) = (direction != "in", direction != "out");
    let is_affected =
        |link: &Link| (out && is_among(targets, link.from)) || (into && is_among(targets, link.to));
    all.iter().copied().filter(is_affected).collect()
}

/// Verifies that the links are impaired as specified by their rules.
fn require_impaired(
    links: &dyn Links,
    own: &Rule,
    before: &[(Link, LinkCounters)],
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let mut attempts = 0;
    let measurements = loop {
        attempts += 1;
        let measurements = measure::impaired(links, own, before)?;
        if attempts == ATTEMPTS_MAX || measurements.iter().all(|measurement| measurement.holds) {
            break measurements;
        }
    };
    for measurement in measurements {
        proof.require(measurement.holds, measurement.source, None, measurement.seen);
    }
    Ok(())
}

/// Verifies that unaffected links are not impaired. Prefers the opposite directions of the affected links, because a
/// bug in the harness would most likely impair these links.
fn require_control(
    links: &dyn Links,
    all: &[Link],
    affected: &BTreeSet<Link>,
    own: &Rule,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let open = all.iter().copied().filter(|link| !affected.contains(link) && links.rule(*link) == Rule::OPEN);
    let (opposite, other): (Vec<_>, Vec<_>) = open.partition(|link| affected.contains(&link.reversed()));
    let mut controls = links::sample(opposite, CONTROLS_MAX);
    controls.extend(links::sample(other, CONTROLS_MAX - controls.len()));
    if controls.is_empty() {
        proof.note("links", None, "there is no unaffected link to compare with");
    }
    require_clear(links, &controls, own, proof)
}

/// Verifies that these links are not impaired. The measurement is repeated until it shows no impairment, or until the
/// time limit.
fn require_clear(links: &dyn Links, clear: &[Link], own: &Rule, proof: &mut Proof) -> Result<(), FaultError> {
    let deadline = Instant::now() + HEALED_WITHIN;
    let measurements = loop {
        let measurements = measure::clear(links, own, clear)?;
        if measurements.iter().all(|measurement| measurement.holds) || Instant::now() >= deadline {
            break measurements;
        }
        thread::sleep(Duration::from_millis(10));
    };
    for measurement in measurements {
        proof.require(measurement.holds, measurement.source, None, measurement.seen);
    }
    Ok(())
}

fn show(links: &BTreeSet<Link>) -> String {
    links.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn affected(targets: &[u16], direction: &str) -> String {
        let nodes = [1, 2, 3].map(NodeId);
        let targets = targets.iter().copied().map(NodeId).collect::<Vec<_>>();
        show(&affected_links(&all_links(&nodes).collect::<Vec<_>>(), &targets, direction))
    }

    #[test]
    fn the_direction_is_seen_from_the_targets() {
        assert_eq!(affected(&[2], "out"), "n2→n1 n2→n3");
        assert_eq!(affected(&[2], "in"), "n1→n2 n3→n2");
        assert_eq!(affected(&[2], "both"), "n1→n2 n2→n1 n2→n3 n3→n2");
    }

    #[test]
    fn a_link_between_two_targets_is_affected_for_every_direction() {
        assert_eq!(affected(&[1, 2], "out"), "n1→n2 n1→n3 n2→n1 n2→n3");
        assert_eq!(affected(&[1, 2, 3], "in"), "n1→n2 n1→n3 n2→n1 n2→n3 n3→n1 n3→n2");
    }
}
