//! The trace of a node: the events of its Raft implementation, one JSON line per event.
//!
//! `HISTORY.md` specifies the trace format. Unknown fields are ignored, so a node may record additional
//! fields. An unknown event is an error, because a checker that ignores an event could give a wrong verdict.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::history::event_ref::lines_of;
use crate::history::json::{self, Line, Malformed, Warning};
use crate::history::{Completion, EventRef, NodeId, Op};

/// The version of the trace format.
pub(crate) const FORMAT: u32 = 2;

/// A Raft term, counted from 1; 0 means "before the first election".
pub type Term = u64;

/// A position in the replicated log, counted from 1; 0 means "before the first entry".
pub type LogIndex = u64;

/// The limit for terms and indexes. Many JSON readers do not represent larger numbers exactly.
pub const NUMBER_LIMIT: u64 = 1 << 53;

/// A 64-bit hash. JSON texts contain a digest as 16 hexadecimal digits, because many JSON readers do not
/// represent 64-bit numbers exactly.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub u64);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Digest {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.len() != 16 {
            return Err(serde::de::Error::custom(format!("`{text}` is not 16 hexadecimal digits")));
        }
        u64::from_str_radix(&text, 16).map(Digest).map_err(serde::de::Error::custom)
    }
}

/// The Raft role of a node, according to the node itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The node follows a leader or waits for a leader.
    Follower,
    /// The node requests PreVotes.
    PreCandidate,
    /// The node requests votes.
    Candidate,
    /// The node leads its term.
    Leader,
}

/// The origin of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotOrigin {
    /// The node took the snapshot of its own state machine.
    Taken,
    /// The node installed a snapshot that its leader sent.
    Installed,
}

/// The membership configuration in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// The nodes that vote.
    pub voters: Vec<NodeId>,
    /// The nodes that receive entries but do not vote.
    pub learners: Vec<NodeId>,
}

/// What a node reports about its cluster. All nodes of a cluster without faults must report the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReportedSettings {
    /// The members, in ascending order.
    pub members: Members,
    /// The settings of the whole cluster, by name. Each system has its own names.
    pub settings: BTreeMap<String, String>,
}

/// The indexes that a node without a trace has reported at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Progress {
    /// The index of the last entry in its log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<LogIndex>,
    /// Its commit index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<LogIndex>,
    /// The index of the last entry that it has applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<LogIndex>,
}

impl Progress {
    /// The index by which nodes are compared: the applied index, or else the commit index.
    pub fn reached(self) -> Option<LogIndex> {
        self.applied.or(self.commit)
    }
}

/// One event of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, strum::IntoStaticStr)]
#[serde(tag = "event", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum TraceEvent {
    /// The node has started and read its disk.
    Boot {
        /// The term found on disk.
        term: Term,
        /// The vote found on disk.
        vote: Option<NodeId>,
        /// The last index of the snapshot found on disk; 0 if there is no snapshot.
        snapshot_index: LogIndex,
        /// The index of the last entry found on disk. If the disk contains no entry after the snapshot,
        /// `last_index` is the last index of the snapshot.
        last_index: LogIndex,
        /// The term of the entry at `last_index`.
        last_term: Term,
        /// The length of an incompletely written record that the node removed from the end of its write-ahead
        /// log, in bytes.
        torn_bytes: u64,
    },
    /// The node has entered a term.
    Term {
        /// The term.
        term: Term,
    },
    /// The node has changed its role.
    Role {
        /// The new role.
        role: Role,
        /// The term of the role.
        term: Term,
    },
    /// The node has stored a vote durably and is about to send the vote. A vote for the node itself is
    /// counted instead of sent.
    Vote {
        /// The term of the vote.
        term: Term,
        /// The candidate.
        candidate: NodeId,
    },
    /// The node added entries to the end of its log in memory.
    Append {
        /// The node's term.
        term: Term,
        /// The term of the entry before the first new entry; 0 at the start of the log.
        prev_term: Term,
        /// The index of the first new entry.
        first_index: LogIndex,
        /// Term and digest of each entry.
        entries: Vec<(Term, Digest)>,
    },
    /// The node removed entries from the end of its log.
    Truncate {
        /// The index of the first removed entry.
        from_index: LogIndex,
    },
    /// The node's log is durable up to and including the entry at `index`.
    Durable {
        /// The last durable index.
        index: LogIndex,
        /// The term of the entry at `index`.
        entry_term: Term,
    },
    /// The commit index has changed.
    Commit {
        /// The node's term.
        term: Term,
        /// The new commit index.
        index: LogIndex,
        /// The term of the entry at `index`.
        entry_term: Term,
    },
    /// The node applied an entry to its state machine.
    Apply {
        /// The index of the entry.
        index: LogIndex,
        /// The term of the entry.
        entry_term: Term,
        /// Digest of the entry.
        digest: Digest,
        /// The digest of the whole state machine after the node applied the entry.
        state: Digest,
        /// The id of the client request that the entry executed. `None` if the entry executed no request,
        /// such as a no-op or a suppressed duplicate, or if the node does not record requests.
        #[serde(skip_serializing_if = "Option::is_none")]
        request: Option<Digest>,
    },
    /// The node has stored a snapshot durably.
    Snapshot {
        /// The index of the last entry that the snapshot contains.
        index: LogIndex,
        /// The term of the entry at `index`.
        entry_term: Term,
        /// Whether the node took the snapshot itself or installed a snapshot that its leader sent.
        origin: SnapshotOrigin,
        /// The digest of the encoded state in the snapshot.
        data: Digest,
        /// The membership configuration in the snapshot; `None` if the node does not record it.
        #[serde(skip_serializing_if = "Option::is_none")]
        members: Option<Box<Members>>,
    },
    /// The node replaced the state of its state machine by the state in a snapshot. A node restores a
    /// snapshot at a boot, or when the leader sends a snapshot.
    Restore {
        /// The index of the last entry that the snapshot contains.
        index: LogIndex,
        /// The digest of the whole state machine after the replacement.
        state: Digest,
    },
    /// The node starts to use a membership configuration.
    Members {
        /// The index of the log entry that contains the configuration; 0 for the initial configuration. If a
        /// snapshot contains the configuration, `index` is the last index of the snapshot.
        index: LogIndex,
        /// The nodes that vote.
        voters: Vec<NodeId>,
        /// The nodes that receive entries but do not vote.
        learners: Vec<NodeId>,
    },
    // The following events do not change the term, the vote, the log or the state of the node.
    /// The node requests PreVotes before it starts a campaign.
    PreVote {
        /// The term in which the node would campaign.
        term: Term,
    },
    /// The node answers a PreVote request.
    PreVoteAnswer {
        /// The term in which the candidate would campaign.
        term: Term,
        /// The node that requests the PreVote; `None` if a log does not name it.
        candidate: Option<NodeId>,
        /// The answer.
        answer: PreVoteAnswer,
    },
    /// A candidate ends its campaign without a majority.
    CampaignLost {
        /// The term of the campaign.
        term: Term,
        /// The number of votes that the candidate received, including its own vote.
        votes: u64,
        /// The number of voters.
        voters: u64,
    },
    /// The node serves a read from its state machine.
    Read {
        /// The node's term.
        term: Term,
        /// The last applied index.
        index: LogIndex,
        /// The age of the leader lease on which the read relied, in milliseconds. `None` if the read did not
        /// rely on a lease.
        lease_age_ms: Option<u64>,
    },
    /// An entry that contains a membership configuration is committed.
    MembersCommitted {
        /// The index of the entry.
        index: LogIndex,
    },
    /// A leader counts the first acknowledgement of a follower in its term.
    Matched {
        /// The term of the leader.
        term: Term,
        /// The sender of the acknowledgement.
        follower: NodeId,
    },
    /// A leader starts to send a snapshot.
    SnapshotSent {
        /// The index of the last entry that the snapshot contains.
        index: LogIndex,
        /// The receiver.
        to: NodeId,
    },
    /// A follower has received the next chunk of a snapshot.
    SnapshotChunk {
        /// The index of the last entry that the snapshot contains.
        index: LogIndex,
        /// The position of the chunk in the snapshot, in bytes.
        offset: u64,
    },
    /// A leader transfers its leadership to another node.
    Transfer {
        /// The term of the leader.
        term: Term,
        /// The target.
        to: NodeId,
        /// The progress of the transfer.
        progress: TransferProgress,
    },
    /// The storage has reported that a vote is durable.
    VoteStored {
        /// The term of the vote.
        term: Term,
    },
    /// The harness requested a digest of the node's state. Each system under test numbers its states
    /// differently.
    State {
        /// The index.
        index: LogIndex,
        /// The digest of the whole state at `index`.
        state: Digest,
    },
    /// Like [`State`](Self::State), but the digests of the nodes differed, and further requests neither
    /// proved nor refuted that.
    UnsettledState {
        /// The index.
        index: LogIndex,
        /// The digest, which may be that of an earlier index.
        state: Digest,
    },
    /// On request, the node reported its members and settings.
    Configuration(Box<ReportedSettings>),
    /// The node has changed its role in an additional Raft group. All other trace events belong to the main
    /// Raft group.
    GroupRole {
        /// The name of the group.
        group: String,
        /// The new role.
        role: Role,
        /// The term of the role in this group.
        term: Term,
    },
    /// At the end of the run, a committed entry in the system's own log contained an operation of a client.
    Logged {
        /// The position of the entry in the log of this node.
        index: LogIndex,
        /// The operation.
        op: Box<Op>,
    },
    /// A client of the node received two responses to one request.
    SecondResponse(Box<SecondResponse>),
    /// The node dies at a failpoint: a place in its code at which the run makes the node crash.
    Failpoint {
        /// The name of the failpoint.
        name: String,
    },
    /// The node has discarded its Raft state on purpose, so its terms begin again.
    Reset,
    /// The log of the node contains a term below an earlier one, but does not show that the node took a role
    /// in it.
    OlderTerm {
        /// The lower term.
        term: Term,
    },
    /// The log of the node shows that it leads, but not in which term.
    LeaderWithoutTerm,
    /// Another status response shows that the node leads the same term.
    StillLeads,
    /// The log of the node shows that it runs a variant of Raft in which a term can have several leaders.
    SharedTerms,
    /// The log of a candidate shows that it has received a vote.
    VoteReceived {
        /// The term of the vote.
        term: Term,
        /// The voter, as the system identifies it.
        voter: String,
        /// Whether the voter is known to be the candidate itself.
        own: bool,
    },
    /// The log of the node shows for whom it has voted.
    VoteShown {
        /// The term of the node.
        term: Term,
        /// The candidate; `None` if the node has not voted in this term.
        vote: Option<NodeId>,
    },
    /// The log of a pre-candidate shows that it has received a PreVote.
    PreVoteReceived {
        /// The node that has granted it, such as `n2`; or the name in the log, if no line has yet shown whose
        /// name that is.
        from: String,
    },
    /// The node refuses its vote.
    VoteRefused {
        /// The node that requests the vote.
        candidate: NodeId,
    },
    /// The node has compared the ends of two logs, and votes for the candidate.
    LogsCompared {
        /// The term and the index of the node's own last entry.
        own: (Term, LogIndex),
        /// The term and the index of the candidate's last entry.
        candidate: (Term, LogIndex),
    },
    /// The log of the node shows a configuration.
    Voters {
        /// The number of voters.
        count: u64,
    },
    /// The log of the node, or its response to a status request, shows how far it has come.
    Progress(Progress),
    /// After the cluster had settled, the nodes still reported their digests at different positions. Only the
    /// first node has this event.
    IncomparableStates {
        /// The index and the other values that each node reported.
        positions: String,
    },
    /// At the end of the run, the node did not answer a query that other nodes answered. All nodes had
    /// answered it after the boot.
    Unanswered {
        /// The field of the query in the description, such as `actions.digest`.
        action: String,
        /// For how long the query was repeated.
        waited_ms: u64,
        /// The last error.
        reason: String,
    },
    /// The harness cannot rely on its reading of the node's log from here on.
    UnreliableLog(Box<UnreliableLog>),
    /// The processes of the node have ended, for any reason. The harness records this event, because a node
    /// cannot record its own end.
    Exit,
}

impl TraceEvent {
    /// Returns the name of the event in a trace file.
    pub fn name(&self) -> &'static str {
        self.into()
    }

    /// Returns whether the event concerns the term, the role, the vote, the log, the members or the state of
    /// the node.
    pub fn changes_state(&self) -> bool {
        use TraceEvent::{Append, Apply, Commit, Durable, Members, Restore, Snapshot, Truncate, Vote};
        self.entered_term().is_some()
            || matches!(self, Vote { .. } | Append { .. } | Truncate { .. } | Durable { .. } | Commit { .. })
            || matches!(self, Apply { .. } | Snapshot { .. } | Restore { .. } | Members { .. })
    }

    /// Returns the term of the node, if the event is a boot, a new term or a new role.
    pub fn entered_term(&self) -> Option<Term> {
        match *self {
            Self::Boot { term, .. } | Self::Term { term } | Self::Role { term, .. } => Some(term),
            _ => None,
        }
    }

    /// Returns whether the event shows that the process of the node has ended, which can happen between any
    /// two events.
    pub fn ends_process(&self) -> bool {
        matches!(self, Self::Boot { .. } | Self::Exit | Self::Failpoint { .. })
    }
}

/// A log line whose events may be wrong, misplaced or missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnreliableLog {
    /// What is wrong.
    pub flaw: LogFlaw,
    /// The field of a pattern that matches the line, such as `leader.term`. Empty if a limit was exceeded.
    pub field: String,
    /// The beginning of the line.
    pub line: String,
    /// How long before this event the harness has read the line, in nanoseconds.
    pub age_ns: u64,
}

/// Why the reading of a log is not reliable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFlaw {
    /// The order of a line and one on another stream is not known.
    UnknownOrder,
    /// A line was read before its end, which has changed its meaning or has never come.
    Unfinished,
    /// One line has several events, because a line break is missing.
    Joined,
    /// A pattern has captured a part of a number, such as `1` of `1,000`.
    PartOfNumber,
    /// A term or an index is not a whole number below [`NUMBER_LIMIT`].
    NotANumber,
    /// A line exceeds the limit on its length.
    LongLine,
    /// The log exceeds the limit on its rate.
    Flood,
}

impl LogFlaw {
    /// Whether events are missing or wrong. Otherwise the trace has one possible reading of the log, which is
    /// enough to pass, but proves no violation.
    pub fn loses_events(self) -> bool {
        !matches!(self, Self::UnknownOrder | Self::Unfinished)
    }
}

/// The answer to a PreVote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PreVoteAnswer {
    /// The PreVote is granted.
    Granted,
    /// The PreVote is rejected, because the node has a leader.
    LeaderAlive,
    /// The PreVote is rejected, because the log of the candidate is behind.
    LogBehind,
    /// The PreVote is rejected, because the term of the request is old.
    TermPassed,
}

/// The progress of a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransferProgress {
    /// The leadership transfer was requested.
    Requested,
    /// The leader has sent the target a request to campaign (TimeoutNow).
    Sent,
    /// The target of the transfer has become leader.
    Done,
    /// The transfer was abandoned, or another node has become leader.
    Abandoned,
}

/// Two responses to a request that a client sent once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondResponse {
    /// The operation to which the request belongs.
    pub op: Op,
    /// The completion according to the first response. The history contains this completion.
    pub first: Completion,
    /// The completion according to the second response.
    pub second: Completion,
}

/// An event with its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceLine {
    /// The value of `CLOCK_MONOTONIC` at the event, in nanoseconds.
    /// [`History::time_of`](crate::history::History::time_of) converts it to a time of the history.
    pub at_ns: u64,
    /// The event.
    pub event: TraceEvent,
}

/// The line of a log from which the harness has derived an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSource {
    /// The text of the line.
    pub line: String,
    /// The patterns that match it, as a description writes them.
    pub patterns: Vec<String>,
    /// The last time at which the log did not have the line yet, on the clock of the trace.
    pub absent_at: u64,
}

impl TraceLine {
    /// Formats the event as a line of the trace of `node`, including the newline.
    pub fn to_json(&self, node: NodeId) -> String {
        self.to_json_from(node, None)
    }

    /// Like [`to_json`](Self::to_json), for an event that may come from a log.
    pub fn to_json_from(&self, node: NodeId, log_source: Option<&LogSource>) -> String {
        #[derive(Serialize)]
        struct WrittenLine<'a> {
            format: u32,
            node: NodeId,
            at: u64,
            #[serde(flatten)]
            event: &'a TraceEvent,
            #[serde(skip_serializing_if = "Option::is_none")]
            log_source: Option<&'a LogSource>,
        }
        let written = WrittenLine { format: FORMAT, node, at: self.at_ns, event: &self.event, log_source };
        serde_json::to_string(&written).expect("an event has string keys only") + "\n"
    }
}

/// The trace of one node, over all its restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    name: String,
    node: NodeId,
    lines: Vec<TraceLine>,
    /// The source of each event that comes from a log, by the index of the event.
    sources: BTreeMap<usize, LogSource>,
    /// The line of each event, if the file is a history. Otherwise empty, because each line has one event.
    numbers: Vec<usize>,
}

impl Trace {
    /// Creates a trace from events in memory. Findings refer to the trace by `name`, the name of its file
    /// relative to the run directory.
    pub fn new(name: &str, node: NodeId, lines: Vec<TraceLine>) -> Trace {
        Trace { name: name.to_owned(), node, lines, sources: BTreeMap::new(), numbers: Vec::new() }
    }

    /// Adds an event from the line of a history with this number.
    pub(super) fn push(&mut self, line: TraceLine, number: usize) {
        self.lines.push(line);
        self.numbers.push(number);
    }

    /// Reads the trace of `node`. `name` is the name of the trace file relative to the run directory.
    pub fn parse(text: &str, name: &str, node: NodeId) -> Result<(Trace, Vec<Warning>), Malformed> {
        let mut lines = json::lines(json::without_empty_end(text), name);
        let mut trace = Trace::new(name, node, Vec::new());
        for line in lines.by_ref() {
            let line = line?;
            if let Some(source) = line.optional("log_source")? {
                trace.sources.insert(trace.lines.len(), source);
            }
            trace.lines.push(read_line(&line, node)?);
        }
        Ok((trace, lines.warning().into_iter().collect()))
    }

    /// Returns the node that the trace belongs to.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns all lines of the trace, in the order in which they were written.
    pub fn lines(&self) -> &[TraceLine] {
        &self.lines
    }

    /// Returns whether the trace contains a [`TraceEvent::Exit`].
    pub(crate) fn records_exits(&self) -> bool {
        self.lines.iter().any(|line| matches!(line.event, TraceEvent::Exit))
    }

    /// Returns the events with their places in the trace.
    pub fn events(&self) -> impl Iterator<Item = (Place<'_>, &TraceEvent)> {
        self.lines.iter().enumerate().map(|(index, line)| (Place { trace: self, index }, &line.event))
    }

    /// Returns the events at the given places, with their places.
    pub fn named(&self, places: &[&EventRef]) -> impl Iterator<Item = (Place<'_>, &TraceEvent)> {
        let lines = lines_of(&self.name, places);
        self.events().filter(move |(place, _)| lines.contains(&place.line()))
    }
}

/// The place of an event in a trace.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    trace: &'a Trace,
    index: usize,
}

impl Place<'_> {
    /// Returns the node that recorded the event.
    pub fn node(&self) -> NodeId {
        self.trace.node
    }

    /// Returns the real time of the event, which orders the events of all nodes. For a duration, use
    /// [`Evidence::time`](crate::Evidence::time).
    pub fn at_ns(&self) -> u64 {
        self.trace.lines[self.index].at_ns
    }

    /// Returns the file and the line of the event.
    pub fn locate(&self) -> EventRef {
        EventRef { file: self.trace.name.clone(), line: self.line() }
    }

    /// Returns the line of a log from which the event was derived.
    pub fn source(&self) -> Option<&LogSource> {
        self.trace.sources.get(&self.index)
    }

    /// Quotes that line.
    pub fn quote(&self) -> Option<String> {
        Some(format!("{} logged: {}", self.node(), crate::text::log_lines::readable(&self.source()?.line)))
    }

    /// Returns the place of the previous event of the same trace.
    pub fn previous(&self) -> Option<Self> {
        Some(Self { index: self.index.checked_sub(1)?, ..*self })
    }

    /// Returns the earlier events of the same trace, beginning with the latest.
    pub fn preceding(&self) -> impl Iterator<Item = &TraceEvent> {
        self.trace.lines[..self.index].iter().rev().map(|line| &line.event)
    }

    /// Returns the later events of the same trace.
    pub fn following(&self) -> impl Iterator<Item = &TraceEvent> {
        self.trace.lines[self.index + 1..].iter().map(|line| &line.event)
    }

    fn line(&self) -> usize {
        self.trace.numbers.get(self.index).copied().unwrap_or(self.index + 1)
    }
}

fn read_line(line: &Line<'_>, node: NodeId) -> Result<TraceLine, Malformed> {
    line.expect_format(FORMAT)?;
    let writer: NodeId = line.field("node")?;
    if writer != node {
        return Err(line.malformed("node", format!("an event of {writer} in the trace of {node}")));
    }
    Ok(TraceLine { at_ns: line.field("at")?, event: read_event(line)? })
}

pub(super) fn read_event(line: &Line<'_>) -> Result<TraceEvent, Malformed> {
    let event = line.text("event")?;
    Ok(match &*event {
        "boot" => TraceEvent::Boot {
            term: number(line, "term")?,
            vote: line.optional("vote")?,
            snapshot_index: number(line, "snapshot_index")?,
            last_index: number(line, "last_index")?,
            last_term: number(line, "last_term")?,
            torn_bytes: line.optional("torn_bytes")?.unwrap_or(0),
        },
        "term" => TraceEvent::Term { term: number(line, "term")? },
        "role" => TraceEvent::Role { role: line.field("role")?, term: number(line, "term")? },
        "vote" => TraceEvent::Vote { term: number(line, "term")?, candidate: line.field("candidate")? },
        "append" => TraceEvent::Append {
            term: number(line, "term")?,
            prev_term: number(line, "prev_term")?,
            first_index: first_index(line)?,
            entries: entries(line)?,
        },
        "truncate" => TraceEvent::Truncate { from_index: number(line, "from_index")? },
        "durable" => {
            TraceEvent::Durable { index: number(line, "index")?, entry_term: number(line, "entry_term")? }
        }
        "commit" => TraceEvent::Commit {
            term: number(line, "term")?,
            index: number(line, "index")?,
            entry_term: number(line, "entry_term")?,
        },
        "apply" => TraceEvent::Apply {
            index: number(line, "index")?,
            entry_term: number(line, "entry_term")?,
            digest: line.field("digest")?,
            state: line.field("state")?,
            request: line.optional("request")?,
        },
        "snapshot" => TraceEvent::Snapshot {
            index: number(line, "index")?,
            entry_term: number(line, "entry_term")?,
            origin: line.field("origin")?,
            data: line.field("data")?,
            members: line.optional("members")?,
        },
        "restore" => TraceEvent::Restore { index: number(line, "index")?, state: line.field("state")? },
        "members" => TraceEvent::Members {
            index: number(line, "index")?,
            voters: line.field("voters")?,
            learners: line.field("learners")?,
        },
        "pre_vote" => TraceEvent::PreVote { term: number(line, "term")? },
        "pre_vote_answer" => TraceEvent::PreVoteAnswer {
            term: number(line, "term")?,
            candidate: line.optional("candidate")?,
            answer: line.field("answer")?,
        },
        "campaign_lost" => TraceEvent::CampaignLost {
            term: number(line, "term")?,
            votes: line.field("votes")?,
            voters: line.field("voters")?,
        },
        "read" => TraceEvent::Read {
            term: number(line, "term")?,
            index: number(line, "index")?,
            lease_age_ms: line.optional::<Option<u64>>("lease_age_ms")?.flatten(),
        },
        "members_committed" => TraceEvent::MembersCommitted { index: number(line, "index")? },
        "matched" => TraceEvent::Matched { term: number(line, "term")?, follower: line.field("follower")? },
        "snapshot_chunk" => {
            TraceEvent::SnapshotChunk { index: number(line, "index")?, offset: number(line, "offset")? }
        }
        "snapshot_sent" => TraceEvent::SnapshotSent { index: number(line, "index")?, to: line.field("to")? },
        "transfer" => TraceEvent::Transfer {
            term: number(line, "term")?,
            to: line.field("to")?,
            progress: line.field("progress")?,
        },
        "vote_stored" => TraceEvent::VoteStored { term: number(line, "term")? },
        "state" => TraceEvent::State { index: number(line, "index")?, state: line.field("state")? },
        "unsettled_state" => {
            TraceEvent::UnsettledState { index: number(line, "index")?, state: line.field("state")? }
        }
        "configuration" => TraceEvent::Configuration(Box::new(ReportedSettings {
            members: line.field("members")?,
            settings: line.field("settings")?,
        })),
        "group_role" => TraceEvent::GroupRole {
            group: line.field("group")?,
            role: line.field("role")?,
            term: number(line, "term")?,
        },
        "logged" => TraceEvent::Logged { index: number(line, "index")?, op: line.field("op")? },
        "second_response" => TraceEvent::SecondResponse(Box::new(SecondResponse {
            op: line.field("op")?,
            first: line.field("first")?,
            second: line.field("second")?,
        })),
        "failpoint" => TraceEvent::Failpoint { name: line.field("name")? },
        "reset" => TraceEvent::Reset,
        "older_term" => TraceEvent::OlderTerm { term: number(line, "term")? },
        "leader_without_term" => TraceEvent::LeaderWithoutTerm,
        "still_leads" => TraceEvent::StillLeads,
        "shared_terms" => TraceEvent::SharedTerms,
        "vote_received" => TraceEvent::VoteReceived {
            term: number(line, "term")?,
            voter: line.field("voter")?,
            own: line.field("own")?,
        },
        "vote_shown" => TraceEvent::VoteShown { term: number(line, "term")?, vote: line.optional("vote")? },
        "pre_vote_received" => TraceEvent::PreVoteReceived { from: line.field("from")? },
        "vote_refused" => TraceEvent::VoteRefused { candidate: line.field("candidate")? },
        "logs_compared" => {
            TraceEvent::LogsCompared { own: line.field("own")?, candidate: line.field("candidate")? }
        }
        "voters" => TraceEvent::Voters { count: line.field("count")? },
        "progress" => TraceEvent::Progress(Progress {
            last: line.optional("last")?,
            commit: line.optional("commit")?,
            applied: line.optional("applied")?,
        }),
        "unanswered" => TraceEvent::Unanswered {
            action: line.field("action")?,
            waited_ms: number(line, "waited_ms")?,
            reason: line.field("reason")?,
        },
        "incomparable_states" => TraceEvent::IncomparableStates { positions: line.field("positions")? },
        "unreliable_log" => TraceEvent::UnreliableLog(Box::new(UnreliableLog {
            flaw: line.field("flaw")?,
            field: line.field("field")?,
            line: line.field("line")?,
            age_ns: line.field("age_ns")?,
        })),
        "exit" => TraceEvent::Exit,
        event => return Err(line.malformed("event", format!("`{event}` is not an event of format {FORMAT}"))),
    })
}

/// Reads a term or an index.
fn number(line: &Line<'_>, name: &str) -> Result<u64, Malformed> {
    let number = line.field(name)?;
    if number < NUMBER_LIMIT {
        Ok(number)
    } else {
        Err(line.malformed(name, format!("{number} is too large")))
    }
}

/// Reads the index of the first entry of an append event. Returns an error for index 0, because entries are
/// counted from 1.
fn first_index(line: &Line<'_>) -> Result<LogIndex, Malformed> {
    match number(line, "first_index")? {
        0 => Err(line.malformed("first_index", "no entry has index 0")),
        index => Ok(index),
    }
}

fn entries(line: &Line<'_>) -> Result<Vec<(Term, Digest)>, Malformed> {
    let entries: Vec<(Term, Digest)> = line.field("entries")?;
    match entries.iter().find(|(term, _)| *term >= NUMBER_LIMIT) {
        Some((term, _)) => Err(line.malformed("entries", format!("term {term} is too large"))),
        None => Ok(entries),
    }
}
