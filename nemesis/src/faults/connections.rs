//! Faults that end TCP connections with resets. A node then learns at once that something is wrong, but not
//! what: a refused connection does not prove that the peer is down, and a reset does not tell how much of the
//! last message has arrived.

use std::collections::BTreeSet;
use std::io;
use std::mem::take;

use evidence::history::NodeId;
use evidence::history::Source::{File, Nemesis, TcpInfo};
use evidence::text::wording::Wording;
use sandbox::net::{Link, Resets, Rule};

use super::context::FaultContext;
use super::error::FaultResult;
use super::partitions::shapes::PARTITION;
use super::partitions::{self, ExpectedService, all_links, is_among, nodes_outside_core, sample};
use super::port::PORT;
use super::{Fault, FaultModel, InjectionParams, Mechanism, Needs, Param};
use crate::Rng;
use crate::cluster::{ActiveFault, ClusterError};
use crate::targets::Target;

pub(crate) const PARTITION_REFUSE: Fault = Fault {
    name: "partition-refuse",
    noun: "rejecting firewall",
    about: "cut the target nodes off as a firewall that rejects packets does: connections are reset and refused",
    simpler: Some(&PARTITION),
    affected_nodes: |size, targets| nodes_outside_core(around, size, targets),
    mechanism: Mechanism::Custom(
        refuse,
        Some(|nodes, injection, rng| {
            FaultModel::Links(injection.cuts(around, nodes, rng), Rule { refuse: true, ..Rule::BLOCK })
        }),
    ),
    ..PARTITION
};

pub(crate) const RESET_CONNECTIONS: Fault = Fault {
    name: "reset-connections",
    noun: "connection reset",
    about: "reset the connections between the target nodes and the other nodes, repeatedly; new ones succeed",
    wording: Wording::new("the connections of NODES began to be reset", "the resets on NODES ended"),
    group: "packets",
    targets: &[Target::Leader, Target::One, Target::Minority],
    takes_links: true,
    nodes_min: 2,
    params: &[
        Param::number("period_ms", [50, 600_000], &[300, 1_000, 3_000]).about("the time between two resets"),
        PORT,
    ],
    mechanism: Mechanism::Custom(
        begin_resets,
        Some(|nodes, injection, rng| FaultModel::Reset(injection.cuts(around, nodes, rng))),
    ),
    repeat: Some(|cx| reset(cx).map(drop)),
    ..Fault::on(Needs::Links)
};

/// The links between the targets and the other nodes.
pub(super) fn around(nodes: &[NodeId], targets: &[NodeId], _: &mut Rng) -> BTreeSet<Link> {
    all_links(nodes).filter(|link| is_among(targets, link.from) != is_among(targets, link.to)).collect()
}

fn refuse(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, rng: &mut Rng) -> FaultResult {
    let nodes = partitions::without_gateways(&cx.cluster.topology(), injection.targets);
    let cuts = injection.cuts(around, &nodes, rng);
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    cuts.iter().for_each(|&link| links.set(link, Rule { refuse: true, ..links.rule(link) }));
    cx.active.refused.clone_from(&cuts);
    partitions::inject(cx, injection, ExpectedService::Majority, &cuts)?;
    let Some(tcp) = cx.cluster.links().and_then(|links| links.tcp()) else { return Ok(()) };
    for link in sample(cuts.into_iter().collect(), 4) {
        let is_refused = tcp.is_refused(link).map_err(failed(link))?;
        let seen = if is_refused {
            "a connection to a listening socket was refused"
        } else {
            "a connection was not refused"
        };
        cx.proof.require(is_refused, TcpInfo.saw(seen).about(link));
    }
    Ok(())
}

fn begin_resets(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, rng: &mut Rng) -> FaultResult {
    cx.active.reset = injection.cuts(around, &cx.cluster.nodes(), rng);
    if !reset(cx)? {
        cx.active.reset.clear();
        cx.proof.note(Nemesis.saw("these links have no connections"));
    }
    Ok(())
}

/// Resets both ends of the connections. Returns whether there were any.
fn reset(cx: &mut FaultContext<'_>) -> FaultResult<bool> {
    let links: Vec<_> = cx.active.reset.iter().copied().collect();
    let tcp = cx.cluster.links().and_then(|links| links.tcp());
    let Some((tcp, &first)) = tcp.zip(links.first()) else { return Ok(false) };
    let Resets { found, left } = tcp.reset(&links).map_err(failed(first))?;
    cx.active.resets = (cx.active.resets.0 + found, cx.active.resets.1 + left);
    report(cx);
    Ok(found > 0)
}

fn report(cx: &mut FaultContext<'_>) {
    let (found, left) = cx.active.resets;
    cx.proof.require(
        left == 0,
        File.saw(format!("sockets that were reset: {}, still open: {left}", found - left))
            .about("/proc/net/tcp"),
    );
}

pub(super) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    if !take(&mut cx.active.reset).is_empty() {
        report(cx);
    }
    for &link in take(&mut cx.active.refused).difference(&others.refused) {
        let links = cx.cluster.links().ok_or(Needs::Links)?;
        links.set(link, Rule { refuse: false, ..links.rule(link) });
    }
    Ok(())
}

fn failed(link: Link) -> impl Fn(io::Error) -> ClusterError {
    move |source| ClusterError::Link { link, source }
}
