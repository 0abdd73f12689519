//! Elections of the Bully algorithm: decides when a node starts an election, and executes the election.

use std::collections::BTreeSet;

use evidence::trace::Role;
use tokio::time::{MissedTickBehavior, interval};

use super::group::{BullyNode, GroupStatus, PeerReply, PeerRequest};
use crate::kv::Kv;
use crate::raft::NodeId;

/// Checks the node's group periodically and starts an election if the group is not intact.
pub(super) async fn run_elections(node: &BullyNode) {
    let mut period = interval(node.settings.period);
    period.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        period.tick().await;
        if !is_group_intact(node).await {
            elect(node).await;
        }
    }
}

/// Whether the node's group is intact. The coordinator of a group asks all nodes. Any other node asks only
/// its coordinator, or the node that halted it.
async fn is_group_intact(node: &BullyNode) -> bool {
    let me = node.settings.id;
    let (status, group, members) = {
        let state = node.lock();
        (state.status, state.group, state.members.clone())
    };
    let is_yes = |answer: &PeerReply| matches!(answer, PeerReply::Yes);
    match status {
        // The coordinator checks that all running nodes are in the group and that all members are running.
        GroupStatus::Normal { coordinator } if coordinator == me => {
            let others = node.settings.peers.keys().copied().filter(|peer| *peer != me);
            let answers = node.peers.ask_all(others, &PeerRequest::AreYouWithMe { coordinator, group }).await;
            answers.values().all(is_yes) && answers.keys().copied().collect::<BTreeSet<_>>() == members
        }
        GroupStatus::Normal { coordinator } => node
            .peers
            .ask(coordinator, &PeerRequest::DoYouCoordinate { group })
            .await
            .as_ref()
            .is_some_and(is_yes),
        GroupStatus::Halted { by } => by != me && node.peers.ask(by, &PeerRequest::AreYouUp).await.is_some(),
    }
}

/// Tries to become the coordinator of all running nodes.
async fn elect(node: &BullyNode) {
    let me = node.settings.id;
    let peers = || node.settings.peers.keys().copied();
    if !node.peers.ask_all(peers().filter(|peer| *peer > me), &PeerRequest::AreYouUp).await.is_empty() {
        // A node with a higher number is running and will start an election itself.
        return;
    }
    let halted = GroupStatus::Halted { by: me };
    node.lock().set_status(halted, Role::Candidate);
    let answers = node.peers.ask_all(peers().filter(|peer| *peer < me), &PeerRequest::Halt { by: me }).await;

    let (group, newest) = {
        let state = node.lock();
        let copies = answers.values().filter_map(|answer| match answer {
            PeerReply::Halted { group, state } => Some((*group, Kv::decode(state).ok()?)),
            PeerReply::Yes | PeerReply::No | PeerReply::RequestResult(_) => None,
        });
        let own = (state.group, state.kv.clone());
        copies.fold(own, |(group, newest), (other, copy)| {
            let newest = if copy.revision() > newest.revision() { copy } else { newest };
            (group.max(other), newest)
        })
    };
    let group = group + 1;
    let members = answers.into_keys().collect::<BTreeSet<NodeId>>();
    let join = PeerRequest::Join { coordinator: me, group, state: newest.encode() };
    let joined = node.peers.ask_all(members.iter().copied(), &join).await;
    let all_joined =
        joined.len() == members.len() && joined.values().all(|answer| matches!(answer, PeerReply::Yes));

    let mut state = node.lock();
    // During this election, a node with a higher number may have started and halted this node.
    if all_joined && state.status == halted {
        state.group = group;
        state.kv = newest;
        state.members = members;
        state.set_status(GroupStatus::Normal { coordinator: me }, Role::Leader);
        tracing::info!("n{me} coordinates group {group}");
    }
}
