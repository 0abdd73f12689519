//! Clients' commands, which followers forward to the leader and the leader appends to its log (§8).
//!
//! A command is rejected only if no log contains it. After a leader has appended a command, the next leader
//! may still commit or remove the entry. The client that sent the command therefore receives a reply only
//! when the entry is applied.
//!
//! A command is forwarded only once: a node that is not the leader rejects a forwarded command. Otherwise,
//! two nodes that consider each other the leader would forward the command forever.

use super::{Entry, Message, Output, Payload, Raft, RejectReason, RequestId, RoleState};

/// The maximum number of uncommitted entries in a leader's log. Without this limit, the log of a leader that
/// is cut off would grow forever. A working cluster has far fewer uncommitted entries.
const UNCOMMITTED_MAX: u64 = 16_384;

impl Raft {
    /// Handles a command or a membership change from a client of this node.
    pub(super) fn on_client_request(&mut self, request: RequestId, message: Message) {
        match self.leader {
            Some(leader) if leader != self.id() => self.send(leader, message),
            Some(_) => self.on_forwarded(self.id(), message),
            None => self.reject(request, RejectReason::NoLeader),
        }
    }

    pub(super) fn propose(&mut self, request: RequestId, command: Vec<u8>) {
        if self.is_transferring() {
            self.reject(request, RejectReason::Transferring);
            return;
        }
        // The subtraction saturates, because a planted bug may have removed committed entries.
        if self.log.last_index().saturating_sub(self.commit) >= UNCOMMITTED_MAX {
            self.reject(request, RejectReason::Busy);
            return;
        }
        self.append_as_leader(Payload::Command { request, command });
        if !self.rules.answers_after_commit && request.node == self.id() {
            self.outputs.push(Output::AckEarly { request });
        }
        self.has_unsent = true;
    }

    /// Appends the empty first entry of a term. When this entry is committed, all entries of former leaders
    /// in the log are also committed (§5.4.2). Before this first commit, the leader does not know which
    /// entries are committed (§8).
    pub(super) fn append_noop(&mut self) {
        self.append_as_leader(Payload::Noop);
    }

    /// Appends an entry. A leader never changes or removes entries of its own log (leader append-only, Figure
    /// 3).
    pub(super) fn append_as_leader(&mut self, payload: Payload) {
        assert!(matches!(self.state, RoleState::Leader(_)), "only a leader creates entries");
        self.append(&[Entry { index: self.log.last_index() + 1, term: self.term, payload }]);
    }

    /// Rejects a request that had no effect and never will. Reports the rejection to the node that received
    /// the request from its client.
    pub(super) fn reject(&mut self, request: RequestId, reason: RejectReason) {
        if request.node == self.id() {
            self.outputs.push(Output::Rejected { request, reason });
        } else {
            self.send(request.node, Message::Reject { request, reason });
        }
    }

    /// Handles the rejection of a request that this node forwarded to the leader, or to a node that it
    /// assumed to be the leader.
    pub(super) fn on_reject(&mut self, request: RequestId, reason: RejectReason) {
        if request.node == self.id() {
            self.remove_forwarded_read(request);
            self.outputs.push(Output::Rejected { request, reason });
        }
    }
}
