//! Sends JSON requests to a gateway over one connection.

use std::sync::atomic::{AtomicU64, Ordering};

use evidence::history::FailureReason;
use http_body_util::Full;
use hyper::Request;
use hyper::body::Bytes;
use serde_json::{Value as Json, json};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::protocol::RequestError;
use crate::protocol::http::{self, REFUSED};

/// A part of the error message with which a learner rejects a request without executing it.
const NOT_TRIED: &str = "rpc not supported for learner";

/// The statuses with which the gateway reports a timeout, a missing leader or too many requests.
const UNAVAILABLE: [u16; 4] = [408, 429, 503, 504];

/// The way to a gateway.
pub(super) enum GatewayConnection {
    Http(http::Connection),
    /// The simulation delivers the requests, and also ends those that time out.
    Simulated {
        requests: mpsc::UnboundedSender<Posted>,
        last_token: u64,
    },
}

/// A request of a simulated client.
#[derive(Debug)]
pub struct Posted {
    /// The path of the endpoint.
    pub path: &'static str,
    /// The body of the request.
    pub body: Json,
    /// The channel for the HTTP status and the body of the response.
    pub respond: oneshot::Sender<Result<(u16, Json), RequestError>>,
}

impl GatewayConnection {
    /// Returns a unique token for the owner of a lock. A counter is sufficient, because all clients of a
    /// cluster are in the same OS process. A simulated client has its own counter, so that a run does not
    /// depend on other runs.
    pub(super) fn fresh_token(&mut self) -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        match self {
            Self::Http(_) => NEXT.fetch_add(1, Ordering::Relaxed),
            Self::Simulated { last_token, .. } => {
                *last_token += 1;
                *last_token
            }
        }
    }
}

/// Sends a request. Returns the body of the response if the status is 200, and an error otherwise.
pub(super) async fn post(
    connection: &mut GatewayConnection,
    path: &'static str,
    body: Json,
    deadline: Instant,
) -> Result<Json, RequestError> {
    let (status, body) = match connection {
        GatewayConnection::Http(connection) => {
            let request = request(connection, path, &body);
            let (head, bytes) = connection.ask(request, deadline).await?;
            let as_message = |_| json!({ "message": String::from_utf8_lossy(&bytes).trim() });
            (head.status.as_u16(), serde_json::from_slice(&bytes).unwrap_or_else(as_message))
        }
        GatewayConnection::Simulated { requests, .. } => {
            let (respond, response) = oneshot::channel();
            requests.send(Posted { path, body, respond }).expect("the simulation outlives its clients");
            response.await.expect("the simulation answers every request")?
        }
    };
    if status == 200 {
        return Ok(body);
    }

    // Only a refused request is known to have had no effect.
    let message = body["message"].as_str().or_else(|| body["error"].as_str()).unwrap_or("no message");
    let is_refused = REFUSED.contains(&status) || body["effect"] == "none" || message.contains(NOT_TRIED);
    let undeclared = !is_refused && !UNAVAILABLE.contains(&status);
    let reason = FailureReason { undeclared, ..format!("{status} {message}").into() };
    Err(RequestError { may_have_effect: !is_refused, reason })
}

pub(super) fn request(connection: &http::Connection, path: &str, body: &Json) -> Request<Full<Bytes>> {
    Request::post(path)
        .header("host", connection.host())
        .header("content-type", "application/json")
        .body(Full::new(Bytes::from(body.to_string())))
        .expect("the request is built from constants and an address")
}
