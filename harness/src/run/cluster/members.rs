//! Implements [`Membership`] for the nemesis: membership changes and leadership transfers. This module
//! selects the node that receives a request. The description of the system has the request.
//!
//! A request may take seconds. So each request runs in its own thread, and the nemesis polls for the
//! response. Changes are sent one after the other: a request waits until the cluster has answered all earlier
//! changes, unless its fault is meant to overlap them.
//!
//! In some systems, a removed node ends by itself. A node counts as removed from the request for its removal
//! until its start as a new member, and the harness reports no unexpected exit if it ends during this time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use evidence::history::NodeId;
use nemesis::cluster::{Answer, ClusterError, Membership, Processes, Suffrage};
use parking_lot::{Condvar, Mutex};
use systems::{Action, DescriptionFile};

use super::RunningCluster;

/// Determines the order in which changes and reads of the membership are sent.
#[derive(Default)]
pub(super) struct MemberChanges {
    pending: Mutex<Pending>,
    answered: Condvar,
}

#[derive(Default)]
struct Pending {
    /// The number of the last request.
    last: u64,
    /// The numbers of the membership changes without a response, each with the leader to which the request
    /// was sent.
    leaders: BTreeMap<u64, NodeId>,
}

/// The position of a request in the order of membership changes. A change counts as answered when this value
/// is dropped.
struct ChangeOrder {
    changes: Arc<MemberChanges>,
    /// The request waits for all changes with a lower number.
    number: u64,
}

impl ChangeOrder {
    /// Queues a change that is sent to this leader, or without a leader, a read of the members. A change also
    /// removes all pending changes that were sent to an earlier leader, so that no request waits for them.
    /// They are either in the log of the new leader or lost.
    fn new(changes: &Arc<MemberChanges>, leader: Option<NodeId>) -> Self {
        let mut pending = changes.pending.lock();
        pending.last += 1;
        let number = pending.last;
        if let Some(leader) = leader {
            pending.leaders.retain(|_, other| *other == leader);
            pending.leaders.insert(number, leader);
            changes.answered.notify_all();
        }
        Self { changes: Arc::clone(changes), number }
    }

    fn wait(&self) {
        let has_earlier_change =
            |pending: &mut Pending| pending.leaders.range(..self.number).next().is_some();
        self.changes.answered.wait_while(&mut self.changes.pending.lock(), has_earlier_change);
    }
}

impl Drop for ChangeOrder {
    fn drop(&mut self) {
        self.changes.pending.lock().leaders.remove(&self.number);
        self.changes.answered.notify_all();
    }
}

impl Membership for RunningCluster {
    fn members(&mut self, asked: NodeId) -> Answer<BTreeMap<NodeId, Suffrage>> {
        if self.pid(asked).is_none() {
            return Answer::known(Err(ClusterError::Down(asked)));
        }
        let (api, spec) = (self.api(), self.spec(asked).clone());
        let position = ChangeOrder::new(&self.shared.changes, None);
        Answer::of(move || {
            position.wait();
            let refused =
                |reason| ClusterError::Refused { action: "list the members of", node: asked, reason };
            let members = api.members(&spec).map_err(|error| refused(error.to_string()))?;
            Ok(members.into_iter().map(|(node, (suffrage, _))| (node, suffrage)).collect())
        })
    }

    fn add(&mut self, node: NodeId) -> Answer<()> {
        self.states().added.insert(node);
        match self.api().has(Action::Add) {
            true => self.change(Action::Add, "add", node, false),
            // A node of such a system joins by itself.
            false => Answer::known(self.rejoin(node, &self.node_ids().into_iter().collect())),
        }
    }

    /// Starts a removed node as a new member, with an empty disk and with `members` in its configuration.
    fn rejoin(&mut self, node: NodeId, members: &BTreeSet<NodeId>) -> Result<(), ClusterError> {
        // The members can change while the node retries its start.
        if self.states().restarts.contains_key(&node) {
            self.states().wiped.entry(node).and_modify(|known| known.clone_from(members));
        }
        if !self.states().removed.contains(&node) || !self.states().added.contains(&node) {
            return Ok(());
        }
        // The old process of the node may still run, or may have been restarted.
        match self.kill(node) {
            Ok(_) | Err(ClusterError::Down(_)) => (),
            Err(error) => return Err(error),
        }
        self.wipe(node)?;
        self.states().wiped.insert(node, members.clone());
        self.start(node)?;
        self.states().removed.remove(&node);
        Ok(())
    }

    fn promote(&mut self, node: NodeId) -> Answer<()> {
        // Without this action, the system promotes a learner by itself.
        match self.api().has(Action::Promote) {
            true => self.change(Action::Promote, "promote", node, false),
            false => Answer::known(Ok(())),
        }
    }

    fn remove(&mut self, node: NodeId, overtakes: bool) -> Answer<()> {
        self.states().added.remove(&node);
        if self.api().description.node.rejoins_empty || !self.api().has(Action::Add) {
            // Insert the node before the request is sent, because the node may end before the response
            // arrives.
            self.states().removed.insert(node);
        }
        self.change(Action::Remove, "remove", node, overtakes)
    }

    fn transfer(&mut self, to: NodeId) -> Answer<()> {
        self.change(Action::Transfer, "transfer leadership to", to, false)
    }
}

impl RunningCluster {
    fn api(&self) -> &'static DescriptionFile {
        &self.system().file
    }

    /// Sends the request to the leader, because every other node would forward it to the leader.
    fn change(&self, change: Action, action: &'static str, node: NodeId, overtakes: bool) -> Answer<()> {
        let refused = move |reason| ClusterError::Refused { action, node, reason };
        let Some(leader) = nemesis::cluster::Cluster::leader(self) else {
            return Answer::known(Err(refused("no leader is known".to_owned())));
        };
        let (api, leader_spec, spec) = (self.api(), self.spec(leader).clone(), self.spec(node).clone());
        let position = ChangeOrder::new(&self.shared.changes, Some(leader));
        Answer::of(move || {
            if !overtakes {
                position.wait();
            }
            api.change(change, &leader_spec, &spec).map_err(|error| refused(error.to_string()))
        })
    }
}
