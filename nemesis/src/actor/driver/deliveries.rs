//! Delivers waiting messages: until nothing waits, for some round trips, or until an event such as a commit.

use std::collections::BTreeSet;

use evidence::history::NodeId;
use evidence::history::script::FailureCause;
use sandbox::net::{Endpoint, Link};

use super::{Miss, SETTLING_HEARTBEATS, StepDriver, TRIES};
use crate::cluster::Request;

/// The limit on the round trips of one delivery, because nodes can answer each other endlessly.
const TRIPS_MAX: u64 = 200;

/// The event at which a delivery stops.
#[derive(Clone, Copy)]
pub(super) struct Goal<'a> {
    /// These nodes receive their TCP segments one at a time, so that no message follows the event.
    pub(super) watched: &'a [NodeId],
    pub(super) is_reached: &'a dyn Fn() -> bool,
}

const NO_GOAL: Goal<'static> = Goal { watched: &[], is_reached: &|| false };

/// Which messages to deliver, and for how long. By default, a delivery ends when nothing waits.
#[derive(Clone, Copy)]
pub(super) struct Delivery<'a> {
    links: &'a [Link],
    /// The limit on round trips that the script has set.
    trips: Option<u64>,
    goal: Goal<'a>,
    /// The node whose clock advances by a heartbeat interval whenever nothing waits.
    leader: Option<NodeId>,
    /// How often that may happen.
    heartbeats: u64,
}

impl<'a> Delivery<'a> {
    pub(super) fn on(links: &'a [Link]) -> Self {
        Self { links, trips: None, goal: NO_GOAL, leader: None, heartbeats: 0 }
    }

    fn limited_to(self, trips: Option<u64>) -> Self {
        Self { trips, ..self }
    }

    pub(super) fn until(self, goal: Goal<'a>) -> Self {
        Self { goal, ..self }
    }

    /// Without a leader, no clock advances.
    fn with_heartbeats(self, leader: Option<NodeId>, heartbeats: u64) -> Self {
        Self { leader, heartbeats: if leader.is_some() { heartbeats } else { 0 }, ..self }
    }
}

/// What a delivery has led to.
#[derive(Default)]
pub(super) struct Delivered {
    pub(super) has_reached_goal: bool,
    /// The links to whose messages the receiver has reacted.
    pub(super) links: BTreeSet<Link>,
}

impl Delivered {
    pub(super) fn receivers(&self) -> BTreeSet<NodeId> {
        let node = |link: &Link| if let Endpoint::Node(node) = link.to { Some(node) } else { None };
        self.links.iter().filter_map(node).collect()
    }
}

impl StepDriver<'_> {
    /// Makes `trips` round trips, or by default as many as the nodes need. Returns the links that have
    /// carried a message.
    pub(in crate::actor) fn deliver(
        &self,
        nodes: &[NodeId],
        links: &[Link],
        trips: Option<u64>,
    ) -> BTreeSet<Link> {
        self.perform(self.settling(nodes, links).limited_to(trips)).links
    }

    /// Lets all members settle, which includes the last write of the script. Some stores need several entries
    /// and timers for one write.
    pub(in crate::actor) fn deliver_all(&self, members: &[NodeId], links: &[Link]) -> BTreeSet<Link> {
        let mut used = self.deliver(members, links, None);
        let is_owed = self.leader_among(members).is_some_and(|leader| self.steps.owes_write(leader));
        if is_owed && self.deliver_until_commit(members, links, None).is_ok() {
            used.extend(self.deliver(members, links, None));
        }
        used
    }

    /// A delivery in which the leader among these nodes gets time to repeat its last messages.
    fn settling<'a>(&self, nodes: &[NodeId], links: &'a [Link]) -> Delivery<'a> {
        Delivery::on(links).with_heartbeats(self.leader_among(nodes), SETTLING_HEARTBEATS)
    }

    fn heartbeats_per_timeout(&self) -> u64 {
        self.timers.shortest_ms / self.heartbeat_ms
    }

    /// Like [`deliver`](Self::deliver), but each receiver must react to a message. If one has not, a leader
    /// among the nodes gets up to an election timeout to reconnect.
    pub(in crate::actor) fn deliver_to_each(
        &self,
        nodes: &[NodeId],
        links: &[Link],
        trips: Option<u64>,
    ) -> Result<(), Miss> {
        let mut unreached = nodes.to_vec();
        unreached.retain(|&node| links.iter().any(|link| link.to == node.into()));

        // A node that gets two requests at once may drop its second answer while it dials for the first.
        let one_by_one = Goal { watched: nodes, ..NO_GOAL };
        for _ in 0..self.timers.shortest_ms.div_ceil(SETTLING_HEARTBEATS * self.heartbeat_ms) {
            let delivery = self.settling(nodes, links).limited_to(trips).until(one_by_one);
            let receivers = self.perform(delivery).receivers();
            unreached.retain(|node| !receivers.contains(node));
            if unreached.is_empty() || trips.is_some() {
                break;
            }
            self.unblock();
        }

        let Some(&node) = unreached.first() else { return Ok(()) };
        self.why_unheard(&senders(nodes, links, node), node).map_or(Ok(()), Err)
    }

    /// Delivers until the leader among `nodes` acknowledges the last write of the script, or another that
    /// replaces it after a failure. If the leader owes no write, delivers until its next commit.
    pub(in crate::actor) fn deliver_until_commit(
        &self,
        nodes: &[NodeId],
        links: &[Link],
        trips: Option<u64>,
    ) -> Result<(), Miss> {
        let leader = self
            .leader_among(nodes)
            .ok_or_else(|| self.miss_among(FailureCause::NoLeader, "none of these nodes led", nodes))?;
        let term = self.steps.state(leader).term;

        // The next commit could be that of an earlier request of the workload.
        let owes_write = self.steps.owes_write(leader);
        // A request for the status can wait for that write, and all clocks would run meanwhile.
        let before = if owes_write { None } else { self.steps.committed(leader) };
        // `!=` also ends the command if the leader stops reporting its status.
        let is_over = || {
            if owes_write { !self.steps.owes_write(leader) } else { self.steps.committed(leader) != before }
        };
        let watched = [leader];
        let is_visible = owes_write || before.is_some();
        let goal = if is_visible { Goal { watched: &watched, is_reached: &is_over } } else { NO_GOAL };

        let delivery = Delivery::on(links).limited_to(trips).until(goal);
        let delivery = delivery.with_heartbeats(Some(leader), self.heartbeats_per_timeout());
        let is_done = || is_over() || !self.leads(leader);
        let deliver = || {
            if owes_write && self.steps.has_request_failed() {
                self.request(leader, Request::Write);
            }
            self.perform(delivery);
        };
        self.persist(trips, &is_done, &deliver);

        // A new leader may hold a write until the lease of its predecessor has ended. That is safe only if
        // the time passes for the predecessor too.
        if owes_write && trips.is_none() && self.steps.has_lease() && !is_done() {
            for _ in (1..TRIES).take_while(|_| !is_done()) {
                self.persist(trips, &is_done, &deliver);
            }
            self.steps.outlast_leases();
        }

        let has_committed = is_over()
            && self.steps.state(leader).term == term
            && (owes_write || self.steps.committed(leader) > before);
        if has_committed {
            return Ok(());
        }
        if !self.leads(leader) {
            let what = format!("{leader} stepped down before it had committed");
            return Err(self.miss_among(FailureCause::NoLeader, &what, nodes));
        }
        Err(self.why_unanswered(leader, &senders(nodes, links, leader)).unwrap_or_else(|| {
            let seen =
                format!("the leader {leader} got answers without showing a commit or acknowledging a write");
            Miss::new(FailureCause::NoCommit, seen)
        }))
    }

    /// Delivers until one of `nodes` wins an election.
    pub(in crate::actor) fn deliver_until_leader(
        &self,
        nodes: &[NodeId],
        links: &[Link],
        trips: Option<u64>,
    ) -> Result<(), Miss> {
        let before = self.states(nodes);
        let is_won = || self.has_winner(&before);
        let goal = Goal { watched: nodes, is_reached: &is_won };

        let delivery = Delivery::on(links).limited_to(trips).until(goal);
        self.persist(trips, &is_won, &|| _ = self.perform(delivery));

        if is_won() {
            return Ok(());
        }
        let silence = nodes.iter().find_map(|&node| self.why_unheard(&senders(nodes, links, node), node));
        // Even a refusal raises the term of a voter. Bytes without that effect were a handshake, or were
        // ignored.
        let terms: BTreeSet<_> = nodes.iter().map(|&node| self.steps.last_term(node)).collect();
        let ignored = (terms.len() > 1).then(|| {
            let what = "bytes arrived, but no log showed that a vote request of the newest term did";
            self.miss_among(FailureCause::Unanswered, what, nodes)
        });
        Err(silence.or(ignored).unwrap_or_else(|| {
            self.miss_among(FailureCause::VotesRefused, "the messages arrived, but no node won", nodes)
        }))
    }

    /// Calls `deliver`. As long as that falls short of `is_done`, unblocks the nodes and calls it again,
    /// unless the script has limited the `trips`.
    fn persist(&self, trips: Option<u64>, is_done: &dyn Fn() -> bool, deliver: &dyn Fn()) {
        let tries = if trips.is_some() { 1 } else { TRIES };
        for _ in 0..tries {
            deliver();
            if is_done() {
                return;
            }
            let may_continue = self.unblock() || self.steps.has_request_failed();
            if !may_continue || is_done() {
                return;
            }
        }
    }

    /// Delivers until one of `nodes` installs a snapshot. The leader has not heard of the installation yet.
    pub(in crate::actor) fn deliver_until_snapshot(
        &self,
        nodes: &[NodeId],
        links: &[Link],
        trips: Option<u64>,
    ) -> Result<(), Miss> {
        let installed = || nodes.iter().map(|&node| self.steps.installed_snapshots(node)).sum::<u64>();
        let before = installed();
        let goal = Goal { watched: nodes, is_reached: &|| installed() > before };

        let delivery = Delivery::on(links).limited_to(trips).until(goal);
        self.perform(delivery.with_heartbeats(self.leader_among(nodes), self.heartbeats_per_timeout()));

        // A node may also install the snapshot in the background, while its clock advances.
        if installed() > before {
            return Ok(());
        }
        let silence = self
            .leader_among(nodes)
            .and_then(|leader| self.why_unanswered(leader, &senders(nodes, links, leader)));
        Err(silence.unwrap_or_else(|| {
            Miss::new(FailureCause::NoSnapshot, "no log showed that a snapshot was installed")
        }))
    }

    /// Delivers until nothing waits, the goal is reached, or the trips are used up.
    ///
    /// A leader may retry a lagging follower only at its next heartbeat. So the leader has a number of
    /// heartbeat intervals, of which one passes whenever nothing waits. It also passes for the nodes that
    /// have heard from the leader, which may have to reconnect before they can answer. A leader that sends
    /// nothing in a whole interval is stuck.
    pub(super) fn perform(&self, delivery: Delivery<'_>) -> Delivered {
        let Delivery { links, trips, goal, leader, heartbeats: mut heartbeats_left } = delivery;
        let mut links = links.to_vec();
        // With the leader's links first, one pass over the links is a round trip: its requests, and then the
        // responses.
        links.sort_by_key(|link| Some(link.from) != leader.map(Endpoint::from));
        let is_any_waiting = || links.iter().any(|&link| self.steps.waiting(link) > 0);

        let mut delivered = Delivered::default();
        let mut trips_left = trips.unwrap_or(TRIPS_MAX);
        for _ in 0..TRIPS_MAX {
            if trips_left == 0 || delivered.has_reached_goal {
                break;
            }
            if is_any_waiting() {
                // The beginning or the end of a connection is no message.
                if links.iter().any(|&link| self.steps.has_data(link)) {
                    trips_left -= 1;
                }
                self.deliver_once(&links, goal, &mut delivered);
            } else if heartbeats_left > 0 {
                heartbeats_left -= 1;
                let mut nodes = delivered.receivers();
                nodes.extend(leader);
                self.advance(&nodes.into_iter().collect::<Vec<_>>(), self.heartbeat_ms);
                if !is_any_waiting() {
                    self.unblock();
                }
            } else {
                break;
            }
        }
        delivered
    }

    /// Delivers the waiting segments of each link, in order, unless the goal is reached first.
    fn deliver_once(&self, links: &[Link], goal: Goal<'_>, delivered: &mut Delivered) {
        for &link in links {
            let is_watched = goal.watched.iter().any(|&node| link.to == node.into());
            let waiting = self.steps.waiting(link);
            // One delivery brings an unwatched node all its segments.
            let deliveries = if is_watched { waiting } else { waiting.min(1) };
            for _ in 0..deliveries {
                if self.deliver_segments(link, !is_watched) {
                    delivered.links.insert(link);
                }
                if is_watched && (goal.is_reached)() {
                    delivered.has_reached_goal = true;
                    return;
                }
            }
        }
    }
}

/// The `nodes` from which one of the `links` leads to the `receiver`.
fn senders(nodes: &[NodeId], links: &[Link], receiver: NodeId) -> Vec<NodeId> {
    nodes.iter().copied().filter(|&sender| links.contains(&Link::new(sender, receiver))).collect()
}
