//! Implements [`Membership`] for the nemesis: membership changes and leadership transfers. This module
//! selects the node that receives a request. The description of the system has the request.
//!
//! A request may take seconds. So each request runs in its own thread, and the nemesis polls for the
//! response. Changes are sent one after the other: a request waits until the cluster has answered all earlier
//! changes, unless its fault is meant to overlap them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use nemesis::cluster::{Answer, ClusterError, Membership, Processes, Replacement, Suffrage};
use parking_lot::{Condvar, Mutex};
use systems::{Action, DescriptionFile};

use super::redirects::Redirects;
use super::removals::Removals;
use crate::run::cluster::health::exits::Exits;
use crate::run::cluster::nodes::next_start::NextStarts;
use crate::run::cluster::nodes::processes::Nodes;
use crate::run::cluster::nodes::specs::NodeSpecs;

/// An error that comes this soon is a refusal, and not a timeout.
const PROMPT_ANSWER: Duration = Duration::from_millis(500);

const NO_LEADER: &str = "no leader is known";

#[derive(Clone)]
pub(crate) struct MemberRequests {
    specs: Arc<NodeSpecs>,
    nodes: Nodes,
    exits: Arc<Exits>,
    next_starts: Arc<NextStarts>,
    removals: Arc<Removals>,
    redirects: Arc<Redirects>,
    changes: Arc<MemberChanges>,
    /// For each node that a replacement was asked to remove, that replacement, until one of its nodes is
    /// changed again.
    replacements: Arc<Mutex<BTreeMap<NodeId, Replacement>>>,
    /// Whether any list of the members has shown a joint configuration.
    has_shown_joint: Arc<AtomicBool>,
}

/// Determines the order in which changes and reads of the membership are sent.
#[derive(Default)]
struct MemberChanges {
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
    /// Queues a read of the members, or a change that is sent to this `leader`. Either removes all pending
    /// changes that were sent to an earlier leader, so that no request waits for them. They are either in the
    /// log of the new leader or lost.
    fn new(changes: &Arc<MemberChanges>, leader: Option<NodeId>, is_change: bool) -> Self {
        let mut pending = changes.pending.lock();
        pending.last += 1;
        let number = pending.last;
        if let Some(leader) = leader {
            pending.leaders.retain(|_, other| *other == leader);
            pending.leaders.extend(is_change.then_some((number, leader)));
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

impl Membership for MemberRequests {
    fn members(&mut self, asked: NodeId) -> Answer<BTreeMap<NodeId, Suffrage>> {
        if self.nodes.pid(asked).is_none() {
            return Answer::known(Err(ClusterError::Down(asked)));
        }
        let api = self.api();
        let spec = self.specs.for_node(asked).clone();
        let leader = self.nodes.leader();
        let position = ChangeOrder::new(&self.changes, leader, false);
        let (removals, redirects) = (Arc::clone(&self.removals), Arc::clone(&self.redirects));
        let replacements = Arc::clone(&self.replacements);
        let has_shown_joint = Arc::clone(&self.has_shown_joint);
        Answer::from_request(move || {
            position.wait();
            let refused =
                |reason| ClusterError::Refused { action: "list the members of", node: asked, reason };
            let began = Instant::now();
            let members = api.members(&spec).map(|list| {
                let mut members =
                    list.members.into_iter().map(|(node, (suffrage, _))| (node, suffrage)).collect();
                mark_leaving(&mut members, &replacements.lock());
                if members.values().any(|suffrage| *suffrage == Suffrage::Leaving) {
                    has_shown_joint.store(true, Ordering::Relaxed);
                }
                if list.is_redirected { redirects.committed(members, leader) } else { members }
            });

            // A node that does not answer at all may be paused or cut off, which a restart must not cure.
            let is_unaware = match &members {
                Ok(members) => !members.contains_key(&asked),
                Err(_) => began.elapsed() < PROMPT_ANSWER,
            };
            removals.note_answer(asked, is_unaware);
            members.map_err(|error| refused(error.to_string()))
        })
    }

    fn add(&mut self, node: NodeId) -> Answer<()> {
        self.removals.note_addition(node);
        match self.api().has(Action::Add) {
            true => self.change(Action::Add, "add", node, false),
            // A node of such a system joins by itself.
            false => Answer::known(self.rejoin(node, &self.specs.ids().into_iter().collect())),
        }
    }

    /// Starts a removed node as a new member, with an empty disk and with `members` in its configuration. If
    /// nodes keep their disks, restarts only one that has exited or stays silent.
    fn rejoin(&mut self, node: NodeId, members: &BTreeSet<NodeId>) -> Result<(), ClusterError> {
        // The members can change while the node retries its start.
        if self.exits.awaits_restart(node) {
            self.next_starts.set_members(node, members);
        }
        let is_new = self.api().rejoins_empty();
        let is_due = if is_new { self.removals.is_added(node) } else { self.removals.needs_restart(node) };
        if !is_due {
            return Ok(());
        }

        // The checkers count a killed node as down until the heal, which then starts the new member.
        let has_ended_by_itself = self.removals.has_exited(node) || self.exits.awaits_restart(node);
        let is_kept_down = self.nodes.pid(node).is_none() && !has_ended_by_itself;

        // The old process of the node may still run, or may have been restarted.
        match self.nodes.kill(node) {
            Ok(_) | Err(ClusterError::Down(_)) => (),
            Err(error) => return Err(error),
        }
        if is_new {
            self.nodes.wipe(node)?;
            self.specs.for_node(node).note_return();
            self.next_starts.set_members(node, members);
        }
        if !is_kept_down {
            self.nodes.start(node)?;
        }
        self.removals.note_rejoin(node);
        Ok(())
    }

    fn complete_return(&mut self, node: NodeId) -> bool {
        if self.api().rejoins_empty() {
            return true;
        }
        // A node that is down for a fault is restarted by its heal.
        let is_complete = !self.removals.is_unaware(node) || self.nodes.pid(node).is_none();
        if is_complete {
            self.removals.note_rejoin(node);
        }
        is_complete
    }

    fn readmits_by_itself(&self) -> bool {
        !self.api().has(Action::Add)
    }

    fn promote(&mut self, node: NodeId) -> Answer<()> {
        // Without this action, the system promotes a learner by itself.
        match self.api().has(Action::Promote) {
            true => self.change(Action::Promote, "promote", node, false),
            false => Answer::known(Ok(())),
        }
    }

    fn remove(&mut self, node: NodeId, overtakes: bool) -> Answer<()> {
        // Note this before the request is sent, because the node may end before the response arrives.
        self.removals.note_removal(node);
        self.change(Action::Remove, "remove", node, overtakes)
    }

    fn replace(&mut self, replacement: &Replacement) -> Answer<()> {
        for &node in &replacement.leaving {
            self.removals.note_removal(node);
            self.replacements.lock().insert(node, replacement.clone());
        }

        let node = *replacement.leaving.first().expect("a voter leaves");
        let refused = move |reason| ClusterError::Refused { action: "replace", node, reason };
        let Some(leader) = self.nodes.leader() else {
            return Answer::known(Err(refused(NO_LEADER.to_owned())));
        };
        let (api, replacement) = (self.api(), replacement.clone());
        let leader = self.specs.for_node(leader).clone();
        Answer::from_request(move || {
            api.replace(&leader, &replacement).map_err(|error| refused(error.to_string()))
        })
    }

    fn shows_joint(&self) -> bool {
        self.api().marks_leaving_members() || self.has_shown_joint.load(Ordering::Relaxed)
    }

    fn repeat_removal(&mut self, node: NodeId) -> Answer<()> {
        let replacement = self.replacements.lock().get(&node).cloned();
        match replacement {
            Some(replacement) => self.replace(&replacement),
            None => self.remove(node, false),
        }
    }

    fn transfer(&mut self, to: NodeId) -> Answer<()> {
        // A transfer changes no members, so it may come while a change is pending.
        self.change(Action::Transfer, "transfer leadership to", to, true)
    }
}

impl MemberRequests {
    pub(crate) fn new(
        specs: &Arc<NodeSpecs>,
        nodes: &Nodes,
        exits: &Arc<Exits>,
        next_starts: &Arc<NextStarts>,
        removals: Arc<Removals>,
        redirects: Redirects,
    ) -> Self {
        Self {
            specs: Arc::clone(specs),
            nodes: nodes.clone(),
            exits: Arc::clone(exits),
            next_starts: Arc::clone(next_starts),
            removals,
            redirects: Arc::new(redirects),
            changes: Arc::default(),
            replacements: Arc::default(),
            has_shown_joint: Arc::default(),
        }
    }

    fn api(&self) -> &'static DescriptionFile {
        &self.specs.system().file
    }

    /// Sends the request to the leader, because every other node would forward it to the leader.
    fn change(&self, change: Action, action: &'static str, node: NodeId, overtakes: bool) -> Answer<()> {
        let refused = move |reason| ClusterError::Refused { action, node, reason };
        let Some(leader) = self.nodes.leader() else {
            return Answer::known(Err(refused(NO_LEADER.to_owned())));
        };
        if change != Action::Transfer {
            self.replacements.lock().retain(|leaving, it| *leaving != node && !it.arriving.contains(&node));
        }
        let api = self.api();
        let leader_spec = self.specs.for_node(leader).clone();
        let spec = self.specs.for_node(node).clone();
        let position = ChangeOrder::new(&self.changes, Some(leader), true);
        Answer::from_request(move || {
            if !overtakes {
                position.wait();
            }
            api.change(change, &leader_spec, &spec).map_err(|error| refused(error.to_string()))
        })
    }
}

/// A list that has both the newcomers and those that they replace as voters shows a joint configuration, even
/// if it does not say so.
fn mark_leaving(members: &mut BTreeMap<NodeId, Suffrage>, replacements: &BTreeMap<NodeId, Replacement>) {
    for (&node, replacement) in replacements {
        if replacement.arriving.iter().chain([&node]).all(|it| members.get(it) == Some(&Suffrage::Voter)) {
            members.insert(node, Suffrage::Leaving);
        }
    }
}
