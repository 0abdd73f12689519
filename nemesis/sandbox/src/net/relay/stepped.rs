//! The relay in a stepped run. What it reads waits in the same [queues](crate::net::held) as a segment in the
//! switch, until a step delivers it.
//!
//! ```text
//! n1 ──▶ end of n1 ──▶ queue of the link n1->n2 ──▶ end of n2 ──▶ n2
//! n1 ◀── end of n1 ◀── queue of the link n2->n1 ◀── end of n2 ◀── n2
//! ```
//!
//! Each of the relay's two sockets of a connection is an [`End`]. The ends know of each other only through
//! the queues. So a FIN or a reset arrives after the data before it, and one end can outlive the other, as
//! when a node abandons a connection whose messages are still on their way.
//!
//! The relay reads whatever a node sends at once, so TCP never retransmits, and its timers, which run in real
//! time, have nothing to do. But the relay sees no segments: if a node writes twice to a connection within
//! one step, both writes can become one [`Chunk`], which no step command can divide.

use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::stream::{WAITING_BYTES_MAX, read};
use super::{HARNESS, RelayState};
use crate::net::held::{Payload, latency};
use crate::net::packet::Segment;
use crate::time::stepper;

/// The maximum size of a chunk. It is about that of a segment in the switch of a stepped run.
const CHUNK_BYTES: usize = 60_000;

/// What one end passes to the other.
enum Content {
    /// The client has connected over a held link. The relay connects to the server when this arrives.
    Open,
    /// The permit counts the bytes against the limit of their direction, until they are written or lost.
    Data(Vec<u8>, OwnedSemaphorePermit),
    Fin,
    Reset,
}

/// The result of one read, on its way to the other end.
pub(in crate::net) struct Chunk {
    content: Content,
    from: UnboundedSender<Content>,
    to: UnboundedSender<Content>,
}

// Sending fails only if that end is closed already.
impl Chunk {
    pub(in crate::net) fn deliver(self) {
        let _ = self.to.send(self.content);
    }

    pub(in crate::net) fn reset_connection(&self) {
        for end in [&self.to, &self.from] {
            let _ = end.send(Content::Reset);
        }
    }
}

/// A node or a client that has connected to the relay.
pub(super) struct Peer {
    /// The relay's socket of that connection.
    pub socket: TcpStream,
    pub endpoint: usize,
    pub port: u16,
}

struct End {
    /// The lane of what this end reads, and its ports of source and destination.
    lane: usize,
    ports: (u16, u16),
    /// Whether what it reads is an input of another node, and so needs a step. A response to a client is not.
    /// Nor is what a node sends to its own address, as the JSON gateway of etcd does.
    is_input: bool,
    own: UnboundedSender<Content>,
    other: UnboundedSender<Content>,
}

impl RelayState {
    /// Forwards a connection to this port of the endpoint `to`, until both ends are closed. `server` is the
    /// relay's socket for that port. Without one, the relay connects only when a step delivers the
    /// connection.
    pub(super) async fn forward_in_steps(
        &self,
        client: Peer,
        to: usize,
        port: u16,
        server: Option<TcpStream>,
    ) {
        let from = client.endpoint;
        let [link, back] = self.lanes(from, to, port);
        let (to_client, client_inbox) = unbounded_channel();
        let (to_server, mut server_inbox) = unbounded_channel();
        let client_end = End {
            lane: link,
            ports: (client.port, port),
            is_input: from != to && to != HARNESS,
            own: to_client.clone(),
            other: to_server.clone(),
        };
        let server_end = End {
            lane: back,
            ports: (port, client.port),
            is_input: from != to && from != HARNESS,
            own: to_server,
            other: to_client,
        };
        if server.is_none() {
            self.queue(&client_end, Content::Open);
        }

        let serve_server = async {
            let connected = match server {
                Some(socket) => Ok(socket),
                None if matches!(server_inbox.recv().await, Some(Content::Open)) => {
                    self.connect(from, to, port).await
                }
                // A step has lost the connection before the server saw it.
                None => return,
            };
            match connected {
                Ok(socket) => self.serve_end(socket, server_end, server_inbox).await,
                Err(_) => self.queue(&server_end, Content::Reset),
            }
        };
        tokio::join!(self.serve_end(client.socket, client_end, client_inbox), serve_server);
    }

    /// Reads and writes until a FIN has passed in each direction, or until a reset.
    async fn serve_end(&self, stream: TcpStream, end: End, mut inbox: UnboundedReceiver<Content>) {
        let socket = SockRef::from(&stream);
        let is_half_closed = AtomicBool::new(false);
        let is_second_fin = || is_half_closed.swap(true, Ordering::Relaxed);

        let receive = async {
            self.queue_until_fin(&stream, &end).await?;
            if is_second_fin() { Ok(()) } else { std::future::pending().await }
        };

        let send = async {
            loop {
                match inbox.recv().await.expect("the end has a sender of its own") {
                    Content::Open => unreachable!("it precedes the socket of its receiver"),
                    Content::Data(bytes, _permit) => write(&stream, &bytes).await?,
                    Content::Fin if is_second_fin() => return Ok(()),
                    Content::Fin => socket.shutdown(Shutdown::Write)?,
                    // With a linger time of zero, closing the socket sends a reset.
                    Content::Reset => return socket.set_linger(Some(Duration::ZERO)),
                }
            }
        };

        let result: io::Result<()> = tokio::select! {
            biased;
            // As in the switch, a rule resets only the source. The destination learns of that from the queue.
            () = self.wait_until(|| self.table.rule(end.lane).refuse) => {
                self.table.counted(end.lane).refused += 1;
                Err(io::ErrorKind::ConnectionRefused.into())
            }
            result = receive => result,
            result = send => result,
        };

        if result.is_err() {
            // A connection that has already ended needs no reset.
            let _ = socket.set_linger(Some(Duration::ZERO));
            self.queue(&end, Content::Reset);
        }
    }

    async fn queue_until_fin(&self, stream: &TcpStream, end: &End) -> io::Result<()> {
        let space = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let bytes = read(stream, &mut buffer).await?;
            if bytes.is_empty() {
                self.queue(end, Content::Fin);
                return Ok(());
            }
            let permit = Arc::clone(&space).acquire_many_owned(bytes.len() as u32).await;
            self.queue(end, Content::Data(bytes, permit.expect("the semaphore is never closed")));
        }
    }

    /// Queues a chunk, or delivers it at once, as the switch does with a segment.
    fn queue(&self, end: &End, content: Content) {
        let End { lane, ports, is_input, .. } = *end;
        let bytes = if let Content::Data(bytes, _) = &content { bytes.len() } else { 0 };
        let is_reset = matches!(content, Content::Reset);
        let is_opening = matches!(content, Content::Open);
        let segment = Segment {
            ports,
            is_retransmitted: !is_reset,
            is_syn: false,
            is_dial: false,
            is_reset,
            sequence: 0,
            bytes,
        };
        let now = self.started.elapsed();
        let rule = self.table.rule(lane);
        let is_cut = rule.block || rule.refuse;
        let delay = self.links[lane].lock().stepped_delay(&rule, now, bytes);

        let counted = &mut *self.table.counted(lane);
        counted.seen += 1;
        counted.with_data += u64::from(bytes > 0);
        counted.blocked += u64::from(is_cut);
        counted.delayed += u64::from(!delay.is_zero());

        let must_wait = is_cut || is_opening || (bytes > 0 && (is_input || !delay.is_zero()));
        let due = Instant::now() + delay.max(latency(self.seed, lane, now));
        let chunk = Chunk { content, from: end.own.clone(), to: end.other.clone() };
        if let Some(Payload::Chunk(chunk)) =
            self.table.held.keep(lane, segment, Payload::Chunk(chunk), due, must_wait)
        {
            counted.delivered += 1;
            chunk.deliver();
        }
    }
}

async fn write(socket: &TcpStream, mut rest: &[u8]) -> io::Result<()> {
    while !rest.is_empty() {
        socket.writable().await?;
        match socket.try_write(rest) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => rest = &rest[written?..],
        }
    }
    // A peer that has closed its socket answers with a reset. After its FIN, no read would report that.
    socket.take_error()?.map_or(Ok(()), Err)
}

/// In a stepped run, makes a TCP socket send its data at once. The kernel's reasons to wait count real time,
/// during which any amount of stepped time could pass. The switch uses the routes of its namespaces for that.
pub fn send_without_delay(socket: &impl AsFd) {
    if !stepper::is_on() {
        return;
    }
    // These calls fail only for other protocols than TCP.
    let socket = SockRef::from(socket);
    // The host's congestion control may pace packets, as BBR does. Any user may choose Reno.
    let _ = socket.set_tcp_congestion(b"reno");
    // Nagle's algorithm waits for an acknowledgement. The relay sends those at once, but a connection to a
    // node's own localhost does not pass it.
    let _ = socket.set_tcp_nodelay(true);
}
