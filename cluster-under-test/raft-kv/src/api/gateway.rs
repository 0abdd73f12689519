//! The endpoints of the API: from a path and a JSON body to an [`ApiRequest`], and from the node's reply to a
//! [`Response`]. This module uses no sockets and no timers, so the simulation also uses it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::StatusCode;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::answer::{self, ApiFailure};
use super::fields::{Fields, Invalid};
use super::{ApiRequest, HeaderIds, KnownMembers, members, request};
use crate::kv::{Txn, TxnOutcome};
use crate::raft::rules::Rules;
use crate::raft::{MemberChange, NodeId, RejectReason, Term};

/// Translates the requests to one node.
pub struct Gateway {
    /// The ids for the header of each reply.
    pub(crate) identity: HeaderIds,
    /// The addresses at which the nodes listen for each other.
    pub addresses: BTreeMap<NodeId, SocketAddr>,
    /// The rules of the node.
    pub(crate) rules: &'static Rules,
}

/// The response to a client.
#[derive(Debug)]
pub struct Response {
    /// The HTTP status.
    pub status: StatusCode,
    /// The body.
    pub body: Value,
}

/// A future that waits for the node's reply to a request. If it is dropped, the node still executes the
/// request.
pub struct PendingReply {
    response: Pin<Box<dyn Future<Output = Response> + Send>>,
    /// Whether the request may take effect after it has timed out.
    may_write: bool,
}

type Begun = (ApiRequest, PendingReply);
type Endpoint = fn(&Gateway, Fields) -> Result<Begun, Invalid>;

/// The only endpoint that uses the method `GET`. All others use `POST`.
pub(super) const HEALTH: &str = "/health";

/// All endpoints, by their paths.
pub(super) const ENDPOINTS: &[(&str, Endpoint)] = &[
    ("/v3/kv/range", |gateway, fields| {
        let range = request::range(fields)?;
        Ok(match gateway.submit(Txn::only(range.op), answer::single) {
            (ApiRequest::Txn { txn, reply }, call) if range.serializable => {
                (ApiRequest::Local { txn, reply }, call)
            }
            linearizable => linearizable,
        })
    }),
    ("/v3/kv/put", |gateway, fields| Ok(gateway.submit(Txn::only(request::put(fields)?), answer::single))),
    ("/v3/kv/txn", |gateway, fields| Ok(gateway.submit(request::txn(fields)?, answer::txn))),
    ("/v3/kv/deleterange", |gateway, fields| {
        Ok(gateway.submit(Txn::only(request::delete_range(fields)?), answer::single))
    }),
    ("/v3/maintenance/status", |gateway, fields| {
        fields.finish()?;
        let (reply, call) = gateway.call(false, |identity, status| ok(answer::status(identity, &status)));
        Ok((ApiRequest::Status { reply }, call))
    }),
    ("/v3/maintenance/transfer-leadership", |gateway, fields| {
        let (reply, call) = gateway.call(true, |identity, outcome| match outcome {
            Ok(KnownMembers { revision, term, .. }) => ok(answer::header(identity, revision, term).0.into()),
            // A follower forwards writes to its leader, but not requests for a leadership transfer.
            Err(RejectReason::NotLeader) => ApiFailure::NotLeader.into(),
            Err(reason) => ApiFailure::Rejected(reason).into(),
        });
        Ok((ApiRequest::Transfer { to: members::id(fields, "targetID")?, reply }, call))
    }),
    ("/v3/cluster/member/add", |gateway, fields| {
        Ok(gateway.change(members::add(fields, &gateway.addresses)?))
    }),
    ("/v3/cluster/member/promote", |gateway, fields| {
        Ok(gateway.change(MemberChange::Promote { node: members::id(fields, "ID")? }))
    }),
    ("/v3/cluster/member/remove", |gateway, fields| {
        Ok(gateway.change(MemberChange::Remove { node: members::id(fields, "ID")? }))
    }),
    ("/v3/cluster/member/list", |gateway, mut fields| {
        fields.unsupported(&["linearizable"])?;
        fields.finish()?;
        let (reply, call) = gateway.call(false, |identity, cluster| ok(members::list(identity, &cluster)));
        Ok((ApiRequest::Members { reply }, call))
    }),
    (HEALTH, |gateway, _| {
        let (reply, call) = gateway.call(false, |_, status: super::Status| {
            let healthy = status.leader.is_some();
            let status = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            Response { status, body: json!({ "health": healthy.to_string() }) }
        });
        Ok((ApiRequest::Status { reply }, call))
    }),
];

impl Gateway {
    /// Parses a request. The caller passes the [`ApiRequest`] to the node and then waits for the
    /// [`PendingReply`].
    ///
    /// # Errors
    ///
    /// Returns the response to an invalid request.
    pub fn begin(&self, path: &str, body: Value) -> Result<(ApiRequest, PendingReply), Response> {
        let (_, endpoint) =
            ENDPOINTS.iter().find(|(known, _)| *known == path).ok_or(ApiFailure::UnknownPath)?;
        Fields::from_body(body)
            .and_then(|fields| endpoint(self, fields))
            .map_err(|invalid| ApiFailure::Invalid(invalid).into())
    }

    fn submit(&self, txn: Txn, body: fn(HeaderIds, &TxnOutcome, Term) -> Value) -> Begun {
        let (reply, call) = self.call(!txn.is_read_only(), move |identity, outcome| match outcome {
            Ok(super::Done { outcome, term }) => ok(body(identity, &outcome, term)),
            Err(reason) => ApiFailure::Rejected(reason).into(),
        });
        (ApiRequest::Txn { txn, reply }, call)
    }

    fn change(&self, change: MemberChange) -> Begun {
        let requested = change.clone();
        let (reply, call) =
            self.call(true, |identity, outcome: Result<KnownMembers, _>| match (outcome, requested) {
                (Ok(cluster), MemberChange::Add { node, member }) => {
                    ok(members::added(identity, &cluster, node, &member))
                }
                (Ok(cluster), MemberChange::Promote { .. } | MemberChange::Remove { .. }) => {
                    ok(members::list(identity, &cluster))
                }
                (Err(reason), _) => ApiFailure::Rejected(reason).into(),
            });
        (ApiRequest::Change { change, reply }, call)
    }

    fn call<T: Send + 'static>(
        &self,
        may_write: bool,
        respond: impl FnOnce(HeaderIds, T) -> Response + Send + 'static,
    ) -> (oneshot::Sender<T>, PendingReply) {
        let (reply, replied) = oneshot::channel();
        let identity = self.identity;
        let response = Box::pin(async move {
            match replied.await {
                Ok(reply) => respond(identity, reply),
                Err(_stopping) => ApiFailure::Stopping { may_write }.into(),
            }
        });
        (reply, PendingReply { response, may_write: may_write && self.rules.timeouts_are_indefinite })
    }
}

fn ok(body: Value) -> Response {
    Response { status: StatusCode::OK, body }
}

impl PendingReply {
    /// Stops waiting, and returns the response to a request that has timed out.
    #[must_use]
    pub fn time_out(self) -> Response {
        ApiFailure::TimedOut { may_write: self.may_write }.into()
    }
}

impl Future for PendingReply {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response> {
        self.response.as_mut().poll(context)
    }
}
