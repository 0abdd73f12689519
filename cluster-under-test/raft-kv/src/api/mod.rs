//! The client API: a subset of etcd's v3 JSON gateway. The same client program therefore works with raft-kv
//! and with etcd.
//!
//! | path | reply |
//! |---|---|
//! | `POST /v3/kv/range` | keys and values; linearizable. With `serializable`: this node's own state |
//! | `POST /v3/kv/put`, `/v3/kv/deleterange`, `/v3/kv/txn` | sent after this node has applied the entry |
//! | `POST /v3/maintenance/status` | leader, term, indexes, members, and what etcd reports as `hashkv` |
//! | `POST /v3/cluster/member/{add,promote,remove}` | sent after this node has applied the change |
//! | `POST /v3/cluster/member/list` | the configuration that this node uses |
//! | `POST /v3/maintenance/transfer-leadership` | sent when `targetID` leads; followers reject the request |
//! | `GET /health` | 200 if the node knows a leader, otherwise 503 |
//!
//! Each error reply has a field `effect`. The value `"none"` means that the request had no effect and never
//! will. The value `"unknown"` means that the request may have taken effect or may still take effect after
//! the reply. The gateway itself never repeats a client's request.
//!
//! This module only translates requests and replies. The node receives each request as an [`ApiRequest`] and
//! executes it.

mod answer;
mod connections;
mod fields;
mod gateway;
mod http;
mod members;
mod request;

use tokio::sync::oneshot;

pub use self::gateway::{Gateway, PendingReply, Response};
pub(crate) use self::http::serve;
use evidence::trace::Role;

use crate::kv::{Txn, TxnOutcome};
use crate::raft::{Index, MemberChange, Members, NodeId, RejectReason, Term};

/// The maximum number of client requests that wait for the node's main loop. The API rejects further
/// requests.
pub(crate) const API_REQUESTS_MAX: usize = 1024;

/// The ids of the cluster and the node, which the header of each reply contains.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeaderIds {
    /// The id of the cluster, which is the same on all nodes of the cluster.
    pub cluster: u64,
    /// The id of this node.
    pub member: NodeId,
}

/// A client's request to the node.
#[derive(Debug)]
pub enum ApiRequest {
    /// A linearizable transaction.
    Txn {
        /// The transaction.
        txn: Txn,
        /// The channel for the reply.
        reply: oneshot::Sender<Result<Done, RejectReason>>,
    },
    /// A read-only transaction, answered at once from the node's own state.
    Local {
        /// The transaction.
        txn: Txn,
        /// The channel for the reply.
        reply: oneshot::Sender<Result<Done, RejectReason>>,
    },
    /// A membership change.
    Change {
        /// The change.
        change: MemberChange,
        /// The channel for the reply.
        reply: oneshot::Sender<Result<KnownMembers, RejectReason>>,
    },
    /// A leadership transfer.
    Transfer {
        /// The new leader.
        to: NodeId,
        /// The channel for the reply.
        reply: oneshot::Sender<Result<KnownMembers, RejectReason>>,
    },
    /// The list of members.
    Members {
        /// The channel for the reply.
        reply: oneshot::Sender<KnownMembers>,
    },
    /// The status of the node.
    Status {
        /// The channel for the reply.
        reply: oneshot::Sender<Status>,
    },
}

/// The result of a transaction.
#[derive(Debug)]
pub struct Done {
    /// The result that the state machine returned.
    pub(crate) outcome: TxnOutcome,
    /// The term of the node that replies.
    pub(crate) term: Term,
}

/// The members of the cluster, as one node knows them.
#[derive(Clone, Debug)]
pub struct KnownMembers {
    /// All members, with their addresses.
    pub(crate) members: Members,
    /// The term of the node that replies.
    pub(crate) term: Term,
    /// The revision of this node's store.
    pub(crate) revision: i64,
}

/// The status of a node.
#[derive(Clone, Debug)]
pub struct Status {
    /// The role of the node.
    pub(crate) role: Role,
    /// The term of the node.
    pub(crate) term: Term,
    /// The leader of the node's current term, if the node knows the leader.
    pub(crate) leader: Option<NodeId>,
    /// The membership configuration that the node uses.
    pub members: Members,
    /// The commit index of the node.
    pub commit_index: Index,
    /// The index of the last applied entry.
    pub applied_index: Index,
    /// The revision of the node's store.
    pub(crate) revision: i64,
    /// The total size of all keys and values in the store, in bytes.
    pub(crate) size_bytes: usize,
    /// The hash of all keys and values.
    pub hash: u64,
}
