//! The faults of the group `packets`. These faults drop, delay, duplicate, reorder or corrupt the packets on
//! a link.
//!
//! Each packet fault creates a rule for the switch from its settings. If several faults affect the same link,
//! their rules are combined ([`Rule::and`]), and each heal removes only the rule of its own fault. The
//! [`counters`] of the switch prove the injection and the heal. Packet faults affect the links to clients
//! only if the target names them.

use std::collections::BTreeSet;
use std::mem::take;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{LinkProbe, Nemesis, SwitchRules};
use sandbox::net::{Link, Rule};

use super::context::FaultContext;
use super::error::FaultResult;
use super::partitions::{all_links, controls, is_among, require_no_bypass, sample};
use super::{FaultModel, InjectionParams, Needs, Param, Params, Range};
use crate::cluster::ActiveFault;
use counters::{require_clear, require_impaired};

mod counters;
pub(super) mod impairments;

/// The maximum number of affected links that are measured. If more links are affected, only an evenly spaced
/// sample of them is measured.
const MEASURED_MAX: usize = 4;

/// The maximum number of unaffected links that are measured for comparison.
const CONTROLS_MAX: usize = 2;

/// The parameter that selects the direction of the affected links.
const DIRECTION: Param = Param::word("direction", &["both", "out", "in"])
    .about("out: packets from the target nodes; in: packets to them; or both");

/// The parameter that makes a delay grow gradually.
const RAMP: Param = Param::new("ramp_ms", Range::Optional(600_000))
    .about("the time in which the delay grows from zero to its full value");

/// The time between two increases of a delay during its ramp.
const RAMP_STEP: Duration = Duration::from_millis(20);

/// The time for which a proof waits for the end of a cut of all its links.
const REOPENED_WITHIN: Duration = Duration::from_secs(1);

pub(super) fn model(nodes: &[NodeId], injection: &InjectionParams<'_>, rule: Rule) -> FaultModel {
    let affected = links_of(&all_links(nodes).collect::<Vec<_>>(), injection);
    let ramp = ramp(injection.params);
    if ramp.is_zero() { FaultModel::Links(affected, rule) } else { FaultModel::Ramp(affected, rule, ramp) }
}

/// Adds the rule `own` to the links of the targets, and verifies its effect.
pub(super) fn inject(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, own: Rule) -> FaultResult {
    let all = all_links(&cx.cluster.nodes()).collect::<Vec<_>>();
    let affected = links_of(&all, injection);
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    if affected.is_empty() {
        cx.proof.note(Nemesis.saw("the targets have no links to other nodes"));
        return Ok(());
    }

    // Links that another fault has cut are left out, because they cannot be measured.
    let open = affected.iter().copied().filter(|&link| !links.in_force(link).block).collect();
    let mut before = counters::read(cx, &sample(open, MEASURED_MAX))?;
    apply(cx, &affected, own, ramp(injection.params))?;
    cx.proof.note(SwitchRules.saw(show(&affected)));

    if before.is_empty() {
        // A script may impair a cut link just before it heals the cut, so that no packet passes unimpaired.
        let reopened = cx.wait_for(REOPENED_WITHIN, RAMP_STEP, |cluster| {
            let links = cluster.links().ok_or(Needs::Links)?;
            Ok(affected.iter().copied().find(|&link| !links.in_force(link).block))
        })?;
        before = counters::read(cx, reopened.as_slice())?;
    }

    if before.is_empty() {
        let observation =
            LinkProbe.saw("another fault has cut all of these links, so they cannot be measured");
        cx.proof.require(false, observation);
    }
    require_impaired(cx, &before, &own)?;

    // As a control, links that the fault does not affect must show none of its effects.
    let controls = controls(cx.cluster.links().ok_or(Needs::Links)?, &all, &affected, CONTROLS_MAX);
    if controls.is_empty() {
        cx.proof.note(Nemesis.saw("there is no unaffected link to compare with"));
    }
    require_no_bypass(cx, &affected)?;
    require_clear(cx, &controls, &own)
}

/// Removes the rule of this fault from its links, and verifies that the links without other faults are not
/// impaired.
pub(super) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    // The rule of this fault is the same on all links.
    let Some(&own) = cx.active.impairment.values().flatten().next() else { return Ok(()) };
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    let affected: BTreeSet<_> = take(&mut cx.active.impairment).into_keys().collect();
    let mut clear = Vec::new();
    for &link in &affected {
        let rest = others.impairment.get(&link).into_iter().flatten();
        let rest = rest.fold(Rule::OPEN, |rest, &rule| rest.and(rule));
        // If the link is cut, another fault has cut it, so it stays cut.
        let Rule { block, refuse, .. } = links.rule(link);
        let rule = Rule { block, refuse, ..rest };
        links.set(link, rule);
        cx.proof.require(links.rule(link) == rule, SwitchRules.saw(format!("{link} is healed")));
        match links.in_force(link) == Rule::OPEN {
            true => clear.push(link),
            false => cx.proof.note(Nemesis.saw(format!("{link} stays affected by other faults"))),
        }
    }
    require_no_bypass(cx, &affected)?;
    require_clear(cx, &sample(clear, MEASURED_MAX), &own)
}

fn ramp(params: &Params) -> Duration {
    Duration::from_millis(params.unsigned(RAMP.name).unwrap_or(0))
}

/// Adds the rule to the links, and returns when its ramp is complete or the fault must end.
fn apply(cx: &mut FaultContext<'_>, affected: &BTreeSet<Link>, own: Rule, ramp: Duration) -> FaultResult {
    let began = cx.cluster.now();
    cx.active.acts_from.get_or_insert(began);
    let mut applied = Rule::OPEN;
    loop {
        let next = own.ramped(cx.cluster.now().saturating_sub(began), ramp);
        let links = cx.cluster.links().ok_or(Needs::Links)?;
        for &link in affected {
            // Only delays have ramps, so the previous step has added nothing else that would count twice.
            let mut rest = links.rule(link);
            rest.delay = rest.delay.saturating_sub(applied.delay);
            rest.jitter = rest.jitter.saturating_sub(applied.jitter);
            cx.active.impairment.insert(link, vec![next]);
            links.set(link, rest.and(next));
        }
        applied = next;
        if applied == own || !cx.wait(RAMP_STEP) {
            return Ok(());
        }
    }
}

/// The links that an injection affects. The direction does not apply to a target that names links.
fn links_of(all: &[Link], injection: &InjectionParams<'_>) -> BTreeSet<Link> {
    let direction = injection.params.word(DIRECTION.name);
    injection.links_or(|| affected_links(all, injection.targets, direction))
}

/// The links of the targets in this direction, including the links between two targets.
fn affected_links(all: &[Link], targets: &[NodeId], direction: &str) -> BTreeSet<Link> {
    let out = direction != "in";
    let into = direction != "out";
    let is_affected =
        |link: &Link| (out && is_among(targets, link.from)) || (into && is_among(targets, link.to));
    all.iter().copied().filter(is_affected).collect()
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
