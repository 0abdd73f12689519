//! Leadership transfer (thesis §3.10).
//!
//! During a transfer, the leader accepts no new entries and waits until the target has the leader's complete
//! log. The leader then sends `TimeoutNow` to the target, which campaigns without a PreVote. Other nodes
//! consider the target's `Vote` request even if they receive messages from a leader, because the leader
//! itself has requested the campaign. If the target is not elected within one election timeout, the leader
//! accepts new entries again.
//!
//! Leases depend on followers that grant no vote while they receive heartbeats (see [`super::lease`]). During
//! a transfer, these followers do vote, so the leader's lease ends when a client requests the transfer. The
//! leader gets no new lease in this term, because `TimeoutNow` may arrive late.

use evidence::trace::{TraceEvent, TransferProgress};

use super::events::traced;
use super::{Message, NodeId, Output, Raft, RejectReason, RequestId, RoleState, Term};

/// A transfer that is in progress and whose client still waits for the reply.
#[derive(Debug)]
pub(super) struct Transfer {
    request: RequestId,
    to: NodeId,
    term: Term,
    /// The tick at which the transfer times out.
    pub(super) deadline: u64,
    sent: bool,
}

impl Raft {
    /// Handles a client's request to transfer the leadership to `to`. Rejects the request if this node is not
    /// the leader.
    pub(super) fn on_client_transfer(&mut self, request: RequestId, to: NodeId) {
        let RoleState::Leader(leader) = &mut self.state else {
            self.reject(request, RejectReason::NotLeader);
            return;
        };
        if to == self.config.id {
            self.outputs.push(Output::Transferred { request });
            return;
        }
        if !self.configurations.latest().is_voter(to) {
            self.reject(request, RejectReason::BadTransferee);
            return;
        }
        if self.transfer.is_some() {
            self.reject(request, RejectReason::Transferring);
            return;
        }

        if self.rules.transfer_ends_lease {
            leader.lease.end();
        }
        let deadline = self.now + u64::from(self.config.election_ticks);
        self.transfer = Some(Transfer { request, to, term: self.term, deadline, sent: false });
        self.trace_transfer(to, self.term, TransferProgress::Requested);

        self.send_updates(to);
        self.advance_transfer();
    }

    /// Whether this leader is transferring its leadership.
    pub(super) fn is_transferring(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.term == self.term)
    }

    /// Sends `TimeoutNow` to the target of the transfer if the target has the leader's complete log.
    pub(super) fn advance_transfer(&mut self) {
        let (Some(transfer), RoleState::Leader(leader)) = (&mut self.transfer, &self.state) else { return };
        let matched = leader.progress.get(&transfer.to).map_or(0, |progress| progress.matched);
        let caught_up = matched == self.log.last_index() || !self.rules.transfer_waits_for_catch_up;
        if transfer.sent || !caught_up {
            return;
        }
        transfer.sent = true;
        let to = transfer.to;
        self.trace_transfer(to, self.term, TransferProgress::Sent);
        self.send(to, Message::TimeoutNow);
    }

    /// Campaigns at once, because the leader has requested the campaign.
    pub(super) fn on_timeout_now(&mut self, from: NodeId) {
        let follows = matches!(self.state, RoleState::Follower) && self.leader == Some(from);
        if follows && self.may_campaign() {
            self.log(format_args!("received MsgTimeoutNow from {from}"));
            self.campaign(true);
        }
    }

    /// Ends the transfer when the new leader is known. The new leader may be a different node than the
    /// target.
    pub(super) fn end_transfer(&mut self, leader: NodeId) {
        let Some(Transfer { request, to, term, .. }) = self.transfer.take() else { return };
        if leader == to {
            self.trace_transfer(to, term, TransferProgress::Done);
            self.outputs.push(Output::Transferred { request });
        } else {
            self.trace_transfer(to, term, TransferProgress::Abandoned);
            self.outputs.push(Output::Rejected { request, reason: RejectReason::NotLeader });
        }
    }

    pub(super) fn expire_transfer(&mut self) {
        let now = self.now;
        if let Some(Transfer { request, to, term, .. }) =
            self.transfer.take_if(|transfer| transfer.deadline <= now)
        {
            self.trace_transfer(to, term, TransferProgress::Abandoned);
            self.outputs.push(Output::Rejected { request, reason: RejectReason::TransferTimedOut });
        }
    }

    fn trace_transfer(&mut self, to: NodeId, term: Term, progress: TransferProgress) {
        self.trace(TraceEvent::Transfer { term, to: traced(to), progress });
    }
}
