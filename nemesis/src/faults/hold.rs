//! The fault under which a script conducts a stepped run.

use evidence::history::Source;

use super::context::FaultContext;
use super::error::FaultResult;
use super::partitions::all_links;
use super::{Fault, InjectionParams, Mechanism, Needs, Param, Range};
use crate::Rng;
use crate::cluster::ActiveFault;
use crate::net::Link;
use crate::target::Target;

pub(super) const HOLD: Fault = Fault {
    name: "hold",
    about: "keep the messages of the target nodes or links in the switch, so that a scenario can deliver them and advance single clocks",
    targets: &[Target::All, Target::Leader],
    takes_links: true,
    params: &[CONNECTIONS],
    nodes_min: 2,
    affected_nodes: |size, _| size,
    mechanism: Mechanism::Custom(inject, None),
    ..Fault::on(Needs::Steps)
};

const CONNECTIONS: Param = Param::new("connections", Range::OptionalWord(&["busy"])).about(
    "only the connections whose messages wait, or else the next one that sends; the others overtake them",
);

fn inject(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _: &mut Rng) -> FaultResult {
    let touches =
        |link: &Link| injection.targets.iter().any(|&node| [link.from, link.to].contains(&node.into()));
    let links =
        injection.links.cloned().unwrap_or_else(|| all_links(&cx.cluster.nodes()).filter(touches).collect());
    let steps = cx.cluster.steps().ok_or(Needs::Steps)?;
    let is_partial = injection.params.has_word(CONNECTIONS.name, "busy");
    for &link in &links {
        let waiting = if is_partial { steps.stall(link, true) } else { steps.hold(link, true) };
        cx.proof.note(Source::SwitchCounters.saw(format!("segments that wait: {waiting}")).of(link));
    }
    if is_partial {
        cx.active.stalled = links;
    } else {
        cx.active.held = links;
    }
    cx.active.conducted = cx.cluster.nodes().into_iter().collect();
    Ok(())
}

pub(super) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    cx.active.conducted.clear();
    for &link in std::mem::take(&mut cx.active.stalled).difference(&others.stalled) {
        let waiting = cx.cluster.steps().ok_or(Needs::Steps)?.stall(link, false);
        cx.proof
            .note(Source::SwitchCounters.saw(format!("segments that were overtaken: {waiting}")).of(link));
    }
    for &link in std::mem::take(&mut cx.active.held).difference(&others.held) {
        let waiting = cx.cluster.steps().ok_or(Needs::Steps)?.hold(link, false);
        cx.proof.note(Source::SwitchCounters.saw(format!("segments that are released: {waiting}")).of(link));
    }
    Ok(())
}
