//! A connection to a Redis server or sentinel, with the protocol RESP 2. Each command is sent at most once and has a
//! deadline. If a command fails, the error states whether the server may have executed the command.

use std::io;
use std::net::SocketAddr;

use evidence::history::FailureReason;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use crate::protocol::{BoxFuture, RequestError};

/// The maximum length of a string (in bytes) or of a list (in items) in a reply.
const LENGTH_MAX: usize = 64 << 20;

/// A reply of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RedisReply {
    /// A simple string such as `+OK`, or a bulk string.
    Text(String),
    Number(i64),
    List(Vec<RedisReply>),
    /// A null reply: the value does not exist.
    Nil,
    /// An error such as `-READONLY You can't write …`.
    Refused(String),
}

pub(super) struct RedisConnection {
    stream: BufReader<TcpStream>,
}

impl RedisConnection {
    pub(super) async fn open(address: SocketAddr, deadline: Instant) -> Result<Self, FailureReason> {
        let connected = timeout_at(deadline, crate::protocol::connect(address)).await;
        let stream = connected.map_err(|_| format!("timeout while connecting to {address}"))?;
        let stream = stream.map_err(|error| format!("{address}: {error}"))?;
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    /// Returns whether the connection is open and the server has sent nothing since its last reply.
    pub(super) fn is_quiet(&self) -> bool {
        let read = self.stream.get_ref().try_read(&mut [0]);
        matches!(read, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
            && self.stream.buffer().is_empty()
    }

    /// Sends a command and waits for its reply. After an error, the connection must not be used again: a late reply
    /// would be mistaken for the reply to the next command.
    pub(super) async fn ask(
        &mut self,
        words: &[&str],
        deadline: Instant,
    ) -> Result<RedisReply, RequestError> {
        let command = encode(words);
        // A server executes only complete commands, so a command that was not written completely has no effect.
        let written = timeout_at(deadline, self.stream.write_all(&command)).await;
        let unsent = |reason: String| RequestError { may_have_effect: false, reason };
        written
            .map_err(|_| unsent("timeout while sending".to_owned()))?
            .map_err(|error| unsent(error.to_string()))?;
        let sent = |reason: String| RequestError { may_have_effect: true, reason };
        let answer = timeout_at(deadline, answer(&mut self.stream)).await;
        answer.map_err(|_| sent("timeout".to_owned()))?.map_err(|error| sent(error.to_string()))
    }
}

fn encode(words: &[&str]) -> Vec<u8> {
    let mut command = format!("*{}\r\n", words.len());
    for word in words {
        command.push_str(&format!("${}\r\n{word}\r\n", word.len()));
    }
    command.into_bytes()
}

/// Reads a complete reply. If the reply is a list, each item of the list is a reply itself.
fn answer<'a, S: AsyncBufRead + Send + Unpin>(stream: &'a mut S) -> BoxFuture<'a, io::Result<RedisReply>> {
    Box::pin(async move {
        let (kind, rest) = line(stream).await?;
        match kind {
            '+' => Ok(RedisReply::Text(rest)),
            '-' => Ok(RedisReply::Refused(rest)),
            ':' => rest.parse().map(RedisReply::Number).map_err(|_| invalid_reply(&rest)),
            '$' => {
                let Some(length) = length(&rest)? else { return Ok(RedisReply::Nil) };
                // The server sends a line break of two bytes after the string.
                let mut bytes = vec![0; length + 2];
                stream.read_exact(&mut bytes).await?;
                bytes.truncate(length);
                String::from_utf8(bytes)
                    .map(RedisReply::Text)
                    .map_err(|_| invalid_reply("a string that is not UTF-8"))
            }
            '*' => {
                let Some(length) = length(&rest)? else { return Ok(RedisReply::Nil) };
                let mut items = Vec::new();
                for _ in 0..length {
                    items.push(answer(stream).await?);
                }
                Ok(RedisReply::List(items))
            }
            kind => Err(invalid_reply(&format!("{kind}{rest}"))),
        }
    })
}

/// Reads a line. Returns the first character and the remaining text of the line.
async fn line(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<(char, String)> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let Some(text) = line.strip_suffix("\r\n") else { return Err(io::ErrorKind::UnexpectedEof.into()) };
    let mut characters = text.chars();
    let kind = characters.next().ok_or_else(|| invalid_reply("an empty line"))?;
    Ok((kind, characters.as_str().to_owned()))
}

/// Parses the length of a string or a list. Returns `None` if the string or the list does not exist.
fn length(text: &str) -> io::Result<Option<usize>> {
    match text.parse::<i64>() {
        Ok(-1) => Ok(None),
        Ok(length) => match usize::try_from(length) {
            Ok(length) if length <= LENGTH_MAX => Ok(Some(length)),
            Ok(_) | Err(_) => Err(invalid_reply(text)),
        },
        Err(_) => Err(invalid_reply(text)),
    }
}

fn invalid_reply(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid reply: {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(bytes: &str) -> io::Result<RedisReply> {
        answer(&mut BufReader::new(bytes.as_bytes())).await
    }

    #[tokio::test]
    async fn complete_replies_are_parsed() {
        let text = |text: &str| RedisReply::Text(text.to_owned());
        assert_eq!(read("+OK\r\n").await.ok(), Some(text("OK")));
        assert_eq!(read(":-7\r\n").await.ok(), Some(RedisReply::Number(-7)));
        assert_eq!(read("$5\r\na\r\nbc\r\n").await.ok(), Some(text("a\r\nbc")));
        assert_eq!(read("$-1\r\n").await.ok(), Some(RedisReply::Nil));
        assert_eq!(read("*-1\r\n").await.ok(), Some(RedisReply::Nil));
        let nested = RedisReply::List(vec![text("3"), RedisReply::List(vec![RedisReply::Nil])]);
        assert_eq!(read("*2\r\n$1\r\n3\r\n*1\r\n$-1\r\n").await.ok(), Some(nested));
        assert_eq!(read("-ERR no\r\n").await.ok(), Some(RedisReply::Refused("ERR no".to_owned())));
    }

    #[tokio::test]
    async fn incomplete_and_invalid_replies_are_errors() {
        for bytes in ["", "+O", "$5\r\nab", "*2\r\n:1\r\n", ":x\r\n", "$99999999999\r\n", "?\r\n"] {
            assert!(read(bytes).await.is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn a_command_is_encoded_as_a_list_of_strings() {
        assert_eq!(encode(&["GET", "r1"]), b"*2\r\n$3\r\nGET\r\n$2\r\nr1\r\n");
    }
}
