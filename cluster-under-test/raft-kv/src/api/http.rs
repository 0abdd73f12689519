//! Serves the endpoints of the [`Gateway`] over HTTP.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Collected, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::time::timeout;

use super::answer::ApiFailure;
use super::connections::{self, Handler, Limits};
use super::fields::Invalid;
use super::gateway::{ENDPOINTS, HEALTH};
use super::{ApiRequest, Gateway, Response};
use crate::raft::RejectReason;

/// The maximum size of a request in bytes: etcd's default of 1.5 MiB, plus a third for the base64 encoding.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// The time limit for receiving the body of a request, after its header has arrived.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

struct HttpServer {
    gateway: Gateway,
    requests: mpsc::Sender<ApiRequest>,
    request_timeout: Duration,
}

/// Serves clients until the returned future is dropped.
pub(crate) async fn serve(
    listener: TcpListener,
    gateway: Gateway,
    requests: mpsc::Sender<ApiRequest>,
    request_timeout: Duration,
) -> std::io::Result<()> {
    let server = Arc::new(HttpServer { gateway, requests, request_timeout });
    let handler: Handler = Arc::new(move |request| {
        let server = Arc::clone(&server);
        Box::pin(async move {
            let (Ok(Response { status, body }) | Err(Response { status, body })) =
                respond(&server, request).await;
            let response =
                hyper::Response::builder().status(status).header("content-type", "application/json");
            response.body(body.to_string()).expect("the header is valid")
        })
    });
    connections::serve(listener, handler, Limits::USUAL).await
}

async fn respond(server: &HttpServer, request: Request<Incoming>) -> Result<Response, Response> {
    let (path, _) =
        ENDPOINTS.iter().find(|(path, _)| *path == request.uri().path()).ok_or(ApiFailure::UnknownPath)?;
    if request.method() != if *path == HEALTH { Method::GET } else { Method::POST } {
        return Err(ApiFailure::WrongMethod.into());
    }
    let body = body(request.into_body()).await.map_err(ApiFailure::Invalid)?;
    let (request, mut call) = server.gateway.begin(path, body)?;
    server.requests.try_send(request).map_err(|error| match error {
        TrySendError::Full(_) => ApiFailure::Rejected(RejectReason::Busy),
        TrySendError::Closed(_) => ApiFailure::Stopping { may_write: false },
    })?;
    timeout(server.request_timeout, &mut call).await.map_err(|_| call.time_out())
}

/// Reads the body of a request. An empty body counts as an empty object.
async fn body(body: Incoming) -> Result<Value, Invalid> {
    let read = timeout(BODY_TIMEOUT, Limited::new(body, REQUEST_BYTES_MAX).collect()).await;
    let read = read.map_err(|_| Invalid(format!("the body did not arrive within {BODY_TIMEOUT:?}")))?;
    match read.map(Collected::to_bytes) {
        Ok(bytes) if bytes.iter().all(u8::is_ascii_whitespace) => Ok(json!({})),
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| Invalid(format!("not JSON: {error}"))),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(Invalid("etcdserver: request is too large".into()))
        }
        Err(error) => Err(Invalid(format!("failed to read the body: {error}"))),
    }
}
