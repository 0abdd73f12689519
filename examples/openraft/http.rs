//! The HTTP API for clients.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use axum::extract::{Path, Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::{BasicNode, ChangeMembers, RaftMetrics, ReadPolicy};
use serde_json::{Value, json};

use crate::store::{Command, Outcome, Store};
use crate::{CLIENT_PORT, Raft, Types, disk};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

type Parameters = Query<HashMap<String, String>>;
type Reply<T = ()> = Result<T, Failure>;

#[derive(Clone)]
struct Node {
    raft: Raft,
    store: Store,
}

pub fn routes(raft: Raft, store: Store) -> Router {
    Router::new()
        .route("/kv/{key}", get(read).put(write).delete(delete))
        .route("/status", get(status))
        .route("/digest", get(digest))
        .route("/members", get(members))
        .route("/members/{id}", post(add_learner).delete(remove))
        .route("/members/{id}/promote", post(promote))
        .route("/voters", post(replace_voters))
        .route("/transfer/{id}", post(transfer))
        .route("/snapshot", post(snapshot))
        .route("/backup", post(backup))
        .layer(middleware::from_fn(finish))
        .with_state(Node { raft, store })
}

enum Failure {
    /// The request was certainly not proposed, so a client may safely repeat it.
    NotLeader(Option<BasicNode>),
    Refused(StatusCode, String),
    /// The request may still take effect, for example under the next leader.
    Unknown(String),
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Unknown(error.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        match self {
            Self::NotLeader(Some(leader)) => Extension(leader).into_response(),
            Self::NotLeader(None) => StatusCode::MISDIRECTED_REQUEST.into_response(),
            Self::Refused(code, body) => (code, body).into_response(),
            Self::Unknown(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason).into_response(),
        }
    }
}

/// Applies the timeout, and turns a response that names the leader into a redirect.
async fn finish(request: Request, next: Next) -> Reply<Response> {
    let path = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
    // In its own task, so that a client that disconnects cannot cancel a membership change between
    // the joint configuration and the final one.
    let response = tokio::time::timeout(REQUEST_TIMEOUT, tokio::spawn(next.run(request))).await??;
    let Some(leader) = response.extensions().get::<BasicNode>() else { return Ok(response) };
    let location = format!("http://{}:{CLIENT_PORT}{path}", leader.addr);
    Ok((StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, location)]).into_response())
}

impl Node {
    fn metrics(&self) -> RaftMetrics<Types> {
        self.raft.metrics().borrow_watched().clone()
    }

    fn redirect(&self, to: &ForwardToLeader<Types>) -> Failure {
        let names_itself = to.leader_id == Some(*self.raft.node_id());
        Failure::NotLeader(if names_itself { None } else { to.leader_node.clone() })
    }

    /// Returns when the store contains every write that was acknowledged before the call.
    async fn linearize(&self) -> Reply {
        match self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
            Ok(_) => Ok(()),
            Err(error) => {
                Err(error.forward_to_leader().map_or_else(|| (&error).into(), |to| self.redirect(to)))
            }
        }
    }

    fn is_voter(&self, id: u64) -> bool {
        self.raft.voter_ids().any(|voter| voter == id)
    }
}

async fn read(State(node): State<Node>, Path(key): Path<String>, Query(query): Parameters) -> Reply<String> {
    if !query.contains_key("local") {
        node.linearize().await?;
    }
    let value = node.store.state().data.values.get(&key).cloned();
    value.ok_or(Failure::Refused(StatusCode::NOT_FOUND, String::new()))
}

async fn write(
    State(node): State<Node>,
    Path(key): Path<String>,
    Query(mut query): Parameters,
    value: String,
) -> Reply {
    propose(&node, Command { key, value: Some(value), from: query.remove("from") }).await
}

async fn delete(State(node): State<Node>, Path(key): Path<String>) -> Reply {
    propose(&node, Command { key, value: None, from: None }).await
}

async fn propose(node: &Node, command: Command) -> Reply {
    match node.raft.client_write(command).await {
        Ok(response) => match response.data {
            Outcome::Done => Ok(()),
            Outcome::Refused { current } => {
                Err(Failure::Refused(StatusCode::CONFLICT, current.unwrap_or_default()))
            }
        },
        // Only this error precedes the append. `LogEntryDiscarded` also names a leader, but another
        // node may still commit the entry.
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => Err(node.redirect(&to)),
        Err(error) => Err(error.into()),
    }
}

async fn status(State(node): State<Node>) -> Json<Value> {
    let metrics = node.metrics();
    Json(json!({
        "commit": metrics.local_committed.map_or(0, |id| id.index),
        "applied": metrics.last_applied.map_or(0, |id| id.index),
        "last": metrics.last_log_index.unwrap_or(0),
    }))
}

async fn digest(State(node): State<Node>) -> Reply<Json<Value>> {
    let data = node.store.state().data.clone();
    Ok(Json(json!({ "index": data.index, "digest": disk::checksum(&serde_json::to_vec(&data.values)?) })))
}

/// Lists the configuration that this node uses: the latest one in its log, even if it is not committed.
async fn members(State(node): State<Node>) -> Json<Value> {
    let stored = node.metrics().membership_config;
    let voters: BTreeSet<u64> = stored.voter_ids().collect();
    // A joint configuration has two sets of voters, and the new one comes last.
    let new_voters = stored.membership().get_joint_config().last().cloned().unwrap_or_default();

    let describe = |(id, node): (&u64, &BasicNode)| {
        let learner = !voters.contains(id);
        let leaving = !learner && !new_voters.contains(id);
        json!({ "id": id, "address": node.addr, "learner": learner, "leaving": leaving })
    };
    Json(stored.membership().nodes().map(describe).collect())
}

// A membership change can append two entries and fail on the second. These handlers therefore
// redirect only before they start, and report every later error as an unknown outcome.

/// A leader that has just removed itself must not begin another change: that fails a debug assertion of
/// openraft.
async fn may_change(node: &Node) -> Reply {
    node.linearize().await?;
    if !node.is_voter(*node.raft.node_id()) {
        return Err(Failure::Refused(StatusCode::MISDIRECTED_REQUEST, "no longer a member".into()));
    }
    Ok(())
}

async fn add_learner(State(node): State<Node>, Path(id): Path<u64>, Query(query): Parameters) -> Reply {
    let learner = BasicNode::new(required(&query, "address")?);
    may_change(&node).await?;
    node.raft.add_learner(id, learner, false).await?;
    Ok(())
}

async fn promote(State(node): State<Node>, Path(id): Path<u64>) -> Reply {
    may_change(&node).await?;
    node.raft.change_membership(ChangeMembers::AddVoterIds([id].into()), false).await?;
    Ok(())
}

async fn remove(State(node): State<Node>, Path(id): Path<u64>) -> Reply {
    may_change(&node).await?;
    let ids = [id].into();
    let change =
        if node.is_voter(id) { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
    node.raft.change_membership(change, false).await?;
    Ok(())
}

/// Makes `ids` the voters, and removes all other voters from the cluster. New voters must be learners.
///
/// If the leader fails between the two entries, the next leader stays in the joint configuration. The same
/// request then appends only the final one.
async fn replace_voters(State(node): State<Node>, Query(query): Parameters) -> Reply {
    let ids: Result<BTreeSet<u64>, _> = required(&query, "ids")?.split(',').map(str::parse).collect();
    let ids = ids.map_err(|error| Failure::Refused(StatusCode::BAD_REQUEST, format!("ids: {error}")))?;

    may_change(&node).await?;
    node.raft.change_membership(ChangeMembers::ReplaceAllVoters(ids), false).await?;
    Ok(())
}

async fn transfer(State(node): State<Node>, Path(id): Path<u64>) -> Reply {
    node.linearize().await?;
    if !node.is_voter(id) {
        return Err(Failure::Refused(StatusCode::CONFLICT, "not a voter".into()));
    }
    if id != *node.raft.node_id() {
        node.raft.trigger().transfer_leader(id).await?;
        node.raft.wait(Some(REQUEST_TIMEOUT)).current_leader(id, "transfer").await?;
    }
    Ok(())
}

async fn snapshot(State(node): State<Node>) -> Reply<String> {
    let applied = node.metrics().last_applied;
    // The library ignores the trigger while it builds an earlier snapshot, so repeat it.
    while node.metrics().snapshot < applied {
        node.raft.trigger().snapshot().await?;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(node.metrics().snapshot.map_or(0, |id| id.index).to_string())
}

/// The client chooses the path, so this port must be reachable by trusted clients only.
async fn backup(State(node): State<Node>, Query(query): Parameters) -> Reply {
    let path = required(&query, "file")?;
    node.linearize().await?;
    let values = node.store.state().data.values.clone();
    tokio::task::block_in_place(|| disk::replace(path.as_ref(), &values))?;
    Ok(())
}

fn required<'a>(query: &'a HashMap<String, String>, name: &str) -> Reply<&'a String> {
    query.get(name).ok_or_else(|| Failure::Refused(StatusCode::BAD_REQUEST, format!("{name} is required")))
}
