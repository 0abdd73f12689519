//! Cuts and restores links. The evidence comes from the switch counters and from probes, which are datagrams
//! that the harness sends.
//!
//! After a cut, a probe over the link must not arrive, and the switch must count this probe as blocked. Until
//! the heal, the switch must deliver no packet over the link. In addition, a probe over a link that is *not*
//! cut must arrive. Without this comparison, a network that is completely down would look like a partition.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use evidence::Topology;
use evidence::history::NodeId;
use evidence::history::Source::{LinkProbe, Nemesis, Shape, SwitchCounters};
use sandbox::net::{Endpoint, Link, Rule};

use super::context::{FaultContext, ReceiptBuilder};
use super::error::FaultResult;
use super::{Fault, InjectionParams, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Links};
use crate::targets::Target;

pub(super) mod constrained_election;
pub(super) mod shapes;
#[cfg(test)]
mod tests;

/// The maximum number of cut links that are probed. If more links are cut, only an evenly spaced sample of
/// them is probed.
const SILENT_PROBES_MAX: usize = 8;

/// How long to wait for a probe that must not arrive. A link that is not cut delivers a probe in far less
/// than 1 ms. The wait delays the next instruction of the schedule, which may have to kill a leader before it
/// notices the partition.
const SILENCE: Duration = Duration::from_millis(30);

/// The maximum number of uncut links that are probed for comparison.
const CONTROL_PROBES_MAX: usize = 4;

/// The time limit for a probe that must arrive. This time limit is long, because the machine may be busy.
const ARRIVAL: Duration = Duration::from_millis(250);

/// The time limit for the only probe of an uncut link.
pub(super) const CONTROL_ARRIVAL: Duration = Duration::from_secs(2);

/// The maximum number of probes that are sent over a healed link until one arrives. The time limit of each
/// probe is [`ARRIVAL`].
const HEALED_PROBES: usize = 40;

/// Computes the links to cut. The arguments are all nodes, the targets, and a random number generator.
pub(super) type Cuts = fn(&[NodeId], &[NodeId], &mut Rng) -> BTreeSet<Link>;

/// Whether a correct system must still serve clients while the links are cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpectedService {
    /// Nodes that are connected to a majority must continue to serve clients, if necessary after an election.
    Majority,
    /// Whether a leader can be elected depends on the logs, the current leader, PreVote and CheckQuorum. A
    /// long outage is permitted.
    Uncertain,
    /// No leader can be elected, because no node is connected to a majority.
    Unavailable,
}

/// The nodes among which a partition cuts links. A gateway that is not a target counts as a client: if it
/// were cut off from an old leader, no request could reveal a stale read there.
pub(super) fn without_gateways(topology: &Topology, targets: &[NodeId]) -> Vec<NodeId> {
    let gateways = topology.gateways();
    topology.all().into_iter().filter(|node| targets.contains(node) || !gateways.contains(node)).collect()
}

/// Returns the links that the shape of a fault cuts in this cluster.
pub(super) fn cuts_in(
    topology: &Topology,
    fault: &Fault,
    shape: Cuts,
    targets: &[NodeId],
    rng: &mut Rng,
) -> BTreeSet<Link> {
    // A shape for the whole cluster, such as halves, is defined by majorities.
    if fault.targets == [Target::All] {
        let voters = topology.voters();
        return if voters.len() < fault.nodes_min.into() {
            BTreeSet::new()
        } else {
            shape(&voters, targets, rng)
        };
    }

    let mut cuts = shape(&without_gateways(topology, targets), targets, rng);

    // A target that cannot respond to clients is also cut off from the gateways that count as clients.
    let gateways = topology.gateways();
    for &node in targets {
        if cuts.contains(&Link::new(node, Endpoint::Harness)) && !gateways.contains(&node) {
            let others = gateways.iter().filter(|gateway| !targets.contains(gateway));
            cuts.extend(others.flat_map(|&gateway| both_ways(node, gateway)));
        }
    }
    cuts
}

/// A probe passes on any link. But a fault has no effect if it only hits links between the clients and nodes
/// that they never use.
pub(super) fn require_clients(cx: &mut FaultContext<'_>) {
    let topology = cx.cluster.topology();
    let servers = topology.servers();
    let mut others = topology.all();
    others.retain(|node| !servers.contains(node));
    let unused: BTreeSet<_> = client_links(&others).collect();
    let affected: BTreeSet<_> =
        cx.active.cut.keys().chain(cx.active.impairment.keys()).map(|link| link.on(None)).collect();
    if !affected.is_empty() && affected.is_subset(&unused) {
        cx.proof.require(
            false,
            SwitchCounters.saw("no client uses these nodes, because their group has `serves = false`"),
        );
    }
}

/// Cuts the links of a shape, or the links that the target names.
pub(super) fn inject(
    cx: &mut FaultContext<'_>,
    injection: &InjectionParams<'_>,
    service: ExpectedService,
    cuts: &BTreeSet<Link>,
) -> FaultResult {
    cut(cx, cuts)?;
    if !cx.active.cut.is_empty() && injection.links.is_none() && injection.params.port().is_none() {
        cx.proof.note(Shape.saw(match service {
            ExpectedService::Majority => "nodes that are connected to a majority can serve clients",
            ExpectedService::Uncertain => {
                "whether a leader can be elected depends on the logs and settings; an outage is permitted"
            }
            ExpectedService::Unavailable => "no leader can be elected; an outage is permitted",
        }));
    }
    Ok(())
}

/// Cuts the links and verifies that they are cut.
fn cut(cx: &mut FaultContext<'_>, cuts: &BTreeSet<Link>) -> FaultResult {
    let everything =
        all_links(&cx.cluster.nodes()).chain(client_links(&cx.cluster.nodes())).collect::<Vec<_>>();
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    // A link that another fault has already cut is recorded as well, so that the link stays cut when the
    // other fault is healed.
    if cuts.is_empty() {
        cx.proof.note(Nemesis.saw("there is no link to cut between the targets and the other nodes"));
        return Ok(());
    }

    let before = cuts.iter().map(|&link| (link, links.counters(link))).collect::<Vec<_>>();
    for &(link, counted) in &before {
        cx.active.cut.insert(link, counted);
        set_block(links, link, true);
        // The heal compares the switch counters with their current values, because no packet may pass from
        // now on.
        cx.active.cut.insert(link, links.counters(link));
    }

    let probed = sample(cuts.iter().copied().collect(), SILENT_PROBES_MAX);
    for (link, arrived) in probed.iter().zip(links.burst(&probed, 1, SILENCE)?) {
        cx.proof.require(!arrived, LinkProbe.saw(outcome(arrived, SILENCE)).about(link));
    }
    let controls = controls(links, &everything, cuts, CONTROL_PROBES_MAX);
    if controls.is_empty() {
        cx.proof.note(Nemesis.saw("every link is cut or impaired, so there is none to compare with"));
    }
    let rest = if cuts.iter().any(|link| link.port.is_some()) { " on another port" } else { "" };
    for link in controls {
        let arrived = links.probe(link, CONTROL_ARRIVAL)?;
        let observation =
            LinkProbe.saw(outcome(arrived, CONTROL_ARRIVAL)).about(format!("{link}{rest}, not cut"));
        cx.proof.require(arrived, observation);
        if !arrived {
            break;
        }
    }

    let deadline = Instant::now() + ARRIVAL;
    for (link, before) in before {
        // Without a probe, there may be no packet that the switch can block. So blocked packets are required
        // only on the probed links.
        let must_block = probed.contains(&link);
        let mut now = links.counters(link);
        // On a busy machine, the switch may process a probe after the probe's time limit.
        while must_block && now.blocked == before.blocked && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
            now = links.counters(link);
        }
        let shows = now.blocked > before.blocked || !must_block;
        let seen = format!("blocked {} → {}", before.blocked, now.blocked);
        cx.proof.require(shows, SwitchCounters.saw(seen).about(link));
        // The heal reports how many packets were blocked after the injection, not including the probe.
        cx.active.cut.entry(link).and_modify(|cut| cut.blocked = now.blocked);
    }
    require_no_bypass(cx, cuts)
}

/// Verifies that the traffic on the `affected` links has passed the relay. Nodes that use UDP on one link
/// between them may use it on each.
///
/// A bypass weakens the fault, but does not keep it from ending. So a heal reports only a bypass that has
/// begun since the injection.
pub(super) fn require_no_bypass(cx: &mut FaultContext<'_>, affected: &BTreeSet<Link>) -> FaultResult {
    let nodes = cx.cluster.nodes();
    let links = cx.cluster.links().ok_or(Needs::Links)?;

    let affects_peers = affected.iter().any(|link| is_among(&nodes, link.from) && is_among(&nodes, link.to));
    let bypassed = all_links(&nodes).find(|&link| links.counters(link).bypassed > 0);
    if let Some(link) = bypassed.filter(|_| affects_peers && !cx.active.is_bypassed) {
        cx.active.is_bypassed = true;
        cx.proof.require(false, SwitchCounters.saw("UDP or a Unix socket bypasses the relay").about(link));
    }

    if sandbox::net::foreign::has_client_bypassed()
        && cx.active.cut.keys().any(|&link| !is_among(&nodes, link.from))
    {
        cx.proof.require(
            false,
            SwitchCounters.saw("a client has learned the hidden address of a node, and bypasses the relay"),
        );
    }
    Ok(())
}

/// Opens the links that no other fault has cut, and verifies that they are open.
pub(super) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    if cx.active.cut.is_empty() {
        return Ok(());
    }

    let links = cx.cluster.links().ok_or(Needs::Links)?;
    let affected = cx.active.cut.keys().copied().collect();
    let mut opened = Vec::new();
    for (link, then) in std::mem::take(&mut cx.active.cut) {
        let now = links.counters(link);
        let leaked = now.delivered.saturating_sub(then.delivered);
        let blocked = now.blocked.saturating_sub(then.blocked);
        let seen = format!("blocked {blocked}, delivered {leaked} while cut");
        cx.proof.require(leaked == 0, SwitchCounters.saw(seen).about(link));

        if !others.cut.contains_key(&link) {
            set_block(links, link, false);
        }
        if others.cut.contains_key(&link) || others.cut.contains_key(&link.on(None)) {
            cx.proof.note(Nemesis.saw(format!("{link} stays cut because of another fault")));
        } else {
            opened.push(link);
        }
    }

    let (delayed, prompt): (Vec<_>, Vec<_>) =
        opened.into_iter().partition(|&link| latency(links, link) > ARRIVAL / 2);
    require_open(links, &prompt, &mut cx.proof)?;
    require_no_bypass(cx, &affected)?;
    require_open_despite_delay(cx, &delayed)
}

/// The time within which most packets pass the link.
fn latency(links: &dyn Links, link: Link) -> Duration {
    let rule = links.in_force(link);
    rule.delay + rule.jitter
}

/// Like [`require_open`], for links with a long delay. They are probed together, and other instructions run
/// in the meantime.
fn require_open_despite_delay(cx: &mut FaultContext<'_>, opened: &[Link]) -> FaultResult {
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    let Some(delay) = opened.iter().map(|&link| latency(links, link)).max() else { return Ok(()) };

    let mut silent: Vec<_> = opened.iter().map(|&link| (link, links.counters(link).delivered)).collect();
    let rounds = HEALED_PROBES + delay.div_duration_f64(ARRIVAL) as usize;
    for _ in 0..rounds {
        cx.cluster.links().ok_or(Needs::Links)?.burst(opened, 1, Duration::ZERO)?;
        if !cx.wait(ARRIVAL) {
            thread::sleep(ARRIVAL);
        }

        let links = cx.cluster.links().ok_or(Needs::Links)?;
        for (link, before) in std::mem::take(&mut silent) {
            let delivered = links.counters(link).delivered - before;
            if delivered > 0 {
                cx.proof
                    .note(SwitchCounters.saw(format!("delivered {delivered} after the heal")).about(link));
            } else if links.in_force(link).block {
                cx.proof.note(Nemesis.saw(format!("another fault has cut {link} again")));
            } else {
                silent.push((link, before));
            }
        }

        if silent.is_empty() {
            break;
        }
    }

    for (link, _) in silent {
        cx.proof.require(false, LinkProbe.saw(format!("no probe arrived, attempts: {rounds}")).about(link));
    }
    Ok(())
}

/// Verifies that each of these links delivers datagrams. A busy machine may stall for seconds, so a link is
/// probed repeatedly. If all probes of one link fail, the load of the machine is not the cause, so each later
/// link is probed only once.
pub(super) fn require_open(
    links: &mut dyn Links,
    opened: &[Link],
    proof: &mut ReceiptBuilder,
) -> FaultResult {
    let mut probes = HEALED_PROBES;
    for &link in opened {
        let mut arrived = false;
        let mut attempts = 0;
        // If the rule still blocks the link, more probes cannot change the result.
        let attempts_max = if links.in_force(link).block { 1 } else { probes };
        while !arrived && attempts < attempts_max {
            arrived = links.probe(link, ARRIVAL)?;
            attempts += 1;
        }
        let seen = if arrived {
            "arrived".to_owned()
        } else {
            probes = 1;
            format!("no probe arrived, attempts: {attempts}")
        };
        proof.require(arrived && !links.in_force(link).block, LinkProbe.saw(seen).about(link));
    }
    Ok(())
}

/// Chooses at most `count` unaffected links for comparison. Prefers the opposite directions and the other
/// ports of the affected links, because a bug in the harness would most likely affect these links as well.
pub(super) fn controls(
    links: &dyn Links,
    all: &[Link],
    affected: &BTreeSet<Link>,
    count: usize,
) -> Vec<Link> {
    let open = all.iter().filter(|&&link| !affected.contains(&link) && links.rule(link) == Rule::OPEN);
    let (opposite, other): (Vec<Link>, Vec<Link>) =
        open.partition(|link| affected.iter().any(|near| [near.reversed(), near.on(None)].contains(link)));
    let mut chosen = sample(opposite, count);
    chosen.extend(sample(other, count - chosen.len()));
    chosen
}

/// Returns at most `count` elements of the list, evenly spaced over its whole length.
pub(super) fn sample<T: Copy>(all: Vec<T>, count: usize) -> Vec<T> {
    if all.len() <= count {
        return all;
    }
    (0..count).map(|nth| all[nth * all.len() / count]).collect()
}

/// Cuts or opens the link. The other fields of the link's rule belong to other faults and are not changed.
fn set_block(links: &mut dyn Links, link: Link, block: bool) {
    links.set(link, Rule { block, ..links.rule(link) });
}

fn outcome(arrived: bool, wait: Duration) -> String {
    if arrived { "arrived".to_owned() } else { format!("did not arrive within {wait:?}") }
}

/// The number of nodes that must be left out so that all remaining nodes are connected with each other. The
/// node with the most cut links is left out first.
pub(super) fn nodes_outside_core(cuts: Cuts, size: usize, targets: usize) -> usize {
    let mut nodes = (1..).map(NodeId).take(size).collect::<Vec<_>>();
    // Some shapes choose the links at random, but the number of cuts does not depend on the seed.
    let cuts = cuts(&nodes, &nodes[..targets.min(size)], &mut Rng::new(0, 0));
    loop {
        let cuts_of = |node: NodeId| {
            let among = |link: &&Link| is_among(&nodes, link.from) && is_among(&nodes, link.to);
            cuts.iter().filter(among).filter(|link| touches(&[node], link)).count()
        };
        match nodes.iter().map(|&node| (cuts_of(node), node)).max() {
            Some((1.., worst)) => nodes.retain(|&node| node != worst),
            _ => return size - nodes.len(),
        }
    }
}

/// Every directed link between two nodes, in order.
pub(super) fn all_links(nodes: &[NodeId]) -> impl Iterator<Item = Link> {
    nodes
        .iter()
        .flat_map(|&from| nodes.iter().map(move |&to| (from, to)))
        .filter(|(from, to)| from != to)
        .map(|(from, to)| Link::new(from, to))
}

/// The links between these nodes and the clients, in both directions.
pub(super) fn client_links(nodes: &[NodeId]) -> impl Iterator<Item = Link> {
    nodes.iter().flat_map(|&node| both_ways(node, Endpoint::Harness))
}

/// The links between two endpoints in both directions.
fn both_ways(one: impl Into<Endpoint>, other: impl Into<Endpoint>) -> [Link; 2] {
    let link = Link::new(one, other);
    [link, link.reversed()]
}

/// Whether this endpoint is one of the targets.
pub(super) fn is_among(targets: &[NodeId], end: Endpoint) -> bool {
    matches!(end, Endpoint::Node(node) if targets.contains(&node))
}

/// Whether one of these nodes is an end of the link.
fn touches(nodes: &[NodeId], link: &Link) -> bool {
    is_among(nodes, link.from) || is_among(nodes, link.to)
}
