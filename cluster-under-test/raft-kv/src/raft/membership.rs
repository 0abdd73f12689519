//! The members of the cluster, and changes to the membership by one server at a time (thesis §4.1 to §4.4).
//!
//! A configuration is a log entry that contains all members. A node uses the *latest* configuration in its
//! log, committed or not (§4.1). A configuration therefore takes effect when its entry is appended, and is
//! reverted when the entry is removed. If two configurations differ by one voter, every majority of one
//! overlaps with every majority of the other. A leader therefore makes one membership change at a time. Two
//! successive leaders could still each make a change. A new leader therefore changes the membership only
//! after it has committed an entry in its own term (the correction of 2015 to §4.1).
//!
//! ```text
//!   add (learner)          promote                     remove
//!   ─────────────▶ learner ───────▶ voter ──────────▶ removed: a leader steps down when this is committed
//!                  receives         has caught up
//!                  entries, has     before (§4.2.1)
//!                  no vote
//! ```
//!
//! A node accepts votes and entries from any node, member or not, because its own log may not contain the
//! current members yet (§4.2.2). A removed node may not know that it was removed. PreVote and leader
//! stickiness prevent a removed node from disturbing the remaining nodes (§4.2.3).

use std::collections::BTreeMap;

use evidence::trace::{Members as MemberIds, TraceEvent};
use serde::{Deserialize, Serialize};

use super::events::member_ids;
use super::progress::FollowerProgress;
use super::{Index, NodeId, Output, Payload, Raft, RejectReason, RequestId, RoleState};

/// Whether a member has a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Suffrage {
    /// The member has a vote, and its replica counts towards commits.
    Voter,
    /// The member only receives entries.
    Learner,
}

/// A member of the cluster, as recorded in a membership configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Whether the member has a vote.
    pub suffrage: Suffrage,
    /// The address at which the member listens for other nodes. The address is empty for an initial member,
    /// because all nodes know this member's address from their command lines.
    pub address: String,
}

/// A membership configuration, which contains all members of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members(pub BTreeMap<NodeId, Member>);

/// A membership change, which always affects only one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Adds a node that is not a member.
    Add {
        /// The node.
        node: NodeId,
        /// The suffrage and the address of the node.
        member: Member,
    },
    /// Gives a vote to a learner that has caught up.
    Promote {
        /// The learner.
        node: NodeId,
    },
    /// Removes a member.
    Remove {
        /// The member.
        node: NodeId,
    },
}

impl Members {
    /// Returns the initial configuration, in which the nodes `voters` are voters without addresses.
    pub fn founders(voters: &[NodeId]) -> Self {
        let member = Member { suffrage: Suffrage::Voter, address: String::new() };
        Self(voters.iter().map(|&voter| (voter, member.clone())).collect())
    }

    /// Returns the members with a vote.
    pub fn voters(&self) -> Vec<NodeId> {
        self.with(Suffrage::Voter)
    }

    /// Returns the number of members with a vote.
    pub(crate) fn voter_count(&self) -> usize {
        self.0.values().filter(|member| member.suffrage == Suffrage::Voter).count()
    }

    /// Returns the members without a vote.
    pub fn learners(&self) -> Vec<NodeId> {
        self.with(Suffrage::Learner)
    }

    fn with(&self, suffrage: Suffrage) -> Vec<NodeId> {
        self.0.iter().filter(|(_, member)| member.suffrage == suffrage).map(|(&node, _)| node).collect()
    }

    /// Whether the node has a vote.
    pub(crate) fn is_voter(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|member| member.suffrage == Suffrage::Voter)
    }

    /// Returns the configuration after a change, or the reason why the change is not possible.
    fn after(&self, change: &MemberChange) -> Result<Self, RejectReason> {
        let mut members = self.clone();
        match change {
            MemberChange::Add { node, member } => {
                if members.0.insert(*node, member.clone()).is_some() {
                    return Err(RejectReason::MemberExists);
                }
            }
            MemberChange::Promote { node } => {
                let member = members.0.get_mut(node).ok_or(RejectReason::MemberNotFound)?;
                if member.suffrage == Suffrage::Voter {
                    return Err(RejectReason::NotLearner);
                }
                member.suffrage = Suffrage::Voter;
            }
            MemberChange::Remove { node } => {
                members.0.remove(node).ok_or(RejectReason::MemberNotFound)?;
            }
        }
        Ok(members)
    }
}

/// The membership configurations in a log: the last configuration of the compacted part, and all later
/// configurations.
#[derive(Debug)]
pub(super) struct Configurations {
    base: (Index, Members),
    /// The configurations after `base`, with the indexes of their entries, in log order.
    later: Vec<(Index, Members)>,
}

impl Configurations {
    pub(super) fn new(index: Index, members: Members) -> Self {
        Self { base: (index, members), later: Vec::new() }
    }

    pub(super) fn latest(&self) -> &Members {
        &self.later.last().unwrap_or(&self.base).1
    }

    /// Returns the index of the entry that contains the latest configuration.
    pub(super) fn latest_index(&self) -> Index {
        self.later.last().unwrap_or(&self.base).0
    }

    /// Returns the configuration that precedes the latest configuration.
    fn previous(&self) -> &Members {
        let before = self.later.len().checked_sub(2).map_or(&self.base, |position| &self.later[position]);
        &before.1
    }

    /// Returns the configuration that was in effect after the entry at `index`.
    pub(super) fn at(&self, index: Index) -> &Members {
        &self.later.iter().rev().find(|(at, _)| *at <= index).unwrap_or(&self.base).1
    }

    pub(super) fn push(&mut self, index: Index, members: Members) {
        self.later.push((index, members));
    }

    /// Removes the configurations in the entries from `from` on. Returns true if it removed at least one
    /// configuration.
    pub(super) fn truncate(&mut self, from: Index) -> bool {
        let before = self.later.len();
        self.later.retain(|(index, _)| *index < from);
        self.later.len() < before
    }

    /// Discards old configurations, because the log was compacted up to `index`. Keeps all configurations
    /// after `index`, and the last configuration before them.
    pub(super) fn compact(&mut self, index: Index) {
        while self.later.first().is_some_and(|(at, _)| *at <= index) {
            self.base = self.later.remove(0);
        }
    }
}

impl Raft {
    /// Returns the current members, according to this node's log.
    pub fn members(&self) -> &Members {
        self.configurations.latest()
    }

    /// Whether no later leader can revert the current members, or complete an earlier leader's change of
    /// them.
    pub fn has_settled_members(&self) -> bool {
        self.has_committed_in_term() && self.configurations.latest_index() <= self.commit
    }

    pub(super) fn is_voter(&self) -> bool {
        self.members().is_voter(self.id())
    }

    /// Returns all voters except this node.
    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        let mut voters = self.members().voters();
        if !self.rules.only_voters_elect {
            voters.extend(self.members().learners());
        }
        voters.retain(|&voter| voter != self.id());
        voters
    }

    /// Whether the voters among `nodes`, plus this node if it may count itself, are a quorum.
    pub(super) fn is_quorum_with_self(&self, nodes: &[NodeId]) -> bool {
        let members = self.members();
        let voters = nodes.iter().filter(|&&node| members.is_voter(node)).count();
        let own = usize::from(self.is_voter() || self.rules.counts_itself_when_removed);
        self.is_quorum(voters + own)
    }

    /// Whether this node may campaign. A removed node may campaign until it knows that its removal is
    /// committed. Before that, the removed node may be the only one whose log is up-to-date enough to win
    /// (§4.2.2).
    pub(super) fn may_campaign(&self) -> bool {
        let leaves = self.configurations.latest_index() > self.commit
            && self.configurations.previous().is_voter(self.id());
        let waits = self.config.joins && self.log.last_index() == 0;
        (self.is_voter() || leaves) && !waits
    }

    pub(super) fn change(&mut self, request: RequestId, change: &MemberChange) {
        match self.checked(change) {
            Ok(members) => {
                self.append_as_leader(Payload::Members { request, members });
                self.broadcast();
            }
            Err(reason) => self.reject(request, reason),
        }
    }

    /// Removes all members except this leader and `kept`. Only a planted bug uses this function.
    pub(super) fn keep_only_members(&mut self, kept: &[NodeId]) {
        let mut members = self.members().clone();
        members.0.retain(|node, _| *node == self.id() || kept.contains(node));
        let request = RequestId { node: self.id(), incarnation: 0, sequence: 0 };
        self.append_as_leader(Payload::Members { request, members });
    }

    /// Returns the configuration after the change, or the reason why the change is not allowed now.
    fn checked(&self, change: &MemberChange) -> Result<Members, RejectReason> {
        if self.is_transferring() {
            return Err(RejectReason::Transferring);
        }
        if !self.has_committed_in_term() && self.rules.changes_wait_for_commit_of_term {
            return Err(RejectReason::NotReady);
        }
        if self.configurations.latest_index() > self.commit && self.rules.changes_one_at_a_time {
            return Err(RejectReason::ChangePending);
        }

        let members = self.members().after(change)?;
        let RoleState::Leader(leader) = &self.state else { unreachable!("only a leader makes changes") };
        if let MemberChange::Promote { node } = change
            && !leader.progress.get(node).is_some_and(|progress| in_sync(progress, self.log.last_index()))
        {
            return Err(RejectReason::NotInSync);
        }

        // A quorum of the new configuration must be active. Otherwise, the leader could commit neither this
        // membership change nor a change that reverts it.
        let is_active = |node: &NodeId| {
            let last_reply = leader.progress.get(node).and_then(|progress| progress.last_reply_at);
            *node == self.id()
                || last_reply.is_some_and(|at| self.now - at <= u64::from(self.config.election_ticks))
        };
        let voters = members.voters();
        let active = voters.iter().filter(|voter| is_active(voter)).count();
        if !(self.rules.is_quorum)(active, voters.len()) {
            return Err(RejectReason::TooFewActive);
        }

        Ok(members)
    }

    /// Starts to use the membership configuration in the entry at `index`, which was just appended.
    pub(super) fn adopt_members(&mut self, index: Index, members: Members) {
        self.configurations.push(index, members);
        self.members_changed();
    }

    /// Reverts the configurations in the entries from `from` on, which were removed from the log.
    pub(super) fn roll_back_members(&mut self, from: Index) {
        if self.rules.truncation_restores_members && self.configurations.truncate(from) {
            self.members_changed();
        }
    }

    /// Reports the current membership configuration as an output. A leader also starts to track the progress
    /// of each new member.
    pub(super) fn members_changed(&mut self) {
        let members = self.members().clone();
        let MemberIds { voters, learners } = member_ids(&members);
        self.trace(TraceEvent::Members { index: self.configurations.latest_index(), voters, learners });
        let id = self.id();
        let next = self.log.last_index() + 1;
        if let RoleState::Leader(leader) = &mut self.state {
            for &node in members.0.keys().filter(|&&node| node != id) {
                leader.progress.entry(node).or_insert_with(|| FollowerProgress::new(next));
            }
        }
        self.outputs.push(Output::Members(members));
    }

    /// Records in the trace which configurations became committed since the commit index was `before`.
    pub(super) fn trace_committed_members(&mut self, before: Index) {
        for &(index, _) in
            self.configurations.later.iter().filter(|(at, _)| before < *at && *at <= self.commit)
        {
            self.outputs.push(Output::Trace(TraceEvent::MembersCommitted { index }));
        }
    }

    /// Stops sending entries to removed members when their removal is committed. Steps down if the leader
    /// itself was removed.
    pub(super) fn drop_removed_members(&mut self) {
        if self.configurations.latest_index() > self.commit {
            return;
        }
        let members = self.configurations.latest();
        let RoleState::Leader(leader) = &mut self.state else { return };
        leader.progress.retain(|node, _| members.0.contains_key(node));
        if !self.is_voter() && !self.rules.counts_itself_when_removed {
            self.become_follower(self.term);
        }
    }
}

/// Whether a learner has caught up enough to become a voter. A voter that lacks more than a tenth of the log
/// would delay commits (§4.2.1; etcd uses the same limit).
fn in_sync(progress: &FollowerProgress, last_index: Index) -> bool {
    progress.matched.saturating_mul(10) >= last_index.saturating_mul(9)
}
