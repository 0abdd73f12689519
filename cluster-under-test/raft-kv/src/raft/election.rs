//! Elections: timeouts, votes and terms (§5.2, §5.4.1), and the quorum check that makes a leader step down
//! (thesis §6.2).
//!
//! A candidate makes its term and its own vote durable before it requests votes. A node that restarts can
//! therefore never lead a term that it has led before. A candidate repeats its vote requests after every
//! heartbeat interval, because messages may be lost.
//!
//! With CheckQuorum, a follower that receives messages from a leader ignores `Vote` requests (leader
//! stickiness, thesis §4.2.3). With CheckQuorum, a leader also steps down when it receives no replies from a
//! majority.

use evidence::trace::{Role, TraceEvent};
use rand::Rng;
use rand_pcg::Pcg32;

use super::durability::AfterSync;
use super::events::traced;
use super::replication::LeaderState;
use super::rules::LogEnd;
use super::{HardState, Members, Message, NodeId, Raft, RejectReason, RoleState, Term};

/// The timer that determines when this node campaigns.
#[derive(Debug)]
pub(super) struct ElectionTimer {
    /// Ticks since the timer was last reset. Messages from the leader, granted votes and campaigns of this
    /// node reset the timer.
    elapsed: u32,
    /// The number of ticks after which this node campaigns.
    timeout: u32,
    /// Ticks since the last message from the leader.
    since_leader: u32,
    /// Whether timeouts are ignored until the next term. Only a planted bug sets this.
    is_disarmed: bool,
}

impl ElectionTimer {
    pub(super) fn new(election_ticks: u32, rng: &mut Pcg32) -> Self {
        Self { elapsed: 0, timeout: random_timeout(election_ticks, rng), since_leader: 0, is_disarmed: false }
    }

    pub(super) fn advance(&mut self, ticks: u32) {
        self.elapsed += ticks;
        self.since_leader = self.since_leader.saturating_add(ticks);
    }
}

/// Returns a random timeout between one and two times `election_ticks`, so that one node usually campaigns
/// well before the other nodes (§5.2).
fn random_timeout(election_ticks: u32, rng: &mut Pcg32) -> u32 {
    // Scale a random number to `0..election_ticks`. Do not use a library function to scale the number,
    // because a new version of the library could return other values for the same seed.
    let extra = (u64::from(rng.next_u32()) * u64::from(election_ticks)) >> 32;
    election_ticks + u32::try_from(extra).expect("less than election_ticks")
}

/// The votes that a candidate has received.
#[derive(Debug, Default)]
pub(super) struct Votes {
    given: Vec<NodeId>,
    /// The term of the election.
    term: Term,
    /// Whether a leadership transfer has started this campaign.
    by_transfer: bool,
}

impl Votes {
    /// Adds a vote. If `once` is true, a second vote of the same voter is ignored.
    pub(super) fn add(&mut self, voter: NodeId, once: bool) {
        if !(once && self.given.contains(&voter)) {
            self.given.push(voter);
        }
    }

    /// Returns the number of received votes that come from voters in `members`.
    pub(super) fn count(&self, members: &Members) -> usize {
        self.given.iter().filter(|&&voter| members.is_voter(voter)).count()
    }

    fn has(&self, voter: NodeId) -> bool {
        self.given.contains(&voter)
    }
}

impl Raft {
    /// Returns the number of ticks until this node campaigns or repeats its requests.
    pub(super) fn ticks_until_election_due(&self) -> u32 {
        let timeout = self.timer.timeout.saturating_sub(self.timer.elapsed);
        let period = self.config.heartbeat_ticks;
        if matches!(self.state, RoleState::Follower) {
            timeout
        } else {
            timeout.min(period - self.timer.elapsed % period)
        }
    }

    pub(super) fn tick_election(&mut self) {
        if self.timer.elapsed >= self.timer.timeout {
            if !self.may_campaign() || self.timer.is_disarmed {
                // A node that may not campaign, for example because it was removed, becomes a follower and
                // waits for a leader.
                if !matches!(self.state, RoleState::Follower) {
                    self.become_follower(self.term);
                }
                self.restart_timer();
                return;
            }
            // A candidate that did not win sends `PreVote` requests before it campaigns again, so its term
            // does not rise while it is cut off.
            if self.config.pre_vote && (self.rules.asks_for_pre_votes)(self.role()) {
                self.pre_campaign();
            } else {
                self.campaign(false);
            }
        } else if self.timer.elapsed.is_multiple_of(self.config.heartbeat_ticks) {
            self.repeat_vote_requests();
        }
    }

    pub(super) fn restart_timer(&mut self) {
        self.timer.elapsed = 0;
        self.timer.timeout = random_timeout(self.config.election_ticks, &mut self.rng);
    }

    /// Whether this node is the leader, or has received a message from the leader within the minimum election
    /// timeout.
    pub(super) fn has_active_leader(&self) -> bool {
        match self.state {
            RoleState::Leader(_) => true,
            // With leases, a recent message from the leader of an earlier term also counts. After a restart,
            // the node assumes that it received a message from a leader just before the restart.
            RoleState::Follower => {
                (self.leader.is_some() || self.config.lease_ms.is_some())
                    && self.timer.since_leader < self.config.election_ticks
            }
            // A pre-candidate knows a leader only with a planted bug.
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => self.leader.is_some(),
        }
    }

    /// Whether this node ignores a `Vote` request of a newer term (thesis §4.2.3).
    pub(super) fn ignores_votes(&self) -> bool {
        self.config.check_quorum && self.has_active_leader() && self.rules.sticks_to_leader
    }

    /// Enters the next term and votes for itself. `by_transfer` is true if a leadership transfer causes the
    /// campaign.
    pub(super) fn campaign(&mut self, by_transfer: bool) {
        self.enter_term(self.term + 1);
        self.vote = Some(self.id());
        self.save_hard_state();
        self.set_state(RoleState::Candidate(Votes { given: Vec::new(), term: self.term, by_transfer }));
        self.log_role();
        self.restart_timer();
        self.promise(self.disk.hard_state_seq, AfterSync::Campaign { term: self.term });
    }

    /// Counts the node's own vote, which is now durable, and requests the votes of the other nodes.
    pub(super) fn request_votes(&mut self) {
        let RoleState::Candidate(_) = self.state else { return };
        self.trace(TraceEvent::Vote { term: self.term, candidate: traced(self.id()) });
        for peer in self.other_voters() {
            let LogEnd { term, index } = self.log.end();
            self.log(format_args!("[logterm: {term}, index: {index}] sent MsgVote request to {peer}"));
            self.send_vote_request(peer);
        }
        self.count_vote(self.id());
    }

    fn send_vote_request(&mut self, to: NodeId) {
        let LogEnd { term: last_term, index: last_index } = self.log.end();
        let transfer = matches!(&self.state, RoleState::Candidate(votes) if votes.by_transfer);
        self.send(to, Message::Vote { last_index, last_term, transfer });
    }

    /// Repeats the `PreVote` or `Vote` request to all voters that have not granted it.
    fn repeat_vote_requests(&mut self) {
        match &self.state {
            RoleState::PreCandidate(votes) => {
                for peer in self.missing_votes(votes) {
                    self.send_pre_vote(peer);
                }
            }
            // A candidate sends its first vote requests only when its own vote is durable, so there is
            // nothing to repeat before that.
            RoleState::Candidate(votes) if votes.has(self.id()) => {
                for peer in self.missing_votes(votes) {
                    self.send_vote_request(peer);
                }
            }
            RoleState::Candidate(_) | RoleState::Follower | RoleState::Leader(_) => {}
        }
    }

    /// Returns the other voters that have not granted this node their vote.
    fn missing_votes(&self, votes: &Votes) -> Vec<NodeId> {
        let mut missing_votes = self.other_voters();
        missing_votes.retain(|&peer| !votes.has(peer));
        missing_votes
    }

    /// Handles the vote request of a candidate of this term whose log ends at `end`.
    pub(super) fn on_vote(&mut self, from: NodeId, end: LogEnd) {
        // If the term has a leader, the election is over. A late vote would only reset this node's timer.
        let open = self.leader.is_none();
        // With one vote per node and term, a term cannot have two leaders (§5.2). A repeated request gets the
        // same vote.
        let is_free = self.vote.is_none_or(|given| given == from);
        let granted = open && is_free && (self.rules.is_up_to_date)(end, self.log.end());
        self.log_answer(if granted { "cast MsgVote for" } else { "rejected MsgVote from" }, from, end);
        if !granted {
            self.send(from, Message::VoteReply { granted: false });
            return;
        }
        if self.vote != Some(from) {
            self.vote = Some(from);
            self.save_hard_state();
        }
        self.restart_timer();
        self.promise(self.disk.hard_state_seq, AfterSync::Vote { term: self.term, candidate: from });
    }

    /// Sends this node's vote to `candidate`. The vote must already be durable.
    pub(super) fn send_vote(&mut self, candidate: NodeId) {
        self.trace(TraceEvent::Vote { term: self.term, candidate: traced(candidate) });
        self.send(candidate, Message::VoteReply { granted: true });
    }

    pub(super) fn count_vote(&mut self, voter: NodeId) {
        let once = self.rules.counts_voter_once;
        if self.role() == Role::Candidate {
            self.log(format_args!("received MsgVoteResp from {voter} at term {}", { self.term }));
        }
        // A leader, or a candidate that has stepped down, ignores late votes.
        let RoleState::Candidate(votes) = &mut self.state else { return };
        votes.add(voter, once);
        let count = match self.rules.only_voters_elect {
            true => votes.count(self.configurations.latest()),
            false => votes.given.len(),
        };
        if self.is_quorum(count) {
            self.become_leader();
        }
    }

    fn become_leader(&mut self) {
        let id = self.id();
        let members = self.members();
        let is_led = |peer: NodeId| peer != id && (self.rules.leads_learners || members.is_voter(peer));
        let peers = members.0.keys().copied().filter(|&peer| is_led(peer));
        let mut leader = LeaderState::new(peers, self.log.last_index());
        if let RoleState::Candidate(votes) = &self.state {
            for voter in &votes.given {
                if let Some(progress) = leader.progress.get_mut(voter) {
                    progress.last_reply_at = Some(self.now);
                }
            }
        }
        self.leader = Some(self.id());
        self.set_state(RoleState::Leader(leader));
        self.log_role();
        self.begin_lease_round();
        if self.rules.appends_noop {
            self.append_noop();
        }
        self.broadcast();
        self.advance_commit();
    }

    /// Becomes a follower in `term`, which is the current term or a newer one.
    pub(super) fn become_follower(&mut self, term: Term) {
        assert!(term >= self.term, "terms never decrease");
        if term > self.term {
            self.enter_term(term);
        } else if !self.rules.keeps_vote_on_step_down {
            self.vote = None;
            self.save_hard_state();
        }
        self.set_leader(None);
        let former = self.set_state(RoleState::Follower);
        self.log_role();
        if let RoleState::Leader(leader) = former {
            self.restart_timer();
            // Reject the waiting reads, because reads have no effect. Do not reject the commands in the log,
            // because the next leader may still commit them.
            for request in leader.rounds.into_requests() {
                self.reject(request, RejectReason::NotLeader);
            }
        }
    }

    /// Handles a message from the leader of this term. Returns false if the sender cannot be the leader.
    pub(super) fn on_leader_contact(&mut self, from: NodeId) -> bool {
        match self.state {
            RoleState::Leader(_) => {
                self.invariant(false, "a term has at most one leader");
                return false;
            }
            RoleState::PreCandidate(_) => {
                self.become_follower(self.term);
                self.timer.is_disarmed = !self.rules.times_out_after_pre_vote;
            }
            RoleState::Candidate(_) => self.become_follower(self.term),
            RoleState::Follower => {}
        }
        self.invariant(self.leader.is_none_or(|leader| leader == from), "a term has at most one leader");
        self.set_leader(Some(from));
        self.restart_timer();
        self.timer.since_leader = 0;
        true
    }

    /// Steps down unless a majority has replied during the last election timeout (thesis §6.2).
    pub(super) fn check_quorum(&mut self) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let active = leader.take_active();
        if self.config.check_quorum && self.rules.leader_checks_quorum && !self.is_quorum_with_self(&active) {
            if self.rules.keeps_unreachable_members {
                self.become_follower(self.term);
            } else {
                self.keep_only_members(&active);
            }
        }
    }

    fn enter_term(&mut self, term: Term) {
        assert!(term > self.term, "a new term is higher than the current one");
        self.term = term;
        self.vote = None;
        self.timer.is_disarmed = false;
        self.set_leader(None);
        // Discard a partly received snapshot, because it came from the leader of the old term.
        self.incoming = None;
        self.save_hard_state();
        self.trace(TraceEvent::Term { term });
    }

    /// Adds term and vote to the write of this step. Term and vote are in one write, so that a crash cannot
    /// leave only one of them on disk.
    fn save_hard_state(&mut self) {
        let vote = if self.rules.persists_vote { self.vote } else { None };
        self.disk.save(HardState { term: self.term, vote });
    }

    pub(super) fn set_leader(&mut self, leader: Option<NodeId>) {
        if self.leader != leader {
            self.leader = leader;
            self.reject_unanswered_reads();
            if let Some(leader) = leader {
                self.end_transfer(leader);
            }
        }
    }

    /// Changes the role and returns the previous state.
    pub(super) fn set_state(&mut self, state: RoleState) -> RoleState {
        let before = self.role();
        if let RoleState::Candidate(votes) = &self.state
            && !matches!(state, RoleState::Leader(_))
        {
            let term = votes.term;
            let votes = votes.given.len() as u64;
            let voters = self.members().voters().len() as u64;
            self.trace(TraceEvent::CampaignLost { term, votes, voters });
        }
        let former = std::mem::replace(&mut self.state, state);
        if self.role() != before {
            self.trace(TraceEvent::Role { role: self.role(), term: self.term });
        }
        former
    }
}
