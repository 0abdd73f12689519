//! Linearizable reads without a log entry: ReadIndex (§8, thesis §6.4).
//!
//! ```text
//!   a read arrives              it waits until the leader has committed an entry in its term
//!   a round starts              the leader stores its commit index and sends a message to every follower
//!   a majority has replied      so the node was still the leader when the read arrived
//!   the index is applied        the node that received the read serves it
//! ```
//!
//! Only one round of messages is in progress at a time. A round serves all reads that were waiting when the
//! round started. Later reads wait for the next round. Every `Append` carries the number of the round, and
//! every reply repeats this number. The leader's heartbeats repeat the messages of a round until a majority
//! has replied or the leader steps down.
//!
//! A follower asks its leader for a read index, applies the entries up to this index, and serves the read
//! from its own state. A read has no effect, so a follower can reject a read when the leader changes or does
//! not reply in time.

use std::collections::BTreeMap;

use evidence::trace::TraceEvent;

use super::{Index, Message, NodeId, Output, Raft, RejectReason, RequestId, RoleState};

/// The maximum number of reads that wait at a leader, and also of forwarded reads that wait at a follower.
const READS_MAX: usize = 16_384;
/// The time after which a forwarded read is rejected, as a multiple of the minimum election timeout. After
/// this time, the request or the reply was probably lost.
const FORWARDED_READ_TIMEOUTS: u64 = 2;

/// The read rounds of one leader.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// The number of the latest round, or 0 if there was no round.
    pub(super) latest: u64,
    in_progress: Option<Round>,
    /// Reads that wait for the next round.
    waiting: Vec<RequestId>,
}

#[derive(Debug)]
struct Round {
    number: u64,
    /// The commit index when the round started.
    index: Index,
    requests: Vec<RequestId>,
    replied: Vec<NodeId>,
}

impl Rounds {
    /// Assigns and returns the number of the next round. All later messages carry this number.
    pub(super) fn next_number(&mut self) -> u64 {
        self.latest += 1;
        self.latest
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.in_progress.as_ref().map_or(0, |round| round.requests.len())
    }

    pub(super) fn into_requests(self) -> Vec<RequestId> {
        let mut requests = self.in_progress.map_or(Vec::new(), |round| round.requests);
        requests.extend(self.waiting);
        requests
    }
}

/// The reads that this node has forwarded to the leader for its clients. Each read waits until the leader has
/// sent a read index. Then the read waits until this node has applied all entries up to the read index.
#[derive(Debug, Default)]
pub(super) struct ForwardedReads(BTreeMap<RequestId, ForwardedRead>);

impl ForwardedReads {
    /// Returns the tick at which the oldest read times out.
    pub(super) fn deadline(&self) -> Option<u64> {
        self.0.first_key_value().map(|(_, read)| read.deadline)
    }
}

#[derive(Debug)]
struct ForwardedRead {
    /// The read index, or `None` until the leader has sent it.
    index: Option<Index>,
    /// The tick at which the read times out.
    deadline: u64,
}

/// The handling of a read on the leader.
impl Raft {
    pub(super) fn read(&mut self, request: RequestId) {
        let ready = self.may_begin_round();
        let commit = self.commit;
        let lease_age_ms = if ready { self.lease_age_ms() } else { None };
        let RoleState::Leader(leader) = &mut self.state else { return };
        let rounds = &mut leader.rounds;
        if lease_age_ms.is_some() || (ready && !self.rules.confirms_leadership_for_reads) {
            self.answer_read(request, commit, lease_age_ms);
        } else if rounds.len() >= READS_MAX {
            self.reject(request, if ready { RejectReason::Busy } else { RejectReason::NotReady });
        } else if let Some(round) = &mut rounds.in_progress
            && !self.rules.reads_begin_new_round
        {
            round.index = commit;
            round.requests.push(request);
        } else {
            rounds.waiting.push(request);
            self.begin_round();
        }
    }

    fn may_begin_round(&self) -> bool {
        self.has_committed_in_term() || !self.rules.reads_wait_for_commit_of_term
    }

    /// Starts a round for the waiting reads, unless no read is waiting or another round is in progress.
    pub(super) fn begin_round(&mut self) {
        let ready = self.may_begin_round();
        let RoleState::Leader(leader) = &mut self.state else { return };
        let rounds = &mut leader.rounds;
        if !ready || rounds.in_progress.is_some() || rounds.waiting.is_empty() {
            return;
        }
        let number = rounds.next_number();
        leader.lease.begin(number, self.clock_ms);
        rounds.in_progress = Some(Round {
            number,
            index: self.commit,
            requests: std::mem::take(&mut rounds.waiting),
            replied: Vec::new(),
        });
        self.broadcast_round();
        // In a cluster of one node, the round ends at once, because it needs no replies.
        self.end_round();
    }

    /// Handles a follower's reply to a message of round `number`. The reply shows that the follower knew no
    /// newer term when it sent the reply.
    pub(super) fn on_round_reply(&mut self, from: NodeId, number: u64) {
        self.extend_lease(from, number);
        let RoleState::Leader(leader) = &mut self.state else { return };
        let Some(round) = &mut leader.rounds.in_progress else { return };
        if number >= round.number && !round.replied.contains(&from) {
            round.replied.push(from);
            self.end_round();
        }
    }

    fn end_round(&mut self) {
        let RoleState::Leader(leader) = &self.state else { return };
        let Some(round) = &leader.rounds.in_progress else { return };
        if !self.is_quorum_with_self(&round.replied) {
            return;
        }
        let RoleState::Leader(leader) = &mut self.state else { return };
        let round = leader.rounds.in_progress.take().expect("the round is in progress, as checked above");
        for request in round.requests {
            self.answer_read(request, round.index, None);
        }
        self.begin_round();
    }

    fn answer_read(&mut self, request: RequestId, index: Index, lease_age_ms: Option<u64>) {
        if request.node == self.id() {
            self.invariant(index <= self.applied, "a leader has applied what it has committed");
            self.serve_read(request, lease_age_ms);
        } else {
            self.send(request.node, Message::ReadIndexReply { request, index });
        }
    }
}

/// The handling of a read on the node that received the read from its client.
impl Raft {
    fn serve_read(&mut self, request: RequestId, lease_age_ms: Option<u64>) {
        self.trace(TraceEvent::Read { term: self.term, index: self.applied, lease_age_ms });
        self.outputs.push(Output::ReadReady { request });
    }

    pub(super) fn on_client_read(&mut self, request: RequestId) {
        match self.leader {
            Some(leader) if leader != self.id() => {
                if self.reads.0.len() >= READS_MAX {
                    self.reject(request, RejectReason::Busy);
                    return;
                }
                let timeout = FORWARDED_READ_TIMEOUTS * u64::from(self.config.election_ticks);
                let read = ForwardedRead { index: None, deadline: self.now + timeout };
                self.reads.0.insert(request, read);
                self.send(leader, Message::ReadIndex { request });
            }
            Some(_) => self.read(request),
            None => self.reject(request, RejectReason::NoLeader),
        }
    }

    pub(super) fn on_read_index_reply(&mut self, request: RequestId, index: Index) {
        // This node does not know the read if the read has timed out or arrived before a restart. Only the
        // first reply counts.
        let Some(read) = self.reads.0.get_mut(&request).filter(|read| read.index.is_none()) else { return };
        read.index = Some(index);
        if index <= self.applied || !self.rules.reads_wait_for_apply {
            self.reads.0.remove(&request);
            self.serve_read(request, None);
        }
    }

    /// Serves the reads whose index has now been applied.
    pub(super) fn serve_applied_reads(&mut self) {
        let applied = self.applied;
        let reached = |read: &ForwardedRead| read.index.is_some_and(|index| index <= applied);
        let due: Vec<RequestId> =
            self.reads.0.extract_if(.., |_, read| reached(read)).map(|(id, _)| id).collect();
        for request in due {
            self.serve_read(request, None);
        }
    }

    /// Rejects the forwarded reads that have no read index yet, because the former leader may never reply.
    /// Reads that already have a read index remain valid.
    pub(super) fn reject_unanswered_reads(&mut self) {
        for (request, _) in self.reads.0.extract_if(.., |_, read| read.index.is_none()) {
            self.outputs.push(Output::Rejected { request, reason: RejectReason::NotLeader });
        }
    }

    pub(super) fn expire_forwarded_reads(&mut self) {
        let now = self.now;
        for (request, _) in self.reads.0.extract_if(.., |_, read| read.deadline <= now) {
            self.outputs.push(Output::Rejected { request, reason: RejectReason::NoLeader });
        }
    }

    pub(super) fn remove_forwarded_read(&mut self, request: RequestId) {
        self.reads.0.remove(&request);
    }
}
