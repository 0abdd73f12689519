//! The bytes of a connection between two nodes. This module does no I/O, so the simulation also uses it.
//!
//! A connection starts with a hello message. The receiver rejects the connection if this message contains
//! another cluster id, another format version or the id of another receiver. All later frames are
//! [`Envelope`]s.
//!
//! ```text
//! frame   0  u32 length of the body, little-endian
//!         4  u32 CRC-32 of the body
//!         8  u32 CRC-32 of bytes 0 to 7
//!        12  the body: postcard of a Hello (the first) or an Envelope
//! ```
//!
//! TCP's checksum is weak, and some network devices forward damaged packets with a recalculated checksum. If
//! a frame has an incorrect CRC, the receiver closes the connection, and the message in the frame is lost.
//! The header of a frame has its own CRC, because a damaged length could make the receiver wait for bytes
//! that never arrive.

use std::collections::VecDeque;
use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::raft::rules::Rules;
use crate::raft::{Envelope, NodeId};

/// The version of the format of frames and messages.
const FORMAT: u32 = 2;
/// The maximum size of a valid frame in bytes. The largest `Append` is far smaller, because the number and
/// the size of the entries in a message are limited.
const FRAME_BYTES_MAX: usize = 256 << 20;
/// The size of a frame's header, which contains the length of the body and two checksums.
const HEADER_BYTES: usize = 12;
/// The maximum size of the first frame, so that an unknown client cannot make this node allocate a large
/// buffer.
const HELLO_BYTES_MAX: usize = 64;

/// The first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Hello {
    format: u32,
    cluster: u64,
    from: NodeId,
    to: NodeId,
}

/// Encodes the messages from one node to one peer, over successive connections.
pub struct Encoder {
    hello: Hello,
    /// The last messages. Only a planted bug keeps any.
    sent: VecDeque<Envelope>,
    sent_max: usize,
}

impl Encoder {
    /// Returns an encoder for messages from the node `from` to the node `to` of this cluster.
    pub fn new(cluster: u64, from: NodeId, to: NodeId, rules: &Rules) -> Self {
        let hello = Hello { format: FORMAT, cluster, from, to };
        Self { hello, sent: VecDeque::new(), sent_max: rules.messages_resent_after_reconnect }
    }

    /// Appends the first bytes of a new connection to `buffer`.
    pub fn hello(&mut self, buffer: &mut Vec<u8>) {
        encode(&self.hello, buffer);
        self.sent.drain(..).for_each(|envelope| encode(&envelope, buffer));
    }

    /// Appends the frame of a message to `buffer`.
    pub fn message(&mut self, envelope: &Envelope, buffer: &mut Vec<u8>) {
        encode(envelope, buffer);
        if self.sent_max > 0 {
            self.sent.push_back(envelope.clone());
            self.sent.drain(..self.sent.len().saturating_sub(self.sent_max));
        }
    }
}

fn encode<T: Serialize>(value: &T, buffer: &mut Vec<u8>) {
    let frame = buffer.len();
    buffer.extend_from_slice(&[0; HEADER_BYTES]);
    postcard::to_extend(value, buffer).expect("messages encode into memory");
    let (header, body) = buffer[frame..].split_at_mut(HEADER_BYTES);
    let length = u32::try_from(body.len()).expect("a message is far smaller than 4 GiB");
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4..8].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
    let checksum = crc32fast::hash(&header[..8]);
    header[8..].copy_from_slice(&checksum.to_le_bytes());
}

/// Decodes the bytes of one connection. After an error, the caller must close the connection.
pub struct Decoder {
    cluster: u64,
    to: NodeId,
    from: Option<NodeId>,
    verifies_body: bool,
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that are already decoded.
    decoded: usize,
}

impl Decoder {
    /// Returns a decoder for a new connection to the node `to` of this cluster.
    pub fn new(cluster: u64, to: NodeId, rules: &Rules) -> Self {
        Self { cluster, to, from: None, verifies_body: rules.verifies_frames, buffer: Vec::new(), decoded: 0 }
    }

    /// Adds received bytes, which may end in the middle of a frame.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.decoded));
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the sender, or `None` if its hello message is still incomplete.
    pub(crate) fn hello(&mut self) -> io::Result<Option<NodeId>> {
        if self.from.is_some() {
            return Ok(self.from);
        }
        let Some(Hello { format, cluster, from, to }) = self.frame(HELLO_BYTES_MAX)? else { return Ok(None) };
        if format != FORMAT {
            return Err(invalid(format!(
                "n{from} uses format version {format}, this node uses version {FORMAT}"
            )));
        }
        if cluster != self.cluster {
            return Err(invalid(format!("n{from} was started with different --founders")));
        }
        // Do not check here whether the sender is a member, because this node's configuration may be out of
        // date. The protocol checks the sender's membership where necessary.
        if to != self.to || from == to {
            return Err(invalid(format!("n{from} tried to reach n{to}, but this is n{}", self.to)));
        }
        self.from = Some(from);
        Ok(self.from)
    }

    /// Returns the next message, or `None` if its frame is still incomplete.
    pub fn message(&mut self) -> io::Result<Option<Envelope>> {
        let Some(from) = self.hello()? else { return Ok(None) };
        match self.frame::<Envelope>(FRAME_BYTES_MAX)? {
            Some(envelope) if (envelope.from, envelope.to) != (from, self.to) => {
                Err(invalid(format!("unexpected message from n{} to n{}", envelope.from, envelope.to)))
            }
            envelope => Ok(envelope),
        }
    }

    fn frame<T: DeserializeOwned>(&mut self, bytes_max: usize) -> io::Result<Option<T>> {
        let Some((header, rest)) = self.buffer[self.decoded..].split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let number =
            |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().expect("four bytes are a number"));
        if crc32fast::hash(&header[..8]) != number(8) {
            return Err(invalid("the header of a frame is corrupted"));
        }
        let length = number(0) as usize;
        if length > bytes_max {
            return Err(invalid(format!("a frame has {length} bytes, but the limit is {bytes_max}")));
        }
        let Some(body) = rest.get(..length) else { return Ok(None) };
        if self.verifies_body && crc32fast::hash(body) != number(4) {
            return Err(invalid("a frame is corrupted"));
        }
        self.decoded += HEADER_BYTES + length;
        postcard::from_bytes(body).map(Some).map_err(invalid)
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Message;
    use crate::raft::rules::PAPER;

    const MESSAGE: Envelope = Envelope { from: 1, to: 2, term: 3, message: Message::TimeoutNow };

    fn connection() -> Vec<u8> {
        let mut encoder = Encoder::new(7, 1, 2, &PAPER);
        let mut bytes = Vec::new();
        encoder.hello(&mut bytes);
        encoder.message(&MESSAGE, &mut bytes);
        bytes
    }

    #[test]
    fn a_message_may_arrive_byte_by_byte() {
        let mut decoder = Decoder::new(7, 2, &PAPER);
        let messages = connection().into_iter().filter_map(|byte| {
            decoder.push(&[byte]);
            decoder.message().expect("no byte is altered")
        });
        assert_eq!(messages.collect::<Vec<_>>(), [MESSAGE]);
    }

    #[test]
    fn a_frame_with_any_bit_altered_is_refused() {
        for bit in 0..connection().len() * 8 {
            let mut altered = connection();
            let mut decoder = Decoder::new(7, 2, &PAPER);
            altered[bit / 8] ^= 1 << (bit % 8);
            decoder.push(&altered);
            let refused = decoder.message().expect_err("it was altered");
            assert_eq!(refused.kind(), io::ErrorKind::InvalidData, "bit {bit}: {refused}");
        }
    }
}
