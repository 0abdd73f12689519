//! Situations around leaders: two leaders at the same time, and leaders that are isolated, paused or killed, or that
//! step down.

use std::collections::BTreeMap;

use evidence::history::trace::{LogIndex, Role, Term, TraceEvent};
use evidence::history::{Event, EventRef, FaultPhase, NodeId};
use evidence::text::count;
use evidence::{Observable, TraceCoverage};

use super::cluster::ClusterState;
use super::moment::RunEvent;
use super::{Detector, Sightings, Situation, Stateless};

/// Two leaders at the same time are correct, because Raft guarantees at most one leader per *term*. But the replies of
/// the older leader must still be correct.
pub(super) const TWO_LEADERS: Situation = Situation {
    name: "two-leaders",
    about: "two running nodes led at the same time, in different terms",
    source: "Raft thesis, section 6.2 and 6.4: a deposed leader that has not learned of the newer term",
    needs: TraceCoverage::Leaders,
    observables: &[],
    steps: &[
        "a node became leader",
        "another node became leader of a newer term",
        "the older leader was still running and leading",
    ],
    detector: || Box::new(Stateless(two_leaders)),
};

fn two_leaders(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    let Some((new, &TraceEvent::Role { role: Role::Leader, term })) = now.traced() else { return };
    seen.step(0);
    if cluster.newest_leader().is_some_and(|(newest, _)| newest < term) {
        seen.step(1);
    }
    let mut others = cluster.nodes().filter(|&(id, node)| id != new && node.leads() && node.term < term);
    if let Some((old, node)) = others.next() {
        let text = format!("{new} leads term {term} while {old} still leads term {}", node.term);
        seen.reached(now, text, &node.role_event());
    }
}

/// An isolated leader cannot commit the entries that it appends, so it must not acknowledge them.
pub(super) const ISOLATED_LEADER_WITH_UNCOMMITTED_TAIL: Situation = Situation {
    name: "isolated-leader-with-uncommitted-tail",
    about: "an isolated leader held uncommitted entries until another leader was elected or it died",
    source: "Raft paper, section 5.3, Figure 7; thesis, section 6.2",
    needs: TraceCoverage::Leaders,
    observables: &[Observable::Truncation],
    steps: &[
        "a leader was isolated",
        "it held an uncommitted entry during the isolation",
        "another leader was elected, or the old one died",
    ],
    detector: || Box::<IsolatedLeaders>::default(),
};

/// When an isolated leader rejoins the cluster, the entries of the new leader replace its uncommitted entries.
pub(super) const ISOLATED_LEADER_RETURNS: Situation = Situation {
    name: "isolated-leader-returns",
    about: "an isolated leader rejoined, and its uncommitted entries were removed",
    source: "Raft paper, section 5.3: conflicting entries are overwritten",
    needs: TraceCoverage::Leaders,
    observables: &[Observable::Truncation],
    steps: &[
        "a leader was isolated",
        "it held an uncommitted entry during the isolation",
        "another leader was elected",
        "the old leader rejoined, and the entry was removed",
    ],
    detector: || Box::new(IsolatedLeaders { until_return: true, ..IsolatedLeaders::default() }),
};

#[derive(Default)]
struct IsolatedLeaders {
    /// Leaders that are isolated now.
    cut: BTreeMap<NodeId, CutLeader>,
    /// The isolated leaders that were replaced, each with the index of its first uncommitted entry and the events of
    /// the situation so far.
    tails: BTreeMap<NodeId, (LogIndex, Vec<EventRef>)>,
    /// Whether the situation is complete only when the old leader has rejoined and removed its uncommitted entries.
    until_return: bool,
}

struct CutLeader {
    term: Term,
    cut_at: EventRef,
    held_tail: bool,
}

impl Detector for IsolatedLeaders {
    fn before(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        let mut overtaken = cluster.ended_by(now);
        if let Some((node, &TraceEvent::Role { role, term })) = now.traced() {
            let older = self.cut.iter().filter(|(_, leader)| role == Role::Leader && leader.term < term);
            overtaken.extend(older.map(|(&id, _)| id));
            overtaken.push(node);
        }
        for id in overtaken {
            let (Some(leader), Some(node)) = (self.cut.remove(&id), cluster.node(id)) else { continue };
            let tail = node.tail();
            if !cluster.shows_entries {
                self.tails.insert(id, (0, vec![leader.cut_at, now.locate()]));
                continue;
            }
            if tail.is_empty() {
                continue;
            }
            let events = vec![leader.cut_at, now.locate()];
            match self.until_return {
                false => {
                    let (first, last, term) = (tail.start(), tail.end(), leader.term);
                    let text = format!("{id}, leader of term {term}, held {first} to {last} uncommitted");
                    seen.reached(now, text, &events);
                }
                true => {
                    seen.step(2);
                    self.tails.insert(id, (*tail.start(), events));
                }
            }
        }
        if let Some((id, &TraceEvent::Truncate { from_index })) = now.traced()
            && let Some((first, events)) = self.tails.remove(&id)
        {
            // The truncation counts only if it removed entries that were uncommitted when the leader was replaced.
            if !cluster.shows_entries
                || cluster.node(id).is_some_and(|node| *node.tail().end() >= first.max(from_index))
            {
                let text = format!("{id} removed its entries from index {} on", first.max(from_index));
                seen.reached(now, text, &events);
            }
        }
    }

    fn after(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        if let Some(Event::Fault { .. } | Event::Phase { .. }) = now.recorded() {
            self.cut.retain(|&id, _| cluster.cut_off(id).is_some());
            for (id, node) in cluster.nodes().filter(|(_, node)| node.leads()) {
                let overtaken = cluster.newest_leader().is_some_and(|(newest, _)| newest > node.term);
                if let Some(cut) = cluster.cut_off(id).filter(|_| !overtaken)
                    && !self.cut.contains_key(&id)
                {
                    seen.step(0);
                    let leader = CutLeader { term: node.term, cut_at: cut.at.clone(), held_tail: false };
                    self.cut.insert(id, leader);
                    self.look_at_tail(id, cluster, seen);
                }
            }
        }
    }

    fn replicated(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        if let Some((id, TraceEvent::Append { .. })) = now.traced() {
            self.look_at_tail(id, cluster, seen);
        }
    }
}

impl IsolatedLeaders {
    fn look_at_tail(&mut self, id: NodeId, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        let holds_tail = cluster.node(id).is_some_and(|node| !node.tail().is_empty());
        if let Some(leader) = self.cut.get_mut(&id).filter(|leader| holds_tail && !leader.held_tail) {
            leader.held_tail = true;
            seen.step(1);
        }
    }
}

/// After a long pause, for example for garbage collection or a VM migration, a leader may not notice that another
/// leader has replaced it.
pub(super) const PAUSED_LEADER_RETURNS: Situation = Situation {
    name: "paused-leader-returns",
    about: "a leader was paused, another was elected, and the first resumed as if it still led",
    source: "Raft thesis, section 6.4: a deposed leader that has not learned of the newer term",
    needs: TraceCoverage::Leaders,
    observables: &[],
    steps: &[
        "a leader was paused",
        "another leader was elected during the pause",
        "the first one was resumed",
    ],
    detector: || Box::<PausedLeader>::default(),
};

#[derive(Default)]
struct PausedLeader {
    /// The paused leaders, each with its term, the event that paused it, and the event that shows the election of its
    /// successor.
    paused: BTreeMap<NodeId, (Term, Vec<EventRef>)>,
}

impl Detector for PausedLeader {
    fn before(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        if let Some((_, &TraceEvent::Role { role: Role::Leader, term })) = now.traced() {
            for (old, events) in self.paused.values_mut() {
                if *old < term && events.len() == 1 {
                    seen.step(1);
                    events.push(now.locate());
                }
            }
        }
        for id in cluster.ended_by(now) {
            self.paused.remove(&id);
        }
        let Some(Event::Fault { phase: FaultPhase::Heal, nodes, .. }) = now.recorded() else { return };
        // The heal is recorded after the node has resumed, so the node may already have recorded that it stepped
        // down.
        for id in nodes.iter().filter(|id| cluster.fault_on(|effect| &effect.stopped, **id).is_some()) {
            if let Some((term, events)) = self.paused.remove(id)
                && events.len() == 2
            {
                seen.reached(now, format!("{id} resumed as leader of term {term}"), &events);
            }
        }
    }

    fn after(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        let (Some(Event::Fault { nodes, .. }), Some(_)) = (now.recorded(), ClusterState::installed(now))
        else {
            return;
        };
        for &id in nodes {
            let leads = cluster.node(id).filter(|node| node.leads());
            if let Some(node) = leads.filter(|_| cluster.fault_on(|effect| &effect.stopped, id).is_some())
                && !self.paused.contains_key(&id)
            {
                seen.step(0);
                self.paused.insert(id, (node.term, vec![now.locate()]));
            }
        }
    }
}

/// If a leader dies, its uncommitted entries may be lost. Committed entries must be on a majority of the nodes.
pub(super) const LEADER_KILLED_WITH_UNACKNOWLEDGED_WRITES: Situation = Situation {
    name: "leader-killed-with-unacknowledged-writes",
    about: "a leader died with uncommitted entries in its log",
    source: "Raft paper, section 5.3 and 5.4.2",
    needs: TraceCoverage::Leaders,
    observables: &[Observable::Truncation],
    steps: &["a leader died", "it held an uncommitted entry"],
    detector: || Box::<KilledLeaders>::default(),
};

#[derive(Default)]
struct KilledLeaders {
    /// The dead leaders whose entries the traces do not show, each with its term and the event of its end.
    unknown: BTreeMap<NodeId, (Term, EventRef)>,
}

impl Detector for KilledLeaders {
    fn before(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        for id in cluster.ended_by(now) {
            let Some(node) = cluster.node(id).filter(|node| node.leads()) else { continue };
            seen.step(0);
            let tail = node.tail();
            if !cluster.shows_entries {
                self.unknown.insert(id, (node.term, now.locate()));
            } else if !tail.is_empty() {
                let entries = count(tail.count(), "entry");
                let text = format!("{id} died as leader of term {} with {entries} uncommitted", node.term);
                seen.reached(now, text, &node.role_event());
            }
        }
        if let Some((id, event @ (TraceEvent::Truncate { .. } | TraceEvent::Role { role: Role::Leader, .. }))) =
            now.traced()
            && let (Some((term, died)), TraceEvent::Truncate { from_index }) =
                (self.unknown.remove(&id), event)
        {
            let text = format!(
                "{id} died as leader of term {term}, and then removed its entries from index {from_index} on"
            );
            seen.reached(now, text, &[died]);
        }
    }
}

/// A leader that steps down in its own term shows that CheckQuorum works: the leader notices that it has lost contact
/// with the majority.
pub(super) const LEADER_STEPPED_DOWN: Situation = Situation {
    name: "leader-stepped-down",
    about: "a leader stepped down without having seen a newer term",
    source: "Raft thesis, section 6.2: a leader that hears from no quorum steps down",
    needs: TraceCoverage::Leaders,
    observables: &[],
    steps: &["a leader stepped down", "its term had not changed"],
    detector: || Box::new(Stateless(stepped_down)),
};

fn stepped_down(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    let Some((id, &TraceEvent::Role { role, term })) = now.traced() else { return };
    let led = |node: &&super::cluster::NodeState<'_>| node.alive && node.role == Some(Role::Leader);
    let Some(node) = cluster.node(id).filter(led).filter(|_| role != Role::Leader) else { return };
    seen.step(0);
    if node.role_term == term {
        seen.reached(now, format!("{id} stepped down in term {term}"), &node.role_event());
    }
}
