//! A session of a client with one ZooKeeper server. Each request is sent at most once and has a deadline. If a request
//! fails, the error states whether the request may have taken effect.
//!
//! When a request times out, the client keeps the connection and later skips the late response, as real clients do. The
//! client also keeps the connection when the server rejects a request. After any other error, the client closes the
//! connection, and opens a new connection to the same server for the next request. Each new connection starts a new
//! session, except in elections. A client in an election resumes its old session, because ZooKeeper deletes the znode
//! of a candidate when its session expires.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use evidence::history::FailureReason;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use super::wire::{self, Rejection, SessionId, ZkReply, ZkRequest};

/// The timeout of sessions outside elections, in milliseconds. A session expires if the client sends no request during
/// this timeout. The timeout outside elections is long, because nothing depends on the expiry of these sessions.
/// Elections depend on the expiry of sessions, so they use the shorter timeout [`SESSION`](crate::SESSION).
pub(crate) const SESSION_MS: i32 = 3_600_000;
/// The maximum length of a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A session that is opened on demand.
pub(super) struct Session {
    server: SocketAddr,
    timeout_ms: i32,
    /// The ID of the session. `None` if the session cannot be resumed on a new connection.
    id: Option<SessionId>,
    open: Option<ZkConnection>,
    /// The number of the last request.
    number: i32,
}

struct ZkConnection {
    stream: TcpStream,
    /// Received bytes that are not a complete response yet.
    received: Vec<u8>,
}

/// The reason why a request failed.
#[derive(Debug)]
pub(super) enum SessionError {
    /// The request was not sent.
    Unsent(String),
    /// The server has rejected the request without executing it.
    Rejected(Rejection),
    /// The request may have taken effect, or may still take effect.
    Lost(FailureReason),
    /// The session has expired, so the request has no effect. The next request opens a new session.
    Expired,
}

/// Converts the error code in a response to an error.
fn request_error(error: i32) -> SessionError {
    if error == wire::SESSION_EXPIRED {
        return SessionError::Expired;
    }
    wire::rejection(error)
        .map_or_else(|| SessionError::Lost(format!("error {error}").into()), SessionError::Rejected)
}

impl Session {
    /// Creates a session that is not resumed after its connection is closed.
    pub(super) fn new(server: SocketAddr) -> Self {
        Self { server, timeout_ms: SESSION_MS, id: None, open: None, number: 0 }
    }

    /// Creates a session that is resumed on new connections. The session expires after `timeout` without a request.
    pub(super) fn resumable(server: SocketAddr, timeout: Duration) -> Self {
        let timeout_ms = i32::try_from(timeout.as_millis()).expect("the session timeout fits into an i32");
        Self { timeout_ms, id: Some(SessionId::default()), ..Self::new(server) }
    }

    /// Closes the connection. The session later expires on the server.
    pub(super) fn abandon(&mut self) {
        self.open = None;
        self.reset_id();
    }

    fn reset_id(&mut self) {
        self.id = self.id.take().map(|_| SessionId::default());
    }

    /// Returns the open connection, or opens a new connection and a session.
    async fn connection(&mut self, deadline: Instant) -> Result<ZkConnection, SessionError> {
        if let Some(connection) = self.open.take_if(ZkConnection::is_open) {
            return Ok(connection);
        }
        let known = self.id.clone().unwrap_or_default();
        let opened = timeout_at(deadline, ZkConnection::open(self.server, self.timeout_ms, &known)).await;
        let unsent = |error: io::Error| SessionError::Unsent(format!("cannot open a session: {error}"));
        match opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(unsent)? {
            (connection, Some(id)) => {
                self.id = self.id.take().map(|_| id);
                Ok(connection)
            }
            (_, None) if known == SessionId::default() => {
                Err(SessionError::Unsent("cannot open a session: the server has rejected it".to_owned()))
            }
            (_, None) => {
                self.reset_id();
                Err(SessionError::Expired)
            }
        }
    }

    /// Sends one request and waits for its response.
    pub(super) async fn ask(
        &mut self,
        request: &ZkRequest,
        deadline: Instant,
    ) -> Result<ZkReply, SessionError> {
        let mut connection = self.connection(deadline).await?;
        self.number = self.number.wrapping_add(1).max(1);
        let number = self.number;
        let lost = |error: io::Error| SessionError::Lost(error.to_string().into());
        let sent = timeout_at(deadline, connection.send(&request.numbered(number))).await;
        sent.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(lost)?;
        match timeout_at(deadline, connection.response_to(number)).await {
            Ok(Ok((error, answer))) => {
                let ended = if error == 0 { Ok(answer) } else { Err(request_error(error)) };
                match ended {
                    Err(SessionError::Expired) => self.reset_id(),
                    Err(SessionError::Lost(_)) => (),
                    _ => self.open = Some(connection),
                }
                ended
            }
            Ok(Err(error)) => Err(lost(error)),
            Err(_) => {
                self.open = Some(connection);
                Err(SessionError::Lost("timeout".into()))
            }
        }
    }

    /// Waits until the server reports that a znode that this client watches was changed or deleted.
    pub(super) async fn wait_for_notification(&mut self, deadline: Instant) -> Result<(), SessionError> {
        let Some(mut connection) = self.open.take() else {
            return Err(SessionError::Unsent("the connection has ended".to_owned()));
        };
        let notification = timeout_at(deadline, connection.response_to(wire::NOTIFICATION)).await;
        if let Ok(Err(error)) = notification {
            return Err(SessionError::Lost(error.to_string().into()));
        }
        self.open = Some(connection);
        notification
            .map(drop)
            .map_err(|_| SessionError::Lost("timeout: another candidate has a lower number".into()))
    }

    /// Sends several writes as one atomic transaction.
    pub(super) async fn write_all(
        &mut self,
        steps: &[ZkRequest],
        deadline: Instant,
    ) -> Result<(), SessionError> {
        match self.ask(&ZkRequest::write_all(steps), deadline).await?.all_written() {
            Some(written) => written.map_err(|error| {
                let request_error = request_error(error);
                if matches!(request_error, SessionError::Expired) {
                    self.abandon();
                }
                request_error
            }),
            None => Err(SessionError::Lost(FailureReason::invalid_response("the result is missing"))),
        }
    }
}

/// Client and server send frames. A frame consists of the length of its data in bytes, followed by the data.
impl ZkConnection {
    /// Opens a connection and a session. The returned session ID is `None` if the session has expired or was rejected.
    async fn open(
        server: SocketAddr,
        timeout_ms: i32,
        known: &SessionId,
    ) -> io::Result<(Self, Option<SessionId>)> {
        let stream = crate::protocol::connect(server).await?;
        stream.set_nodelay(true)?;
        let mut connection = Self { stream, received: Vec::new() };
        connection.send(&wire::connect(timeout_ms, known)).await?;
        let id = wire::connected(&connection.receive().await?);
        Ok((connection, id))
    }

    /// Reads the bytes that have arrived since the last response. Returns whether the connection is still open.
    fn is_open(&mut self) -> bool {
        loop {
            match self.stream.try_read_buf(&mut self.received) {
                Ok(0) => return false,
                Ok(_) => (),
                Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
            }
        }
    }

    async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        let length = u32::try_from(frame.len()).expect("requests are shorter than 4 GiB");
        self.stream.write_all(&[&length.to_be_bytes(), frame].concat()).await
    }

    /// Returns the error code (0 for success) and the response to the request with this number. Late responses to
    /// earlier requests are skipped.
    async fn response_to(&mut self, number: i32) -> io::Result<(i32, ZkReply)> {
        loop {
            match ZkReply::read(&self.receive().await?) {
                Some((answered, error, answer)) if answered == number => return Ok((error, answer)),
                Some(_) => (),
                None => return Err(io::Error::other("invalid response")),
            }
        }
    }

    /// Returns the data of the next frame. If the caller stops waiting, the bytes that have already arrived are kept
    /// for the next call.
    async fn receive(&mut self) -> io::Result<Vec<u8>> {
        loop {
            if let Some((length, rest)) = self.received.split_first_chunk() {
                let length = u32::from_be_bytes(*length) as usize;
                if length > RESPONSE_BYTES_MAX {
                    return Err(io::Error::other(format!("response too long: {length} bytes")));
                }
                if let Some(frame) = rest.get(..length) {
                    let frame = frame.to_vec();
                    self.received.drain(..size_of::<u32>() + length);
                    return Ok(frame);
                }
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
