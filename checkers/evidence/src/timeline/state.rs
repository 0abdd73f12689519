//! The state of a cluster at one moment: which nodes lead, which faults are in force, and which links work.

use std::collections::{BTreeMap, BTreeSet};

use crate::connectivity::StablePeriod;
use crate::history::{Event, FaultEffect, FaultPhase, NodeId, Op, Outcome, Phase, Time};
use crate::trace::{Role, Term, TraceEvent};

/// Something that happens in a run.
#[derive(Clone, Copy, Debug)]
pub enum Moment<'a> {
    /// An event in the trace or the log of a node.
    Traced(NodeId, &'a TraceEvent),
    /// A client sends an operation to a node.
    Request(NodeId, &'a Op),
    /// An operation succeeds.
    Answer {
        /// The node that has answered.
        node: NodeId,
        /// The operation and the time of its request, if it has changed the state.
        write: Option<(&'a Op, Time)>,
    },
    /// A fault, a heal or a new phase.
    Incident(&'a Event),
}

/// What the moments so far have shown.
#[derive(Debug, Default)]
pub struct ClusterState {
    /// The time of the last moment.
    pub now: Time,
    /// The role and the term of each node.
    pub nodes: BTreeMap<NodeId, NodeState>,
    /// The highest term that has had a leader, and that node, even if it no longer leads.
    pub newest: Option<(Term, NodeId)>,
    /// The members, the running nodes and the links that the faults in force leave.
    pub links: StablePeriod,
    faults: Vec<FaultInForce>,
    pub(super) succession: Option<Succession>,
    /// The nodes that have campaigned in each term.
    pub(super) candidates: BTreeMap<Term, BTreeSet<NodeId>>,
    /// The term in which the boot ended, and the highest term of any node.
    pub(super) first_term: Term,
    pub(crate) highest_term: Term,
    /// Whether the recovery phase has begun.
    pub(super) is_healed: bool,
    pub(super) last_election: Time,
    pub(super) last_heal: Option<Time>,
    pub(super) last_write: Time,
    pub(super) last_write_request: Time,
    /// The longest time between two acknowledged writes, and the longest one that has ended after the first fault.
    pub(super) write_gap: Time,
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
    /// The number of the injection, the fault and its targets, which the heal repeats.
    identity: (Option<usize>, String, Vec<NodeId>),
    began: Time,
    effect: FaultEffect,
}

/// How far a new leader has replaced the old one. Only a request for a key that the successor has written can show a stale read.
#[derive(Debug)]
pub(super) struct Succession {
    old: NodeId,
    elected_at: Time,
    /// The keys that were written through other nodes since the election.
    pub written: BTreeSet<String>,
    /// Whether the old leader has got a request for one of them, and whether it has got a read of one while it still led.
    pub is_asked: bool,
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
    pub(super) fn new(nodes: &[NodeId]) -> Self {
        Self {
            nodes: nodes.iter().map(|&node| (node, NodeState::default())).collect(),
            links: StablePeriod::under(nodes, &[], 0),
            ..Self::default()
        }
    }

    /// Returns the nodes that consider themselves leader, each with its term.
    pub fn leaders(&self) -> impl Iterator<Item = (NodeId, Term)> {
        self.nodes.iter().filter(|(_, node)| node.leads()).map(|(&id, node)| (id, node.term))
    }

    /// Returns the one of them with the highest term. It may be cut off or paused.
    pub fn leader(&self) -> Option<(NodeId, Term)> {
        self.leaders().max_by_key(|&(_, term)| term)
    }

    /// Returns the last change of the leader, while a fault that preceded it is in force on the old leader.
    pub(super) fn forced_succession(&self) -> Option<&Succession> {
        self.succession.as_ref().filter(|succession| self.has_fault(succession.old, succession.elected_at))
    }

    fn has_fault(&self, node: NodeId, since: Time) -> bool {
        self.faults.iter().any(|FaultInForce { identity: (.., targets), began, effect }| {
            *began <= since && (targets.contains(&node) || effect.cut.iter().any(|&(from, _)| from == node))
        })
    }

    /// Updates the state. Returns `false` for the frequent moments that change no role, fault or succession.
    pub(super) fn follow(&mut self, moment: Moment<'_>) -> bool {
        match moment {
            Moment::Traced(node, event) => self.follow_trace(node, event),
            Moment::Request(node, op) => {
                let Some(succession) = &mut self.succession else { return false };
                if succession.old != node || !succession.written.contains(op.key().unwrap_or_default()) {
                    return false;
                }
                succession.is_asked = true;
                succession.is_read_as_leader |= self.nodes[&node].leads() && op.is_read();
                true
            }
            Moment::Answer { write: None, .. } => false,
            Moment::Answer { node, write: Some((op, requested_at)) } => {
                self.end_write_gap();
                self.last_write_request = self.last_write_request.max(requested_at);
                let Some(succession) = &mut self.succession else { return false };
                succession.old != node && succession.written.insert(op.key().unwrap_or_default().to_owned())
            }
            Moment::Incident(event) => {
                self.follow_incident(event);
                true
            }
        }
    }

    pub(super) fn end_write_gap(&mut self) {
        let gap = self.now - self.last_write;
        self.write_gap = self.write_gap.max(gap);
        self.outage = self.outage.map(|longest| longest.max(gap));
        self.last_write = self.now;
    }

    fn follow_trace(&mut self, node: NodeId, event: &TraceEvent) -> bool {
        if let TraceEvent::Vote { term, candidate } = *event
            && candidate == node
        {
            self.candidates.entry(term).or_default().insert(node);
        }
        let Some(next) = self.nodes.entry(node).or_default().after(event) else { return false };
        self.nodes.insert(node, next);
        self.highest_term = self.highest_term.max(next.term);
        if next.leads() && self.newest.is_none_or(|(term, _)| term < next.term) {
            self.follow_election(node, next.term);
        }
        true
    }

    fn follow_election(&mut self, leader: NodeId, term: Term) {
        self.last_election = self.now;
        let Some((_, old)) = self.newest.replace((term, leader)) else {
            // The first election belongs to the boot, even if its line is read after the first request.
            self.first_term = term;
            return;
        };
        self.succession.take_if(|succession| succession.old == leader);
        // A leader that is cut off stays the old one, however often the others change their leader without a fault.
        if old != leader && (self.has_fault(old, self.now) || self.forced_succession().is_none()) {
            self.succession = Some(Succession {
                old,
                elected_at: self.now,
                written: BTreeSet::new(),
                is_asked: false,
                is_read_as_leader: false,
            });
        }
    }

    fn follow_incident(&mut self, event: &Event) {
        match event {
            Event::Fault { began, injection, fault, phase, nodes, receipt, effect, .. } => {
                let identity = (*injection, fault.clone(), nodes.clone());
                if *phase == FaultPhase::Inject && receipt.outcome != Outcome::Skipped {
                    self.outage.get_or_insert(0);
                    self.faults.push(FaultInForce { identity, began: *began, effect: (**effect).clone() });
                } else if let Some(healed) = self.faults.iter().position(|fault| fault.identity == identity) {
                    self.faults.remove(healed);
                    self.last_heal = Some(self.now);
                }
            }
            Event::Phase { phase: Phase::Drive, .. } => {
                self.first_term = self.highest_term;
                self.last_write = self.now;
            }
            Event::Phase { .. } => {
                self.is_healed = true;
                self.faults.clear();
            }
            _ => return,
        }
        let nodes: Vec<_> = self.nodes.keys().copied().collect();
        let effects: Vec<_> = self.faults.iter().map(|fault| fault.effect.clone()).collect();
        self.links = StablePeriod::under(&nodes, &effects, 0);
    }
}
