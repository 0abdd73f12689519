//! Finds what the nodes did in a period: who won and lost the leadership, who campaigned in vain, and how a node returned.

use std::collections::{BTreeMap, BTreeSet};

use evidence::disturbance::Disturbance;
use evidence::history::trace::{PreVoteAnswer, Role, SnapshotOrigin, Term, TraceEvent};
use evidence::history::{Event, NodeId, Time};
use evidence::text::count;
use evidence::timeline::{LeadershipInterval, NodeState, leadership_intervals};
use evidence::{Evidence, Observable, gaps};

use super::faults::{FOLLOWER, heal_began, isolates};
use super::{Fact, FactKind, Period, listed};
use crate::explain::read::LOG_DELAY;

/// If a period has more elections, those between its second and its last one are only counted.
const ELECTIONS_MAX: usize = 4;
/// Every failover has some lost campaigns and rounds of PreVotes. For a node without a fault, fewer than these are omitted.
const ATTEMPTS_MIN: usize = 3;

/// The events of the nodes that a narrative can mention.
pub(super) struct Nodes<'a> {
    evidence: &'a Evidence,
    /// In the order of time. Most events of a trace are about single entries, and are not among these.
    events: Vec<(Time, NodeId, &'a TraceEvent)>,
    leaders: Vec<LeadershipInterval>,
    /// Whether the absence of an event means that it has not happened.
    is_complete: bool,
}

impl<'a> Nodes<'a> {
    pub(super) fn of(evidence: &'a Evidence) -> Self {
        let mut nodes = Self { evidence, events: Vec::new(), leaders: Vec::new(), is_complete: false };
        if !evidence.shows_leaders() {
            return nodes;
        }
        for (place, event) in evidence.events() {
            use TraceEvent::{OlderTerm, PreVote, PreVoteAnswer, Snapshot, Truncate, Vote};
            if NodeState::default().after(event).is_some()
                || matches!(event, Vote { .. } | PreVote { .. } | PreVoteAnswer { .. })
                || matches!(event, Truncate { .. } | Snapshot { .. } | OlderTerm { .. })
            {
                nodes.events.push((evidence.time(place), place.node(), event));
            }
        }
        nodes.events.sort_by_key(|&(at, ..)| at);
        nodes.leaders = leadership_intervals(evidence);
        nodes.is_complete = gaps::in_logs(evidence).is_none();
        nodes
    }

    /// Returns the leader with the highest term at this time.
    pub(super) fn leader_at(&self, at: Time) -> Option<&LeadershipInterval> {
        self.leaders.iter().filter(|leader| leader.touches(at, at)).max_by_key(|leader| leader.term)
    }

    /// Returns the role of a node at this time, unless it is down, a candidate or no member, or there is no leader.
    pub(super) fn role_at(&self, node: NodeId, at: Time) -> Option<&'static str> {
        if self.evidence.expectations.topology().group_of(node).is_some_and(|group| !group.is_member) {
            return None;
        }
        if self.leader_at(at)?.node == node {
            return Some("leader");
        }
        if self.leaders.iter().any(|leader| leader.node == node && leader.touches(at, at)) {
            return Some("old leader");
        }
        let last = self.of_node(node, 0, at).rev().find_map(|(_, event)| NodeState::default().after(event));
        last.is_none_or(|state| state.role == Some(Role::Follower)).then_some(FOLLOWER)
    }

    /// Returns the facts of a period, in no particular order.
    pub(super) fn facts(&self, period: &Period) -> Vec<Fact> {
        let mut facts = Vec::new();
        for fault in &period.faults {
            facts.extend(self.returns(fault, period));
        }
        facts.extend(self.leader_changes(period));
        for node in self.evidence.member_traces().map(evidence::trace::Trace::node) {
            facts.extend(self.attempts(node, period));
            facts.extend(self.changes_of_state(node, period));
        }
        facts.extend(self.exits(period));
        facts.extend(self.result(period));
        facts
    }

    fn between(&self, from: Time, until: Time) -> &[(Time, NodeId, &'a TraceEvent)] {
        let first = self.events.partition_point(|&(at, ..)| at < from);
        let end = self.events.partition_point(|&(at, ..)| at <= until);
        &self.events[first..end.max(first)]
    }

    fn of_node(
        &self,
        node: NodeId,
        from: Time,
        until: Time,
    ) -> impl DoubleEndedIterator<Item = (Time, &'a TraceEvent)> {
        let own = self.between(from, until).iter().filter(move |&&(_, by, _)| by == node);
        own.map(|&(at, _, event)| (at, event))
    }

    /// Returns a term if it may be printed. In a trace, 0 stands for an unknown term. Some logs show only the terms of leaders,
    /// so the last term of another node is no longer true.
    fn known(&self, term: Term) -> Option<Term> {
        (term > 0 && self.evidence.shows(Observable::Role)).then_some(term)
    }

    /// Returns the campaigns of a node, each with its time and its term. A candidate votes for itself.
    fn campaigns(&self, node: NodeId, from: Time, until: Time) -> Vec<(Time, Term)> {
        let mut campaigns = Vec::new();
        for (at, event) in self.of_node(node, from, until) {
            match *event {
                TraceEvent::Vote { term, candidate } if candidate == node => campaigns.push((at, term)),
                _ => {}
            }
        }
        campaigns
    }

    fn pre_vote_rounds(&self, node: NodeId, from: Time, until: Time) -> Vec<Time> {
        let rounds =
            self.of_node(node, from, until).filter(|(_, event)| matches!(event, TraceEvent::PreVote { .. }));
        rounds.map(|(at, _)| at).collect()
    }

    /// Describes the return of a minority that was down, paused or cut off, and whom it then followed.
    fn returns(&self, fault: &Disturbance, period: &Period) -> Vec<Fact> {
        let mut facts = Vec::new();
        let is_minority = 2 * fault.nodes.len() < self.evidence.expectations.nodes.len();
        let healed = heal_began(self.evidence, fault).filter(|healed| *healed <= period.until);
        let Some(healed) = healed.filter(|_| is_minority && !self.events.is_empty()) else { return facts };
        for &node in &fault.nodes {
            let term = self.of_node(node, 0, healed).rev().find_map(|(_, event)| event.entered_term());
            let in_term = term.and_then(|term| self.known(term)).map(|term| format!(" in term {term}"));
            // The end of one fault is no return while another still keeps the node away.
            let mut others = period.faults.iter().filter(|other| {
                other.nodes.contains(&node)
                    && other.began <= healed
                    && heal_began(self.evidence, other).is_none_or(|later| later > healed)
            });
            let has_exited = matches!(self.of_node(node, 0, healed).next_back(), Some((_, TraceEvent::Exit)));
            let is_halted = others.clone().any(|other| halts(other, node));
            let predicate = if fault.effect.down.contains(&node) {
                "was restarted".to_owned()
            } else if is_halted || has_exited {
                continue;
            } else if fault.effect.stopped.contains(&node) {
                "resumed".to_owned()
            } else if isolates(self.evidence, fault) && !others.any(|other| isolates(self.evidence, other)) {
                format!("returned{}", in_term.unwrap_or_default())
            } else {
                continue;
            };
            let mut fact = Fact::of(node, healed, FactKind::Return, predicate);
            if let Some(state) = self.pre_vote_state(node, fault.began, healed) {
                fact.subject = format!("PreVote is {state}: {node}");
            }
            facts.push(fact);
            facts.extend(self.new_leader_of(node, fault.began, healed, period.until));
        }
        facts
    }

    /// Returns `on` or `off` if the node timed out while it was away, and the settings agree with what it did then.
    fn pre_vote_state(&self, node: NodeId, from: Time, until: Time) -> Option<&'static str> {
        let expected = &self.evidence.expectations;
        let has_asked = !self.pre_vote_rounds(node, from, until).is_empty();
        let has_campaigned = !self.campaigns(node, from, until).is_empty();
        if expected.raft?.pre_vote {
            has_asked.then_some("on")
        } else {
            (has_campaigned && !has_asked && self.evidence.shows(Observable::PreCandidate)).then_some("off")
        }
    }

    /// Finds the moment at which a node that has returned enters the term of a leader that was elected in its absence.
    fn new_leader_of(&self, node: NodeId, left: Time, returned: Time, until: Time) -> Option<Fact> {
        let leader = self.leader_at(returned).filter(|leader| leader.node != node && leader.from > left)?;
        let term = self.known(leader.term)?;
        let mut events = self.of_node(node, returned, until);
        let (at, _) = events.find(|(_, event)| {
            NodeState::default().after(event) == Some(NodeState { role: Some(Role::Follower), term })
        })?;
        // The same event may be the step-down of this node, which comes first in the sentence.
        Some(Fact::of(node, at + 1, FactKind::Detail, format!("followed {} in term {term}", leader.node)))
    }

    /// Describes each election, and each leader that lost its role while it was running.
    fn leader_changes(&self, period: &Period) -> Vec<Fact> {
        let is_inside = |at: Time| (period.from..=period.until).contains(&at);
        let mut facts = Vec::new();
        let mut elections = Vec::new();
        for leader in &self.leaders {
            if is_inside(leader.from) {
                facts.push(self.election(leader));
                elections.push(leader.from);
            }
            if is_inside(leader.until) {
                facts.extend(self.end_of_leadership(leader));
            }
        }
        if elections.len() > ELECTIONS_MAX {
            let (first, last) = (elections[1] + 1, elections[elections.len() - 1]);
            facts.retain(|fact| !(first..last).contains(&fact.at));
            let number = count(elections.len() - 3, "more election");
            facts.push(Fact::of_cluster(elections[2], FactKind::Election, &number, "followed".to_owned()));
        }
        facts
    }

    fn election(&self, leader: &LeadershipInterval) -> Fact {
        let mut predicate =
            if leader.has_term { format!("won term {}", leader.term) } else { "became leader".to_owned() };
        let others =
            self.leaders.iter().filter(|other| other.node != leader.node && other.from <= leader.from);
        // A line of a log may be read late, so a short overlap shows nothing there.
        let delay = if self.evidence.is_traced() { 0 } else { LOG_DELAY };
        let rivals = others.filter(|other| other.until > leader.from.saturating_add(delay));
        if let Some(rival) = rivals.max_by_key(|rival| rival.term) {
            let what = if rival.has_term && rival.term == leader.term {
                "already led the same term".to_owned()
            } else {
                format!("still led{}", rival.term_after(" term "))
            };
            predicate += &format!(" while {} {what}", rival.node);
        }
        Fact::of(leader.node, leader.from, FactKind::Election, predicate)
    }

    /// A leader is *deposed* if it steps down for a term that has no leader yet, and in which exactly one other node campaigns.
    fn end_of_leadership(&self, leader: &LeadershipInterval) -> Option<Fact> {
        let LeadershipInterval { node, until, .. } = *leader;
        let mut states =
            self.of_node(node, until, until).filter_map(|(_, event)| NodeState::default().after(event));
        let next = states.next_back().filter(|next| next.role.is_some() && !next.leads())?;
        let has_successor = self.leaders.iter().any(|other| other.term > leader.term && other.from <= until);
        if !has_successor && self.known(next.term).is_some_and(|term| term > leader.term) {
            let mut candidates = BTreeSet::new();
            for &(_, by, event) in self.between(leader.from, until.saturating_add(LOG_DELAY)) {
                if *event == (TraceEvent::Vote { term: next.term, candidate: by }) && by != node {
                    candidates.insert(by);
                }
            }
            if let (Some(&candidate), 1) = (candidates.first(), candidates.len()) {
                return Some(Fact::of(
                    candidate,
                    until,
                    FactKind::Deposal,
                    format!("deposed {node} with term {}", next.term),
                ));
            }
        }
        Some(Fact::of(node, until, FactKind::Detail, "stepped down".to_owned()))
    }

    /// Counts the campaigns that a node lost, and its rounds of PreVotes if it won no election.
    fn attempts(&self, node: NodeId, period: &Period) -> Vec<Fact> {
        let Period { from, until, .. } = *period;
        let is_target = period.faults.iter().any(|fault| fault.nodes == [node]);
        let attempts_min = if is_target { 1 } else { ATTEMPTS_MIN };
        let won =
            Vec::from_iter(self.leaders.iter().filter(|leader| leader.node == node && leader.from >= from));
        let mut facts = Vec::new();

        let mut lost = self.campaigns(node, from, until);
        lost.retain(|&(_, term)| self.known(term).is_some() && won.iter().all(|leader| leader.term != term));
        if lost.len() >= attempts_min {
            let predicate = format!("campaigned {} without winning", times(lost.len()));
            facts.push(Fact::of(node, lost[0].0, FactKind::Detail, predicate));
        }

        let rounds = self.pre_vote_rounds(node, from, until);
        if rounds.len() >= attempts_min && won.iter().all(|leader| leader.from > until) {
            let mut refusers = BTreeSet::new();
            for &(_, by, event) in self.between(from, until) {
                if let TraceEvent::PreVoteAnswer { candidate, answer, .. } = *event
                    && candidate == Some(node)
                    && answer != PreVoteAnswer::Granted
                {
                    refusers.insert(by);
                }
            }
            let mut predicate = format!("asked for PreVotes {}", times(rounds.len()));
            if !refusers.is_empty() {
                predicate += &format!(" ({} refused)", listed(&Vec::from_iter(refusers)));
            }
            facts.push(Fact::of(node, rounds[0], FactKind::Detail, predicate));
        }
        facts
    }

    /// Describes the first event of each kind with which a node lost or replaced a part of its state.
    fn changes_of_state(&self, node: NodeId, period: &Period) -> Vec<Fact> {
        let earlier = self.of_node(node, 0, period.from).rev().filter_map(|(_, event)| event.entered_term());
        let mut highest = earlier.filter_map(|term| self.known(term)).next();
        let mut kinds = BTreeMap::<&str, (Fact, usize)>::new();
        for (at, event) in self.of_node(node, period.from, period.until) {
            let (kind, predicate) = match *event {
                // A log may not show the index.
                TraceEvent::Truncate { from_index: 0 } => {
                    (FactKind::Repair, "dropped log entries".to_owned())
                }
                TraceEvent::Truncate { from_index } => {
                    (FactKind::Repair, format!("dropped its log entries from index {from_index}"))
                }
                TraceEvent::Snapshot { origin: SnapshotOrigin::Installed, .. } => {
                    (FactKind::Repair, "installed a snapshot".to_owned())
                }
                TraceEvent::OlderTerm { term } => (FactKind::Damage, format!("logged the older term {term}")),
                TraceEvent::Term { term } | TraceEvent::Boot { term, .. } => {
                    // A start that is derived from a log has no term.
                    let is_logged = matches!(event, TraceEvent::Term { .. }) || self.evidence.is_traced();
                    match highest.filter(|highest| term < *highest) {
                        Some(before) if is_logged => {
                            highest = Some(term);
                            (FactKind::Damage, format!("fell back from term {before} to term {term}"))
                        }
                        _ => {
                            highest = highest.max(self.known(term));
                            continue;
                        }
                    }
                }
                _ => continue,
            };
            kinds.entry(event.name()).or_insert((Fact::of(node, at, kind, predicate), 0)).1 += 1;
        }
        let mut facts = Vec::new();
        for (mut fact, number) in kinds.into_values() {
            if number > 1 {
                fact.predicate += &format!(" (the first of {number} times)");
            }
            facts.push(fact);
        }
        facts
    }

    /// Describes the nodes that exited without a fault that ends them.
    fn exits(&self, period: &Period) -> Vec<Fact> {
        let mut exits = BTreeMap::<NodeId, Vec<(Time, bool)>>::new();
        for (_, event) in self.evidence.history.incidents() {
            if let Event::UnexpectedExit { time, node, crash, .. } = *event
                && (period.from..=period.until).contains(&time)
            {
                exits.entry(node).or_default().push((time, crash));
            }
        }
        let mut facts = Vec::new();
        for (node, all) in exits {
            let (at, is_crash) = all[0];
            let mut predicate = if is_crash { "crashed" } else { "exited on its own" }.to_owned();
            if all.len() > 1 {
                predicate += &format!(" {}", times(all.len()));
            }
            facts.push(Fact::of(node, at, FactKind::Damage, predicate));
        }
        facts
    }

    /// Says that the leader has stayed, or that the period ends without one. Without such evidence, counts the operations.
    fn result(&self, period: &Period) -> Option<Fact> {
        let Period { from, until, .. } = *period;
        let fact = |kind, subject: &str, predicate| Fact::of_cluster(until, kind, subject, predicate);
        if !self.is_complete {
            let operations = self.evidence.history.operations().iter();
            let sent =
                Vec::from_iter(operations.filter(|operation| (from..until).contains(&operation.invoked_at)));
            let succeeded = sent.iter().filter(|operation| operation.reply().is_some()).count();
            let subject = format!("{succeeded} of {}", count(sent.len(), "operation"));
            let kind = if 2 * succeeded < sent.len() { FactKind::Outage } else { FactKind::Calm };
            return (!period.faults.is_empty()).then(|| fact(kind, &subject, "succeeded".to_owned()));
        }
        if let Some(leader) = self.leader_at(until) {
            let has_stayed =
                leader.from < from && self.leaders.iter().all(|other| !(from..=until).contains(&other.from));
            return has_stayed.then(|| {
                fact(
                    FactKind::Calm,
                    &leader.node.to_string(),
                    format!("stayed leader{}", leader.term_after(" of term ")),
                )
            });
        }
        let lost_at = self.leaders.iter().map(|leader| leader.until).filter(|at| *at <= until).max()?;
        let mut predicate = "was without a leader".to_owned();
        // A node that never times out is a known cause of endless outages.
        let expected = &self.evidence.expectations;
        let shows_timeouts = self.evidence.shows(Observable::Candidate)
            && (self.evidence.shows(Observable::PreCandidate)
                || expected.raft.is_some_and(|raft| !raft.pre_vote));
        let is_overdue =
            expected.raft.is_some_and(|raft| (until - lost_at) / 1_000_000 > 2 * raft.election_ms);
        let mut idle = expected.nodes.clone();
        idle.retain(|&node| {
            !period.faults.iter().any(|fault| halts(fault, node))
                && self.campaigns(node, lost_at, until).is_empty()
                && self.pre_vote_rounds(node, lost_at, until).is_empty()
        });
        if shows_timeouts && is_overdue && !idle.is_empty() {
            predicate += &format!(", and {} never tried to be elected", listed(&idle));
        }
        // A shorter time would read as "0.0 s".
        (until - lost_at >= 100_000_000).then(|| {
            fact(
                FactKind::Outage,
                &format!("for the last {}, the cluster", super::tenths(until - lost_at)),
                predicate,
            )
        })
    }
}

fn halts(fault: &Disturbance, node: NodeId) -> bool {
    fault.effect.down.contains(&node) || fault.effect.stopped.contains(&node)
}

fn times(number: usize) -> String {
    if number == 1 { "once".to_owned() } else { format!("{number} times") }
}
