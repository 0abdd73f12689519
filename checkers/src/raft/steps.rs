//! Reduces the trace of a node to the few events that concern elections, each with the state of the node.

use evidence::Evidence;
use evidence::history::trace::{
    LogIndex, Place, PreVoteAnswer, Role, Term, Trace, TraceEvent, TransferPhase,
};
use evidence::history::{NodeId, Time};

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
pub(super) enum StepKind {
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
pub(super) struct NodeStep<'a> {
    pub(super) place: Place<'a>,
    /// The time on the clock of the history.
    pub(super) at: Time,
    pub(super) kind: StepKind,
    pub(super) term: Term,
    pub(super) role: Role,
    /// Empty if the node knows no configuration.
    pub(super) voters: &'a [NodeId],
    /// `None` if the trace does not show the end of the log.
    pub(super) log: Option<LogEnd>,
    /// The latest append or commit in the current term and role.
    pub(super) progress: Option<Place<'a>>,
}

impl NodeStep<'_> {
    /// Returns whether a majority of the voters satisfies `counts`.
    pub(super) fn has_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        2 * self.voters.iter().filter(|&&voter| counts(voter)).count() > self.voters.len()
    }
}

/// The steps of one node.
pub(super) struct NodeSteps<'a> {
    pub(super) id: NodeId,
    pub(super) trace: &'a Trace,
    pub(super) steps: Vec<NodeStep<'a>>,
}

impl<'a> NodeSteps<'a> {
    fn new(trace: &'a Trace, evidence: &Evidence, (mut voters, until): (&'a [NodeId], Time)) -> Self {
        let mut steps = Vec::with_capacity(64);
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
                    StepKind::Boot { vote }
                }
                TraceEvent::Term { term: entered } => {
                    progress = None;
                    StepKind::Term {
                        previous: std::mem::replace(&mut term, entered),
                        reason: Reason::Unknown,
                    }
                }
                TraceEvent::Role { role: taken, term: current } => {
                    term = current;
                    role = taken;
                    progress = None;
                    StepKind::Role
                }
                TraceEvent::Members { voters: ref current, .. } => {
                    voters = current;
                    StepKind::Members
                }
                TraceEvent::Vote { term, candidate } => StepKind::Vote { term, candidate },
                TraceEvent::PreVote { .. } => StepKind::PreVote,
                TraceEvent::PreVoteAnswer { term, candidate, answer } => {
                    StepKind::Answer { term, candidate, answer }
                }
                TraceEvent::CampaignLost { .. } => StepKind::CampaignLost,
                TraceEvent::Transfer { to, phase: TransferPhase::Sent, .. } => StepKind::TransferSent { to },
                TraceEvent::Exit | TraceEvent::Failpoint { .. } => StepKind::Exit,
                _ => continue,
            };
            let at = evidence.time(place);
            let voters = if at < until { voters } else { &[] };
            steps.push(NodeStep { place, at, kind, term, role, voters, log, progress });
        }
        for index in 0..steps.len() {
            if let StepKind::Term { previous, .. } = steps[index].kind {
                steps[index].kind = StepKind::Term { previous, reason: reason(&steps[index + 1..]) };
            }
        }
        Self { id: trace.node(), trace, steps }
    }

    /// Returns the steps from `from` to `until`, both included.
    pub(super) fn between(&self, from: Time, until: Time) -> &[NodeStep<'a>] {
        let steps = &self.steps[..self.steps.partition_point(|step| step.at <= until)];
        &steps[steps.partition_point(|step| step.at < from)..]
    }

    /// Returns the last step before the time `at`.
    pub(super) fn before(&self, at: Time) -> Option<&NodeStep<'a>> {
        self.steps[..self.steps.partition_point(|step| step.at < at)].last()
    }
}

/// Derives why a node entered a term from the steps that follow. A candidate that campaigns again records only the end
/// of its previous campaign, because its role does not change.
fn reason(following: &[NodeStep<'_>]) -> Reason {
    let lost = following.first().is_some_and(|step| step.kind == StepKind::CampaignLost);
    match following.get(usize::from(lost)) {
        None | Some(NodeStep { kind: StepKind::Exit | StepKind::Boot { .. }, .. }) => Reason::Unknown,
        Some(NodeStep { role: Role::Candidate, .. }) => Reason::Campaign,
        Some(_) => Reason::Message,
    }
}

/// The period in which a node led a term.
pub(super) struct Tenure<'a> {
    pub(super) elected: NodeStep<'a>,
    /// `None` if the node leads at the end of its trace.
    pub(super) ended: Option<NodeStep<'a>>,
}

impl Tenure<'_> {
    pub(super) fn leader(&self) -> NodeId {
        self.elected.place.node()
    }

    pub(super) fn until(&self) -> Time {
        self.ended.map_or(Time::MAX, |step| step.at)
    }
}

/// The steps of all nodes.
pub(super) struct ClusterSteps<'a> {
    pub(super) nodes: Vec<NodeSteps<'a>>,
    pub(super) tenures: Vec<Tenure<'a>>,
    /// The time until which the voters of the steps are certain.
    pub(super) voters_until: Time,
}

impl<'a> ClusterSteps<'a> {
    /// Returns no steps if a node left no trace, because the missing events could justify what the other nodes did.
    pub(super) fn new(evidence: &'a Evidence) -> Self {
        let traces = if super::silent_nodes(evidence).is_empty() { &evidence.traces[..] } else { &[] };
        let voters = super::voters::fixed_voters(evidence);
        let nodes: Vec<_> = traces.iter().map(|trace| NodeSteps::new(trace, evidence, voters)).collect();
        let mut tenures = Vec::new();
        for NodeSteps { steps, .. } in &nodes {
            for (index, step) in steps.iter().enumerate() {
                if step.kind == StepKind::Role && step.role == Role::Leader {
                    let ends = |later: &&NodeStep<'_>| {
                        later.role != Role::Leader || later.term != step.term || later.kind == StepKind::Exit
                    };
                    tenures.push(Tenure { elected: *step, ended: steps[index..].iter().find(ends).copied() });
                }
            }
        }
        Self { nodes, tenures, voters_until: voters.1 }
    }

    pub(super) fn node(&self, id: NodeId) -> Option<&NodeSteps<'a>> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Returns all steps, grouped by node.
    pub(super) fn all(&self) -> impl Iterator<Item = &NodeStep<'a>> {
        self.nodes.iter().flat_map(|node| &node.steps)
    }

    /// Returns the latest step of this kind that `node` took at or before `until`.
    pub(super) fn latest(&self, node: NodeId, kind: StepKind, until: Time) -> Option<&NodeStep<'a>> {
        self.node(node)?.between(0, until).iter().rfind(|step| step.kind == kind)
    }

    /// Returns whether the leader of `term` asked `to` to campaign, at or before `until`.
    pub(super) fn is_transferred(&self, to: NodeId, term: Term, until: Time) -> bool {
        self.all()
            .any(|step| step.kind == StepKind::TransferSent { to } && step.term == term && step.at <= until)
    }
}
