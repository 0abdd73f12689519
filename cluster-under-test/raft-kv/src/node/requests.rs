//! The requests of a node's clients, from their arrival until their replies.

use super::{AdminReply, Node, Waiting};
use crate::api::{ApiRequest, Done, KnownMembers, Status};
use crate::raft::{Input, Member, Members, NodeId, RejectReason, RequestId};

/// The maximum number of client requests that wait for a result from the protocol. The node rejects further
/// requests.
const WAITING_MAX: usize = 4096;
/// The minimum age, in ticks, at which a write is proposed to the same leader again.
const RETRY_TICKS: u64 = 30;

impl Node {
    /// Answers a client's request at once if that is possible. Otherwise returns an input for the protocol.
    pub fn accept(&mut self, api_request: ApiRequest) -> Option<Input> {
        // Sending a reply fails only if the client has disconnected, which is not an error.
        match api_request {
            ApiRequest::Status { reply } => drop(reply.send(self.status())),
            ApiRequest::Members { reply } => drop(reply.send(self.cluster())),
            ApiRequest::Change { reply, .. } | ApiRequest::Transfer { reply, .. }
                if self.admin_replies.len() >= WAITING_MAX =>
            {
                drop(reply.send(Err(RejectReason::Busy)));
            }
            ApiRequest::Change { change, reply } => {
                let request = self.next_request();
                self.admin_replies.insert(request.sequence, reply);
                return Some(Input::Change { request, change });
            }
            ApiRequest::Transfer { to, reply } => {
                let request = self.next_request();
                self.admin_replies.insert(request.sequence, reply);
                return Some(Input::Transfer { request, to });
            }
            ApiRequest::Local { txn, reply } => {
                drop(reply.send(Ok(Done { outcome: self.kv.read(&txn), term: self.raft.term() })));
            }
            ApiRequest::Txn { txn, reply }
                if txn.is_read_only()
                    && (self.applied_index < self.recovered_index && !self.rules.reads_wait_for_replay
                        || self.is_refused_by_all
                            && self.rules.refusal_proves_death
                            && self.raft.role() == evidence::trace::Role::Leader) =>
            {
                return self.accept(ApiRequest::Local { txn, reply });
            }
            ApiRequest::Txn { reply, .. } if self.waiting.len() >= WAITING_MAX => {
                drop(reply.send(Err(RejectReason::Busy)));
            }
            ApiRequest::Txn { txn, reply } => {
                let request = self.next_request();
                let input = if txn.is_read_only() {
                    Input::Read { request }
                } else {
                    Input::Propose { request, command: txn.encode() }
                };
                let term = self.raft.term();
                let tick = self.ticks;
                let waiting = Waiting { txn, reply, term, tick, is_retried: false, was_appended: false };
                self.waiting.insert(request.sequence, waiting);
                return Some(input);
            }
        }
        None
    }

    /// Prepares the end of the node. Waiting requests get no answer, because they may still take effect.
    pub fn stop(&mut self) {
        if self.rules.rejects_waiting_requests_at_stop {
            std::mem::take(&mut self.waiting)
                .into_values()
                .for_each(|waiting| drop(waiting.reply.send(Err(RejectReason::Busy))));
        }
    }

    fn next_request(&mut self) -> RequestId {
        self.last_sequence += 1;
        RequestId { node: self.raft.id(), incarnation: self.incarnation, sequence: self.last_sequence }
    }

    /// Returns the members of the cluster, with the addresses that this node knows.
    pub(super) fn cluster(&self) -> KnownMembers {
        let address = |id: &NodeId, member: &Member| match member.address.as_str() {
            "" => self.addresses.get(id).map(ToString::to_string).unwrap_or_default(),
            address => address.to_owned(),
        };
        let members = self.raft.members().0.iter();
        let members = members.map(|(id, member)| (*id, Member { address: address(id, member), ..*member }));
        KnownMembers {
            members: Members(members.collect()),
            term: self.raft.term(),
            revision: self.kv.revision(),
        }
    }

    /// Returns what the node answers to a request for its status.
    pub fn status(&self) -> Status {
        Status {
            members: self.raft.members().clone(),
            role: self.raft.role(),
            term: self.raft.term(),
            leader: self.raft.leader(),
            commit_index: self.raft.commit_index(),
            applied_index: self.applied_index,
            revision: self.kv.revision(),
            size_bytes: self.kv.size_bytes(),
            hash: self.kv.hash(),
        }
    }

    /// Proposes unanswered writes again, to a new leader or after some time, if retries are enabled. A retry
    /// keeps the id of its request, so that the state machine can detect a duplicate (thesis §6.3).
    pub(super) fn retry_writes(&mut self, inputs: &mut Vec<Input>) {
        if !self.retries_writes || self.raft.leader().is_none() {
            return;
        }
        let term = self.raft.term();
        let tick = self.ticks;
        let is_due = |waiting: &Waiting| {
            (waiting.term < term || waiting.tick + RETRY_TICKS <= tick)
                && !waiting.txn.is_read_only()
                && !waiting.reply.is_closed()
        };
        let due: Vec<_> = self.waiting.extract_if(.., |_, waiting| is_due(waiting)).collect();
        for (sequence, waiting) in due {
            let same = RequestId { node: self.raft.id(), incarnation: self.incarnation, sequence };
            let request = if self.rules.retries_keep_request_id { same } else { self.next_request() };
            inputs.push(Input::Propose { request, command: waiting.txn.encode() });
            self.waiting.insert(request.sequence, Waiting { term, tick, is_retried: true, ..waiting });
        }
    }

    pub(super) fn is_retried(&self, request: RequestId) -> bool {
        self.is_own(request) && self.waiting.get(&request.sequence).is_some_and(|waiting| waiting.is_retried)
    }

    /// Whether this node has received the request from a client since it last started.
    pub(super) fn is_own(&self, request: RequestId) -> bool {
        request.node == self.raft.id() && request.incarnation == self.incarnation
    }

    /// Removes and returns a client's request that waits for a reply.
    pub(super) fn take_waiting(&mut self, request: RequestId) -> Option<Waiting> {
        self.is_own(request).then(|| self.waiting.remove(&request.sequence))?
    }

    pub(super) fn take_admin_reply(&mut self, request: RequestId) -> Option<AdminReply> {
        self.is_own(request).then(|| self.admin_replies.remove(&request.sequence))?
    }
}
