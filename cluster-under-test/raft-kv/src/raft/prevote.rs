//! PreVote: before a node starts an election, it checks whether it could win (thesis §9.6).
//!
//! Without PreVote, a node that is cut off increments its term again and again, and deposes a working leader
//! when it is connected again. A `PreVote` request does not change the term, vote or timer of the node that
//! receives it. A node refuses a `PreVote` request if the request has no newer term, or if the sender's log
//! is less up-to-date than the node's log. A node that has received a message from a leader within the
//! minimum election timeout refuses every `PreVote` request.
//!
//! A `PreVote` request carries the term in which the sender would campaign. A reply that grants the request
//! repeats this term, which distinguishes the reply from replies to older requests. A refusal carries the
//! current term of the node that refuses. If the refusal has a newer term than the sender of the request, the
//! sender adopts this term. Otherwise, a node with a longer log and a node with a newer term could refuse
//! each other forever.

use evidence::trace::{PreVoteAnswer, TraceEvent};

use super::election::Votes;
use super::events::traced;
use super::rules::LogEnd;
use super::{Envelope, Message, NodeId, Output, Raft, RoleState, Term};

impl Raft {
    /// Sends `PreVote` requests to the other voters, without changing this node's term or vote.
    pub(super) fn pre_campaign(&mut self) {
        // Forget the leader, which has probably failed. Otherwise, this node would still forward client
        // requests to the failed leader.
        if self.rules.pre_candidate_forgets_leader {
            self.set_leader(None);
        }
        // Discard the PreVotes that this node received for its last attempt.
        if self.rules.discards_old_pre_votes || !matches!(self.state, RoleState::PreCandidate(_)) {
            self.set_state(RoleState::PreCandidate(Votes::default()));
        }
        self.restart_timer();
        self.trace(TraceEvent::PreVote { term: self.term + 1 });
        self.log_role();
        for peer in self.other_voters() {
            self.send_pre_vote(peer);
        }
        self.count_pre_vote(self.id());
    }

    pub(super) fn send_pre_vote(&mut self, to: NodeId) {
        let LogEnd { term: last_term, index: last_index } = self.log.end();
        let message = Message::PreVote { last_index, last_term };
        let envelope = Envelope { from: self.id(), to, term: self.term + 1, message };
        self.outputs.push(Output::Send(envelope));
    }

    /// Handles a `PreVote` request: a node whose log ends at `end` asks whether it would receive this node's
    /// vote in `term`.
    pub(super) fn on_pre_vote(&mut self, from: NodeId, term: Term, end: LogEnd) {
        if term <= self.term {
            if self.rules.answers_stale_pre_vote {
                self.trace_answer(from, term, end, PreVoteAnswer::TermPassed);
                self.send(from, Message::PreVoteReply { granted: false });
            }
            return;
        }

        if !self.rules.pre_vote_keeps_term {
            self.become_follower(term);
        }

        let led = (self.has_active_leader() && self.rules.refuses_pre_vote_despite_leader)
            || (self.leader == Some(from) && !self.rules.grants_pre_vote_to_former_leader);
        if led || !(self.rules.is_up_to_date)(end, self.log.end()) {
            let answer = if led { PreVoteAnswer::LeaderAlive } else { PreVoteAnswer::LogBehind };
            self.trace_answer(from, term, end, answer);
            self.send(from, Message::PreVoteReply { granted: false });
            return;
        }

        if !self.rules.pre_vote_keeps_timer {
            self.restart_timer();
        }
        self.trace_answer(from, term, end, PreVoteAnswer::Granted);
        let message = Message::PreVoteReply { granted: true };
        self.outputs.push(Output::Send(Envelope { from: self.id(), to: from, term, message }));
    }

    fn trace_answer(&mut self, candidate: NodeId, term: Term, end: LogEnd, answer: PreVoteAnswer) {
        let words = match answer {
            PreVoteAnswer::Granted => "cast MsgPreVote for",
            PreVoteAnswer::LeaderAlive => "ignored MsgPreVote from",
            PreVoteAnswer::LogBehind | PreVoteAnswer::TermPassed => "rejected MsgPreVote from",
        };
        self.log_answer(words, candidate, end);
        self.trace(TraceEvent::PreVoteAnswer { term, candidate: Some(traced(candidate)), answer });
    }

    /// Handles a granted reply to the `PreVote` request for `term`.
    pub(super) fn on_pre_vote_granted(&mut self, from: NodeId, term: Term) {
        if term == self.term + 1 {
            self.count_pre_vote(from);
        } else if term == self.term && self.leader == Some(self.id()) && !self.rules.ignores_late_pre_votes {
            self.campaign(false);
        }
    }

    fn count_pre_vote(&mut self, voter: NodeId) {
        // Ignore a reply that arrives when this node is no longer a pre-candidate.
        let RoleState::PreCandidate(votes) = &mut self.state else { return };
        // Count each PreVote only once. The planted bug that counts votes twice does not affect PreVotes,
        // because PreVotes do not bind the voters.
        votes.add(voter, true);
        let count = votes.count(self.configurations.latest());
        self.log(format_args!("received MsgPreVoteResp from {voter} at term {}", { self.term }));
        if self.is_quorum(count) {
            self.campaign(false);
        }
    }
}
