//! Transfers leadership to another node, as an operator would before maintenance (Raft thesis, §3.10).
//!
//! A transfer ends when the new leader is elected, or when the old leader aborts the transfer. So the fault
//! does not have to be healed. In a transfer, the chosen node campaigns immediately and without PreVote, and
//! the other nodes vote for it although they have a leader. Transfers are tested because they are an
//! exception to the normal rules for elections.
//!
//! The chosen node may also become the leader in a normal election after the transfer was aborted. So the
//! former leader must confirm that the chosen node is its successor. If the leader refuses the transfer, for
//! instance because the chosen node is down or not a member, another node is chosen.

use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{Nemesis, Response, Traces};
use evidence::text::wording::Wording;
use rand::seq::SliceRandom;
use sandbox::net::Endpoint;

use super::changes::membership;
use super::is_abandoned;
use crate::Rng;
use crate::cluster::{Answer, Cluster, ClusterError};
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::params::{Param, Range};
use crate::faults::{Fault, FaultModel, InjectionParams, Mechanism, Needs};
use crate::targets::Target;

const EXPECT: Param = Param::new("expect", Range::OptionalWord(&["abandoned", "either"])).about(
    "abandoned: the transfer must have no effect while the fault lasts, or else the fault is unconfirmed; either: it is requested once, and may succeed or fail",
);

pub(crate) const TRANSFER_LEADERSHIP: Fault = Fault {
    name: "transfer-leadership",
    noun: "leadership transfer",
    about: "transfer leadership from the leader to another node; a target such as `leader->n2` names the successor",
    wording: Wording::TRANSFER,
    takes_links: true,
    params: &[EXPECT],
    targets: &[Target::Leader],
    nodes_min: 2,
    mechanism: Mechanism::Custom(transfer, Some(model)),
    ..Fault::on(Needs::Membership)
};

/// The time limit within which the former leader must confirm the transfer. A single transfer succeeds or is
/// aborted within an election timeout, but several nodes may have to be tried.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(10);

/// The time limit within which the traces must show the new leader. Some systems answer before the transfer
/// begins.
const TRACED_WITHIN: Duration = Duration::from_secs(5);

const POLL: Duration = Duration::from_millis(10);

/// Returns the nodes that may give up the leadership, and those that may get it.
fn ends(nodes: &[NodeId], injection: &InjectionParams<'_>) -> (Vec<NodeId>, Vec<NodeId>) {
    let is_successor = |node: &NodeId| match injection.links {
        Some(links) => links.iter().any(|link| link.to == Endpoint::Node(*node)),
        None => !injection.targets.contains(node),
    };
    let (to, others) = nodes.iter().copied().partition::<Vec<_>, _>(is_successor);
    (others.into_iter().filter(|node| injection.targets.contains(node)).collect(), to)
}

fn model(nodes: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> FaultModel {
    let (from, to) = ends(nodes, injection);
    let model = FaultModel::Transfer { from, to };
    if is_abandoned(injection) { FaultModel::Abandoned(Box::new(model)) } else { model }
}

fn transfer(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, rng: &mut Rng) -> FaultResult {
    let (from, mut others) = ends(&cx.cluster.topology().members(), injection);
    others.shuffle(rng);
    let mut successors = others.iter().copied().cycle();
    let Some(mut to) = successors.next() else {
        cx.proof.note(Nemesis.saw("there is no other node"));
        return Ok(());
    };

    // Request the transfer until it is confirmed. After a refusal, try the next successor, unless the
    // transfer may fail.
    let is_open = injection.params.has_word(EXPECT.name, "either");
    let may_fail = is_open || is_abandoned(injection);
    let mut requested = None::<Answer<()>>;
    let mut sent_at = None;
    let mut refusal = None;
    let confirmed = cx.wait_for(CONFIRMED_WITHIN, POLL, |cluster| {
        match requested.as_mut().and_then(Answer::take) {
            Some(Ok(())) => return Ok(Some(true)),
            Some(Err(error @ (ClusterError::Refused { .. } | ClusterError::Down(_)))) => {
                requested = None;
                refusal = Some((to, error.to_string()));
                if may_fail {
                    return Ok(Some(false));
                }
                to = successors.next().expect("the iterator is cyclic");
            }
            Some(Err(error)) => return Err(error.into()),
            None => (),
        }

        match cluster.leader() {
            // Another leader was elected and no request is pending, so the target can no longer transfer
            // leadership.
            Some(leader) if !from.contains(&leader) && requested.is_none() => {
                return Ok(Some(false));
            }
            Some(_) if requested.is_none() => {
                sent_at = Some(cluster.now());
                requested = Some(membership(cluster)?.transfer(to));
            }
            Some(_) | None => (),
        }
        Ok(None)
    })?;

    let Some(sent_at) = sent_at else {
        cx.proof.note(Nemesis.saw("there was no leader that could transfer leadership to it").on(to));
        return Ok(());
    };
    cx.active.acts_from.get_or_insert(sent_at);

    if confirmed != Some(true) {
        let (to, seen) = refusal.unwrap_or_else(|| (to, "no answer".to_owned()));
        cx.proof.require(may_fail, Response.saw(seen).about("of the former leader").on(to));
        return Ok(());
    }

    // The successor must now lead, or must not if the script expects the transfer to be abandoned.
    let leads = |cluster: &mut dyn Cluster| Ok(cluster.leader().filter(|leader| *leader == to));
    cx.wait_for(TRACED_WITHIN, POLL, leads)?;
    let leader = cx.cluster.leader();
    let seen = leader.map_or("no node leads".to_owned(), |leader| format!("{leader} leads"));
    cx.proof.require(is_open || (leader == Some(to)) != is_abandoned(injection), Traces.saw(seen).on(to));
    Ok(())
}
