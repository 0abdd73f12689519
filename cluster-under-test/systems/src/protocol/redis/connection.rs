//! A connection to a Redis server or sentinel, with the protocol RESP 2. Each command is sent at most once
//! and has a deadline. If a command fails, the error states whether the server may have executed the command.

use std::io;
use std::net::SocketAddr;

use evidence::history::FailureReason;
use resp_rs::resp2::{Frame, Parser, frame_to_bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use crate::protocol::{RESPONSE_BYTES_MAX, RequestError};

/// The minimum size of the buffer for one read from the socket.
const READ_BYTES_MIN: usize = 16 << 10;

pub(super) struct RedisConnection {
    pub(super) address: SocketAddr,
    stream: TcpStream,
    parser: Parser,
    pub(super) response_bytes_max: usize,
}

impl RedisConnection {
    pub(super) async fn open(address: SocketAddr, deadline: Instant) -> Result<Self, FailureReason> {
        let connected = timeout_at(deadline, crate::protocol::connect(address)).await;
        let stream = connected.map_err(|_| format!("timeout while connecting to {address}"))?;
        let stream = stream.map_err(|error| format!("{address}: {error}"))?;
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        Ok(Self { address, stream, parser: Parser::new(), response_bytes_max: RESPONSE_BYTES_MAX })
    }

    /// Returns whether the connection is open and the server has sent nothing since its last reply.
    pub(super) fn is_quiet(&self) -> bool {
        let read = self.stream.try_read(&mut [0]);
        matches!(read, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
            && self.parser.buffered_bytes() == 0
    }

    /// Sends a command and waits for its reply. After an error, the connection must not be used again: a late
    /// reply would be mistaken for the reply to the next command.
    pub(super) async fn ask(&mut self, words: &[&str], deadline: Instant) -> Result<Frame, RequestError> {
        let words = words.iter().map(|&word| Frame::BulkString(Some(word.to_owned().into())));
        let command = frame_to_bytes(&Frame::Array(Some(words.collect())));
        // A server executes only complete commands, so a command that was not written completely has no
        // effect.
        let written = timeout_at(deadline, self.stream.write_all(&command)).await;
        written.map_err(|_| RequestError::unsent("timeout while sending"))?.map_err(RequestError::unsent)?;
        let reply =
            timeout_at(deadline, reply(&mut self.stream, &mut self.parser, self.response_bytes_max)).await;
        reply.map_err(|_| RequestError::sent("timeout"))?
    }
}

/// Reads until a reply is complete.
async fn reply(
    mut stream: impl AsyncRead + Unpin,
    parser: &mut Parser,
    bytes_max: usize,
) -> Result<Frame, RequestError> {
    loop {
        let parsed = parser.next_frame().map_err(RequestError::undecodable)?;
        if let Some(frame) = parsed {
            return Ok(frame);
        }
        if parser.buffered_bytes() > bytes_max {
            return Err(RequestError::too_large(bytes_max));
        }

        // The parser begins again after each read, so the reads grow with the reply.
        let mut bytes = Vec::with_capacity(parser.buffered_bytes().max(READ_BYTES_MIN));
        if stream.read_buf(&mut bytes).await.map_err(RequestError::sent)? == 0 {
            return Err(RequestError::sent(io::ErrorKind::UnexpectedEof));
        }
        parser.feed(bytes.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reply_may_arrive_in_parts_and_later_bytes_remain() {
        let mut parser = Parser::new();
        let frame =
            reply(b"$5\r\na\r\n".chain(&b"bc\r\n+O"[..]), &mut parser, 99).await.expect("it is complete");
        assert_eq!((frame.as_str(), parser.buffered_bytes()), (Some("a\r\nbc"), 2));
    }

    #[tokio::test]
    async fn incomplete_and_invalid_replies_are_errors() {
        for text in ["", "+O", "$5\r\nab", "*2\r\n:1\r\n", ":x\r\n", "$99999999999\r\n", "?\r\n"] {
            assert!(reply(text.as_bytes(), &mut Parser::new(), 99).await.is_err(), "{text:?}");
        }
    }

    #[tokio::test]
    async fn only_a_command_that_was_written_may_have_an_effect() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("its address");
        let later = Instant::now() + std::time::Duration::from_secs(60);
        let mut connection = RedisConnection::open(address, later).await.expect("it listens");
        // The write does not block, so only the reply misses this deadline.
        assert!(
            connection.ask(&["DEL", "k"], Instant::now()).await.is_err_and(|error| error.may_have_effect)
        );
        connection.stream.shutdown().await.expect("it is open");
        assert!(connection.ask(&["DEL", "k"], later).await.is_err_and(|error| !error.may_have_effect));
    }
}
