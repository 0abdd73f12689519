//! The lines about the nodes: which ones won or lost the leadership, lost elections, or lost state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use evidence::history::trace::{PreVoteAnswer, Role, SnapshotOrigin, Term, TraceEvent, TransferProgress};
use evidence::history::{Event, MILLISECOND, NodeId, Time};
use evidence::timeline::{LeadershipInterval, NodeState, leadership_intervals};
use evidence::{Evidence, Observable, gaps};

use super::{Line, TimedFault, Topic, listed, tenths};
use crate::explain::read::LOG_DELAY;

/// Among several targets of a fault, this role is not worth a word.
pub(super) const FOLLOWER: &str = "follower";
/// Most nodes ask for PreVotes in a failover. Up to this many rounds are part of the election that follows.
const USUAL_ROUNDS: usize = 2;

/// The events of the nodes that a line can mention.
pub(super) struct Nodes<'a> {
    evidence: &'a Evidence,
    faults: &'a [TimedFault],
    /// In the order of time. Most events of a trace are about single entries, and are not among these.
    events: Vec<(Time, NodeId, &'a TraceEvent)>,
    leaders: Vec<LeadershipInterval>,
    is_complete: bool,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(evidence: &'a Evidence, faults: &'a [TimedFault]) -> Self {
        let mut nodes =
            Self { evidence, faults, events: Vec::new(), leaders: Vec::new(), is_complete: false };
        if !evidence.shows_leaders() {
            return nodes;
        }
        for (place, event) in evidence.events() {
            use TraceEvent::{OlderTerm, PreVote, PreVoteAnswer, Reset, Snapshot, Transfer, Truncate, Vote};
            if NodeState::default().after(event).is_some()
                || matches!(event, Vote { .. } | PreVote { .. } | PreVoteAnswer { .. } | Reset)
                || matches!(event, Truncate { .. } | Snapshot { .. } | OlderTerm { .. } | Transfer { .. })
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

    /// Returns the role of a node at this time, unless it is down, a candidate or no member, or there is no
    /// leader.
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

    /// Whether the absence of an event means that it has not happened.
    pub(super) fn are_observed(&self) -> bool {
        self.is_complete
    }

    /// Returns the term of a node at this time, if it is running and its log shows it.
    pub(super) fn term_at(&self, node: NodeId, at: Time) -> Option<Term> {
        let mut since_start = self.of_node(node, 0, at).rev().take_while(|(_, event)| !event.ends_process());
        self.known(since_start.find_map(|(_, event)| event.entered_term())?)
    }

    /// Returns the lines about a stretch of time in which no fault begins or ends, in no particular order.
    pub(super) fn lines(&self, stretch: &Range<Time>) -> Vec<Line> {
        let mut lines = Vec::new();
        let from = stretch.start;
        let until = stretch.end - 1;
        lines.extend(self.leaderships(stretch));
        for node in self.evidence.member_traces().map(evidence::trace::Trace::node) {
            lines.extend(self.pre_votes(node, from, until));
            lines.extend(self.lost_campaigns(node, from, until));
            lines.extend(self.changes_of_state(node, from, until));
        }
        lines.extend(self.exits(stretch));
        lines
    }

    /// Says who won and lost the leadership in a stretch of time.
    pub(super) fn leaderships(&self, stretch: &Range<Time>) -> Vec<Line> {
        let mut lines = Vec::new();
        for leader in &self.leaders {
            if stretch.contains(&leader.from) {
                lines.push(self.election(leader));
            }
            if stretch.contains(&leader.until) {
                lines.extend(self.end_of_leadership(leader));
            }
        }
        lines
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

    /// Returns a term if it may be printed. In a trace, 0 stands for an unknown term. Some logs show only the
    /// terms of leaders, so the last term of another node is no longer true.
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

    fn election(&self, leader: &LeadershipInterval) -> Line {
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
        Line::new(leader.from, Topic::Election, format!("{} {predicate}", leader.node))
    }

    /// A leader is *deposed* if it steps down for a term that has no leader yet, in which exactly one other
    /// node campaigns, and if it has not asked for that.
    fn end_of_leadership(&self, leader: &LeadershipInterval) -> Option<Line> {
        let LeadershipInterval { node, until, .. } = *leader;
        let mut states =
            self.of_node(node, until, until).filter_map(|(_, event)| NodeState::default().after(event));
        let next = states.next_back().filter(|next| next.role.is_some() && !next.leads())?;
        let has_successor = self.leaders.iter().any(|other| other.term > leader.term && other.from <= until);
        let mut candidates = BTreeSet::new();
        if !has_successor && self.known(next.term).is_some_and(|term| term > leader.term) {
            for &(_, by, event) in self.between(leader.from, until.saturating_add(LOG_DELAY)) {
                if *event == (TraceEvent::Vote { term: next.term, candidate: by }) && by != node {
                    candidates.insert(by);
                }
            }
        }
        let (topic, text) = match candidates.into_iter().collect::<Vec<_>>()[..] {
            [successor] if self.hands_over(leader) => {
                (Topic::Election, format!("{node} handed over to {successor}"))
            }
            [rival] => (Topic::Deposal(node), format!("{rival} deposed {node} with term {}", next.term)),
            _ => (Topic::Detail, format!("{node} stepped down")),
        };
        Some(Line::new(until, topic, text))
    }

    /// Whether a leader was handing over its role when it lost it.
    fn hands_over(&self, leader: &LeadershipInterval) -> bool {
        let last_transfer =
            self.of_node(leader.node, leader.from, leader.until).rev().find_map(|(_, event)| {
                if let TraceEvent::Transfer { progress, .. } = event { Some(*progress) } else { None }
            });
        let is_asked = |TimedFault { fault, wording, .. }: &TimedFault| {
            wording.may_hand_over
                && fault.nodes.contains(&leader.node)
                && fault.touches(leader.until.saturating_sub(LOG_DELAY), leader.until)
        };
        last_transfer == Some(TransferProgress::Sent) || self.faults.iter().any(is_asked)
    }

    /// Counts the campaigns that a node lost, at the time of the last. Even one matters, as it raises the
    /// term.
    fn lost_campaigns(&self, node: NodeId, from: Time, until: Time) -> Vec<Line> {
        let has_won = |term| self.leaders.iter().any(|leader| leader.node == node && leader.term == term);
        let mut lost = self.campaigns(node, from, until);
        lost.retain(|&(_, term)| self.known(term).is_some() && !has_won(term));
        // A count that spanned an election would move the earlier campaigns behind it.
        let has_election =
            |from, until| self.leaders.iter().any(|leader| (from..until).contains(&leader.from));
        let mut lines = Vec::new();
        for series in lost.chunk_by(|one, next| !has_election(one.0, next.0)) {
            let (at, term) = series[series.len() - 1];
            let text = match series.len() {
                1 => format!("{node} campaigned for term {term} and lost"),
                number => format!("{node} had campaigned and lost {number} times, up to term {term}"),
            };
            lines.push(Line::new(at, Topic::Detail, text));
        }
        lines
    }

    /// Counts a node's rounds of PreVotes, at the time of the last.
    fn pre_votes(&self, node: NodeId, from: Time, until: Time) -> Option<Line> {
        let rounds = self.pre_vote_rounds(node, from, until);
        let &at = rounds.last()?;

        // A few rounds that end with an election are the usual course of a failover, and need no line.
        let own_fault =
            self.faults.iter().find(|timed| timed.is_in_force(from) && timed.fault.nodes.contains(&node));
        let ends_failover = |leader: &LeadershipInterval| {
            (at.saturating_sub(LOG_DELAY)..=until).contains(&leader.from)
                && (leader.node == node || own_fault.is_none())
        };
        if rounds.len() <= USUAL_ROUNDS && self.leaders.iter().any(ends_failover) {
            return None;
        }

        let has_asked_before =
            own_fault.is_some_and(|timed| self.pre_vote_rounds(node, timed.from, until).len() > rounds.len());
        let mut text = match (rounds.len(), has_asked_before) {
            (1, false) => format!("{node} asked for PreVotes"),
            (1, true) => format!("{node} asked for PreVotes again"),
            (number, false) => format!("{node} had asked for PreVotes {number} times"),
            (number, true) => format!("{node} had asked for PreVotes {number} more times"),
        };

        let mut refusers = BTreeSet::new();
        for &(_, by, event) in self.between(rounds[0], until) {
            if let TraceEvent::PreVoteAnswer { candidate, answer, .. } = *event
                && candidate == Some(node)
                && answer != PreVoteAnswer::Granted
            {
                refusers.insert(by);
            }
        }
        if !refusers.is_empty() {
            text += &format!(", with refusals from {}", listed(&refusers.into_iter().collect::<Vec<_>>()));
        }

        Some(Line::new(at, Topic::Detail, text))
    }

    /// Describes the first event of each kind with which a node lost or replaced a part of its state.
    fn changes_of_state(&self, node: NodeId, from: Time, until: Time) -> Vec<Line> {
        let earlier = self.of_node(node, 0, from.saturating_sub(1)).rev().map(|(_, event)| event);
        let since_wipe = earlier.take_while(|event| **event != TraceEvent::Reset);
        let mut highest = since_wipe.filter_map(TraceEvent::entered_term).find_map(|term| self.known(term));

        let mut kinds = BTreeMap::<&str, (Line, usize)>::new();
        for (at, event) in self.of_node(node, from, until) {
            let (topic, predicate) = match *event {
                // A log may not show the index.
                TraceEvent::Truncate { from_index: 0 } => (Topic::Detail, "dropped log entries".to_owned()),
                TraceEvent::Truncate { from_index } => {
                    (Topic::Detail, format!("dropped its log entries from index {from_index}"))
                }
                TraceEvent::Snapshot { origin: SnapshotOrigin::Installed, .. } => {
                    (Topic::Detail, "installed a snapshot".to_owned())
                }
                // A wiped node rightly begins again in term 0.
                TraceEvent::Reset => {
                    highest = None;
                    (Topic::Detail, "discarded its Raft state".to_owned())
                }
                TraceEvent::OlderTerm { term } => (Topic::Damage, format!("logged the older term {term}")),
                TraceEvent::Term { term } | TraceEvent::Boot { term, .. } => {
                    // A start that is derived from a log has no term.
                    let is_logged = matches!(event, TraceEvent::Term { .. }) || self.evidence.is_traced();
                    match highest.filter(|highest| term < *highest) {
                        Some(before) if is_logged => {
                            highest = Some(term);
                            (Topic::Damage, format!("fell back from term {before} to term {term}"))
                        }
                        _ => {
                            highest = highest.max(self.known(term));
                            continue;
                        }
                    }
                }
                _ => continue,
            };

            let line = Line::new(at, topic, format!("{node} {predicate}"));
            kinds.entry(event.name()).or_insert((line, 0)).1 += 1;
        }

        kinds.into_values().map(first_of).collect()
    }

    /// Describes the nodes that exited without a fault that ends them. The restart is part of the same line,
    /// so that no story can leave it out.
    fn exits(&self, stretch: &Range<Time>) -> Vec<Line> {
        // Exits with and without a restart are counted apart, or a dead node would seem to have recovered.
        let mut exits = BTreeMap::<(NodeId, bool), (Line, usize)>::new();
        for (_, event) in self.evidence.history.incidents() {
            if let Event::UnexpectedExit { time, node, crash, .. } = *event
                && stretch.contains(&time)
            {
                let mut text = format!("{node} {}", if crash { "crashed" } else { "exited by itself" });
                let mut later = self.of_node(node, time, Time::MAX);
                let restart = later.find(|(_, event)| matches!(event, TraceEvent::Boot { .. }));
                if let Some((at, _)) = restart {
                    text += &format!(", and was down until {}", tenths(at));
                } else if exits.contains_key(&(node, true)) {
                    text += " again, and stayed down";
                }
                exits
                    .entry((node, restart.is_some()))
                    .or_insert((Line::new(time, Topic::Damage, text), 0))
                    .1 += 1;
            }
        }
        exits.into_values().map(first_of).collect()
    }

    /// Says that the leader has stayed throughout a period, or that the period ends without one.
    pub(super) fn result(&self, from: Time, until: Time) -> Option<Line> {
        if !self.is_complete {
            return None;
        }
        if let Some(leader) = self.leader_at(until) {
            let has_stayed =
                leader.from < from && self.leaders.iter().all(|other| !(from..=until).contains(&other.from));
            let text = format!("{} was still the leader{}", leader.node, leader.term_after(" of term "));
            return has_stayed.then(|| Line::new(until, Topic::Result, text));
        }
        let lost_at = self.leaders.iter().map(|leader| leader.until).filter(|at| *at <= until).max()?;
        let mut text = format!("there had been no leader for {}", tenths(until - lost_at));
        let idle = self.idle_nodes(lost_at, until);
        if !idle.is_empty() {
            text += &format!(", and {} had never tried to get elected", listed(&idle));
        }
        // A shorter time would read as "0.0 s".
        (until - lost_at >= 100_000_000).then(|| Line::new(until, Topic::Damage, text))
    }

    /// Returns the running nodes that should have timed out during a time without a leader, but did not. That
    /// is a known cause of endless outages.
    fn idle_nodes(&self, from: Time, until: Time) -> Vec<NodeId> {
        let expected = &self.evidence.expectations;
        let Some(raft) = expected.raft else { return Vec::new() };
        let shows_timeouts = self.evidence.shows(Observable::Candidate)
            && (self.evidence.shows(Observable::PreCandidate) || !raft.pre_vote);
        if !shows_timeouts || (until - from) / MILLISECOND <= raft.timeout_limit_ms() {
            return Vec::new();
        }
        let mut idle = expected.nodes.clone();
        idle.retain(|&node| {
            let is_halted = |TimedFault { fault, .. }: &TimedFault| {
                fault.touches(from, until)
                    && (fault.effect.down.contains(&node) || fault.effect.stopped.contains(&node))
            };
            !self.faults.iter().any(is_halted)
                && self.campaigns(node, from, until).is_empty()
                && self.pre_vote_rounds(node, from, until).is_empty()
        });
        idle
    }
}

/// Adds to a line how often its event occurred, if that was more than once.
fn first_of((mut line, times): (Line, usize)) -> Line {
    if times > 1 {
        line.text += &format!(" (the first of {times} times)");
    }
    line
}
