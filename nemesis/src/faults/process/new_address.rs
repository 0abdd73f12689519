//! Restarts nodes with their names and their data, but at new addresses, like the pods of a StatefulSet.
//!
//! The address changes while the node is down, and the heal does not change it back. A correct peer may cache
//! a name for a while, so the node stays down for at least that time. For the checkers, the fault is
//! therefore an ordinary kill, and excuses nothing after its heal.

use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{File, LinkProbe, Nemesis};
use evidence::text::wording::Wording;
use sandbox::net::Rule;

use super::kill::{KILL, kill};
use crate::Rng;
use crate::cluster::{ActiveFault, ClusterError};
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::partitions::{CONTROL_ARRIVAL, all_links, client_links};
use crate::faults::{Fault, InjectionParams, Mechanism, Needs, Param};

/// Restarts a node at another address.
pub const NEW_ADDRESS: Fault = Fault {
    name: "new-address",
    noun: "new address",
    about: "kill the target nodes, then restart them with their names and data at new IP addresses",
    wording: Wording::new("NODES WAS killed", "NODES WAS restarted at a new address"),
    needs: Needs::Packets,
    opt_in_reason: Some(
        "only nodes that know each other by name, or that announce their addresses, can find each other again",
    ),
    // Go caches `/etc/hosts` for 5 s.
    params: &[Param::number("ttl_ms", [0, 600_000], &[5_000])
        .about("the time for which a peer may cache a name; the nodes stay down at least as long")],
    mechanism: Mechanism::Custom(inject, None),
    ..KILL
};

fn inject(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _: &mut Rng) -> FaultResult {
    injection.targets.iter().try_for_each(|&node| kill(cx, node))?;
    for node in cx.active.killed.clone().into_keys() {
        change(cx, node).map_err(|source| ClusterError::Os {
            action: "change the address of",
            node,
            source,
        })?;
        cx.active.cached_until = Some(cx.cluster.now() + injection.params.millis("ttl_ms"));
    }
    Ok(())
}

/// Changes the address of a node, and verifies that only the new one works.
fn change(cx: &mut FaultContext<'_>, node: NodeId) -> io::Result<()> {
    let nodes = cx.cluster.nodes();
    let links = cx.cluster.links().ok_or(io::ErrorKind::Unsupported)?;
    let network = links.network().ok_or(io::ErrorKind::Unsupported)?;
    let old = network.address(node);
    links.change_address(node)?;
    let new = network.address(node);

    let resolved: Vec<_> = (node.to_string(), 0).to_socket_addrs()?.map(|found| found.ip()).collect();
    cx.proof
        .require(resolved == [new], File.saw(format!("{node} resolves to {resolved:?}")).about("/etc/hosts"));
    for (address, is_live) in [(old, false), (new, true)] {
        let has_it = network.has_address(node, address)?;
        let seen = if has_it { "can be bound" } else { "cannot be bound" };
        cx.proof.require(has_it == is_live, LinkProbe.saw(seen).about(address).on(node));
    }

    let mut all = all_links(&nodes).chain(client_links(&nodes));
    let Some(link) = all.find(|&link| link.to == node.into() && links.rule(link) == Rule::OPEN) else {
        cx.proof.note(Nemesis.saw("other faults affect all links to it, so none is probed").on(node));
        return Ok(());
    };
    let [at_old, at_new] = network.probe_addresses(link, [old, new], CONTROL_ARRIVAL)?;
    for (address, has_arrived, is_live) in [(old, at_old, false), (new, at_new, true)] {
        let seen = if has_arrived { "arrived" } else { "did not arrive" };
        cx.proof
            .require(has_arrived == is_live, LinkProbe.saw(seen).about(format!("{}→{address}", link.from)));
    }
    Ok(())
}

/// Waits until the caches of names have expired. The heal then starts the nodes as after any kill.
#[expect(clippy::unnecessary_wraps, reason = "all parts of a heal have this signature")]
pub(in crate::faults) fn await_caches(cx: &mut FaultContext<'_>, _: &ActiveFault) -> FaultResult {
    let left =
        cx.active.cached_until.take().map_or(Duration::ZERO, |until| until.saturating_sub(cx.cluster.now()));
    if !left.is_zero() {
        cx.wait(left);
    }
    Ok(())
}
