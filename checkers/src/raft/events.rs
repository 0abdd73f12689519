//! Reduces the trace of a node to the few events that concern elections, each with the state of the node.

use evidence::Evidence;
use evidence::history::trace::{
    LogIndex, Place, PreVoteAnswer, Role, Term, Trace, TraceEvent, TransferProgress,
};
use evidence::history::{NodeId, Time};

use super::LOGGED_WITHIN;

/// The last entry of a log. A greater value is more up-to-date (Raft paper, §5.4.1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogEnd {
    pub(super) term: Term,
    pub(super) index: LogIndex,
}

impl std::fmt::Display for LogEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

/// The events that concern elections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ElectionEvent {
    Boot { vote: Option<NodeId> },
    Exit,
    Term { previous: Term, reason: Reason },
    Role,
    Members,
    Vote { term: Term, candidate: NodeId },
    CampaignLost,
    PreVote,
    Answer { term: Term, candidate: NodeId, answer: PreVoteAnswer },
    TransferSent { to: NodeId },
}

/// Why a node entered a term.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    Campaign,
    Message,
    /// The node ended before its trace showed the reason.
    Unknown,
}

/// An event, and the state of the node directly after it.
#[derive(Clone, Copy)]
pub(super) struct NodeEvent<'a> {
    pub(super) place: Place<'a>,
    /// The time on the clock of the history.
    pub(super) at: Time,
    pub(super) kind: ElectionEvent,
    pub(super) term: Term,
    pub(super) role: Role,
    /// Empty if the node knows no configuration.
    pub(super) voters: &'a [NodeId],
    /// `None` if the trace does not show the end of the log.
    pub(super) log: Option<LogEnd>,
    /// The latest append or commit in the current term and role.
    pub(super) progress: Option<Place<'a>>,
}

impl NodeEvent<'_> {
    /// Returns whether a majority of the voters satisfies `counts`.
    pub(super) fn has_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        2 * self.voters.iter().filter(|&&voter| counts(voter)).count() > self.voters.len()
    }
}

/// The events of one node.
pub(super) struct NodeEvents<'a> {
    pub(super) id: NodeId,
    pub(super) trace: &'a Trace,
    pub(super) events: Vec<NodeEvent<'a>>,
}

impl<'a> NodeEvents<'a> {
    fn new(trace: &'a Trace, evidence: &Evidence, (mut voters, until): (&'a [NodeId], Time)) -> Self {
        let mut events = Vec::with_capacity(64);
        let mut term = 0;
        let mut role = Role::Follower;
        let mut log = None::<LogEnd>;
        let mut committed = None;
        let mut progress = None;

        for (place, event) in trace.events() {
            let kind = match *event {
                TraceEvent::Append { first_index, ref entries, .. } => {
                    let index = (first_index + entries.len() as LogIndex).saturating_sub(1);
                    log = entries.last().map(|&(term, _)| LogEnd { term, index });
                    progress = Some(place);
                    continue;
                }
                TraceEvent::Commit { index, entry_term, .. } => {
                    committed = Some(LogEnd { term: entry_term, index });
                    progress = Some(place);
                    continue;
                }
                TraceEvent::Truncate { .. } => {
                    log = None;
                    continue;
                }
                TraceEvent::Restore { index, .. } => {
                    // A node commits the last entry of a snapshot that it installs.
                    if log.is_none_or(|end| end.index < index) {
                        log = committed.filter(|entry| entry.index == index);
                    }
                    continue;
                }
                TraceEvent::Boot { term: found, vote, last_index, last_term, .. } => {
                    term = found;
                    role = Role::Follower;
                    progress = None;
                    log = Some(LogEnd { term: last_term, index: last_index });
                    ElectionEvent::Boot { vote }
                }
                TraceEvent::Term { term: entered } => {
                    progress = None;
                    ElectionEvent::Term {
                        previous: std::mem::replace(&mut term, entered),
                        reason: Reason::Unknown,
                    }
                }
                TraceEvent::Role { role: taken, term: current } => {
                    term = current;
                    role = taken;
                    progress = None;
                    ElectionEvent::Role
                }
                TraceEvent::Members { voters: ref current, .. } => {
                    voters = current;
                    ElectionEvent::Members
                }
                TraceEvent::Vote { term, candidate } => ElectionEvent::Vote { term, candidate },
                TraceEvent::PreVote { .. } => ElectionEvent::PreVote,
                TraceEvent::PreVoteAnswer { term: asked, candidate, answer } => {
                    // A log rarely shows the term. Only the count of occasions then uses it, and no text:
                    // that assumes a candidate in the term of this node.
                    let term = if asked == 0 { term.saturating_add(1) } else { asked };
                    let Some(candidate) = candidate.or_else(|| only_requester(evidence, place)) else {
                        continue;
                    };
                    ElectionEvent::Answer { term, candidate, answer }
                }
                TraceEvent::CampaignLost { .. } => ElectionEvent::CampaignLost,
                TraceEvent::Transfer { to, progress: TransferProgress::Sent, .. } => {
                    ElectionEvent::TransferSent { to }
                }
                TraceEvent::Exit | TraceEvent::Failpoint { .. } => ElectionEvent::Exit,
                _ => continue,
            };

            let at = evidence.time(place);
            let voters = if at < until { voters } else { &[] };
            events.push(NodeEvent { place, at, kind, term, role, voters, log, progress });
        }

        // The reason for a term shows only in later events, so a second pass fills the reasons in.
        for index in 0..events.len() {
            if let ElectionEvent::Term { previous, .. } = events[index].kind {
                events[index].kind = ElectionEvent::Term { previous, reason: reason(&events[index + 1..]) };
            }
        }

        Self { id: trace.node(), trace, events }
    }

    /// Returns each event with all that precede it.
    pub(super) fn with_earlier(&self) -> impl Iterator<Item = (&NodeEvent<'a>, &[NodeEvent<'a>])> {
        self.events.iter().enumerate().map(|(index, event)| (event, &self.events[..index]))
    }

    /// Returns the events from `from` to `until`, both included.
    pub(super) fn between(&self, from: Time, until: Time) -> &[NodeEvent<'a>] {
        let events = &self.events[..self.events.partition_point(|event| event.at <= until)];
        &events[events.partition_point(|event| event.at < from)..]
    }

    /// Returns the last event before the time `at`.
    pub(super) fn before(&self, at: Time) -> Option<&NodeEvent<'a>> {
        self.events[..self.events.partition_point(|event| event.at < at)].last()
    }
}

/// Returns the candidate of an answer whose log line names none, if only one node has just begun a round.
fn only_requester(evidence: &Evidence, answer: Place<'_>) -> Option<NodeId> {
    let at = evidence.time(answer);
    // The harness may read the line of the request after that of its answer.
    let recently = at.saturating_sub(LOGGED_WITHIN)..=at + LOGGED_WITHIN / 10;
    let mut requesters = evidence.member_traces().filter(|trace| {
        let is_round = |(at, event): (Time, &TraceEvent)| {
            matches!(event, TraceEvent::PreVote { .. }) && recently.contains(&at)
        };
        trace.node() != answer.node() && evidence.timed(trace).any(is_round)
    });
    let first = requesters.next()?;
    requesters.next().is_none().then_some(first.node())
}

/// Derives why a node entered a term from the events that follow. A candidate that campaigns again records
/// only the end of its previous campaign, because its role does not change.
fn reason(following: &[NodeEvent<'_>]) -> Reason {
    let lost = following.first().is_some_and(|event| event.kind == ElectionEvent::CampaignLost);
    match following.get(usize::from(lost)) {
        None | Some(NodeEvent { kind: ElectionEvent::Exit | ElectionEvent::Boot { .. }, .. }) => {
            Reason::Unknown
        }
        Some(NodeEvent { role: Role::Candidate, .. }) => Reason::Campaign,
        Some(_) => Reason::Message,
    }
}

/// The period in which a node led a term.
pub(super) struct Tenure<'a> {
    pub(super) elected: NodeEvent<'a>,
    /// `None` if the node leads at the end of its trace.
    pub(super) ended: Option<NodeEvent<'a>>,
}

impl Tenure<'_> {
    pub(super) fn leader(&self) -> NodeId {
        self.elected.place.node()
    }

    pub(super) fn until(&self) -> Time {
        self.ended.map_or(Time::MAX, |event| event.at)
    }
}

/// The events of all nodes.
pub(super) struct ClusterEvents<'a> {
    pub(super) nodes: Vec<NodeEvents<'a>>,
    pub(super) tenures: Vec<Tenure<'a>>,
    /// The time until which the voters of the events are certain.
    pub(super) voters_until: Time,
}

impl<'a> ClusterEvents<'a> {
    /// Returns no events if a node left no trace, because the missing events could justify what the other
    /// nodes did.
    pub(super) fn new(evidence: &'a Evidence) -> Self {
        let voters = super::voters::fixed_voters(evidence);
        let mut nodes = Vec::new();
        if super::silent_nodes(evidence).is_empty() {
            nodes.extend(evidence.member_traces().map(|trace| NodeEvents::new(trace, evidence, voters)));
        }
        let mut tenures = Vec::new();
        for NodeEvents { events, .. } in &nodes {
            for (index, event) in events.iter().enumerate() {
                if event.kind == ElectionEvent::Role && event.role == Role::Leader {
                    let ends = |later: &&NodeEvent<'_>| {
                        later.role != Role::Leader
                            || later.term != event.term
                            || later.kind == ElectionEvent::Exit
                    };
                    tenures
                        .push(Tenure { elected: *event, ended: events[index..].iter().find(ends).copied() });
                }
            }
        }
        Self { nodes, tenures, voters_until: voters.1 }
    }

    pub(super) fn node(&self, id: NodeId) -> Option<&NodeEvents<'a>> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Returns the tenure of the leader of a term.
    pub(super) fn tenure(&self, term: Term) -> Option<&Tenure<'a>> {
        self.tenures.iter().find(|tenure| tenure.elected.term == term)
    }

    /// Returns the tenure that began last before this time.
    pub(super) fn last_tenure(&self, at: Time) -> Option<&Tenure<'a>> {
        self.tenures.iter().filter(|tenure| tenure.elected.at <= at).max_by_key(|tenure| tenure.elected.at)
    }

    /// Returns all events, grouped by node.
    pub(super) fn all(&self) -> impl Iterator<Item = &NodeEvent<'a>> {
        self.nodes.iter().flat_map(|node| &node.events)
    }

    /// Returns the latest event of this kind on `node` at or before `until`.
    pub(super) fn latest(&self, node: NodeId, kind: ElectionEvent, until: Time) -> Option<&NodeEvent<'a>> {
        self.node(node)?.between(0, until).iter().rfind(|event| event.kind == kind)
    }

    /// Returns whether the leader of `term` asked `to` to campaign, at or before `until`.
    pub(super) fn is_transferred(&self, to: NodeId, term: Term, until: Time) -> bool {
        self.all().any(|event| {
            event.kind == ElectionEvent::TransferSent { to } && event.term == term && event.at <= until
        })
    }
}
