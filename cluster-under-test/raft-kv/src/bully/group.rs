//! A node and its group: answers the requests of other nodes and replicates the group's store.
//!
//! The coordinator acknowledges a write only when every node of the group has the write. Only the coordinator
//! answers reads. If a node does not confirm a write, the client gets the reply that the outcome is unknown.
//! A write with an unknown outcome takes effect if the next group starts with a copy of the store that
//! contains the write.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

use evidence::trace::{Role, TraceEvent};
use serde::{Deserialize, Serialize};

use super::BullySettings;
use super::peers::Peers;
use crate::kv::{Kv, Txn, TxnOutcome};
use crate::raft::{NodeId, Recovered};
use crate::trace::TraceWriter;

/// A request from one node to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum PeerRequest {
    /// Asks whether the receiver is running.
    AreYouUp,
    /// Asks whether the receiver is in this group, which the sender coordinates.
    AreYouWithMe { coordinator: NodeId, group: u64 },
    /// Asks whether the receiver still coordinates this group.
    DoYouCoordinate { group: u64 },
    /// Requests that the receiver stops serving clients, because the sender is forming a new group.
    Halt { by: NodeId },
    /// Adds the receiver to the new group and sends it the group's state.
    Join { coordinator: NodeId, group: u64, state: Vec<u8> },
    /// Replicates a write. The receiver applies the write only if its own store has the revision `revision`.
    Copy { coordinator: NodeId, group: u64, revision: i64, txn: Txn },
    /// Forwards a client's request to the coordinator.
    Serve { txn: Txn },
}

/// The reply to a [`PeerRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum PeerReply {
    Yes,
    No,
    /// The node that replies has stopped serving clients. The reply contains the number of the node's last
    /// group and its copy of the store.
    Halted {
        group: u64,
        state: Vec<u8>,
    },
    /// The result of a client's request.
    RequestResult(RequestResult),
}

/// The result of a client's request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum RequestResult {
    /// The request was executed in the group with this number.
    Done(TxnOutcome, u64),
    /// The request has no effect, because there is no coordinator.
    Refused,
    /// The request may have an effect.
    Unknown,
}

/// The role of a node in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupStatus {
    /// The node is in a group with this coordinator.
    Normal { coordinator: NodeId },
    /// The node was halted by the node `by`, which is forming a new group. A node that has just started is
    /// also `Halted`, with its own number as `by`.
    Halted { by: NodeId },
}

/// The state of a node, which exists only in memory.
pub(super) struct BullyState {
    pub(super) status: GroupStatus,
    /// The number of the group to which the node belongs, or belonged last.
    pub(super) group: u64,
    /// The members of the group, without the coordinator. Only the coordinator of a group uses this list.
    pub(super) members: BTreeSet<NodeId>,
    pub(super) kv: Kv,
    trace: TraceWriter,
}

pub(super) struct BullyNode {
    pub(super) settings: BullySettings,
    /// The connections for messages about the group.
    pub(super) peers: Peers,
    /// The connections for forwarded client requests. A slow client request does not delay messages about the
    /// group, because they use other connections. A busy coordinator is therefore not considered failed.
    requests: Peers,
    state: Mutex<BullyState>,
    /// The coordinator holds this lock while it replicates a write, because the next write depends on the
    /// revision that results from this write.
    writing: tokio::sync::Mutex<()>,
}

impl BullyState {
    pub(super) fn coordinator(&self) -> Option<NodeId> {
        match self.status {
            GroupStatus::Normal { coordinator } => Some(coordinator),
            GroupStatus::Halted { .. } => None,
        }
    }

    fn leads(&self, coordinator: NodeId, group: u64) -> bool {
        self.coordinator() == Some(coordinator) && self.group == group
    }

    /// Changes the status of the node. Writes the new role to the trace before the node sends a message that
    /// depends on this role.
    pub(super) fn set_status(&mut self, status: GroupStatus, role: Role) {
        self.status = status;
        self.write_trace(TraceEvent::Role { role, term: self.group });
    }

    fn write_trace(&mut self, event: TraceEvent) {
        self.trace.push(event);
        self.trace.flush().expect("a node whose trace cannot be written must not go on");
    }
}

impl BullyNode {
    pub(super) fn start(settings: BullySettings, trace: TraceWriter) -> Self {
        let status = GroupStatus::Halted { by: settings.id };
        let mut state = BullyState { status, group: 0, members: BTreeSet::new(), kv: Kv::default(), trace };
        state.write_trace(crate::trace::boot(&Recovered::default(), 0));
        let peers = Peers::new(&settings);
        let requests = Peers::new(&settings);
        Self { settings, peers, requests, state: Mutex::new(state), writing: tokio::sync::Mutex::default() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BullyState> {
        self.state.lock().expect("a panic ends the process")
    }

    /// Handles a request from another node.
    pub(super) async fn handle_call(&self, call: PeerRequest) -> PeerReply {
        let yes = |yes| if yes { PeerReply::Yes } else { PeerReply::No };
        match call {
            PeerRequest::AreYouUp => PeerReply::Yes,
            PeerRequest::AreYouWithMe { coordinator, group } => yes(self.lock().leads(coordinator, group)),
            PeerRequest::DoYouCoordinate { group } => yes(self.lock().leads(self.settings.id, group)),
            PeerRequest::Halt { by } => {
                let mut state = self.lock();
                state.set_status(GroupStatus::Halted { by }, Role::Follower);
                PeerReply::Halted { group: state.group, state: state.kv.encode() }
            }
            PeerRequest::Join { coordinator, group, state: copy } => {
                let mut state = self.lock();
                let Ok(kv) = Kv::decode(&copy) else { return PeerReply::No };
                if state.status != (GroupStatus::Halted { by: coordinator }) {
                    return PeerReply::No;
                }
                state.group = group;
                state.kv = kv;
                state.set_status(GroupStatus::Normal { coordinator }, Role::Follower);
                PeerReply::Yes
            }
            PeerRequest::Copy { coordinator, group, revision, txn } => {
                let mut state = self.lock();
                let follows = state.leads(coordinator, group) && state.kv.revision() == revision;
                if follows {
                    state.kv.apply(&txn, 0);
                }
                yes(follows)
            }
            PeerRequest::Serve { txn } => PeerReply::RequestResult(self.coordinate(&txn).await),
        }
    }

    /// Executes a request from a client of this node, or forwards the request to the coordinator.
    pub(super) async fn request(&self, txn: &Txn) -> RequestResult {
        let coordinator = self.lock().coordinator();
        match coordinator {
            None => RequestResult::Refused,
            Some(coordinator) if coordinator == self.settings.id => self.coordinate(txn).await,
            Some(coordinator) => {
                match self.requests.ask(coordinator, &PeerRequest::Serve { txn: txn.clone() }).await {
                    Some(PeerReply::RequestResult(served)) => served,
                    Some(_) | None => RequestResult::Unknown,
                }
            }
        }
    }

    /// Executes a client's request as the coordinator.
    async fn coordinate(&self, txn: &Txn) -> RequestResult {
        let _writing = if txn.is_read_only() { None } else { Some(self.writing.lock().await) };
        let (group, revision, members) = {
            let state = self.lock();
            if state.coordinator() != Some(self.settings.id) {
                return RequestResult::Refused;
            }
            if txn.is_read_only() {
                return RequestResult::Done(state.kv.read(txn), state.group);
            }
            (state.group, state.kv.revision(), state.members.clone())
        };
        let coordinator = self.settings.id;
        let copy = PeerRequest::Copy { coordinator, group, revision, txn: txn.clone() };
        let answers = self.peers.ask_all(members.iter().copied(), &copy).await;
        let mut state = self.lock();
        let is_everywhere =
            answers.len() == members.len() && answers.values().all(|answer| matches!(answer, PeerReply::Yes));
        if !is_everywhere || !state.leads(coordinator, group) {
            return RequestResult::Unknown;
        }
        RequestResult::Done(state.kv.apply(txn, 0), group)
    }
}
