//! Prints events as the lines of a story.
//!
//! Most lines start with the node and its term. Lines without new content are omitted: repeated heartbeats,
//! vote requests and replies, and entries that become durable at once.

use std::collections::{BTreeMap, BTreeSet};

use evidence::trace::{Role, SnapshotOrigin, TraceEvent, TransferProgress};
use raft_kv::raft::{
    AppendOutcome, Envelope, Message, NodeId, Output, Payload, RejectReason, RequestId, Term,
};

use super::monitor::name;
use super::network::{Event, Network};

/// The printed lines that are needed to omit repetitions.
#[derive(Debug, Default)]
pub(crate) struct Printer {
    /// The last message of each repeated kind on each link.
    last: BTreeMap<(NodeId, NodeId, Repeated), String>,
    /// The lines for lost messages that the current command has printed.
    lost: BTreeSet<String>,
    /// The last printed members of each node.
    members: BTreeMap<NodeId, String>,
}

/// Kinds of messages that are printed only if their content has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Repeated {
    Heartbeat,
    Acknowledgement,
    Question,
    Answer,
}

impl Printer {
    /// Begins a new command of the story. A lost message is printed again, even if an earlier command printed
    /// the same line.
    pub(crate) fn begin_command(&mut self) {
        self.lost.clear();
    }

    /// Returns the line for an event, or `None` if the event is not printed.
    pub(crate) fn line(&mut self, event: &Event, network: &Network) -> Option<String> {
        match event {
            Event::Output { node, term, output } => self.output(*node, *term, output, network),
            Event::Answer { node, term, command } => Some(format!("n{node}@{term} answers {command}")),
            Event::Lost(envelope) => match repeated(envelope) {
                Some(Repeated::Heartbeat | Repeated::Acknowledgement) => None,
                Some(Repeated::Question | Repeated::Answer) | None => {
                    let line = format!("{} is lost", message_line(envelope));
                    self.lost.insert(line.clone()).then_some(line)
                }
            },
            Event::Violation(what) => Some(format!("VIOLATION {what}")),
        }
    }

    fn output(&mut self, id: NodeId, term: Term, output: &Output, network: &Network) -> Option<String> {
        let what = match output {
            Output::Send(envelope) => {
                let line = message_line(envelope);
                if let Some(kind) = repeated(envelope) {
                    let last = self.last.insert((envelope.from, envelope.to, kind), line.clone());
                    if last.as_ref() == Some(&line) {
                        return None;
                    }
                }
                return Some(line);
            }
            Output::Write(_) => return None,
            Output::Apply(entries) => {
                let command = |payload: &Payload| matches!(payload, Payload::Command { .. });
                let names: Vec<_> =
                    entries.iter().filter(|entry| command(&entry.payload)).map(name).collect();
                if names.is_empty() {
                    return None;
                }
                format!("applies {}", names.join(" "))
            }
            Output::Restore(snapshot) => {
                format!(
                    "restores {}@{}: {}",
                    snapshot.index,
                    snapshot.term,
                    String::from_utf8_lossy(&snapshot.data)
                )
            }
            Output::ReadReady { request } => {
                format!("serves {}: {}", request_name(network, *request), list(&network.nodes[&id].state))
            }
            Output::Rejected { request, reason } => {
                format!("rejects {}: {}", request_name(network, *request), reason_name(*reason))
            }
            Output::Transferred { .. } | Output::Members(_) => return None,
            Output::AckEarly { .. } => "does not wait for the commit".to_owned(),
            Output::Trace(TraceEvent::Members { voters, learners, .. }) => {
                let nodes = |ids: &[evidence::history::NodeId]| {
                    nodes(&ids.iter().map(|id| id.0.into()).collect::<Vec<NodeId>>())
                };
                let mut what = format!("uses voters {}", nodes(voters));
                if !learners.is_empty() {
                    what += &format!(", learners {}", nodes(learners));
                }
                let known = self.members.insert(id, what.clone());
                // The initial configuration is not printed.
                if known.is_none_or(|known| known == what) {
                    return None;
                }
                what
            }
            Output::Log(line) => line.clone(),
            Output::Trace(event) => trace(event, network.nodes[&id].slow_disk)?,
        };
        Some(format!("n{id}@{term} {what}"))
    }
}

fn trace(event: &TraceEvent, slow_disk: bool) -> Option<String> {
    Some(match event {
        TraceEvent::Role { role, .. } => format!("is {}", role_name(*role)),
        TraceEvent::Vote { candidate, .. } => format!("votes for {candidate}"),
        TraceEvent::Append { first_index, entries, .. } => {
            let names: Vec<_> =
                (*first_index..).zip(entries).map(|(index, (term, _))| format!("{index}@{term}")).collect();
            format!("appends {}", names.join(" "))
        }
        TraceEvent::Truncate { from_index } => format!("removes all entries from {from_index} on"),
        TraceEvent::Commit { index, entry_term, .. } => format!("commits {index}@{entry_term}"),
        TraceEvent::Snapshot { index, entry_term, origin, .. } => {
            let how = match origin {
                SnapshotOrigin::Taken => "has taken",
                SnapshotOrigin::Installed => "has installed",
            };
            format!("{how} snapshot {index}@{entry_term}")
        }
        TraceEvent::MembersCommitted { index } => format!("commits the configuration of entry {index}"),
        TraceEvent::Read { lease_age_ms: Some(age), .. } => {
            format!("reads under a lease that is {age} ms old")
        }
        TraceEvent::Transfer { to, progress, .. } => match progress {
            TransferProgress::Requested => format!("starts a transfer to {to}"),
            TransferProgress::Sent => return None,
            TransferProgress::Done => format!("has transferred its leadership to {to}"),
            TransferProgress::Abandoned => format!("abandons the transfer to {to}"),
        },
        TraceEvent::Durable { index, .. } if slow_disk => format!("is durable up to {index}"),
        _ => return None,
    })
}

fn nodes(nodes: &[NodeId]) -> String {
    nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(" ")
}

fn repeated(envelope: &Envelope) -> Option<Repeated> {
    match &envelope.message {
        Message::Append { entries, .. } if entries.is_empty() => Some(Repeated::Heartbeat),
        Message::AppendReply { outcome: AppendOutcome::Matched { .. }, .. } => {
            Some(Repeated::Acknowledgement)
        }
        Message::PreVote { .. } | Message::Vote { .. } => Some(Repeated::Question),
        Message::PreVoteReply { .. } | Message::VoteReply { .. } => Some(Repeated::Answer),
        Message::Append { .. }
        | Message::AppendReply { .. }
        | Message::InstallSnapshot { .. }
        | Message::SnapshotReply { .. }
        | Message::Propose { .. }
        | Message::Change { .. }
        | Message::TimeoutNow
        | Message::ReadIndex { .. }
        | Message::ReadIndexReply { .. }
        | Message::Reject { .. } => None,
    }
}

fn message_line(envelope: &Envelope) -> String {
    let Envelope { from, to, term, message } = envelope;
    match message {
        // `PreVote` requests and the replies that grant them do not contain the sender's term.
        Message::PreVote { last_index, last_term } => {
            format!("n{from}@{} → n{to} PreVote for term {term}, last={last_index}@{last_term}", term - 1)
        }
        Message::PreVoteReply { granted: true } => {
            format!("n{from} → n{to} PreVoteReply yes, for term {term}")
        }
        message => format!("n{from}@{term} → n{to} {}", message_text(message)),
    }
}

fn message_text(message: &Message) -> String {
    match message {
        Message::PreVote { .. } | Message::PreVoteReply { granted: true } => {
            unreachable!("these are printed by message_line")
        }
        Message::PreVoteReply { granted: false } => "PreVoteReply no".to_owned(),
        Message::Vote { last_index, last_term, transfer } => {
            let cause = if *transfer { " by transfer" } else { "" };
            format!("Vote last={last_index}@{last_term}{cause}")
        }
        Message::TimeoutNow => "TimeoutNow".to_owned(),
        Message::Change { .. } => "Change".to_owned(),
        Message::VoteReply { granted } => format!("VoteReply {}", yes(*granted)),
        Message::Append { prev_index, prev_term, entries, commit, round } => {
            let names: Vec<_> = entries.iter().map(name).collect();
            format!(
                "Append prev={prev_index}@{prev_term} {} commit={commit}{}",
                list(&names),
                in_round(*round)
            )
        }
        Message::AppendReply { outcome: AppendOutcome::Matched { index }, round } => {
            format!("Matched {index}{}", in_round(*round))
        }
        Message::AppendReply { outcome, round } => {
            let AppendOutcome::Conflict { term, first_index, rejected_index } = outcome else {
                unreachable!("Matched is handled above")
            };
            let own = term.map_or("nothing there".to_owned(), |term| format!("term {term} there"));
            format!("Conflict at {rejected_index}: {own}, try {first_index}{}", in_round(*round))
        }
        Message::InstallSnapshot { index, last_term, offset, data, done, .. } => {
            let end = if *done { ", the last" } else { "" };
            let text = String::from_utf8_lossy(data);
            format!("InstallSnapshot {index}@{last_term} at byte {offset}: \"{text}\"{end}")
        }
        Message::SnapshotReply { index, next_offset, installed, .. } => {
            let next = if *installed { "installed".to_owned() } else { format!("next byte {next_offset}") };
            format!("SnapshotReply {index}: {next}")
        }
        Message::Propose { command, .. } => format!("Propose {}", String::from_utf8_lossy(command)),
        Message::ReadIndex { .. } => "ReadIndex".to_owned(),
        Message::ReadIndexReply { index, .. } => format!("ReadIndexReply {index}"),
        Message::Reject { reason, .. } => format!("Reject: {}", reason_name(*reason)),
    }
}

fn yes(granted: bool) -> &'static str {
    if granted { "yes" } else { "no" }
}

fn in_round(round: u64) -> String {
    if round == 0 { String::new() } else { format!(" round={round}") }
}

fn list(items: &[String]) -> String {
    format!("[{}]", items.join(" "))
}

fn request_name(network: &Network, request: RequestId) -> String {
    network.requests.get(&request).cloned().unwrap_or_else(|| "an earlier request".to_owned())
}

/// Returns the name of a role in a story.
pub(crate) fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}

fn reason_name(reason: RejectReason) -> &'static str {
    match reason {
        RejectReason::NoLeader => "no leader",
        RejectReason::NotLeader => "not the leader",
        RejectReason::NotReady => "not ready",
        RejectReason::Busy => "busy",
        RejectReason::ChangePending => "the last change is not committed",
        RejectReason::MemberExists => "already a member",
        RejectReason::MemberNotFound => "not a member",
        RejectReason::NotLearner => "not a learner",
        RejectReason::NotInSync => "not caught up",
        RejectReason::TooFewActive => "too few active voters",
        RejectReason::BadTransferee => "not a voter",
        RejectReason::Transferring => "transfer in progress",
        RejectReason::TransferTimedOut => "timed out",
    }
}
