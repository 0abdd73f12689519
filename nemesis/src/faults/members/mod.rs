//! The faults that remove nodes from the cluster and add them again.

use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{MemberList, Nemesis, Processes};
use evidence::text::wording::Wording;

use super::context::FaultContext;
use super::error::{FaultError, FaultResult};
use super::process::kill::send_sigkill;
use super::process::running_target;
use super::{Fault, FaultModel, InjectionParams, Mechanism, Needs, Param, Range};
use crate::Rng;
use crate::cluster::{ActiveFault, ClusterError};
use crate::targets::Target;
use changes::{Ask, add_learner, is_voter, is_voter_for_majority, make_voter, remove};

pub(super) mod changes;
pub(super) mod replace;
mod survey;
pub(super) mod transfer;

const STAY: Param = Param::choice("stay", &["removed", "learner"], &["removed"])
    .about("removed: the nodes are not members until the heal; learner: they are added as learners at once");
const EXPECT: Param = Param::new("expect", Range::OptionalWord(&["abandoned"])).about(
    "the request is expected to have no effect while the fault lasts; otherwise the fault is unconfirmed",
);

const ASK: Param = Param::new("ask", Range::OptionalWord(&["once", "blindly"]))
    .about("once: only the current leader gets the request, and no successor, so it may commit or get lost; blindly: the same, even while another change is pending");

/// The time for which a heal tries to make a node a voter again. Other faults may prevent this while they
/// last.
const RESTORED_WITHIN: Duration = Duration::from_secs(60);

/// Removes nodes from the cluster, and adds them again.
///
/// The process of a removed node continues to run. If a removed node has not received the log entry about its
/// removal, it campaigns (Raft thesis, §4.2.3). A leader that is removed must first commit its own removal
/// (§4.2.2). The heal adds the node with its old data, so the node still has its term, vote and log. The node
/// is first a learner, and becomes a voter when it has caught up with the log (§4.2.1).
///
/// Some systems stop a removed node, and later add it as a new member with an empty disk. The empty disk is
/// safe in this case, because a new member has not voted before.
pub(crate) const REMOVE_MEMBER: Fault = Fault {
    name: "remove-member",
    noun: "removed member",
    about: "remove the target nodes from the cluster, then add them again",
    wording: Wording::OF_EFFECT.with_handover(),
    targets: &[Target::Leader, Target::One],
    params: &[STAY, EXPECT, ASK],
    nodes_min: 2,
    mechanism: Mechanism::Custom(remove_all, Some(model)),
    ..Fault::on(Needs::Membership)
};

/// Replaces a node by an empty one: removes the node from the cluster, kills it, deletes its data, and adds
/// it as a new member.
///
/// Raft does not guarantee safety if a node loses its data but keeps its id. The node also loses its votes,
/// so it may vote twice in the same term, and this term may then have two leaders. A second vote is unlikely,
/// because the node is removed first and becomes a voter again only after it has caught up with the log. But
/// only a new id would make a second vote impossible. So this fault is opt-in, and a violation in a run with
/// this fault does not prove a bug in the system. The checkers do not report the loss of the deleted data
/// itself, but they report a node that votes twice in a term.
pub(crate) const WIPE: Fault = Fault {
    name: "wipe",
    noun: "wiped node",
    about: "remove the target nodes from the cluster, delete their data, then add them as new members",
    wording: Wording::new(
        "the harness began to remove and wipe NODES",
        "the harness began to add NODES back",
    )
    .with_handover(),
    opt_in_reason: Some("a node that loses its votes but keeps its id may vote twice in a term"),
    targets: &[Target::One, Target::Leader],
    nodes_min: 3,
    takes_down: true,
    mechanism: Mechanism::Custom(wipe, Some(|_, _, _| FaultModel::Wipe)),
    ..Fault::on(Needs::Membership)
};

fn model(_: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> FaultModel {
    match injection.params.has_word(STAY.name, "learner") {
        _ if is_abandoned(injection) => FaultModel::Abandoned(Box::new(FaultModel::Remove)),
        false if injection.params.has_word(ASK.name, "once") => FaultModel::AskToRemove,
        true => FaultModel::Demote,
        false => FaultModel::Remove,
    }
}

fn is_abandoned(injection: &InjectionParams<'_>) -> bool {
    injection.params.has_word(EXPECT.name, "abandoned")
}

fn remove_all(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _rng: &mut Rng) -> FaultResult {
    let asks = [("once", Ask::Once), ("blindly", Ask::Blindly)];
    let named = asks.into_iter().find(|(word, _)| injection.params.has_word(ASK.name, word));
    let ask = named.map_or(Ask::Repeatedly, |(_, ask)| ask);

    for &node in injection.targets {
        if ask == Ask::Blindly && cx.cluster.leader().is_none() {
            cx.proof.note(Nemesis.saw("no leader is known").on(node));
            continue;
        }
        if ask != Ask::Blindly && !is_voter(cx, node)? {
            cx.proof.note(MemberList.saw("no majority reports that it is a voter").on(node));
            continue;
        }

        cx.acts_now();
        cx.active.removed.insert(node);
        let is_removed = remove(cx, node, is_abandoned(injection), ask)?;

        if is_removed && injection.params.has_word(STAY.name, "learner") && !cx.proof.is_missing() {
            add_learner(cx, node)?;
        }
    }
    Ok(())
}

fn wipe(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _rng: &mut Rng) -> FaultResult {
    for &node in injection.targets {
        let Some((identity, _)) = running_target(cx, node)? else { continue };
        cx.active.removed.insert(node);
        remove(cx, node, false, Ask::Repeatedly)?;
        if cx.proof.is_missing() {
            // The node may still be a member of the cluster. The data of a member must not be deleted,
            // because a member must not lose its votes.
            break;
        }
        cx.active.killed.insert(node, identity);
        match send_sigkill(cx, node, identity) {
            // Some systems stop a node when it is removed.
            Err(FaultError::Cluster(ClusterError::Down(_))) => {
                cx.proof.note(Processes.saw("ended when it was removed").on(node));
            }
            killed => killed?,
        }
        cx.cluster.processes().wipe(node)?;
        cx.active.wiped.insert(node);
    }
    Ok(())
}

/// Makes the removed nodes voters again, and also those that a replacement has made learners.
pub(super) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    let deadline = cx.cluster.now() + RESTORED_WITHIN;
    let nodes: Vec<_> = cx.active.removed.iter().chain(&cx.active.arrived).copied().collect();
    for node in nodes {
        if others.removed.contains(&node) {
            cx.proof.note(Nemesis.saw("stays removed because of another fault").on(node));
        } else {
            // A member that another fault cuts off still reports the old configuration. The final heal asks
            // all members.
            make_voter(cx, node, deadline, is_voter_for_majority)?;
        }
        cx.active.removed.remove(&node);
        cx.active.arrived.remove(&node);
    }
    Ok(())
}
