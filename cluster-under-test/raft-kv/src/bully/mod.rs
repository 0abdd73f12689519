//! The Bully algorithm (Garcia-Molina, Elections in a Distributed Computing System, 1982): the running node
//! with the highest number is the leader.
//!
//! ```text
//! a node receives no reply from its coordinator ─▶ is a node with a higher number running? ── yes ─▶ wait
//!                                                                  │ no
//!                                                                  ▼
//!                              halt all nodes with a lower number; those that reply form the new group
//!                                                                  │
//!                                                                  ▼
//!                                 send the new coordinator and the state to the members of the group
//! ```
//!
//! A node also holds an election when it starts. The node with the highest number therefore becomes the
//! leader as soon as it is running again.
//!
//! **Assumptions.** The paper assumes that no message is lost and that every running node replies within a
//! known time. Under these assumptions, a node that does not reply has failed, and there is only one
//! coordinator. On a real network, a node that does not reply may still be running, but cut off or paused. In
//! a partition, each side therefore elects its own coordinator and serves clients. This implementation does
//! not prevent two coordinators, and thereby shows why Raft needs majorities.
//!
//! **Group numbers instead of terms.** The Bully algorithm has no terms, but each group has a number. The
//! number of a new group is one higher than the highest group number that its members know. A coordinator
//! forms a new group when a member stops replying or when another node starts to reply. The trace reports the
//! group number as the term. Under the paper's assumptions, two coordinators never have the same group
//! number, but in a partition they can.
//!
//! **The store** is kept only in memory. The coordinator copies every write to the whole group before it
//! acknowledges the write. A new group starts with the copy of the store that has the highest revision. If
//! all nodes fail at the same time, all data is lost.

pub mod cli;
mod election;
mod group;
mod peers;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evidence::trace::Role;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::api::{self, API_REQUESTS_MAX, ApiRequest, Done, HeaderIds, KnownMembers, Status};
use crate::raft::rules::PAPER;
use crate::raft::{Member, Members, NodeId, RejectReason, Suffrage};
use crate::trace::TraceWriter;
use election::run_elections;
use group::{BullyNode, RequestResult};

/// The settings of a node.
pub(crate) struct BullySettings {
    /// The number of this node.
    pub id: NodeId,
    /// All nodes, including this one, with the addresses at which they listen for each other.
    pub peers: BTreeMap<NodeId, SocketAddr>,
    /// The time between two checks of the group.
    pub period: Duration,
    /// The time without a reply after which a node is considered failed.
    pub reply_timeout: Duration,
    /// The trace file, or `None` for no trace.
    pub trace: Option<PathBuf>,
}

/// Runs a node until it receives SIGTERM or SIGINT.
///
/// # Errors
///
/// Returns an error if the trace cannot be written, or if the kernel does not provide a socket or a signal
/// handler.
pub(crate) async fn run(
    settings: BullySettings,
    clients: TcpListener,
    listener: TcpListener,
) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    let trace = match &settings.trace {
        Some(path) => TraceWriter::open(path, settings.id)?,
        None => TraceWriter::none(settings.id),
    };

    let identity = HeaderIds { cluster: 1, member: settings.id };
    let (api_sender, mut api_requests) = mpsc::channel(API_REQUESTS_MAX);
    let gateway = api::Gateway { identity, addresses: settings.peers.clone(), rules: &PAPER };
    let server = api::serve(clients, gateway, api_sender, settings.reply_timeout * 5);
    let node = Arc::new(BullyNode::start(settings, trace));

    tokio::select! {
        served = server => served,
        served = peers::serve(listener, Arc::clone(&node)) => served,
        () = run_elections(&node) => unreachable!("elections are checked until the node stops"),
        () = async {
            while let Some(request) = api_requests.recv().await {
                tokio::spawn(answer(Arc::clone(&node), request));
            }
        } => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    }
}

/// Answers a client's request. If the outcome is unknown, this function drops the reply channel, and the API
/// reports that the effect of the request is unknown.
async fn answer(node: Arc<BullyNode>, request: ApiRequest) {
    // Sending a reply fails only if the client has disconnected, which is not an error.
    match request {
        ApiRequest::Txn { txn, reply } => match node.request(&txn).await {
            RequestResult::Done(outcome, term) => drop(reply.send(Ok(Done { outcome, term }))),
            RequestResult::Refused => drop(reply.send(Err(RejectReason::NoLeader))),
            RequestResult::Unknown => drop(reply),
        },
        ApiRequest::Local { txn, reply } => {
            let state = node.lock();
            drop(reply.send(Ok(Done { outcome: state.kv.read(&txn), term: state.group })));
        }
        ApiRequest::Change { reply, .. } | ApiRequest::Transfer { reply, .. } => {
            drop(reply.send(Err(RejectReason::BadTransferee)));
        }
        ApiRequest::Members { reply } => drop(reply.send(members(&node))),
        ApiRequest::Status { reply } => drop(reply.send(status(&node))),
    }
}

fn members(node: &BullyNode) -> KnownMembers {
    let member = |address: &SocketAddr| Member { address: address.to_string(), suffrage: Suffrage::Voter };
    let members = node.settings.peers.iter().map(|(id, address)| (*id, member(address)));
    let state = node.lock();
    KnownMembers { members: Members(members.collect()), term: state.group, revision: state.kv.revision() }
}

fn status(node: &BullyNode) -> Status {
    let KnownMembers { members, term, revision } = members(node);
    let state = node.lock();
    let leader = state.coordinator();
    let role = if leader == Some(node.settings.id) { Role::Leader } else { Role::Follower };
    // A Bully node has no log, so its status reports the revision of the store instead of log indexes.
    let applied = revision.cast_unsigned();
    let commit_index = applied;
    let applied_index = applied;
    let size_bytes = state.kv.size_bytes();
    Status {
        role,
        term,
        leader,
        members,
        commit_index,
        applied_index,
        revision,
        size_bytes,
        hash: state.kv.hash(),
    }
}
