//! The state of the cluster at one moment: which nodes run, which node leads which term, which entries each node
//! holds, and which faults are in force.
//!
//! A dead node keeps its last recorded state, because the node has the same log again when it restarts. The effects of
//! a fault are taken from the history, never derived from the name of the fault.

use std::collections::{BTreeMap, BTreeSet};

use evidence::Evidence;
use evidence::disturbance::disturbances;
use evidence::history::trace::{LogIndex, Place, Role, Term, Trace, TraceEvent};
use evidence::history::{
    Event, EventIndex, EventRef, FaultEffect, FaultPhase, NodeId, Outcome, Phase, Recorded,
};

use super::moment::{RunEvent, What};
use crate::raft::log_view::LogView;

/// The state of all nodes.
pub(super) struct ClusterState<'a> {
    nodes: BTreeMap<NodeId, NodeState<'a>>,
    faults: Vec<FaultInForce>,
    /// The injection that each heal ends.
    healed: BTreeMap<EventIndex, EventIndex>,
    /// Nodes whose traces record when their processes end. For all other nodes, only faults, deaths and boots show when
    /// a process ended.
    exits: BTreeSet<NodeId>,
    /// The newest term that had a leader, and the leader of this term.
    newest: Option<(Term, NodeId)>,
    /// Whether the traces show the entries of the nodes. Otherwise, only a truncation shows that there were uncommitted ones.
    pub(super) shows_entries: bool,
}

/// The state of one node.
#[derive(Default)]
pub(super) struct NodeState<'a> {
    /// Whether the OS process of the node exists. This is also true for a paused process.
    pub(super) alive: bool,
    /// Whether the node has recorded a boot.
    pub(super) booted: bool,
    pub(super) role: Option<Role>,
    /// The term in which the node took its role. `role_term` is lower than `term` if the node has recorded a new term,
    /// but no role in the new term.
    pub(super) role_term: Term,
    /// The event that recorded the role of the node.
    pub(super) role_at: Option<Place<'a>>,
    pub(super) term: Term,
    pub(super) commit: LogIndex,
    /// The configuration in use, and the index of its entry.
    pub(super) voters: Option<(LogIndex, Vec<NodeId>)>,
    pub(super) log: LogView,
}

/// A fault that was injected and not healed.
#[derive(Debug)]
pub(super) struct FaultInForce {
    pub(super) fault: String,
    pub(super) effect: FaultEffect,
    pub(super) at: EventRef,
    injection: EventIndex,
}

/// A function that selects the nodes with one kind of effect, for example the nodes with a skewed clock.
pub(super) type Affected = fn(&FaultEffect) -> &BTreeSet<NodeId>;

impl NodeState<'_> {
    pub(super) fn leads(&self) -> bool {
        self.alive && self.role == Some(Role::Leader) && self.role_term == self.term
    }

    /// Returns the indexes of the entries that the node holds but has not recorded as committed. Returns an empty range
    /// while the log of the node is unknown.
    pub(super) fn tail(&self) -> std::ops::RangeInclusive<LogIndex> {
        self.commit + 1..=self.log.last().unwrap_or(0)
    }

    /// Returns the event that recorded the role of the node, as a list for
    /// [`Sighting::events`](super::Sighting::events).
    pub(super) fn role_event(&self) -> Vec<EventRef> {
        self.role_at.iter().map(Place::locate).collect()
    }
}

impl<'a> ClusterState<'a> {
    pub(super) fn of(evidence: &Evidence) -> Self {
        let traced = evidence.traces.iter().map(Trace::node);
        let nodes = traced.chain(evidence.expectations.nodes.iter().copied());
        let healed = disturbances(evidence).into_iter().filter_map(|known| Some((known.heal?, known.event)));
        let exits = evidence.traces.iter().filter(|trace| trace.records_exits()).map(Trace::node);
        ClusterState {
            nodes: nodes.map(|node| (node, NodeState::default())).collect(),
            faults: Vec::new(),
            healed: healed.collect(),
            exits: exits.collect(),
            newest: None,
            shows_entries: evidence.expectations.trace_coverage.is_everything(),
        }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeState<'a>)> {
        self.nodes.iter().map(|(&id, node)| (id, node))
    }

    pub(super) fn node(&self, node: NodeId) -> Option<&NodeState<'a>> {
        self.nodes.get(&node)
    }

    /// Returns the newest term that had a leader, and the leader of this term, dead or alive.
    pub(super) fn newest_leader(&self) -> Option<(Term, NodeId)> {
        self.newest
    }

    /// Returns the leader of the newest term, if this leader is alive and still leads.
    pub(super) fn leader(&self) -> Option<(NodeId, &NodeState<'a>)> {
        let (term, id) = self.newest?;
        let node = self.nodes.get(&id)?;
        (node.leads() && node.term == term).then_some((id, node))
    }

    /// Returns whether the given nodes are a majority of the newest configuration that any node uses.
    pub(super) fn is_majority(&self, nodes: impl Iterator<Item = NodeId>) -> bool {
        let newest = self.nodes.values().filter_map(|node| node.voters.as_ref()).max_by_key(|(at, _)| *at);
        match newest {
            Some((_, voters)) => 2 * nodes.filter(|node| voters.contains(node)).count() > voters.len(),
            None => 2 * nodes.count() > self.nodes.len(),
        }
    }

    /// Returns the faults in force.
    pub(super) fn faults(&self) -> impl Iterator<Item = &FaultInForce> {
        self.faults.iter()
    }

    /// Returns a fault in force that cuts links between nodes.
    pub(super) fn cut(&self) -> Option<&FaultInForce> {
        self.faults().find(|fault| !fault.effect.cut.is_empty())
    }

    /// Returns a fault in force that has the effect `affected` on the node.
    pub(super) fn fault_on(&self, affected: Affected, node: NodeId) -> Option<&FaultInForce> {
        self.faults().find(|fault| affected(&fault.effect).contains(&node))
    }

    /// Returns the effect of a fault, if the event `now` is the injection of this fault.
    pub(super) fn installed<'b>(now: &RunEvent<'b>) -> Option<&'b FaultEffect> {
        match now.recorded()? {
            Event::Fault { phase: FaultPhase::Inject, receipt, effect, .. }
                if receipt.outcome == Outcome::Installed =>
            {
                Some(effect)
            }
            _ => None,
        }
    }

    /// Returns a fault that cuts links of the node, if cut links separate the node from a majority. Nodes that do not
    /// run count like running nodes, because only the links matter.
    pub(super) fn cut_off(&self, node: NodeId) -> Option<&FaultInForce> {
        if self.is_majority(self.connected(node)) {
            return None;
        }
        self.faults().find(|fault| fault.effect.cut.iter().any(|&(from, to)| from == node || to == node))
    }

    /// Returns the nodes with which a node can exchange messages in both directions, including the node itself.
    fn connected(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let is_cut = |link: (NodeId, NodeId)| self.faults().any(|fault| fault.effect.cut.contains(&link));
        self.nodes.keys().copied().filter(move |&other| !is_cut((node, other)) && !is_cut((other, node)))
    }

    /// Returns whether a node is neither dead nor paused.
    pub(super) fn is_running(&self, node: NodeId) -> bool {
        let known = &self.nodes[&node];
        // In a system without traces, no event shows the restart of a node. So a node counts as running again when its
        // fault is healed.
        let down = !known.alive && (known.booted || self.fault_on(|effect| &effect.down, node).is_some());
        !down && self.fault_on(|effect| &effect.stopped, node).is_none()
    }

    /// Returns the largest group of running nodes in which at least one node can exchange messages with all other nodes
    /// of the group.
    pub(super) fn largest_group(&self) -> Vec<NodeId> {
        let running = || self.nodes.keys().copied().filter(|&node| self.is_running(node));
        let group = |node| self.connected(node).filter(|&other| self.is_running(other)).collect::<Vec<_>>();
        running().map(group).max_by_key(Vec::len).unwrap_or_default()
    }

    /// Returns the nodes whose processes end with this event. If a trace does not record the end of a process, a fault,
    /// a death in the history or the next boot shows the end.
    pub(super) fn ended_by(&self, now: &RunEvent<'_>) -> Vec<NodeId> {
        let alive = |node: &NodeId| self.nodes.get(node).is_some_and(|node| node.alive);
        let ended = match (now.recorded(), now.traced()) {
            (Some(&Event::Death { node, .. }), _) if !self.exits.contains(&node) => vec![node],
            (_, Some((node, TraceEvent::Boot { .. } | TraceEvent::Exit))) => {
                vec![node]
            }
            (_, Some(_)) => return Vec::new(),
            (_, None) => {
                let down = Self::installed(now).into_iter().flat_map(|effect| effect.down.iter().copied());
                down.filter(|node| !self.exits.contains(node)).collect()
            }
        };
        ended.into_iter().filter(alive).collect()
    }

    /// Updates the state of the cluster with an event.
    pub(super) fn follow(&mut self, now: &RunEvent<'a>) {
        for node in self.ended_by(now) {
            self.nodes.get_mut(&node).expect("it was alive").alive = false;
        }
        match now.what {
            What::Recorded(index, Recorded::Incident(event)) => self.follow_recorded(event, index, now),
            What::Recorded(..) => {}
            What::Traced(place, event) => self.follow_traced(place, event),
        }
    }

    fn follow_recorded(&mut self, event: &Event, index: EventIndex, now: &RunEvent<'_>) {
        match event {
            // A fault that ends immediately, such as a leadership transfer, is never in force.
            Event::Fault { fault, phase: FaultPhase::Inject, receipt, effect, .. }
                if receipt.outcome == Outcome::Installed && !effect.is_empty() =>
            {
                let (fault, effect) = (fault.clone(), (**effect).clone());
                self.faults.push(FaultInForce { fault, effect, at: now.locate(), injection: index });
            }
            Event::Fault { phase: FaultPhase::Heal, .. } => {
                let healed = self.healed.get(&index);
                self.faults.retain(|fault| Some(&fault.injection) != healed);
            }
            // All remaining faults are healed before the recovery phase begins.
            Event::Phase { phase: Phase::Recovery, .. } => self.faults.clear(),
            _ => {}
        }
    }

    fn follow_traced(&mut self, place: Place<'a>, event: &TraceEvent) {
        let id = place.node();
        let node = self.nodes.get_mut(&id).expect("every traced node is known");
        if self.shows_entries {
            node.log.follow(event);
        }
        match *event {
            TraceEvent::Boot { term, snapshot_index, .. } => {
                node.alive = true;
                node.booted = true;
                node.term = term;
                node.role = Some(Role::Follower);
                node.role_term = term;
                node.role_at = Some(place);
                node.commit = snapshot_index;
            }
            TraceEvent::Term { term } => node.term = term,
            TraceEvent::Role { role, term } => {
                node.role = Some(role);
                node.role_term = term;
                node.role_at = Some(place);
                node.term = term;
                if role == Role::Leader && self.newest.is_none_or(|(newest, _)| newest <= term) {
                    self.newest = Some((term, id));
                }
            }
            TraceEvent::Commit { index, .. } => node.commit = index,
            TraceEvent::Members { index, ref voters, .. } => node.voters = Some((index, voters.clone())),
            _ => {}
        }
    }
}
