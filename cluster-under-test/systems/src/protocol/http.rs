//! An HTTP/1 connection to a node. Each request is sent at most once and has a deadline, and redirects are not
//! followed. If a request fails, the error states whether the request may have taken effect.

use std::net::SocketAddr;

use evidence::history::FailureReason;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::http::response::Parts;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout_at};

use crate::protocol::RequestError;

/// The HTTP statuses of requests that the server rejected without executing them. The list omits other 4xx statuses,
/// because a gateway may return 408 or 499 for a request that it has already forwarded.
pub(crate) const REFUSED: [u16; 4] = [400, 404, 405, 413];

/// An HTTP connection that is opened on demand.
pub(crate) struct Connection {
    address: SocketAddr,
    open: Option<SendRequest<Full<Bytes>>>,
}

impl Connection {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, open: None }
    }

    /// Returns the value of the `host` header.
    pub(crate) fn host(&self) -> String {
        self.address.to_string()
    }

    /// Sends the request on a separate connection, and returns the body of the response as a stream. Dropping the body
    /// closes this connection.
    pub(crate) async fn stream(
        &self,
        request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<Incoming, FailureReason> {
        let exchange = async {
            let response = connect(self.address).await?.send_request(request).await;
            response.map(hyper::Response::into_body).map_err(|error| error.to_string().into())
        };
        timeout_at(deadline, exchange).await.map_err(|_| "timeout")?
    }

    /// Sends the request and returns the head and the body of the response, even if the status reports an error.
    pub(crate) async fn ask(
        &mut self,
        request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<(Parts, Bytes), RequestError> {
        // Reuse the connection only after a complete response. On a reused connection, a response that arrives after
        // its deadline would be mistaken for the response to the next request.
        let unsent = |reason: String| RequestError { may_have_effect: false, reason };
        let sent = |reason: String| RequestError { may_have_effect: true, reason };
        let mut connection = match self.open.take().filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => timeout_at(deadline, connect(self.address))
                .await
                .map_err(|_| unsent("timeout while connecting".into()))?
                .map_err(unsent)?,
        };
        let exchange = async {
            // Wait until the connection is ready: immediately after a response, hyper may still be completing the
            // previous request.
            connection.ready().await.map_err(|error| unsent(error.to_string()))?;
            // If hyper returns the request together with the error, hyper has written no part of the request. After any
            // other error, the request may have been sent.
            let response = match connection.try_send_request(request).await {
                Ok(response) => response,
                Err(mut error) => {
                    let never_written = error.take_message().is_some();
                    let reason = error.into_error().to_string();
                    return Err(if never_written { unsent(reason) } else { sent(reason) });
                }
            };
            let (head, body) = response.into_parts();
            let body = body.collect().await.map_err(|error| sent(error.to_string()))?;
            Ok((head, body.to_bytes()))
        };
        let response = timeout_at(deadline, exchange).await.map_err(|_| sent("timeout".into()))??;
        self.open = Some(connection);
        Ok(response)
    }
}

async fn connect(address: SocketAddr) -> Result<SendRequest<Full<Bytes>>, String> {
    let stream = crate::protocol::connect(address).await.map_err(|error| error.to_string())?;
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    let (sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    // Ignore the result of this task, because hyper also returns connection errors to the pending request.
    tokio::spawn(connection);
    Ok(sender)
}
