//! Pauses clients, as a long garbage collection does, and resumes them.
//!
//! A client that has a lease when it is paused still considers this lease valid when it is resumed. But the
//! lease may have expired during the pause, and another client may have it now. The cluster cannot prevent
//! two clients from considering the same lease valid. So a system is safe only if each write contains a
//! fencing token.
//!
//! As evidence, the switch counters show that the clients no longer send packets.

use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{Nemesis, SwitchCounters};
use evidence::text::wording::Wording;
use sandbox::net::{Endpoint, Link};

use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::faults::context::FaultContext;
use crate::faults::error::{FaultError, FaultResult};
use crate::faults::{Fault, FaultModel, InjectionParams, Mechanism, Needs};
use crate::targets::Target;

pub(crate) const PAUSE_CLIENTS: Fault = Fault {
    name: "pause-clients",
    noun: "paused client",
    about: "pause the clients of the target nodes, as a long garbage collection does, then resume them",
    wording: Wording::new("the clients of NODES were paused", "the clients of NODES were resumed"),
    opt_in_reason: Some("a client that is paused does not notice that its lease has expired"),
    group: "process",
    targets: &[Target::One, Target::Minority],
    affected_nodes: |_, _| 0,
    mechanism: Mechanism::Custom(pause, Some(|_, _, _| FaultModel::PauseClients)),
    ..Fault::on(Needs::Links)
};

/// The clients count as paused if they send no packet for this time. This time is longer than 40 ms, because
/// the kernel may still acknowledge received data up to 40 ms after the clients were paused.
const QUIET: Duration = Duration::from_millis(80);

/// The time limit within which the clients must stop sending packets. If the node is down or cut off, the
/// kernel retransmits data for the paused clients, but after one second retransmissions are rare.
const QUIET_WITHIN: Duration = Duration::from_secs(1);

const POLL: Duration = Duration::from_millis(5);

fn pause(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _rng: &mut Rng) -> FaultResult {
    let Some(clients) = cx.cluster.clients() else {
        cx.proof.note(Nemesis.saw("this cluster has no clients that can be paused"));
        return Ok(());
    };
    for &node in injection.targets {
        cx.active.clients.insert(node);
        clients.pause(node);
    }
    for &node in injection.targets {
        let is_quiet = becomes_quiet(cx, node)?;
        let seen = if is_quiet {
            format!("no packet for {QUIET:?}")
        } else {
            format!("still sending packets after {QUIET_WITHIN:?}")
        };
        let link = Link::new(Endpoint::Harness, node);
        cx.proof.require(is_quiet, SwitchCounters.saw(seen).about(link).on(node));
    }
    Ok(())
}

pub(in crate::faults) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    for node in std::mem::take(&mut cx.active.clients) {
        if others.clients.contains(&node) {
            cx.proof.note(Nemesis.saw("its clients stay paused because of another fault").on(node));
        } else if let Some(clients) = cx.cluster.clients() {
            clients.resume(node);
            cx.proof.note(Nemesis.saw("its clients are resumed").on(node));
        }
    }
    Ok(())
}

/// Waits until the switch has received no packet from the clients to the node for the duration [`QUIET`].
/// Returns false if this does not happen within [`QUIET_WITHIN`].
fn becomes_quiet(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult<bool> {
    let sent = |cluster: &mut dyn Cluster| {
        let links = cluster.links().ok_or(Needs::Links)?;
        Ok::<_, FaultError>(links.counters(Link::new(Endpoint::Harness, node)).seen)
    };
    let mut last = sent(cx.cluster)?;
    let mut since = cx.cluster.now();
    let quiet = cx.wait_for(QUIET_WITHIN, POLL, |cluster| {
        let now = sent(cluster)?;
        if now != last {
            last = now;
            since = cluster.now();
        }
        Ok((cluster.now().saturating_sub(since) >= QUIET).then_some(()))
    })?;
    Ok(quiet.is_some())
}
