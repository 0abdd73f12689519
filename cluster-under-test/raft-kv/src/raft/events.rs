//! The events that a node reports in its [trace](crate::trace).

use serde::{Serialize, Serializer};

use super::{Entry, Index, Member, NodeId, Payload, RequestId, Role, Suffrage, Term};
use crate::hash::Hasher;

/// A 64-bit hash, written as 16 hexadecimal digits, because many JSON parsers round large numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Digest(pub u64);

impl Digest {
    /// Returns the digest of bytes, such as an encoded state.
    pub fn of_bytes(bytes: &[u8]) -> Self {
        Self(Hasher::default().field(bytes).finish())
    }

    /// Returns the digest of the id of a request.
    pub fn of_request(request: RequestId) -> Self {
        Self(with_request(Hasher::default(), request).finish())
    }

    /// Returns the digest of an entry: its index, term and payload.
    pub fn of_entry(entry: &Entry) -> Self {
        let hasher = Hasher::default().number(entry.index).number(entry.term);
        Self(match &entry.payload {
            Payload::Noop => hasher.number(0).finish(),
            Payload::Command { request, command } => {
                with_request(hasher.number(1), *request).field(command).finish()
            }
            Payload::Members { request, members } => {
                let hasher = with_request(hasher.number(2), *request);
                let add = |hasher: Hasher, (node, member): (&NodeId, &Member)| {
                    let voter = u64::from(member.suffrage == Suffrage::Voter);
                    hasher.number(*node).number(voter).field(member.address.as_bytes())
                };
                members.0.iter().fold(hasher, add).finish()
            }
        })
    }
}

impl Serialize for Digest {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:016x}", self.0))
    }
}

/// An event in the trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum TraceEvent {
    /// The node has started and recovered its state from disk.
    Boot {
        /// The planted bug, if any.
        bug: Option<String>,
        /// Whether PreVote is on.
        pre_vote: bool,
        /// Whether CheckQuorum is on.
        check_quorum: bool,
        /// The term found on disk.
        term: Term,
        /// The vote found on disk.
        #[serde(serialize_with = "optional_node_name")]
        vote: Option<NodeId>,
        /// Index of the snapshot found on disk, or 0 if there is none.
        snapshot_index: Index,
        /// Index of the last entry found on disk, or of the snapshot if there are no later entries.
        last_index: Index,
        /// Term of the entry at `last_index`.
        last_term: Term,
        /// The number of bytes of an incomplete record that were removed from the end of the write-ahead log.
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
        /// The term in which the node has this role.
        term: Term,
    },
    /// The node's vote is durable and is about to be sent (or counted, if the node votes for itself).
    Vote {
        /// The term of the vote.
        term: Term,
        /// The candidate that receives the vote.
        #[serde(serialize_with = "node_name")]
        candidate: NodeId,
    },
    /// Entries were added to the end of the log in memory.
    Append {
        /// The node's term.
        term: Term,
        /// The term of the entry before `first_index`, or 0 at the start of the log.
        prev_term: Term,
        /// Index of the first entry.
        first_index: Index,
        /// Term and digest of each entry.
        entries: Vec<(Term, Digest)>,
    },
    /// Entries were removed from the end of the log.
    Truncate {
        /// The index of the first removed entry.
        from_index: Index,
    },
    /// More entries of the log are durable.
    Durable {
        /// The last durable index.
        index: Index,
        /// The term of the entry at `index`.
        entry_term: Term,
    },
    /// The commit index has increased.
    Commit {
        /// The node's term.
        term: Term,
        /// The new commit index.
        index: Index,
        /// The term of the entry at `index`.
        entry_term: Term,
    },
    /// An entry was applied.
    Apply {
        /// The index of the entry.
        index: Index,
        /// The term of the entry.
        entry_term: Term,
        /// Digest of the entry.
        digest: Digest,
        /// Digest of the whole state after applying the entry.
        state: Digest,
        /// Digest of the id of the request that was executed. Missing if the entry contains no command, or a duplicate.
        #[serde(skip_serializing_if = "Option::is_none")]
        request: Option<Digest>,
    },
    /// A snapshot is durable.
    Snapshot {
        /// The last index that the snapshot includes.
        index: Index,
        /// The term of the entry at `index`.
        entry_term: Term,
        /// Whether this node has taken the snapshot or installed it from the leader.
        origin: SnapshotOrigin,
        /// Digest of the encoded state.
        data: Digest,
        /// The membership configuration in the snapshot.
        members: Box<MemberIds>,
    },
    /// The state of the state machine was replaced by a snapshot: when the node started, or when it installed a
    /// snapshot.
    Restore {
        /// The last index that the snapshot includes.
        index: Index,
        /// Digest of the restored state.
        state: Digest,
    },
    /// The node asks whether it could win an election.
    PreVote {
        /// The term in which the node would campaign.
        term: Term,
    },
    /// The node answers a `PreVote` request.
    PreVoteAnswer {
        /// The term in which the sender would campaign.
        term: Term,
        /// The sender of the request.
        #[serde(serialize_with = "node_name")]
        candidate: NodeId,
        /// The answer.
        answer: PreVoteAnswer,
    },
    /// A candidate has ended its campaign without a majority of the votes.
    CampaignLost {
        /// The term of the campaign.
        term: Term,
        /// The number of votes received, including the candidate's own.
        votes: u64,
        /// The number of voters.
        voters: u64,
    },
    /// A read is served from the state machine.
    Read {
        /// The node's term.
        term: Term,
        /// The last applied index.
        index: Index,
        /// The age of the lease in ms, or `null` if the read did not use a lease.
        lease_age_ms: Option<u64>,
    },
    /// The membership configuration that the node uses has changed, or the node has started.
    Members {
        /// The index of the entry that contains the configuration, or 0 for the initial configuration.
        index: Index,
        /// The members with a vote.
        #[serde(serialize_with = "node_names")]
        voters: Vec<NodeId>,
        /// The members without a vote, which only receive entries.
        #[serde(serialize_with = "node_names")]
        learners: Vec<NodeId>,
    },
    /// A membership configuration is committed.
    MembersCommitted {
        /// The index of the entry that contains the configuration.
        index: Index,
    },
    /// A leader counts the first acknowledgement of a follower in its term.
    Matched {
        /// The term of the leader.
        term: Term,
        /// The sender of the acknowledgement.
        #[serde(serialize_with = "node_name")]
        follower: NodeId,
    },
    /// A leader starts to send a snapshot to a follower that needs compacted entries.
    SnapshotSent {
        /// The last index that the snapshot includes.
        index: Index,
        /// The follower.
        #[serde(serialize_with = "node_name")]
        to: NodeId,
    },
    /// A follower has received the next chunk of a snapshot.
    SnapshotChunk {
        /// The index of the last entry that the snapshot contains.
        index: Index,
        /// The position of the chunk in the snapshot, in bytes.
        offset: u64,
    },
    /// A leadership transfer has reached a new phase.
    Transfer {
        /// The term of the transferring leader.
        term: Term,
        /// The target of the transfer.
        #[serde(serialize_with = "node_name")]
        to: NodeId,
        /// The phase.
        phase: TransferPhase,
    },
    /// The node has sent more messages to a peer.
    Messages {
        /// The peer.
        #[serde(serialize_with = "node_name")]
        to: NodeId,
        /// The number of messages since the last such event for this peer, or since the node started.
        count: u64,
    },
    /// The storage has reported that a vote is durable.
    VoteStored {
        /// The term of the vote.
        term: Term,
    },
    /// The node crashes at a failpoint.
    Failpoint {
        /// The failpoint's name.
        name: String,
    },
}

/// The members of a membership configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberIds {
    /// The members with a vote.
    #[serde(serialize_with = "node_names")]
    pub voters: Vec<NodeId>,
    /// The members without a vote.
    #[serde(serialize_with = "node_names")]
    pub learners: Vec<NodeId>,
}

/// The answer to a `PreVote` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PreVoteAnswer {
    /// The node would vote for the sender.
    Granted,
    /// Refused: the node has recently received a message from a leader.
    LeaderAlive,
    /// Refused: the sender's log is less up-to-date.
    LogBehind,
    /// Refused: the requested term is not newer than the node's own term.
    TermPassed,
}

/// The phases of a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TransferPhase {
    /// A client has requested the transfer. During the transfer, the leader accepts no new entries and uses no lease.
    #[serde(rename = "asked")]
    Requested,
    /// The leader has sent `TimeoutNow` to the target.
    Sent,
    /// The target is the new leader.
    Done,
    /// The transfer has timed out, or another node is the new leader.
    Abandoned,
}

/// The origin of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotOrigin {
    /// The node has taken the snapshot from its own state machine.
    Taken,
    /// The leader has sent the snapshot.
    Installed,
}

/// Serializes the id of a node as its name (`"n1"`).
pub(crate) fn node_name<S: Serializer>(node: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("n{node}"))
}

fn node_names<S: Serializer>(nodes: &[NodeId], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(nodes.iter().map(|node| format!("n{node}")))
}

fn optional_node_name<S: Serializer>(node: &Option<NodeId>, serializer: S) -> Result<S::Ok, S::Error> {
    node.map(|node| format!("n{node}")).serialize(serializer)
}

fn with_request(hasher: Hasher, request: RequestId) -> Hasher {
    hasher.number(request.node).number(request.incarnation).number(request.sequence)
}
