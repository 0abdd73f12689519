//! Gives nodes bad TCP parameters: a long retransmission timeout and a small initial window.
//!
//! The timeout also applies to established connections, so one lost packet can stall a single connection for seconds
//! while the other connections of the node work. The window applies to new and idle connections. The fault matters most
//! together with `loss` or `delay`. The evidence is the state that the kernel reports for a new connection of the node.

use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{Nemesis, TcpInfo};

use crate::Rng;
use crate::cluster::{ActiveFault, ClusterError, Links};
use crate::faults::context::{FaultContext, ReceiptBuilder};
use crate::faults::error::FaultResult;
use crate::faults::partitions::client_links;
use crate::faults::{Fault, InjectionParams, Mechanism, Needs, Param};
use crate::net::{Rule, Tcp};
use crate::target::Target;

pub(crate) const SLOW_TCP: Fault = Fault {
    name: "slow-tcp",
    about: "give the target nodes a long TCP retransmission timeout and a small initial window",
    opt_in_reason: Some("a connection that has lost packets can stall until long after the heal"),
    group: "packets",
    targets: &[Target::Leader, Target::All, Target::One],
    params: &[
        Param::number("rto_min_ms", [500, 60_000], &[1000, 3000]).about("the minimum retransmission timeout"),
        Param::number("initial_window", [1, 10], &[1, 2])
            .about("the congestion window of new and idle connections, in segments"),
    ],
    mechanism: Mechanism::Custom(slow_tcp, None),
    ..Fault::on(Needs::Packets)
};

/// The maximum time that the round trip of a handshake adds to the retransmission timeout.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(250);

/// The maximum number of connections per node. On a busy machine, a handshake may be slower than [`ROUND_TRIP_MAX`].
const ATTEMPTS_MAX: u32 = 10;

const UNREACHABLE: &str = "has a faulty link to the harness, so no connection can show its parameters";

fn slow_tcp(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _rng: &mut Rng) -> FaultResult {
    let links = cx.cluster.links().ok_or(Needs::Links)?;

    let bad = Tcp {
        rto_min_ms: injection.params.get("rto_min_ms"),
        initial_window: injection.params.get("initial_window"),
        ..links.tcp().ok_or(Needs::Links)?.configured()
    };
    if let Some(&node) = injection.targets.iter().find(|&&node| is_unreachable(links, node)) {
        cx.proof.note(Nemesis.saw(UNREACHABLE).on(node));
        return Ok(());
    }
    for &node in injection.targets {
        cx.active.tcp.insert(node, bad.clone());
        configure(links, node, &bad, &mut cx.proof)?;
    }
    Ok(())
}

/// Restores the TCP parameters of the plan, or those of another fault.
pub(in crate::faults) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    while let Some(&node) = cx.active.tcp.keys().next() {
        let links = cx.cluster.links().ok_or(Needs::Links)?;
        let planned = links.tcp().ok_or(Needs::Links)?.configured();
        configure(links, node, others.tcp.get(&node).unwrap_or(&planned), &mut cx.proof)?;
        cx.active.tcp.remove(&node);
    }
    Ok(())
}

fn is_unreachable(links: &dyn Links, node: NodeId) -> bool {
    client_links(&[node]).any(|link| links.rule(link) != Rule::OPEN)
}

/// Sets the parameters of a node, and verifies that a new connection has them.
fn configure(links: &dyn Links, node: NodeId, tcp: &Tcp, proof: &mut ReceiptBuilder) -> FaultResult {
    let stacks = links.tcp().ok_or(Needs::Links)?;
    let failed = |source| ClusterError::Os { action: "change the TCP parameters of", node, source };
    stacks.configure(node, tcp).map_err(failed)?;
    if is_unreachable(links, node) {
        proof.note(Nemesis.saw(UNREACHABLE).on(node));
        return Ok(());
    }
    let rto_min = Duration::from_millis(tcp.rto_min_ms.into());
    for attempt in 1..=ATTEMPTS_MAX {
        let state = stacks.connect(node).map_err(failed)?;
        let holds =
            state.window == tcp.initial_window && (rto_min..rto_min + ROUND_TRIP_MAX).contains(&state.rto);
        if holds || attempt == ATTEMPTS_MAX {
            let seen = format!("{}, timeout {:?}, window {}", state.congestion, state.rto, state.window);
            proof.require(holds, TcpInfo.saw(seen).on(node));
            break;
        }
    }
    Ok(())
}
