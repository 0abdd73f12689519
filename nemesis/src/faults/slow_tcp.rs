//! Gives nodes bad TCP parameters: a long retransmission timeout and a small initial window.
//!
//! The timeout also applies to established connections, so one lost packet can stall a single connection for seconds
//! while the other connections of the node work. The window applies to new and idle connections. The fault matters most
//! together with `loss` or `delay`. The evidence is the state that the kernel reports for a new connection of the node.

use std::time::Duration;

use checkers::history::{NodeId, Receipt};

use super::proof::Proof;
use super::shape::client_links;
use super::{Fault, FaultError, InjectionParams, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, ClusterError, Links};
use crate::faults::{Param, Range};
use crate::net::Tcp;
use crate::target::Target;

/// The maximum time that the round trip of a handshake adds to the retransmission timeout.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(250);
/// The maximum number of connections per node. On a busy machine, a handshake may be slower than [`ROUND_TRIP_MAX`].
const ATTEMPTS_MAX: u32 = 10;

/// Sets bad TCP parameters; `heal` restores those of the plan.
pub(super) struct SlowTcp;

impl Fault for SlowTcp {
    fn name(&self) -> &'static str {
        "slow-tcp"
    }

    fn about(&self) -> &'static str {
        "give the target nodes a long TCP retransmission timeout and a small initial window"
    }

    fn needs(&self) -> Needs {
        Needs::Links
    }

    fn targets(&self) -> &'static [Target] {
        &[Target::Leader, Target::All, Target::One]
    }

    fn group(&self) -> &'static str {
        "packets"
    }

    fn opt_in_reason(&self) -> Option<&'static str> {
        Some("a connection that has lost packets can stall until long after the heal")
    }

    fn is_simulated(&self) -> bool {
        false
    }

    fn params(&self) -> &'static [Param] {
        &[
            Param {
                name: "rto_min_ms",
                about: "the minimum retransmission timeout",
                range: Range::Number { min: 500, max: 60_000, usual: &[1000, 3000] },
            },
            Param {
                name: "initial_window",
                about: "the congestion window of new and idle connections, in segments",
                range: Range::Number { min: 1, max: 10, usual: &[1, 2] },
            },
        ]
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let links = cluster.links().ok_or(FaultError::NoSwitch)?;
        let number =
            |name| u32::try_from(injection.params.number(name)).expect("params are within their range");
        let bad = Tcp {
            rto_min_ms: number("rto_min_ms"),
            initial_window: number("initial_window"),
            ..links.tcp().ok_or(FaultError::NoSwitch)?.configured()
        };
        let mut proof = Proof::default();
        if let Some(&node) = injection.targets.iter().find(|&&node| is_unreachable(links, node)) {
            proof.note("links", Some(node), UNREACHABLE);
            return Ok(proof.skipped());
        }
        for &node in injection.targets {
            active.tcp.insert(node, bad.clone());
            configure(links, node, &bad, &mut proof)?;
        }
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
        while let Some(&node) = active.tcp.keys().next() {
            let planned = links.tcp().ok_or(FaultError::NoSwitch)?.configured();
            configure(links, node, others.tcp.get(&node).unwrap_or(&planned), &mut proof)?;
            active.tcp.remove(&node);
        }
        Ok(proof.receipt())
    }
}

const UNREACHABLE: &str = "is cut off from the harness, so no connection can show its parameters";

fn is_unreachable(links: &dyn Links, node: NodeId) -> bool {
    client_links(&[node]).any(|link| links.rule(link).block)
}

/// Sets the parameters of a node, and verifies that a new connection has them.
fn configure(links: &dyn Links, node: NodeId, tcp: &Tcp, proof: &mut Proof) -> Result<(), FaultError> {
    let stacks = links.tcp().ok_or(FaultError::NoSwitch)?;
    let failed = |source| ClusterError::Os { action: "change the TCP parameters of", node, source };
    stacks.configure(node, tcp).map_err(failed)?;
    if is_unreachable(links, node) {
        proof.note("links", Some(node), UNREACHABLE);
        return Ok(());
    }
    let rto_min = Duration::from_millis(tcp.rto_min_ms.into());
    for attempt in 1..=ATTEMPTS_MAX {
        let state = stacks.connect(node).map_err(failed)?;
        let holds =
            state.window == tcp.initial_window && (rto_min..rto_min + ROUND_TRIP_MAX).contains(&state.rto);
        if holds || attempt == ATTEMPTS_MAX {
            let seen = format!("{}, timeout {:?}, window {}", state.congestion, state.rto, state.window);
            proof.require(holds, "TCP_INFO of a new connection", Some(node), seen);
            break;
        }
    }
    Ok(())
}
