//! A counterexample: the operations and trace events that prove a violation.
//!
//! A violation refers to its events by file and line. But programs, pictures and bug reports need the
//! operations and trace events themselves, so this module looks up these events in the evidence.

use evidence::history::event_ref::lines_of;
use evidence::history::trace::{PreVoteAnswer, Role, SnapshotOrigin, Term, TraceEvent, TransferProgress};
use evidence::history::{Completion, EventRef, NodeId, Op, Operation, ProcessId, Time};
use evidence::{Evidence, Observable};
use serde::Serialize;

use crate::finding::Violation;

/// The operations and trace events that prove a violation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Counterexample {
    /// Operations of clients, in the order of invocation.
    pub operations: Vec<CoreOperation>,
    /// Trace events of nodes, in order of time.
    pub trace: Vec<CoreEvent>,
}

/// An operation of a counterexample.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CoreOperation {
    /// The client process.
    pub process: ProcessId,
    /// The node that received the request.
    pub node: Option<NodeId>,
    /// The operation.
    #[serde(flatten)]
    pub op: Op,
    /// The time just before the request was sent.
    pub invoked_ns: Time,
    /// The time when the client received the reply or gave up.
    pub completed_ns: Option<Time>,
    /// The result; `None` if the operation was still open at the end of the history.
    pub completion: Option<Completion>,
    /// The request and its result, with the values as they were recorded.
    pub text: String,
    /// The lines of the operation in the history file.
    pub lines: Vec<usize>,
    /// The position of the operation among all operations of the history.
    #[serde(skip)]
    pub(crate) index: usize,
}

/// A trace event of a counterexample.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CoreEvent {
    /// The node that recorded the event.
    pub node: NodeId,
    /// The time of the event, on the clock of the history.
    pub time_ns: Time,
    /// A description of the event.
    pub event: String,
    /// The trace file, relative to the run directory.
    #[serde(skip)]
    pub(crate) file: String,
    /// The line of the event in the trace file of the node.
    pub line: usize,
}

impl Counterexample {
    /// Looks up the events of a violation in the evidence.
    pub fn new(evidence: &Evidence, violation: &Violation) -> Counterexample {
        let named: Vec<&EventRef> = violation.events.iter().collect();
        let history = &evidence.history;
        let named_lines = lines_of(history.name(), &named);

        let operation = |operation: &Operation| {
            let events = std::iter::once(operation.invoke_event).chain(operation.complete_event);
            let lines = events.map(|event| history.line(event));
            lines.clone().any(|line| named_lines.contains(&line)).then(|| CoreOperation {
                process: operation.process,
                node: operation.node,
                op: operation.op.clone(),
                invoked_ns: operation.invoked_at,
                completed_ns: operation.completed_at,
                completion: operation.completion.clone(),
                text: history.result(operation),
                lines: lines.collect(),
                index: operation.index,
            })
        };
        let operations = history.operations().iter().filter_map(operation).collect();

        let mut trace = Vec::new();
        for (place, event) in evidence.traces.iter().flat_map(|trace| trace.named(&named)) {
            let EventRef { file, line } = place.locate();
            let time_ns = evidence.time(place);
            trace.push(CoreEvent {
                node: place.node(),
                time_ns,
                event: describe(evidence, event),
                file,
                line,
            });
        }
        trace.sort_by_key(|event| (event.time_ns, event.node));

        Counterexample { operations, trace }
    }

    /// Returns the operation that completes the violation; `None` if a trace event does. A timeout proves
    /// nothing, so such an operation counts from its invocation.
    pub fn guilty_operation(&self) -> Option<&CoreOperation> {
        let end = |operation: &&CoreOperation| match (&operation.completion, operation.completed_ns) {
            (Some(Completion::Ok(_) | Completion::Fail { .. }), Some(at)) => at,
            _ => operation.invoked_ns,
        };
        self.operations
            .iter()
            .max_by_key(end)
            .filter(|last| self.trace.iter().all(|event| event.time_ns <= end(last)))
    }

    /// Returns the times of all invocations, completions and trace events.
    pub(crate) fn times(&self) -> Vec<Time> {
        let of_clients =
            self.operations.iter().flat_map(|known| [Some(known.invoked_ns), known.completed_ns]);
        of_clients.flatten().chain(self.trace.iter().map(|event| event.time_ns)).collect()
    }
}

/// Describes a trace event in a few words.
pub fn describe(evidence: &Evidence, event: &TraceEvent) -> String {
    let has_terms = evidence.shows(Observable::Term);
    match event {
        TraceEvent::Role { role, .. } if !has_terms => describe_role(*role, 0),
        TraceEvent::Term { .. } | TraceEvent::Vote { .. } if !has_terms => "takes over".to_owned(),
        // Traces that are derived from a log contain 0 for an unknown term.
        TraceEvent::Boot { term: 0, last_index: 0, .. } => "starts".to_owned(),
        TraceEvent::Boot { term, last_index, last_term, .. } => {
            format!("starts in term {term}, log ends at {last_index}@{last_term}")
        }
        TraceEvent::Term { term } => format!("enters term {term}"),
        TraceEvent::Role { role, term } => describe_role(*role, *term),
        TraceEvent::Vote { term, candidate } => format!("votes for {candidate}{}", known(" in term ", *term)),
        TraceEvent::Append { first_index, entries, .. } => match entries.as_slice() {
            [] => format!("appends nothing at {first_index}"),
            [(term, _)] => format!("appends {first_index}@{term}"),
            [.., (term, _)] => {
                format!("appends {first_index} to {}@{term}", first_index + entries.len() as u64 - 1)
            }
        },
        TraceEvent::Truncate { from_index } => format!("truncates its log from {from_index}"),
        TraceEvent::Durable { index, entry_term } => format!("has {index}@{entry_term} on disk"),
        TraceEvent::Commit { index, entry_term, .. } => format!("commits {index}@{entry_term}"),
        TraceEvent::Apply { index, entry_term, .. } => format!("applies {index}@{entry_term}"),
        TraceEvent::Snapshot { index, entry_term, origin, .. } => match origin {
            SnapshotOrigin::Taken => format!("took a snapshot up to {index}{}", known("@", *entry_term)),
            SnapshotOrigin::Installed => {
                format!("installed a snapshot up to {index}{}", known("@", *entry_term))
            }
        },
        TraceEvent::Restore { index, .. } => format!("restores a snapshot up to {index}"),
        TraceEvent::Members { index, voters, .. } => {
            format!("uses the voters {} of entry {index}", evidence::text::names(voters))
        }
        TraceEvent::PreVote { term } => format!("requests PreVotes{}", known(" for term ", *term)),
        TraceEvent::PreVoteAnswer { term, candidate, answer } => {
            let answer = match answer {
                PreVoteAnswer::Granted => "granted",
                PreVoteAnswer::LeaderAlive => "rejected, there is a leader",
                PreVoteAnswer::LogBehind => "rejected, the candidate's log is behind",
                PreVoteAnswer::TermPassed => "rejected, the term is old",
            };
            let request = candidate.map_or("a PreVote".to_owned(), |of| format!("the PreVote of {of}"));
            format!("answers {request}{}: {answer}", known(" for term ", *term))
        }
        TraceEvent::CampaignLost { term, votes, voters } => {
            format!("ends its campaign in term {term} with {votes} of {voters} votes")
        }
        TraceEvent::Read { index, lease_age_ms: Some(age), .. } => {
            format!("serves a read at {index} by a lease of {age} ms")
        }
        TraceEvent::Read { index, .. } => format!("serves a read at {index}"),
        TraceEvent::MembersCommitted { index } => {
            format!("commits the configuration of entry {index}")
        }
        TraceEvent::Matched { term, follower } => {
            format!("counts an acknowledgement of {follower} in term {term}")
        }
        TraceEvent::SnapshotChunk { index, offset } => {
            format!("receives the snapshot up to {index} from byte {offset}")
        }
        TraceEvent::SnapshotSent { index, to } => {
            format!("starts to send a snapshot up to {index} to {to}")
        }
        TraceEvent::Transfer { to, progress, .. } => match progress {
            TransferProgress::Requested => format!("starts to transfer its leadership to {to}"),
            TransferProgress::Sent => format!("sends TimeoutNow to {to}"),
            TransferProgress::Done => format!("has transferred its leadership to {to}"),
            TransferProgress::Abandoned => format!("abandons the transfer to {to}"),
        },
        TraceEvent::VoteStored { term } => format!("has stored its vote of term {term}"),
        TraceEvent::State { index, state } => format!("has state {state} at index {index}"),
        TraceEvent::UnsettledState { index, state } => format!("may have state {state} at index {index}"),
        TraceEvent::Unanswered { action, .. } => format!("does not answer `{action}`"),
        TraceEvent::IncomparableStates { .. } => "has a state that cannot be compared".to_owned(),
        TraceEvent::Configuration(_) => "reports its members and settings".to_owned(),

        TraceEvent::GroupRole { group, role, term } => {
            format!("{} of group {group}", describe_role(*role, *term))
        }
        TraceEvent::Logged { index, op } => format!("has {op} at index {index} of its log"),
        TraceEvent::SecondResponse(responses) => {
            format!("has delivered two responses to {}", responses.op)
        }
        TraceEvent::Failpoint { name } => format!("dies at the failpoint {name}"),
        TraceEvent::Reset => "discards its Raft state".to_owned(),
        TraceEvent::OlderTerm { term } => format!("logs the older term {term}"),
        TraceEvent::LeaderWithoutTerm => "leads an unknown term".to_owned(),
        TraceEvent::UnreliableLog(_) => "has a log that cannot be read reliably".to_owned(),
        TraceEvent::StillLeads => "still leads".to_owned(),
        TraceEvent::SharedTerms => "allows several leaders in a term".to_owned(),
        TraceEvent::VoteReceived { term, voter, .. } => {
            format!("receives the vote of {voter}{}", known(" in term ", *term))
        }
        TraceEvent::VoteRefused { candidate } => format!("refuses its vote to {candidate}"),
        TraceEvent::VoteShown { term, vote: Some(vote) } => {
            format!("shows a vote for {vote}{}", known(" in term ", *term))
        }
        TraceEvent::VoteShown { term, vote: None } => format!("shows no vote{}", known(" in term ", *term)),
        TraceEvent::PreVoteReceived { from } => format!("receives the PreVote of {from}"),
        TraceEvent::LogsCompared { own, candidate } => {
            format!("compares {}@{} with its own {}@{}", candidate.1, candidate.0, own.1, own.0)
        }
        TraceEvent::Voters { count } => format!("uses a configuration with {count} voters"),
        TraceEvent::Progress(progress) => {
            format!("is at index {}", progress.reached().or(progress.last).unwrap_or(0))
        }
        TraceEvent::Exit => "has exited".to_owned(),
    }
}

/// Returns the term after these words, or nothing for 0, which stands for a term that the log does not show.
fn known(words: &str, term: Term) -> String {
    if term == 0 { String::new() } else { format!("{words}{term}") }
}

fn describe_role(role: Role, term: Term) -> String {
    match role {
        Role::Follower if term == 0 => "follower".to_owned(),
        Role::PreCandidate if term == 0 => "pre-candidate".to_owned(),
        Role::Candidate if term == 0 => "candidate".to_owned(),
        Role::Leader if term == 0 => "leads".to_owned(),
        Role::Leader => format!("leads term {term}"),
        Role::Candidate => format!("candidate in term {term}"),
        Role::PreCandidate => format!("pre-candidate in term {term}"),
        Role::Follower => format!("follower in term {term}"),
    }
}
