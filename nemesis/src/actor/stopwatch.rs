//! Executes `measure`, with which the calibration learns the [`Timers`] of a system, and its lease.
//!
//! All links are held, so nothing arrives unless this module delivers it. Time passes for all nodes at once,
//! because a node that counts ticks would take an advance of its clock for a single tick.
//!
//! | fact | experiment |
//! |---|---|
//! | the range of the election timeouts | the followers hear nothing more, until each seeks an election |
//! | the lease | the leader hears nothing more, and is read again and again |
//! | how long a node ignores candidates | a rival asks it again and again, until it wins |
//! | whether followers forward | one gets a write |
//!
//! Random timeouts show the shortest one only within about a tenth, which is too coarse for a lease. But a
//! node that defends its leader ignores candidates for exactly that time (Raft thesis, §4.2.3).
//!
//! The results become one event of the history. An experiment that fails has none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::script::{Measurements, ScriptEvent};
use evidence::history::trace::Role;
use sandbox::net::Link;

use super::driver::{StepDriver, links_between};
use super::timeout_samples::TimeoutSamples;
use super::{Injector, Nemesis, ScheduleAbort};
use crate::Timers;
use crate::cluster::{Request, StepControl};
use crate::script::Measurement;

/// The time within which followers must time out or find a leader, in election timeouts. It is long, because
/// the timeout is only a guess at first.
const LIMIT_TIMEOUTS: u64 = 30;
/// That time is at least this long, because the guess may be far too short.
const LIMIT_MS_MIN: u64 = 30_000;
/// A follower has accepted its leader when it has answered at this many different times. The first answer may
/// be a handshake.
const ANSWERS_MIN: u32 = 2;
/// The times at which a leader that hears nothing is read, in percent of the shortest timeout. The last one
/// is later than any lease that tolerates the [usual drift](evidence::LEASE_RATE_PERCENT).
const READ_PERCENTS: [u64; 11] = [2, 10, 20, 30, 40, 50, 60, 70, 80, 90, 97];
/// The resolution of a promise is its length divided by this.
const PROMISE_STEPS: u64 = 150;

type Measured<T> = Result<Option<T>, ScheduleAbort>;

impl<I: Injector> Nemesis<'_, I> {
    /// Executes `measure` on these nodes. The schedule ends if the timeouts cannot be measured, because its
    /// further lines depend on them.
    pub(super) fn measure(&mut self, what: Measurement, nodes: &[NodeId]) -> Result<(), ScheduleAbort> {
        let members = self.faults.injector.topology().members();
        if self.faults.injector.steps().is_none() || members.len() < 3 {
            return Err(ScheduleAbort::NotReady);
        }

        let began = self.time_source.now();
        let mut stopwatch = Stopwatch {
            timers: self.execution.timers,
            members,
            results: Measurements::default(),
            follows_silently: false,
            nemesis: self,
        };
        match what {
            Measurement::Timeouts => stopwatch.measure_timeouts()?,
            Measurement::Start => stopwatch.measure_start(nodes[0])?,
        }
        stopwatch.nemesis.faults.records.note(ScriptEvent::Timers(stopwatch.results), began);
        stopwatch.settle(10)?;
        self.execution.timers = stopwatch.timers;
        Ok(())
    }
}

struct Stopwatch<'n, 'a, I: Injector> {
    nemesis: &'n mut Nemesis<'a, I>,
    members: Vec<NodeId>,
    /// The best knowledge so far.
    timers: Timers,
    results: Measurements,
    /// Whether a pre-candidate has returned to its leader without a line in its log, as in openraft.
    follows_silently: bool,
}

/// The experiments.
impl<I: Injector> Stopwatch<'_, '_, I> {
    fn measure_timeouts(&mut self) -> Result<(), ScheduleAbort> {
        let stated_ms = self.timers.shortest_ms;
        let mut samples = TimeoutSamples::new(stated_ms);
        while !samples.are_enough() {
            let times_ms = self.time_out_followers(samples.lowest_ms())?.ok_or(ScheduleAbort::NotReady)?;
            samples.extend(times_ms);
            self.timers = samples.timers(None);
        }

        let mut lease_ms = self.lease()?;
        if (lease_ms.is_some() || self.timers.shortest_ms != stated_ms)
            && let Some(lowest_ms) = samples.lowest_ms()
            && let Some(promise_ms) = self.promise(lowest_ms)?
        {
            self.results.promise_ms = Some(promise_ms - promise_ms.div_ceil(PROMISE_STEPS));
            let refined = samples.timers(Some(promise_ms));
            if std::mem::replace(&mut self.timers, refined) != refined && lease_ms.is_some() {
                lease_ms = self.lease()?;
            }
        }

        self.results.shortest_ms = Some(self.timers.shortest_ms);
        self.results.longest_ms = Some(self.timers.longest_ms);
        self.results.lease_ms = lease_ms;
        self.results.forwards_writes = self.forwards_writes()?;
        Ok(())
    }

    /// Whether a follower takes a write in the way that the command `write` needs.
    fn forwards_writes(&mut self) -> Measured<bool> {
        let Some(leader) = self.settle(10)? else { return Ok(None) };
        let follower = self.others(leader)[0];
        Ok(Some(self.driver().write(&[follower], 1, Request::Write).is_ok()))
    }

    /// Keeps the leader's messages from its followers, and returns after what time each has timed out.
    /// `lowest_ms` is the lowest such time so far.
    fn time_out_followers(&mut self, lowest_ms: Option<u64>) -> Measured<Vec<u64>> {
        let Some(leader) = self.settle(10)? else { return Ok(None) };
        let followers = self.others(leader);
        let links = links_between(&followers, &followers);
        let before: BTreeMap<_, _> = followers.iter().map(|&node| (node, self.steps().state(node))).collect();

        let began = self.now();
        let mut times_ms = BTreeMap::new();
        self.nemesis.sleep(lowest_ms.unwrap_or(0) / 2)?;

        // Many logs show no PreVotes, so a message to another follower counts as a timeout. But one that is
        // surprisingly early may be a keepalive. It is delivered, and then only a new role or term counts.
        let mut is_doubted = false;
        while times_ms.len() < followers.len() {
            let step_ms = TimeoutSamples::resolution_ms(lowest_ms.unwrap_or(self.since(began)));
            self.nemesis.sleep(step_ms)?;
            let elapsed_ms = self.since(began);
            if elapsed_ms > self.limit_ms() {
                return Ok(None);
            }

            is_doubted |= TimeoutSamples::is_surprising(elapsed_ms, lowest_ms) && self.is_any_waiting(&links);
            if is_doubted {
                self.deliver(&links);
            }
            for (&node, &state) in &before {
                let has_sent = self.is_any_waiting(&links_from(node, &followers));
                // A late line can still report that the node has returned to its leader.
                let now = self.steps().state(node);
                let has_new_role = now.role != state.role && now.role != Some(Role::Follower);
                if has_sent || has_new_role || now.term != state.term {
                    times_ms.entry(node).or_insert(elapsed_ms);
                }
            }

            // The others have heard from the candidate, which restarts their timers.
            if is_doubted && !times_ms.is_empty() {
                return Ok(Some(vec![elapsed_ms]));
            }
        }
        Ok(Some(times_ms.into_values().collect()))
    }

    /// Returns the latest time at which a leader that hears nothing has answered a read; `None` if it answers
    /// none.
    fn lease(&mut self) -> Measured<u64> {
        // Many stores commit an entry for the first read of a term.
        let Some(leader) = self.settle(10)? else { return Ok(None) };
        self.steps().request(leader, Request::Read);
        let Some(leader) = self.settle(50)? else { return Ok(None) };
        if let Some(time_ms) = self.last_answer(leader)? {
            return Ok(Some(time_ms));
        }

        // In some stores, only a confirmed read begins a lease, which the reads after it then use.
        let Some(leader) = self.settle(50)? else { return Ok(None) };
        let links = links_between(&self.members, &self.members);
        if !self.answers_read(leader, &links)? {
            return Ok(None);
        }
        self.last_answer(leader)
    }

    /// Reads from a leader that hears nothing from now on. Returns the time of the last read that succeeds.
    fn last_answer(&mut self, leader: NodeId) -> Measured<u64> {
        let began = self.now();
        let mut answered_ms = None;
        for percent in READ_PERCENTS {
            let asked_ms = self.sleep_until(began, self.timers.shortest_ms * percent / 100)?;
            if !self.answers_read(leader, &[])? {
                break;
            }
            answered_ms = Some(asked_ms);
        }
        Ok(answered_ms)
    }

    /// Whether a read succeeds while these links deliver.
    fn answers_read(&mut self, leader: NodeId, links: &[Link]) -> Result<bool, ScheduleAbort> {
        if !self.steps().request(leader, Request::Read) {
            return Ok(false);
        }
        // The handler of the read may look for its result only now and then.
        for _ in 0..10 {
            if !links.is_empty() {
                self.deliver(links);
            }
            if self.steps().has_request_succeeded() || self.steps().has_request_failed() {
                break;
            }
            self.nemesis.sleep(self.timers.shortest_ms.div_ceil(100))?;
        }
        Ok(self.steps().has_request_succeeded())
    }

    /// Returns for how long a follower ignores candidates after it has heard from its leader; `None` if that
    /// ends long before the `lowest_ms` of its timeouts, or only with its timeout.
    fn promise(&mut self, lowest_ms: u64) -> Measured<u64> {
        let coarse_ms = lowest_ms.div_ceil(16);
        let from_ms = lowest_ms / 2;
        let Some(rough_ms) = self.defends_leader(from_ms, lowest_ms, coarse_ms)? else { return Ok(None) };
        // The first requests may only have opened a connection.
        if rough_ms <= from_ms + coarse_ms {
            return Ok(None);
        }

        let fine_ms = rough_ms.div_ceil(PROMISE_STEPS);
        let exact_ms = self.defends_leader(rough_ms.saturating_sub(2 * coarse_ms), rough_ms, fine_ms)?;
        Ok(exact_ms.or(Some(rough_ms)))
    }

    /// Lets a follower ask for votes at these intervals after the leader's last message. Returns the time at
    /// which it has won.
    fn defends_leader(&mut self, from_ms: u64, until_ms: u64, step_ms: u64) -> Measured<u64> {
        let Some(leader) = self.settle(50)? else { return Ok(None) };
        let followers = self.others(leader);
        let began = self.now();

        for time_ms in (from_ms..=until_ms).step_by(step_ms as usize) {
            let asked_ms = self.sleep_until(began, time_ms)?;
            match self.wins(followers[0], &followers[1..]) {
                Some(false) => {}
                Some(true) => return Ok(Some(asked_ms)),
                None => break,
            }
        }
        Ok(None)
    }

    /// Measures for how long a `voter` that has just started ignores candidates. Its log must lack an entry,
    /// so that it cannot win itself.
    fn measure_start(&mut self, voter: NodeId) -> Result<(), ScheduleAbort> {
        let leader = self.nemesis.faults.injector.leader();
        let mut followers = self.others(voter);
        followers.retain(|&node| Some(node) != leader);
        // The rival needs this voter for its majority.
        let voters = [&[voter], &followers[1..self.members.len() / 2]].concat();

        let began = self.now();
        let mut time_ms = self.timers.shortest_ms;
        while time_ms <= self.limit_ms() {
            self.sleep_until(began, time_ms)?;
            // One request may find its connection dead, and one may only teach the rival a newer term.
            match (0..3).map(|_| self.wins(followers[0], &voters)).find(|won| *won != Some(false)) {
                None => time_ms += time_ms.div_ceil(10),
                Some(None) => break,
                Some(Some(_)) => {
                    self.timers.start_ms = time_ms;
                    self.results.start_ms = Some(time_ms);
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Their steps.
impl<I: Injector> Stopwatch<'_, '_, I> {
    /// Delivers all messages, this many times per election timeout, until the cluster has one leader. Returns
    /// it at a moment at which each follower has just got an entry from it.
    fn settle(&mut self, steps: u64) -> Measured<NodeId> {
        let links = links_between(&self.members, &self.members);
        let began = self.now();
        let mut tenure = None;
        let mut answers = BTreeMap::<NodeId, u32>::new();
        let mut has_written = false;
        let first_term = self.highest_term();
        let mut silent_since = began;

        while self.since(began) <= self.limit_ms() {
            let delivered = self.deliver(&links);

            // A real pre-candidate would have asked again within its timeout.
            if !self.has_silent_pre_candidate(&delivered) {
                silent_since = self.now();
            }
            self.follows_silently |= self.since(silent_since) > 2 * self.timers.longest_ms;

            let current = self.only_leader().map(|node| (node, self.steps().state(node).term));
            if std::mem::replace(&mut tenure, current) != current {
                answers.clear();
                has_written = false;
            }

            if let Some((leader, _)) = tenure {
                let followers = self.others(leader);
                let has_answered = |node: &NodeId| delivered.contains(&Link::new(*node, leader));
                for node in followers.iter().copied().filter(has_answered) {
                    *answers.entry(node).or_default() += 1;
                }

                if has_written && followers.iter().all(has_answered) && !self.steps().owes_write(leader) {
                    return Ok(Some(leader));
                }
                let is_followed = followers.iter().all(|node| answers.get(node) >= Some(&ANSWERS_MIN));
                if is_followed && (!has_written || self.steps().has_request_failed()) {
                    has_written = self.steps().request(leader, Request::Write);
                    if has_written && self.is_any_waiting(&links) {
                        answers.clear();
                        continue;
                    }
                }
            }

            // If the terms keep rising, the guessed timeout is so long that each step outlasts the real one.
            let halvings = (self.highest_term().saturating_sub(first_term) / 4).min(5);
            self.nemesis.sleep(self.timers.shortest_ms.div_ceil(steps << halvings))?;
        }
        Ok(None)
    }

    fn limit_ms(&self) -> u64 {
        self.timers.limit_ms(LIMIT_TIMEOUTS).max(LIMIT_MS_MIN)
    }

    fn highest_term(&mut self) -> u64 {
        self.members.clone().into_iter().map(|node| self.steps().state(node).term).max().unwrap_or(0)
    }

    /// Whether the logs show pre-candidates, and these have sent nothing except to a leader.
    fn has_silent_pre_candidate(&mut self, delivered: &BTreeSet<Link>) -> bool {
        let mut pre_candidates = self.members.clone();
        pre_candidates.retain(|&node| self.steps().state(node).role == Some(Role::PreCandidate));
        let mut voters = self.members.clone();
        voters.retain(|&node| !self.steps().state(node).leads());

        let mut requests = pre_candidates.iter().flat_map(|&node| links_from(node, &voters));
        !pre_candidates.is_empty() && !requests.any(|link| delivered.contains(&link))
    }

    /// The leader, if all other members follow.
    fn only_leader(&mut self) -> Option<NodeId> {
        let mut leaders = self.members.clone();
        leaders.retain(|&node| match self.steps().state(node).role {
            Some(Role::Follower) => false,
            Some(Role::PreCandidate) => !self.follows_silently,
            _ => true,
        });
        let &[leader] = &leaders[..] else { return None };
        self.steps().state(leader).leads().then_some(leader)
    }

    /// Advances only the clock of `rival` until it asks its `voters`, and returns whether it then wins.
    /// Returns `None` if it cannot be made to ask, or if a voter wins.
    fn wins(&mut self, rival: NodeId, voters: &[NodeId]) -> Option<bool> {
        let requests = links_from(rival, voters);
        let step_ms = self.timers.shortest_ms.div_ceil(10);
        let mut left_ms = self.limit_ms();
        while !self.is_any_waiting(&requests) && !self.steps().state(rival).leads() {
            left_ms = left_ms.checked_sub(step_ms)?;
            let has_advanced_all = self.steps().advance(rival, Duration::from_millis(step_ms));
            if has_advanced_all {
                return None;
            }
        }

        self.deliver(&links_between(&[rival], voters));
        let has_lost = voters.iter().any(|&voter| self.steps().state(voter).leads());
        (!has_lost).then(|| self.steps().state(rival).leads())
    }

    /// Delivers until nothing waits, while no time passes. Returns the links that have carried a message.
    fn deliver(&mut self, links: &[Link]) -> BTreeSet<Link> {
        self.driver().deliver(&[], links, None)
    }

    fn driver(&mut self) -> StepDriver<'_> {
        let (timers, heartbeat_ms) = (self.timers, self.nemesis.execution.heartbeat_ms);
        StepDriver::new(self.steps(), timers, heartbeat_ms, Vec::new())
    }

    fn is_any_waiting(&mut self, links: &[Link]) -> bool {
        links.iter().any(|&link| self.steps().waiting(link) > 0)
    }

    fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.members.iter().copied().filter(|&other| other != node).collect()
    }

    fn steps(&mut self) -> &dyn StepControl {
        self.nemesis.faults.injector.steps().expect("`measure` has checked that the run is stepped")
    }

    fn now(&self) -> Duration {
        self.nemesis.time_source.now()
    }

    fn since(&self, began: Duration) -> u64 {
        (self.now() - began).as_millis() as u64
    }

    /// Sleeps until this time after `began`, unless it has passed. Returns the time since `began`.
    fn sleep_until(&mut self, began: Duration, time_ms: u64) -> Result<u64, ScheduleAbort> {
        self.nemesis.sleep(time_ms.saturating_sub(self.since(began)))?;
        Ok(self.since(began))
    }
}

fn links_from(sender: NodeId, nodes: &[NodeId]) -> Vec<Link> {
    nodes.iter().filter(|&&node| node != sender).map(|&node| Link::new(sender, node)).collect()
}
