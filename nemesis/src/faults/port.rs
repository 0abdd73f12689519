//! The setting `port`, which restricts a network fault to one TCP or UDP port.
//!
//! The fault proves its effect as usual, with probes from that port. But a probe passes on any port, so the
//! receipt must also show that the system uses this one.

use evidence::history::NodeId;
use evidence::history::Source::SwitchCounters;
use sandbox::net::{Endpoint, Link};

use super::context::FaultContext;
use super::error::FaultResult;
use super::partitions::{all_links, without_gateways};
use super::{Needs, Param, Params, Range};

pub(super) const PORT: Param = Param::new("port", Range::Optional(65_535))
    .about("only the packets from or to this TCP or UDP port; 0: all");

impl Params {
    /// The port to which a network fault is restricted.
    pub fn port(&self) -> Option<u16> {
        u16::try_from(self.unsigned(PORT.name)?).ok().filter(|&port| port > 0)
    }
}

/// Verifies that the links of an injection have carried data on its port, and records whether the nodes have
/// any other.
pub(super) fn require_used(cx: &mut FaultContext<'_>, port: u16, targets: &[NodeId]) -> FaultResult {
    let nodes = without_gateways(&cx.cluster.topology(), targets);
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    let mut affected = cx.active.cut.keys().chain(cx.active.impairment.keys()).chain(&cx.active.reset);
    // A connection needs both directions, even if only one of them has data.
    let has_no_data =
        |link: Link| links.counters(link).with_data + links.counters(link.reversed()).with_data == 0;
    let is_used = !affected.all(|&link| has_no_data(link));
    let seen = if is_used {
        format!("these links have carried data on port {port}")
    } else {
        format!(
            "these links have carried no data on port {port}; a port for clients needs a target such as `leader<->clients`"
        )
    };
    cx.proof.require(is_used, SwitchCounters.saw(seen));

    // A node stays reachable if its clients use another port.
    let mut to_clients =
        cx.active.cut.keys().filter(|link| [link.from, link.to].contains(&Endpoint::Harness));
    cx.active.spares_clients = to_clients.all(|&link| has_no_data(link));

    // All links count, because a node that changes its role may begin to use a port that only others have
    // used so far.
    let mut others = links.ports().into_iter().filter(|&other| other != port).map(Some).chain([None]);
    cx.active.is_only_port = is_used
        && others.all(|other| all_links(&nodes).all(|link| links.counters(link.on(other)).with_data == 0));
    Ok(())
}
