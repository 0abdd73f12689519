//! The state of a cluster at one point in time: which nodes lead, which faults are in force, and which links
//! work.
//!
//! Whether an event is interesting depends on its context. For example, a campaign is disruptive only if a
//! leader is connected with a majority. [`ClusterState`] accumulates this context from the events so far, and
//! the counters are predicates on it.
//!
//! It never looks ahead, so it works during a run as well as afterwards. Roles are what each node has last
//! reported, so several nodes can be leader at once, in different terms.

use std::collections::{BTreeMap, BTreeSet};

use crate::Topology;
use crate::connectivity::StablePeriod;
use crate::history::{Event, FaultAction, FaultEffect, NodeId, Op, Outcome, RunStage, Source, Time};
use crate::trace::{Role, Term, TraceEvent};

/// Something that happens in a run.
#[derive(Clone, Copy, Debug)]
pub enum TimelineEvent<'a> {
    /// An event in the trace or the log of a node.
    Traced(NodeId, &'a TraceEvent),
    /// A client sends an operation to a node.
    Request(NodeId, &'a Op),
    /// An operation succeeds.
    Answer {
        /// The node that the client has asked first.
        first_node: NodeId,
        /// The node that has answered.
        node: NodeId,
        /// The operation and the time of its request, if it has changed the state.
        write: Option<(&'a Op, Time)>,
    },
    /// A fault, a heal or a new stage.
    Incident(&'a Event),
    /// A script sees a joint configuration.
    Joint,
}

/// The state of the cluster after the events so far.
#[derive(Debug, Default)]
pub struct ClusterState {
    /// The time of the last event.
    pub now: Time,
    /// The role and the term of each node.
    pub nodes: BTreeMap<NodeId, NodeState>,
    /// The highest term that has had a leader, and that node, even if it no longer leads.
    pub newest: Option<(Term, NodeId)>,
    /// The members, the running nodes and the working links under the faults in force.
    pub links: StablePeriod,
    faults: Vec<FaultInForce>,
    /// The change of the leader whose progress is being followed.
    pub(super) failover: Option<FailoverProgress>,
    /// The nodes that have campaigned in each term.
    pub(super) candidates: BTreeMap<Term, BTreeSet<NodeId>>,
    /// The term in which the boot ended, and the highest term of any node.
    pub(super) first_term: Term,
    pub(crate) highest_term: Term,
    /// Whether the system declares [`Quirk::TermAfterResignation`](crate::Quirk::TermAfterResignation).
    pub(super) resigns_into_next_term: bool,
    /// Whether the recovery stage has begun.
    pub(super) is_healed: bool,
    /// [`Self::terms_ahead`] when `until rejoined` began its first long pause, which can cause an election.
    pub(super) terms_ahead_before_test: Option<u64>,
    /// The times of the last won election and the last heal.
    pub(super) last_election: Time,
    pub(super) last_heal: Option<Time>,
    /// From when the last replacement is known to have begun; `Time::MAX` while nothing shows that.
    pub(super) replacing_since: Time,
    /// When the last partition was proven, if one is in force.
    pub(super) last_cut: Option<Time>,
    /// The latest invocation time of any acknowledged write.
    pub(super) last_write_request: Time,
    /// [`StablePeriod::allows_service`] of `links`, which each event needs and only faults change.
    allows_service: bool,
    /// Whether the faults have kept all clients from the nodes, and no request has been sent since.
    awaits_request: bool,
    /// When the clients stopped. Only a recorded run shows that.
    pub(super) end_of_clients: Option<Time>,
    /// The time since the last acknowledged write, as far as it counts; see [`Self::advance`].
    without_write: Time,
    /// The longest such time.
    pub(super) write_gap: Time,
    /// The longest such gap that has ended after the first injection; `None` before that injection.
    pub(super) outage: Option<Time>,
}

/// What a node has last reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeState {
    /// `None` while the node is down.
    pub role: Option<Role>,
    /// The current term.
    pub term: Term,
}

#[derive(Debug)]
struct FaultInForce {
    /// The number of the injection, the name of the fault and its targets. The event of the heal has the same
    /// three.
    identity: (Option<usize>, String, Vec<NodeId>),
    began: Time,
    effect: FaultEffect,
}

/// How far a failover has come towards the situation in which a stale read can occur.
///
/// A deposed leader can return a stale value only if a new leader was elected, a key was then written through
/// another node, and a client then asked the old leader for this key (Raft thesis, §6.4). Counters report
/// these stages, so that a scenario can keep its fault in force until they have happened.
#[derive(Debug)]
pub(super) struct FailoverProgress {
    old: NodeId,
    elected_at: Time,
    /// The keys that were written through other nodes since the election.
    pub written: BTreeSet<String>,
    /// Whether the old leader has received a request for one of these keys.
    pub is_asked: bool,
    /// Whether it has received a read of one of them while it still considered itself leader.
    pub is_read_as_leader: bool,
}

impl NodeState {
    /// Whether the node considers itself leader.
    pub fn leads(self) -> bool {
        self.role == Some(Role::Leader)
    }

    /// Returns the state after an event that ends the current role or term; `None` for any other event.
    pub fn after(self, event: &TraceEvent) -> Option<Self> {
        match *event {
            TraceEvent::Role { role, term } => Some(Self { role: Some(role), term }),
            TraceEvent::Boot { term, .. } | TraceEvent::Term { term } => {
                Some(Self { role: Some(Role::Follower), term })
            }
            _ if event.ends_process() => Some(Self { role: None, ..self }),
            _ => None,
        }
    }
}

impl ClusterState {
    pub(super) fn new(topology: &Topology) -> Self {
        Self {
            nodes: topology.all().into_iter().map(|node| (node, NodeState::default())).collect(),
            links: StablePeriod::under(topology, &[], 0),
            allows_service: true,
            ..Self::default()
        }
    }

    /// Returns the nodes that consider themselves leader, each with its term.
    pub fn leaders(&self) -> impl Iterator<Item = (NodeId, Term)> {
        self.nodes.iter().filter(|(_, node)| node.leads()).map(|(&id, node)| (id, node.term))
    }

    /// Returns the leader with the highest term. It may be cut off or paused.
    pub fn leader(&self) -> Option<(NodeId, Term)> {
        self.leaders().max_by_key(|&(_, term)| term)
    }

    /// Returns the [leader](Self::leader) if it is paused, or runs without a majority.
    pub fn lost_leader(&self) -> Option<NodeId> {
        let (node, _) = self.leader()?;
        let is_cut_off = self.links.running.contains(&node) && self.links.lacks_majority(node);
        (is_cut_off || self.is_paused(node)).then_some(node)
    }

    pub(super) fn is_paused(&self, node: NodeId) -> bool {
        self.faults.iter().any(|fault| fault.effect.stopped.contains(&node))
    }

    /// Returns the failover if a fault may have forced it: the fault began before the election, and still
    /// acts on the old leader.
    pub(super) fn forced_failover(&self) -> Option<&FailoverProgress> {
        self.failover.as_ref().filter(|failover| self.has_fault(failover.old, failover.elected_at))
    }

    /// Whether a fault that began no later than `since` is in force, and targets the node or cuts one of its
    /// outgoing links.
    fn has_fault(&self, node: NodeId, since: Time) -> bool {
        self.faults.iter().any(|FaultInForce { identity: (.., targets), began, effect }| {
            *began <= since && (targets.contains(&node) || effect.cut.iter().any(|&(from, _)| from == node))
        })
    }

    /// Lets the time pass until the next event. An event with an earlier time is treated as happening now.
    ///
    /// The time without a write is meant to measure the system. So it stands still while the faults leave no
    /// way to serve, and while clients that were cut off still wait for the timeouts of their lost requests.
    /// It ends when the clients stop.
    pub(super) fn advance(&mut self, time: Time) {
        let passed = time.saturating_sub(self.now);
        self.now += passed;
        let has_clients = self.end_of_clients.is_none_or(|end| self.now <= end);
        if has_clients && self.allows_service && !self.awaits_request {
            self.without_write += passed;
        }
    }

    /// Updates the state. Returns `false` if no role, fault or stage of a failover has changed, which is true
    /// of most events.
    pub(super) fn follow(&mut self, event: TimelineEvent<'_>) -> bool {
        match event {
            TimelineEvent::Traced(node, event) => self.follow_trace(node, event),
            TimelineEvent::Request(node, op) => {
                self.awaits_request &= self.links.unreachable.contains(&node);
                let Some(failover) = &mut self.failover else { return false };

                // If clients never talk to the old leader, any node may pass their request on to it.
                let is_hidden = self.links.topology.group_of(failover.old).is_some_and(|group| !group.serves);
                let may_arrive = failover.old == node || is_hidden;
                if !may_arrive || !op.keys().into_iter().any(|key| failover.written.contains(key)) {
                    return false;
                }

                failover.is_asked = true;
                failover.is_read_as_leader |= !is_hidden && self.nodes[&node].leads() && op.is_read_only();
                true
            }
            TimelineEvent::Answer { write: None, .. } => false,
            TimelineEvent::Answer { node, write: Some((op, requested_at)), .. } => {
                self.end_write_gap();
                self.last_write_request = self.last_write_request.max(requested_at);
                let Some(failover) = &mut self.failover else { return false };
                failover.old != node
                    && failover.written.insert(op.written_key().unwrap_or_default().to_owned())
            }
            TimelineEvent::Joint => {
                self.replacing_since = self.replacing_since.min(self.now);
                false
            }
            TimelineEvent::Incident(event) => {
                self.follow_incident(event);
                true
            }
        }
    }

    /// Ends the current time without an acknowledged write. It is also called at the end of a run, so that a
    /// final outage counts.
    pub(super) fn end_write_gap(&mut self) {
        let gap = std::mem::take(&mut self.without_write);
        self.write_gap = self.write_gap.max(gap);
        self.outage = self.outage.map(|longest| longest.max(gap));
    }

    fn follow_trace(&mut self, node: NodeId, event: &TraceEvent) -> bool {
        // A node's vote for itself marks a campaign.
        if let TraceEvent::Vote { term, candidate } = *event
            && candidate == node
        {
            self.candidates.entry(term).or_default().insert(node);
        }
        let Some(next) = self.nodes.entry(node).or_default().after(event) else { return false };
        self.nodes.insert(node, next);
        self.highest_term = self.highest_term.max(next.term);
        // Only a leader of a higher term is a new election: not one that resumes its term, or an old one
        // whose log is read late.
        if next.leads() && self.newest.is_none_or(|(term, _)| term < next.term) {
            self.follow_election(node, next.term);
        }
        true
    }

    fn follow_election(&mut self, leader: NodeId, term: Term) {
        self.last_election = self.now;
        let Some((_, old)) = self.newest.replace((term, leader)) else {
            // The first election belongs to the boot, even if its log line is read after the first request.
            self.first_term = term;
            return;
        };
        // If the old leader is elected again, its state is no longer stale.
        self.failover.take_if(|failover| failover.old == leader);
        // While a fault isolates the old leader, the others may change their leader again by themselves. The
        // isolated node is still the one that can serve stale reads, so such an election does not replace the
        // failover.
        if old != leader && (self.has_fault(old, self.now) || self.forced_failover().is_none()) {
            self.failover = Some(FailoverProgress {
                old,
                elected_at: self.now,
                written: BTreeSet::new(),
                is_asked: false,
                is_read_as_leader: false,
            });
        }
    }

    /// By how much the highest term exceeds that of the latest leader; `None` before the first election.
    pub(super) fn terms_ahead(&self) -> Option<u64> {
        Some(self.highest_term - self.newest?.0)
    }

    fn follow_incident(&mut self, event: &Event) {
        match event {
            Event::Fault { began, injection, fault, action, nodes, receipt, effect, .. } => {
                if receipt.has(Source::RejoinTest) {
                    self.terms_ahead_before_test = self.terms_ahead_before_test.or(self.terms_ahead());
                }

                let identity = (*injection, fault.clone(), nodes.clone());
                // An injection without evidence of its effect may still have had one, so only a skipped one
                // is not in force.
                if *action == FaultAction::Inject && receipt.outcome != Outcome::Skipped {
                    self.outage.get_or_insert(0);
                    if !effect.arrived.is_empty() {
                        let is_complete = receipt.outcome == Outcome::Installed && !effect.abandoned;
                        self.replacing_since = if is_complete { event.time() } else { Time::MAX };
                    }
                    if !effect.cut.is_empty() {
                        self.last_cut = Some(event.time());
                    }
                    self.faults.push(FaultInForce { identity, began: *began, effect: (**effect).clone() });
                } else if let Some(healed) = self.faults.iter().position(|fault| fault.identity == identity) {
                    self.faults.remove(healed);
                    self.last_heal = Some(self.now);
                }
            }
            // Clients begin here. The elections and the time without writes during the boot are not counted.
            Event::Stage { stage: RunStage::Drive, .. } => {
                self.first_term = self.highest_term;
                self.without_write = 0;
            }
            // In every later stage, all faults have been healed.
            Event::Stage { .. } => {
                self.is_healed = true;
                self.faults.clear();
            }
            _ => return,
        }

        // Faults overlap, so a heal cannot simply restore its links. Derive them again from all faults that
        // are in force.
        let effects: Vec<_> = self.faults.iter().map(|fault| fault.effect.clone()).collect();
        if effects.iter().all(|effect| effect.arrived.is_empty()) {
            self.replacing_since = 0;
        }
        self.last_cut.take_if(|_| effects.iter().all(|effect| effect.cut.is_empty()));
        self.links = StablePeriod::under(&self.links.topology, &effects, 0);
        self.allows_service = self.links.allows_service();
        self.awaits_request |= self.links.disturbed
            && self.links.topology.servers().iter().all(|node| self.links.unreachable.contains(node));
    }
}
