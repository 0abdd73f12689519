//! Serves the endpoints of the [`Gateway`] over HTTP.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest, Request, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::time::timeout;

use super::answer::Failure;
use super::connections::{self, Limits};
use super::fields::Invalid;
use super::gateway::{ENDPOINTS, HEALTH};
use super::{ApiRequest, Gateway, Response};
use crate::raft::RejectReason;

/// The maximum size of a request in bytes: etcd's default of 1.5 MiB, plus a third for the base64 encoding.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// The time limit for receiving the body of a request, after its header has arrived.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

struct Server {
    gateway: Gateway,
    requests: mpsc::Sender<ApiRequest>,
    request_timeout: Duration,
}

/// Serves clients until the returned future is dropped.
pub async fn serve(
    listener: TcpListener,
    gateway: Gateway,
    requests: mpsc::Sender<ApiRequest>,
    request_timeout: Duration,
) -> std::io::Result<()> {
    let routes = ENDPOINTS.iter().fold(Router::new(), |router, &(path, _)| {
        let handler = move |State(server), request| respond(server, path, request);
        router.route(path, if path == HEALTH { get(handler) } else { post(handler) })
    });
    let router = routes
        .fallback(async || Response::from(Failure::UnknownPath))
        .method_not_allowed_fallback(async || Response::from(Failure::WrongMethod))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .with_state(Arc::new(Server { gateway, requests, request_timeout }));
    connections::serve(listener, router, Limits::USUAL).await
}

async fn respond(server: Arc<Server>, path: &str, request: Request) -> Result<Response, Response> {
    let body = body(request).await.map_err(Failure::from)?;
    let (request, mut call) = server.gateway.begin(path, body)?;
    server.requests.try_send(request).map_err(|error| match error {
        TrySendError::Full(_) => Failure::Rejected(RejectReason::Busy),
        TrySendError::Closed(_) => Failure::Stopping { may_write: false },
    })?;
    timeout(server.request_timeout, &mut call).await.map_err(|_| call.time_out())
}

/// Reads the body of a request. An empty body counts as an empty object.
async fn body(request: Request) -> Result<Value, Invalid> {
    let read = timeout(BODY_TIMEOUT, Bytes::from_request(request, &())).await;
    match read.map_err(|_| Invalid(format!("the body did not arrive within {BODY_TIMEOUT:?}")))? {
        Ok(bytes) if bytes.iter().all(u8::is_ascii_whitespace) => Ok(json!({})),
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| Invalid(format!("not JSON: {error}"))),
        Err(rejection) if rejection.status() == StatusCode::PAYLOAD_TOO_LARGE => {
            Err(Invalid("etcdserver: request is too large".into()))
        }
        Err(rejection) => Err(Invalid(rejection.body_text())),
    }
}

impl IntoResponse for Response {
    fn into_response(self) -> axum::response::Response {
        (self.status, axum::Json(self.body)).into_response()
    }
}
