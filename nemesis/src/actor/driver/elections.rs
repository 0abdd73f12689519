//! Stages elections: makes a node campaign or win, and keeps its voters from doing so.

use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::script::FailureCause;
use evidence::history::trace::{Role, Term};
use evidence::text::joined;
use evidence::timeline::NodeState;
use sandbox::net::Link;

use super::deliveries::{Delivery, Goal};
use super::{Miss, States, StepDriver, links_between};

/// An election timer fires within this [limit](Timers::limit_ms). Only the timeouts of followers are
/// measured, and a candidate or a leader may take longer.
const TIMEOUTS_MAX: u64 = 4;
/// The election timeouts of a candidate in one attempt. Its first campaign may only open a connection, or
/// teach it a voter's higher term.
const ATTEMPT_TIMEOUTS: u64 = 5;
/// The terms through which `campaign` takes a candidate that is behind.
const CAMPAIGN_TERMS_MAX: usize = 16;
/// The election timeouts after which a candidate that has not yet won counts as stuck.
const STUCK_TIMEOUTS: u64 = 2;
/// The steps into which the election timeout of a candidate is divided. A shorter deadline of a call can
/// expire.
const CANDIDATE_STEPS: u64 = 10;
/// The same for a node whose requests are not needed.
const VOTER_STEPS: u64 = 4;
/// The candidate's steps that also pass for silent voters in one attempt. They are too few for a timeout.
const SILENT_VOTER_STEPS: u32 = 4;

impl StepDriver<'_> {
    /// Makes `candidate` the leader of the newest term. Stops at the delivery that wins the election, so no
    /// other node has heard from the new leader yet.
    pub(in crate::actor) fn elect(
        &self,
        candidate: NodeId,
        voters: &[NodeId],
        members: &[NodeId],
    ) -> Result<(), Miss> {
        let old = self.steps.state(candidate);
        if old.leads() && self.highest_term(members) == old.term {
            return Ok(());
        }

        self.end_leadership(candidate, voters);
        self.lose(&links_between(&[candidate], voters));
        // A voter that has just started, or has recently heard from a leader, may ignore vote requests (§6).
        self.advance(voters, self.timers.start_ms);
        self.keep_voters_from_winning(candidate, voters);

        let before = States(vec![(candidate, old)]);
        let has_won = || self.has_winner(&before);
        let voters_before = self.seek_votes(candidate, voters, &has_won);
        if has_won() {
            return Ok(());
        }

        Err(self.why_stuck(candidate, &voters_before).unwrap_or_else(|| {
            let what = format!("the voters of {candidate} answered, but did not elect it");
            self.miss_among(FailureCause::VotesRefused, &what, &[&[candidate], voters].concat())
        }))
    }

    /// Makes `candidate` begin the term after its own and those of its voters, and stops before its vote
    /// requests arrive. If another member is further ahead, the candidate goes on to that member's term. So
    /// two campaigns with the same voters are in the same term, even if the voters log no terms. The term is
    /// later than `taken`.
    pub(in crate::actor) fn campaign(
        &self,
        candidate: NodeId,
        voters: &[NodeId],
        members: &[NodeId],
        taken: Term,
    ) -> Result<(), Miss> {
        let nodes = [&[candidate], voters].concat();
        // The real term can be higher, because a log need not show that of a follower.
        let known = self.steps.last_term(candidate).max(self.highest_term(voters));
        let term = (known.max(taken) + 1).max(self.highest_term(members));
        let own = || self.steps.state(candidate);
        let has_begun = || {
            let NodeState { role, term: own_term } = own();
            own_term >= term && own_term > self.highest_term(voters) && role != Some(Role::PreCandidate)
        };

        let voters_before = self.states(voters);
        for _ in 0..CAMPAIGN_TERMS_MAX {
            let before = own().term;
            self.begin_next_term(candidate, voters);
            if has_begun() {
                return Ok(());
            }
            if own().term <= before || self.has_winner(&voters_before) {
                break;
            }
        }
        Err(self.why_stuck(candidate, &voters_before).unwrap_or_else(|| {
            let what = format!("no log showed {candidate} as the first in term {term}");
            self.miss_among(FailureCause::NoNewTerm, &what, &nodes)
        }))
    }

    /// Tries to raise the term of `candidate`, and delivers no vote for an earlier one.
    fn begin_next_term(&self, candidate: NodeId, voters: &[NodeId]) {
        let links = links_between(&[candidate], voters);
        let term = self.steps.state(candidate).term;
        let has_risen = || self.steps.state(candidate).term > term;
        // A candidate whose log shows no step-down seems to lead until it campaigns.
        self.end_leadership(candidate, voters);

        // A loss resets connections, and the next message on each may vanish too. Without PreVote, that would
        // be the only request for a vote, or its answer. But such a candidate needs no delivery, and so no
        // loss.
        // A node that campaigns already must also time out without deliveries, because it may repeat its
        // requests.
        let before = self.steps.state(candidate);
        let is_any_waiting = links.iter().any(|&link| self.steps.waiting(link) > 0);
        if !has_risen() && (is_any_waiting || before.role == Some(Role::Candidate)) {
            self.advance_until(candidate, CANDIDATE_STEPS, &mut |_| self.steps.state(candidate) != before);
        }
        if !has_risen() {
            self.lose(&links);
            self.seek_votes(candidate, voters, &has_risen);
        }
    }

    /// Fails unless these nodes are all in the newest term of any member.
    ///
    /// A second vote does harm only in the term of the first. But while a script lets time pass, any node may
    /// time out and begin another term, and then even a faulty voter refuses.
    pub(in crate::actor) fn require_same_term(
        &self,
        nodes: &[NodeId],
        members: &[NodeId],
    ) -> Result<(), Miss> {
        let newest = members.iter().map(|&node| self.steps.last_term(node)).max();
        if nodes.iter().all(|&node| Some(self.steps.last_term(node)) == newest) {
            return Ok(());
        }
        let behind: Vec<_> =
            nodes.iter().filter(|&&node| Some(self.steps.last_term(node)) != newest).collect();
        let what = format!("{} had not reached the newest term", joined(&behind, " and "));
        Err(self.miss_among(FailureCause::OtherCampaign, &what, members))
    }

    /// Lets the leaders among these nodes step down.
    fn end_leadership(&self, candidate: NodeId, voters: &[NodeId]) {
        // With CheckQuorum, a leader steps down after a timeout without responses (thesis §6.2). Without, it
        // does when it hears of a newer term.
        for node in voters.iter().copied().chain([candidate]).filter(|&node| self.leads(node)) {
            self.advance_until(node, VOTER_STEPS, &mut |_| !self.leads(node));
        }
    }

    /// Keeps voters that have timed out from winning. Their requests arrive, and the candidate's answers are
    /// lost. That leaves the connections of the voters intact, whose clocks will hardly advance any more.
    fn keep_voters_from_winning(&self, candidate: NodeId, voters: &[NodeId]) {
        // A voter that still leads has sent entries instead.
        let mut leaders = voters.to_vec();
        leaders.retain(|&voter| self.leads(voter));
        self.lose(&links_to(&leaders, candidate));

        let requests = links_to(voters, candidate);
        self.perform(Delivery::on(&requests));

        let answers: Vec<_> = requests.iter().map(|link| link.reversed()).collect();
        self.lose(&answers);
    }

    /// Lets `candidate` time out and talk to its voters until `is_done`. Returns their states before.
    fn seek_votes(&self, candidate: NodeId, voters: &[NodeId], is_done: &dyn Fn() -> bool) -> States {
        let links = links_between(&[candidate], voters);
        let before = self.states(voters);
        // A candidate that is down or silent cannot be seen to win.
        let is_over = || is_done() || self.has_winner(&before) || self.steps.state(candidate).role.is_none();
        let goal = Goal { watched: &[candidate], is_reached: &is_over };

        self.attempt(candidate, voters, &links, goal);
        if !is_over() {
            // Some voters forget their leader only when they time out.
            self.time_out(voters, candidate);
            self.keep_voters_from_winning(candidate, voters);
            self.attempt(candidate, voters, &links, goal);
        }
        if !is_over() {
            // We may have broken a handshake of the voters each time. Now one of them could win instead.
            self.time_out(voters, candidate);
            self.attempt(candidate, voters, &links, goal);
        }
        before
    }

    /// Advances the clock of a candidate, and delivers whenever it has sent something.
    fn attempt(&self, candidate: NodeId, voters: &[NodeId], links: &[Link], goal: Goal<'_>) {
        let step_ms = self.timers.shortest_ms.div_ceil(CANDIDATE_STEPS);
        let mut voter_steps_left = SILENT_VOTER_STEPS;
        for step in 0..self.timers.limit_ms(ATTEMPT_TIMEOUTS).div_ceil(step_ms) {
            // Twice per timeout is enough to end each round before the candidate begins the next.
            let is_stuck =
                step * step_ms >= self.timers.limit_ms(STUCK_TIMEOUTS) && step % (CANDIDATE_STEPS / 2) == 0;
            if is_stuck && !(goal.is_reached)() {
                self.unblock();
            }
            if (goal.is_reached)() {
                break;
            }

            self.steps.advance(candidate, Duration::from_millis(step_ms));
            let has_sent = voters.iter().any(|&voter| self.steps.waiting(Link::new(candidate, voter)) > 0);
            while has_sent && !(goal.is_reached)() {
                let delivered = self.perform(Delivery::on(links).until(goal));
                let mut silent = voters.to_vec();
                silent.retain(|&voter| !delivered.links.contains(&Link::new(voter, candidate)));
                if delivered.has_reached_goal || silent.is_empty() || voter_steps_left == 0 {
                    break;
                }

                voter_steps_left -= 1;
                self.give_time_to_answer(candidate, silent, step_ms);
            }
        }
    }

    /// Advances the clocks of `silent` voters, which may have to reconnect, or may send their answers only at
    /// their next ticks.
    fn give_time_to_answer(&self, candidate: NodeId, mut silent: Vec<NodeId>, time_ms: u64) {
        let States(before) = self.states(&silent);
        self.advance(&silent, time_ms);

        // A voter may have timed out meanwhile, or have repeated its own request.
        silent.retain(|&voter| {
            let has_timed_out = !before.contains(&(voter, self.steps.state(voter)));
            let is_rival = has_timed_out || self.seeks_election(voter);
            is_rival && self.steps.waiting(Link::new(voter, candidate)) > 0
        });
        self.keep_voters_from_winning(candidate, &silent);
    }

    /// Advances the clock of each voter until it has just timed out, so that it does not again very soon.
    fn time_out(&self, voters: &[NodeId], candidate: NodeId) {
        for &voter in voters {
            let before = self.steps.state(voter);
            let link = Link::new(voter, candidate);

            let mut waiting_before = self.steps.waiting(link);
            self.advance_until(voter, VOTER_STEPS, &mut |passed_ms| {
                let waiting = self.steps.waiting(link);
                let has_sent = waiting > waiting_before;
                waiting_before = waiting;

                // A log need not show a timeout. And an earlier message may be a mere keepalive.
                let has_asked = has_sent && passed_ms >= self.timers.shortest_ms && !before.leads();
                has_asked || before.role.is_none() || self.steps.state(voter) != before
            });
        }
    }

    /// Advances the clock of a node until `is_done`, which gets the time that has passed, or until any
    /// election timer would have fired. An election timeout takes this number of `steps`.
    fn advance_until(&self, node: NodeId, steps: u64, is_done: &mut dyn FnMut(u64) -> bool) {
        let step_ms = self.timers.shortest_ms.div_ceil(steps);
        for step in 1..=self.timers.limit_ms(TIMEOUTS_MAX).div_ceil(step_ms) {
            self.steps.advance(node, Duration::from_millis(step_ms));
            if is_done(step * step_ms) {
                return;
            }
        }
    }

    fn seeks_election(&self, node: NodeId) -> bool {
        matches!(self.steps.state(node).role, Some(Role::PreCandidate | Role::Candidate))
    }

    fn highest_term(&self, nodes: &[NodeId]) -> Term {
        nodes.iter().map(|&node| self.steps.state(node).term).max().unwrap_or(0)
    }
}

fn links_to(senders: &[NodeId], receiver: NodeId) -> Vec<Link> {
    senders.iter().map(|&sender| Link::new(sender, receiver)).collect()
}
