//! Messages between nodes over TCP.
//!
//! A node never waits when it sends a message. Raft tolerates the loss of any message, so a message that
//! cannot be sent now is dropped and counted. Messages that were kept until the end of a partition would only
//! delay newer messages.
//!
//! Each node opens one connection to each peer and uses this connection only to send. The node receives
//! messages over the connections that its peers open. The module [`frame`] defines the bytes of a connection.
//!
//! When a link is cut, its TCP connections stay open at first. The kernel closes a connection when sent data
//! stays unacknowledged for [`unacknowledged_max`]. After a connection was closed, the node tries to connect
//! again about once a second. Nodes therefore reconnect soon after the link is restored, without waiting for
//! a TCP retransmission whose timeout has grown to minutes.

pub mod frame;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::frame::{Decoder, Encoder};
use crate::raft::rules::Rules;
use crate::raft::{Envelope, Members, NodeId};
use crate::storage::describe;

/// The maximum number of messages that wait to be sent to one peer. If the queue is full, new messages are
/// dropped, because the peer needs the older messages first.
const QUEUE_MESSAGES_MAX: usize = 1024;
/// The maximum number of received messages that wait for the node's main loop. If the queue is full, the node
/// stops reading from its connections, and TCP slows down the peers.
const RECEIVED_MESSAGES_MAX: usize = 1024;
/// The number of bytes that are written at once when many messages wait.
const WRITE_BYTES: usize = 256 << 10;
/// The size of the read buffer of a connection.
const READ_BYTES: usize = 64 << 10;
/// The timeout for opening a connection. A longer timeout has no advantage, because the kernel repeats a lost
/// SYN only after 1 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for the hello message of a new connection.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of new connections that have not sent their hello message. The node closes further
/// connections at once, because it also needs file descriptors for the log. Peers whose connections were
/// closed try again.
const PENDING_HELLOS_MAX: usize = 64;
/// The minimum and maximum delay after a failed connection attempt. The delay doubles with each failed
/// attempt.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// The identity of a node and the addresses of all nodes.
#[derive(Clone, Debug)]
pub struct PeerAddresses {
    /// The id of this node.
    pub id: NodeId,
    /// The addresses at which nodes listen for their peers, including this node and nodes that are not
    /// members.
    pub peers: BTreeMap<NodeId, SocketAddr>,
    /// The initial members of the cluster.
    pub founders: BTreeSet<NodeId>,
    /// The id of the cluster, which is the same on all nodes of the cluster.
    pub cluster: u64,
}

/// The connections of one node, which are closed when this value is dropped.
pub struct Transport {
    /// The address at which the node listens. Its connections come from there too, so that firewalls can
    /// identify the node.
    source: Option<IpAddr>,
    rules: &'static Rules,
    membership: PeerAddresses,
    unacknowledged_max: Duration,
    rng: Pcg64,
    peers: BTreeMap<NodeId, Peer>,
    tasks: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct Peer {
    queue: mpsc::Sender<Envelope>,
    dropped: u64,
    /// Whether the peer has refused the last connection attempt.
    refuses: Arc<AtomicBool>,
}

/// Returns the time after which a connection with unacknowledged data is closed: two election timeouts, but
/// at least 2 s. On a slow link, a delay of this length causes an election anyway.
pub fn unacknowledged_max(election_timeout: Duration) -> Duration {
    (2 * election_timeout).max(Duration::from_secs(2))
}

/// Returns the delay before the next connection attempt, if the peer has refused this number of attempts
/// before.
pub fn backoff(refusals: u32) -> Duration {
    BACKOFF.1.min(BACKOFF.0 * 2_u32.saturating_pow(refusals))
}

impl Transport {
    /// Starts to accept connections from other nodes and opens connections to them. Received messages arrive
    /// in the returned queue.
    pub fn start(
        membership: &PeerAddresses,
        listener: TcpListener,
        election_timeout: Duration,
        rng: Pcg64,
        rules: &'static Rules,
    ) -> (Self, mpsc::Receiver<Envelope>) {
        let (received, receiver) = mpsc::channel(RECEIVED_MESSAGES_MAX);
        let mut transport = Self {
            source: listener.local_addr().ok().map(|address| address.ip()),
            membership: membership.clone(),
            unacknowledged_max: unacknowledged_max(election_timeout),
            rng,
            rules,
            peers: BTreeMap::new(),
            tasks: vec![tokio::spawn(accept(listener, membership.clone(), rules, received))],
        };
        // A node that is not an initial member does not know which node will be its leader, so it connects to
        // all nodes.
        let joins = !membership.founders.contains(&membership.id);
        let early = membership.peers.keys().filter(|id| joins || membership.founders.contains(id));
        early.for_each(|&to| transport.connect(to));
        (transport, receiver)
    }

    /// Stores the addresses of the members and connects to all members. If a member has no address in
    /// `members`, its address from the command line still applies.
    pub(crate) fn learn(&mut self, members: &Members) {
        for (&id, member) in &members.0 {
            if !member.address.is_empty() {
                match member.address.parse() {
                    Ok(address) => drop(self.membership.peers.insert(id, address)),
                    Err(error) => {
                        tracing::warn!("n{id} cannot be reached at {:?}: {error}", member.address);
                    }
                }
            }
            self.connect(id);
        }
    }

    /// Opens a connection to a node whose address is known. Connections to removed nodes stay open: a removed
    /// node may still need messages, and it may be added again.
    fn connect(&mut self, to: NodeId) {
        let Some(&address) = self.membership.peers.get(&to) else { return };
        if to == self.membership.id || self.peers.contains_key(&to) {
            return;
        }
        let (queue, waiting) = mpsc::channel(QUEUE_MESSAGES_MAX);
        let PeerAddresses { id, cluster, .. } = self.membership;
        let refuses = Arc::<AtomicBool>::default();
        let sender = Sender {
            source: self.source,
            refuses: Arc::clone(&refuses),
            to,
            encoder: Encoder::new(cluster, id, to, self.rules),
            address,
            unacknowledged_max: self.unacknowledged_max,
            waiting,
            // With different backoff times, nodes that lost a connection at the same time do not reconnect at
            // the same time.
            backoff_scale: self.rng.random_range(0.8..1.2),
        };
        self.tasks.push(tokio::spawn(sender.run()));
        self.peers.insert(to, Peer { queue, dropped: 0, refuses });
    }

    /// Whether all peers have refused their last connection attempt.
    pub(crate) fn is_refused_by_all(&self) -> bool {
        self.peers.values().all(|peer| peer.refuses.load(Ordering::Relaxed))
    }

    /// Sends a message if this is possible without waiting. Otherwise drops the message.
    pub fn send(&mut self, envelope: Envelope) {
        let to = envelope.to;
        self.connect(to);
        let Some(peer) = self.peers.get_mut(&to) else {
            // The receiver of the message was added to the cluster, but this node has not received the new
            // configuration yet. Drop the message, because the receiver will repeat its request.
            tracing::debug!("the address of n{to} is not known yet");
            return;
        };
        if peer.queue.try_send(envelope).is_err() {
            peer.dropped += 1;
            // Log the 1st, 2nd, 4th, 8th, … dropped message, so that the log stays small.
            if peer.dropped.is_power_of_two() {
                tracing::warn!(
                    "messages to n{to} are created faster than they can be sent: {} dropped so far",
                    peer.dropped
                );
            }
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// A task that keeps a connection to one peer open.
struct Sender {
    source: Option<IpAddr>,
    refuses: Arc<AtomicBool>,
    to: NodeId,
    encoder: Encoder,
    address: SocketAddr,
    unacknowledged_max: Duration,
    waiting: mpsc::Receiver<Envelope>,
    backoff_scale: f64,
}

impl Sender {
    async fn run(mut self) {
        let to = self.to;
        let mut refusals = 0;
        // Log only the first of several failed connection attempts.
        let mut unreachable = false;
        let mut dropped = 0;

        loop {
            let attempt = connect(self.source, self.address, self.unacknowledged_max);
            let attempt = drop_messages_until(&mut self.waiting, &mut dropped, attempt).await;
            let is_refused =
                attempt.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
            self.refuses.store(is_refused, Ordering::Relaxed);

            let error = match attempt {
                Ok(stream) => {
                    if unreachable {
                        tracing::info!("connected to n{to} again, {dropped} messages dropped meanwhile");
                    }
                    unreachable = false;
                    dropped = 0;
                    let connected = Instant::now();
                    let Err(error) = self.send_waiting(stream).await else { return };
                    // Reset the delay between connection attempts only if the connection lasted for a while.
                    // A peer that closes a connection at once has rejected this node and will reject it
                    // again.
                    if connected.elapsed() > BACKOFF.1 {
                        refusals = 0;
                    }
                    error
                }
                Err(error) => error,
            };

            if !unreachable {
                let reason = describe(&error);
                tracing::info!("no connection to n{to} at {}: {reason}; trying again", self.address);
                unreachable = true;
            }

            // After a timeout, the next connection attempt needs no further delay.
            if error.kind() != io::ErrorKind::TimedOut {
                let backoff = backoff(refusals);
                refusals += 1;
                let pause = sleep(backoff.mul_f64(self.backoff_scale));
                drop_messages_until(&mut self.waiting, &mut dropped, pause).await;
            }
        }
    }

    /// Sends the waiting messages to the peer until the connection fails. Returns without an error if the
    /// node stops.
    async fn send_waiting(&mut self, mut stream: TcpStream) -> io::Result<()> {
        let (mut reader, mut writer) = stream.split();
        let mut buffer = Vec::new();
        self.encoder.hello(&mut buffer);
        let mut end = [0];

        loop {
            let mut rest = buffer.as_slice();
            while !rest.is_empty() {
                // A paused peer does not read, so its receive buffer fills up and this write blocks. The
                // kernel reports no error in this case, so a timeout is necessary.
                let written = timeout(self.unacknowledged_max, writer.write(rest))
                    .await
                    .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the peer does not read"))??;
                rest = &rest[written..];
            }
            buffer.clear();

            tokio::select! {
                envelope = self.waiting.recv() => match envelope {
                    Some(envelope) => self.encoder.message(&envelope, &mut buffer),
                    None => return Ok(()),
                },
                // The peer never sends data over this connection, so this read returns only when the
                // connection is closed. The node therefore detects at once that a peer was killed.
                _ = reader.read(&mut end) => {
                    return Err(io::Error::new(io::ErrorKind::ConnectionReset, "closed by the peer"));
                }
            }

            // Add the other waiting messages, so that one write sends several messages.
            while buffer.len() < WRITE_BYTES
                && let Ok(envelope) = self.waiting.try_recv()
            {
                self.encoder.message(&envelope, &mut buffer);
            }
        }
    }
}

async fn connect(
    source: Option<IpAddr>,
    address: SocketAddr,
    unacknowledged_max: Duration,
) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(source) = source.filter(|source| source.is_ipv4() == address.is_ipv4()) {
        nix::sys::socket::setsockopt(&socket, nix::sys::socket::sockopt::IpBindAddressNoPort, &true)?;
        socket.bind((source, 0).into())?;
    }
    let stream = timeout(CONNECT_TIMEOUT, socket.connect(address))
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no answer"))??;
    stream.set_nodelay(true)?;
    let milliseconds = u32::try_from(unacknowledged_max.as_millis()).unwrap_or(u32::MAX);
    nix::sys::socket::setsockopt(&stream, nix::sys::socket::sockopt::TcpUserTimeout, &milliseconds)?;
    Ok(stream)
}

/// Waits for the future `until` and drops all messages that arrive in the meantime. When the peer is
/// reachable again, the protocol repeats the messages that are still needed.
async fn drop_messages_until<T>(
    waiting: &mut mpsc::Receiver<Envelope>,
    dropped: &mut u64,
    until: impl Future<Output = T>,
) -> T {
    tokio::pin!(until);
    loop {
        tokio::select! {
            output = &mut until => return output,
            Some(_) = waiting.recv() => *dropped += 1,
        }
    }
}

async fn accept(
    listener: TcpListener,
    membership: PeerAddresses,
    rules: &'static Rules,
    received: mpsc::Sender<Envelope>,
) {
    // The current connection from each peer. A new connection replaces the peer's old connection, because all
    // messages that are still in the old connection are out of date.
    let mut connections: BTreeMap<NodeId, JoinHandle<()>> = BTreeMap::new();
    let (hello_sender, mut hellos) = mpsc::channel::<(NodeId, Incoming)>(16);
    let places = Arc::new(Semaphore::new(PENDING_HELLOS_MAX));

    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, address)) => {
                    let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
                    let decoder = Decoder::new(membership.cluster, membership.id, rules);
                    let incoming = Incoming { stream: BufReader::with_capacity(READ_BYTES, stream), decoder };
                    let receiving = receive_hello(incoming, address, hello_sender.clone());
                    tokio::spawn(async move {
                        receiving.await;
                        drop(place);
                    });
                }
                Err(error) => {
                    // `accept` fails if no file descriptors are left. Without a delay, this loop would retry
                    // at once and use all CPU time.
                    tracing::warn!("accept a peer's connection: {error}");
                    sleep(BACKOFF.0).await;
                }
            },
            Some((from, incoming)) = hellos.recv() => {
                let received = received.clone();
                let connection = tokio::spawn(async move {
                    if let Err(error) = listen(incoming, &received).await {
                        tracing::info!("connection from n{from} ended: {error}");
                    }
                });
                if let Some(older) = connections.insert(from, connection) {
                    older.abort();
                }
            }
        }
    }
}

async fn receive_hello(
    mut incoming: Incoming,
    address: SocketAddr,
    hellos: mpsc::Sender<(NodeId, Incoming)>,
) {
    match timeout(HELLO_TIMEOUT, incoming.next(Decoder::hello)).await {
        Ok(Ok(from)) => {
            // Sending the new connection to `accept` fails only if the node is stopping.
            let _ = hellos.send((from, incoming)).await;
        }
        Ok(Err(error)) => tracing::warn!("rejected a connection from {address}: {error}"),
        Err(_) => tracing::warn!("rejected a connection from {address}: no hello message in time"),
    }
}

async fn listen(mut incoming: Incoming, received: &mpsc::Sender<Envelope>) -> io::Result<()> {
    while received.send(incoming.next(Decoder::message).await?).await.is_ok() {}
    Ok(())
}

/// A connection that a peer has opened.
struct Incoming {
    stream: BufReader<TcpStream>,
    decoder: Decoder,
}

impl Incoming {
    /// Reads from the connection until `decode` returns a value.
    async fn next<T>(&mut self, decode: fn(&mut Decoder) -> io::Result<Option<T>>) -> io::Result<T> {
        loop {
            if let Some(value) = decode(&mut self.decoder)? {
                return Ok(value);
            }
            let bytes = self.stream.fill_buf().await?;
            let length = bytes.len();
            if length == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.decoder.push(bytes);
            self.stream.consume(length);
        }
    }
}
