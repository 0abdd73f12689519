//! The types of the protocol: the inputs and outputs of [`Raft::step`](super::Raft::step).
//!
//! This module contains no logic. A real node and the simulation use the same types, so the protocol behaves
//! identically in both.

use std::sync::Arc;

use evidence::trace::{Digest, TraceEvent};
use serde::{Deserialize, Serialize};

use super::events::bytes_digest;
use super::{MemberChange, Members};

/// The id of a node, counted from 1 and printed as `n1`, `n2`, ….
pub type NodeId = u64;
/// A term, counted from 1. 0 means "before the first election" (Raft paper, §5.1).
pub type Term = u64;
/// A position in the log, counted from 1. 0 means "before the first entry" (Raft paper, §5.3).
pub type Index = u64;

/// Identifies a client request. No two requests in the lifetime of a cluster have the same id.
///
/// The `incarnation` prevents a restarted node from answering a request that it received before the restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// The node that received the request from a client and will answer it.
    pub node: NodeId,
    /// A number that is different after each start of the node.
    pub incarnation: u64,
    /// The sequence number of the request, counted from 1 after each start of the node.
    pub sequence: u64,
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The index of the entry.
    pub index: Index,
    /// The term of the leader that created the entry.
    pub term: Term,
    /// What the entry contains.
    pub payload: Payload,
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// An empty entry. A new leader appends an empty entry first, so that it can commit the entries of former
    /// leaders (§5.4.2, §8).
    Noop,
    /// A client's command, which the protocol does not interpret.
    Command {
        /// The request to answer when the entry is applied.
        request: RequestId,
        /// The encoded command.
        command: Vec<u8>,
    },
    /// A membership configuration. A node uses the configuration as soon as the entry is in its log. The
    /// state machine ignores the entry.
    Members {
        /// The request to answer when the entry is applied.
        request: RequestId,
        /// All members.
        members: Members,
    },
}

/// The term and vote of a node, which must be durable before the node sends a message that depends on them
/// (Raft paper, Figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// The latest term that the node knows.
    pub term: Term,
    /// The candidate for which the node has voted in this term, if any.
    pub vote: Option<NodeId>,
}

/// An encoded state of the state machine, which the protocol does not interpret. Copies of this value share
/// the bytes and their digest. Copying the bytes or calculating the digest again would take too long in the
/// loop that sends heartbeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedState {
    bytes: Arc<[u8]>,
    digest: Digest,
}

impl EncodedState {
    /// Returns the digest of the bytes.
    pub(crate) fn digest(&self) -> Digest {
        self.digest
    }
}

impl From<Vec<u8>> for EncodedState {
    fn from(bytes: Vec<u8>) -> Self {
        Self { digest: bytes_digest(&bytes), bytes: bytes.into() }
    }
}

impl std::ops::Deref for EncodedState {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A state of the state machine and the log index to which it corresponds (Raft paper, §7).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The index of the last entry that the state includes.
    pub index: Index,
    /// The term of the entry at `index`.
    pub term: Term,
    /// The membership configuration after the entry at `index`.
    pub members: Members,
    /// The encoded state.
    pub data: EncodedState,
}

/// The state that a node recovers from its disk when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Term and vote.
    pub hard_state: HardState,
    /// The latest complete snapshot.
    pub snapshot: Option<Snapshot>,
    /// The entries after the snapshot, in order and without gaps.
    pub entries: Vec<Entry>,
}

/// One atomic write to the disk. The whole write must be durable before [`Input::Persisted`] reports its
/// `seq`.
///
/// The parts of a write are applied in this order: snapshot, truncation, entries, term and vote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// The sequence number of this write, counted from 1 after each start of the node.
    pub seq: u64,
    /// The snapshot to store. When the snapshot is durable, the entries up to its index may be deleted from
    /// the log.
    pub snapshot: Option<Snapshot>,
    /// Whether to delete the whole log. The snapshot replaces the log if the log does not contain the
    /// snapshot's last entry.
    pub reset_log: bool,
    /// The index of the first entry to remove. All entries after this entry are also removed.
    pub truncate_from: Option<Index>,
    /// The entries to append to the log.
    pub entries: Vec<Entry>,
    /// The term and vote to store.
    pub hard_state: Option<HardState>,
}

/// The inputs of a node.
#[derive(Clone, Debug)]
pub enum Input {
    /// One tick of time has passed.
    Tick,
    /// A message has arrived.
    Message(Envelope),
    /// A client requests that a command is replicated.
    Propose {
        /// The request to answer.
        request: RequestId,
        /// The encoded command.
        command: Vec<u8>,
    },
    /// A client requests a linearizable read.
    Read {
        /// The request to answer.
        request: RequestId,
    },
    /// A client requests a membership change.
    Change {
        /// The request to answer.
        request: RequestId,
        /// The change.
        change: MemberChange,
    },
    /// A client requests that this node, which must be the leader, transfers its leadership.
    Transfer {
        /// The request to answer.
        request: RequestId,
        /// The new leader.
        to: NodeId,
    },
    /// All writes up to and including `seq` are durable.
    Persisted {
        /// The `seq` of a [`Write`].
        seq: u64,
    },
    /// The node has encoded the state of its state machine after the entry at `index`, as a new snapshot.
    SnapshotTaken {
        /// The index of the last entry that the encoded state includes.
        index: Index,
        /// The encoded state.
        data: EncodedState,
    },
}

/// The outputs of a node. The code that calls [`Raft::step`](super::Raft::step) carries out the outputs in
/// order.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send this message now. All state on which the message depends is durable, unless a planted bug is
    /// active.
    Send(Envelope),
    /// Make this write durable, then report [`Input::Persisted`]. Carry out writes in the order of `seq`.
    Write(Write),
    /// Apply these committed entries in order. If an entry was requested by a client of this node, answer the
    /// client.
    Apply(Vec<Entry>),
    /// Write this line to the log for operators, if [`Config::logs`] is set.
    Log(String),
    /// Replace the state machine's state with this snapshot.
    Restore(Snapshot),
    /// The state machine has applied all entries up to the read index. Serve the read from the local state
    /// now.
    ReadReady {
        /// The request of the [`Input::Read`].
        request: RequestId,
    },
    /// A request from a client of this node was rejected. The rejected request had no effect and never will,
    /// unless the reason is [`RejectReason::TransferTimedOut`].
    Rejected {
        /// The request.
        request: RequestId,
        /// The reason, for the client's error message.
        reason: RejectReason,
    },
    /// The target of an [`Input::Transfer`] is now the leader.
    Transferred {
        /// The request.
        request: RequestId,
    },
    /// The current members of the cluster. Be ready to send messages to all members.
    Members(Members),
    /// Only with a planted bug: answer the client as if the command were committed and applied.
    AckEarly {
        /// The request.
        request: RequestId,
    },
    /// Write this event to the trace before the next outputs are carried out.
    Trace(TraceEvent),
}

/// Why a request was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RejectReason {
    /// The node does not know a leader.
    NoLeader,
    /// The node that received the forwarded request is not the leader.
    NotLeader,
    /// The leader has not yet committed an entry of its term (§6.4 of the thesis).
    NotReady,
    /// Too many requests are waiting.
    Busy,
    /// The previous membership change is not committed yet.
    ChangePending,
    /// The node to add is already a member.
    MemberExists,
    /// The node to promote or remove is not a member.
    MemberNotFound,
    /// The node to promote is already a voter.
    NotLearner,
    /// The learner to be promoted has not caught up.
    NotInSync,
    /// Too few voters of the new configuration have recently replied to the leader, so no entry could be
    /// committed after the change.
    TooFewActive,
    /// The target of a leadership transfer is not a voter.
    BadTransferee,
    /// The leader is transferring its leadership and accepts no new entries.
    Transferring,
    /// The target of a leadership transfer was not elected in time, but may still be elected later.
    TransferTimedOut,
}

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The sender's term. In a `PreVote` request and a granted `PreVoteReply`, this field contains the term
    /// in which the sender of the request would campaign.
    pub term: Term,
    /// The content.
    pub message: Message,
}

/// The messages between nodes (Raft paper, Figures 2 and 13; thesis, §6.4 and §9.6).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender, without changing the receiver's state (thesis,
    /// §9.6).
    PreVote {
        /// Index of the sender's last entry.
        last_index: Index,
        /// Term of the sender's last entry.
        last_term: Term,
    },
    /// The reply to a `PreVote`.
    PreVoteReply {
        /// Whether the sender of this reply would vote for the sender of the request.
        granted: bool,
    },
    /// RequestVote (Figure 2).
    Vote {
        /// Index of the candidate's last entry.
        last_index: Index,
        /// Term of the candidate's last entry.
        last_term: Term,
        /// Whether a leadership transfer started this campaign (thesis §3.10). If `transfer` is true, the
        /// receiver considers the request even if it receives messages from a leader.
        transfer: bool,
    },
    /// The leader requests that the receiver campaigns at once (thesis §3.10).
    TimeoutNow,
    /// The reply to a `Vote`.
    VoteReply {
        /// Whether the sender of this reply votes for the candidate.
        granted: bool,
    },
    /// AppendEntries (Figure 2). An `Append` without entries is a heartbeat.
    Append {
        /// Index of the entry before `entries`.
        prev_index: Index,
        /// Term of the entry at `prev_index`.
        prev_term: Term,
        /// The entries, in order. The number and total size of the entries in one message are limited.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: Index,
        /// The number of the leader's current read round. A reply with the number of a round confirms the
        /// leadership for all reads of this round (thesis, §6.4).
        round: u64,
    },
    /// The reply to an `Append`.
    AppendReply {
        /// Whether the follower's log matches the leader's log, and up to which index.
        outcome: AppendOutcome,
        /// The `round` of the `Append`.
        round: u64,
    },
    /// One chunk of a snapshot: InstallSnapshot (Figure 13).
    InstallSnapshot {
        /// The index of the last entry that the snapshot includes.
        index: Index,
        /// The term of the entry at `index`.
        last_term: Term,
        /// The membership configuration after the entry at `index`.
        members: Members,
        /// The byte offset of the chunk.
        offset: u64,
        /// The bytes of the chunk.
        data: Vec<u8>,
        /// Whether this is the last chunk.
        done: bool,
        /// The number of the leader's current read round, as in `Append`.
        round: u64,
    },
    /// The reply to an `InstallSnapshot`.
    SnapshotReply {
        /// The last index that the snapshot includes.
        index: Index,
        /// The byte offset of the next chunk that the follower expects.
        next_offset: u64,
        /// Whether the snapshot is installed and durable.
        installed: bool,
        /// The `round` of the `InstallSnapshot`.
        round: u64,
    },
    /// A follower forwards a client's command.
    Propose {
        /// The request that the follower will answer.
        request: RequestId,
        /// The encoded command.
        command: Vec<u8>,
    },
    /// A follower forwards a membership change.
    Change {
        /// The request that the follower will answer.
        request: RequestId,
        /// The change.
        change: MemberChange,
    },
    /// A follower asks for a read index (thesis, §6.4).
    ReadIndex {
        /// The request that the follower will answer.
        request: RequestId,
    },
    /// The reply to a `ReadIndex`. The follower serves the read when it has applied all entries up to the
    /// read index.
    ReadIndexReply {
        /// The request.
        request: RequestId,
        /// The read index.
        index: Index,
    },
    /// A forwarded request was rejected and had no effect.
    Reject {
        /// The request.
        request: RequestId,
        /// The reason.
        reason: RejectReason,
    },
}

/// The result of an `Append` at the follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// Up to this index, the follower's log is durable and matches the leader's log.
    Matched {
        /// The last matching index, which is at most `prev_index` plus the number of entries in the `Append`.
        index: Index,
    },
    /// The follower's log has no entry with the index `prev_index` and the term `prev_term`.
    Conflict {
        /// The term of the follower's entry at `prev_index`, if there is such an entry (§5.3, "can be
        /// optimized").
        term: Option<Term>,
        /// The index of the follower's first entry with the term `term`. If `term` is `None`, the index after
        /// the follower's last entry.
        first_index: Index,
        /// The `prev_index` that did not match, which distinguishes this reply from older replies.
        rejected_index: Index,
    },
}

/// The parameters of one node. Times are in ticks, unless the name of the field contains another unit.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this node.
    pub id: NodeId,
    /// The initial voters of the cluster. A node that is not an initial voter waits until it is added to the
    /// cluster.
    pub voters: Vec<NodeId>,
    /// Whether the disk of this node was lost. A node that has lost its disk campaigns only after it has
    /// received log entries, even if it is an initial voter.
    pub joins: bool,
    /// Whether the node reports what etcd logs at its default level, in the same words.
    pub logs: bool,
    /// The duration of a read lease in ms, or `None` to confirm each read with a majority (thesis, §6.4.1).
    /// Leases need `check_quorum`, and the duration must be shorter than the minimum election timeout. Use
    /// the same lease duration on all nodes.
    pub lease_ms: Option<u64>,
    /// Ticks between heartbeats, at least 1.
    pub heartbeat_ticks: u32,
    /// The minimum election timeout. Each timeout is drawn from `election_ticks..2 * election_ticks` (§5.2).
    pub election_ticks: u32,
    /// Whether to send `PreVote` requests before a campaign (thesis, §9.6).
    pub pre_vote: bool,
    /// Whether CheckQuorum is on. With CheckQuorum, a leader steps down if it receives no replies from a
    /// quorum for one election timeout. A follower ignores `Vote` requests for the minimum election timeout
    /// after each message from its leader (thesis, §6.2 and §4.2.3).
    pub check_quorum: bool,
    /// Maximum number of entries in one `Append`, at least 1.
    pub append_entries_max: usize,
    /// The maximum number of unanswered `Append` messages with entries to one follower, at least 1.
    pub pipeline_max: usize,
    /// Maximum number of bytes in one chunk of a snapshot, at least 1.
    pub snapshot_chunk_bytes: usize,
    /// Number of entries that stay in the log after a snapshot, so that slow followers do not need the
    /// snapshot.
    pub entries_kept: u64,
    /// The seed of the election timeouts.
    pub seed: u64,
}
