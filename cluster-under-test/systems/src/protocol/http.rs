//! An HTTP connection to a node. Each request is sent at most once and has a deadline, and redirects are not
//! followed. If a request fails, the error states whether the request may have taken effect.

use std::net::SocketAddr;

use evidence::history::FailureReason;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::http::response::Parts;
use hyper::{Request, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::time::{Instant, timeout_at};

use crate::protocol::RequestError;

/// The HTTP statuses of requests that the server rejected without executing them. The list omits other 4xx
/// statuses, because a gateway may return 408 or 499 for a request that it has already forwarded.
pub(crate) const REFUSED: [u16; 4] = [400, 404, 405, 413];

/// An HTTP connection that is opened on demand.
pub(crate) struct Connection {
    address: SocketAddr,
    open: Option<Sender>,
    response_bytes_max: usize,
}

/// An open connection. It has the version of its first request.
enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Sender {
    fn can_send(&self, version: Version) -> bool {
        match self {
            Self::Http1(sender) => version != Version::HTTP_2 && !sender.is_closed(),
            Self::Http2(sender) => version == Version::HTTP_2 && !sender.is_closed(),
        }
    }

    async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<hyper::Response<Incoming>, RequestError> {
        let response = match self {
            Self::Http1(sender) => {
                // Immediately after a response, hyper may still be completing the previous request.
                sender.ready().await.map_err(RequestError::unsent)?;
                sender.try_send_request(request).await
            }
            Self::Http2(sender) => sender.try_send_request(request).await,
        };
        // If hyper returns the request together with the error, it has written no part of the request.
        response.map_err(|mut error| match error.take_message() {
            Some(_) => RequestError::unsent(error.into_error()),
            None if error.error().is_parse() => RequestError::undecodable(error.into_error()),
            None => RequestError::sent(error.into_error()),
        })
    }
}

impl Connection {
    pub(crate) fn new(address: SocketAddr, response_bytes_max: usize) -> Self {
        Self { address, open: None, response_bytes_max }
    }

    /// Returns the value of the `host` header.
    pub(crate) fn host(&self) -> String {
        self.address.to_string()
    }

    /// Sends the request on a separate connection, and returns the body of the response as a stream. Dropping
    /// the body closes this connection.
    pub(crate) async fn stream(
        &self,
        request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<Incoming, FailureReason> {
        let exchange = async {
            let response = connect(self.address, request.version()).await?.send(request).await;
            response.map(hyper::Response::into_body).map_err(|error| error.reason)
        };
        timeout_at(deadline, exchange).await.map_err(|_| "timeout")?
    }

    /// Sends the request and returns the head and the body of the response, even if the status reports an
    /// error. Trailers are added to the headers.
    pub(crate) async fn ask(
        &mut self,
        request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<(Parts, Bytes), RequestError> {
        // Reuse the connection only after a complete response. On a reused connection, a response that
        // arrives after its deadline would be mistaken for the response to the next request.
        let mut connection = match self.open.take().filter(|open| open.can_send(request.version())) {
            Some(connection) => connection,
            None => timeout_at(deadline, connect(self.address, request.version()))
                .await
                .map_err(|_| RequestError::unsent("timeout while connecting"))?
                .map_err(RequestError::unsent)?,
        };
        let bytes_max = self.response_bytes_max;
        let exchange = async {
            let (mut head, body) = connection.send(request).await?.into_parts();
            let body = Limited::new(body, bytes_max).collect().await.map_err(|error| {
                if error.is::<LengthLimitError>() {
                    RequestError::too_large(bytes_max)
                } else {
                    RequestError::sent(error)
                }
            })?;
            head.headers.extend(body.trailers().cloned().unwrap_or_default());
            Ok((head, body.to_bytes()))
        };
        let response = timeout_at(deadline, exchange).await.map_err(|_| RequestError::sent("timeout"))??;
        self.open = Some(connection);
        Ok(response)
    }
}

async fn connect(mut address: SocketAddr, version: Version) -> Result<Sender, String> {
    if let SocketAddr::V4(node) = &mut address {
        node.set_ip(sandbox::net::current_address(*node.ip()));
    }
    let stream = crate::protocol::connect(address).await.map_err(|error| error.to_string())?;
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    let stream = TokioIo::new(stream);
    // The results of the tasks are ignored, because hyper also returns connection errors to the pending
    // request.
    if version == Version::HTTP_2 {
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), stream).await.map_err(|error| error.to_string())?;
        tokio::spawn(connection);
        return Ok(Sender::Http2(sender));
    }
    let (sender, connection) = http1::handshake(stream).await.map_err(|error| error.to_string())?;
    tokio::spawn(connection);
    Ok(Sender::Http1(sender))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_request_may_have_an_effect_wherever_its_response_breaks_off() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let mut connection = Connection::new(listener.local_addr().expect("its address"), 1 << 20);
        let deadline = Instant::now() + std::time::Duration::from_secs(60);
        for answer in
            ["", "nonsense\r\n\r\n", "HTTP/1.1 200", "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{"]
        {
            let server = async {
                let (mut stream, _) = listener.accept().await.expect("the client connects");
                assert!(stream.read(&mut [0; 4096]).await.expect("a request") > 0);
                stream.write_all(answer.as_bytes()).await.expect("the client waits");
            };
            let (response, ()) =
                tokio::join!(connection.ask(Request::new(Full::default()), deadline), server);
            assert!(response.is_err_and(|error| error.may_have_effect), "{answer:?}");
        }
    }
}
