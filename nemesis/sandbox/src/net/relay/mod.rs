//! The relay: a TCP proxy that injects network faults on machines that refuse namespaces or TUN devices.
//!
//! Normally, each node has a network namespace, and the *switch* forwards its IP packets between TUN devices.
//! Without them, the harness cannot see packets. Instead, each node gets two loopback addresses. Peers and
//! clients know the *public* one, at which the relay listens. The node itself listens at, and connects from,
//! the *hidden* one:
//!
//! ```text
//! n1 connects          the relay accepts    the relay connects     n2 accepts
//! hidden n1 ─────────▶ public n2:2380       public n1 ───────────▶ hidden n2:2380
//! ```
//!
//! So each side sees the public address of the other, and the two addresses of an accepted connection
//! identify its link. A *link* is one direction between two endpoints, and its *rule* says whether it is cut,
//! delayed or limited. A connection from any other address is attributed to the harness, so its clients can
//! connect from any address, without translation.
//!
//! The relay applies the same table of rules as the switch, and keeps the same invariant: once a link is cut,
//! no byte crosses it. [`sockets`] translates the addresses of unmodified programs, [`stream`] applies the
//! rules to a connection, or [`stepped`] in a stepped run, and [`bypass`] detects traffic that the relay
//! cannot control. [`foreign`] keeps the run from connecting to other servers on this machine.

mod addresses;
mod bypass;
mod calls;
pub mod foreign;
mod sockets;
mod stepped;
mod stream;

use std::collections::{BTreeSet, HashMap};
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;
use socket2::{Domain, SockRef, Socket, Type};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

pub(super) use addresses::AddressKind;
use addresses::Subnet;
pub(crate) use calls::intercept;
pub(super) use stepped::Chunk;
use stepped::Peer;
pub use stepped::send_without_delay;

use super::link::LinkRuleState;
use super::rules::Table;
use crate::os::seccomp::CallListener;
use crate::time::stepper;

/// The position of the harness among the endpoints.
const HARNESS: usize = 0;
/// The interval at which the relay tests whether a node listens, if the node has no seccomp filter that
/// reports its `listen`.
const LISTEN_POLL: Duration = Duration::from_millis(20);
/// The backlog of the relay's listeners. Linux limits it to `net.core.somaxconn`.
const BACKLOG: u32 = 4096;

/// The thread of the relay. It ends, and closes all connections, when this value is dropped.
pub(super) struct Relay {
    state: Arc<RelayState>,
    thread: JoinHandle<()>,
}

/// The state that the tasks of the relay share. An *endpoint* is the harness or a node, identified by its
/// index in `hosts`.
struct RelayState {
    subnet: Subnet,
    /// The last byte of the addresses of each endpoint.
    hosts: Vec<u8>,
    table: Arc<Table>,
    /// What the rule of each link needs to remember from one transmission to the next.
    links: Vec<Mutex<LinkRuleState>>,
    /// Reports that a rule has changed.
    changes: tokio::sync::watch::Sender<()>,
    seed: u64,
    started: Instant,
    runtime: Handle,
    stop: mpsc::UnboundedSender<()>,
    /// The ports at which the relay listens for each endpoint.
    ports: Mutex<HashMap<(usize, u16), PublicPort>>,
    /// The UDP and Unix sockets of the nodes, whose traffic does not pass the relay.
    direct: Mutex<bypass::DirectSockets>,
    /// The features that nodes have tried to use and the relay lacks, each with an explanation for the
    /// report.
    unsupported: Mutex<BTreeSet<(&'static str, &'static str)>>,
}

/// A listener of the relay at a public address. After a node has crashed, the relay still accepts one
/// connection, and resets it when the node refuses. It then closes this listener, so that later connections
/// are refused at once.
struct PublicPort {
    listener: Arc<TcpListener>,
    task: AbortHandle,
    /// When the node last began to listen.
    since: Instant,
}

impl Relay {
    pub(super) fn start(hosts: Vec<u8>, seed: u64, table: Arc<Table>) -> io::Result<Self> {
        let subnet = Subnet::reserve()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, mut stopped) = mpsc::unbounded_channel();
        let state = Arc::new(RelayState {
            subnet,
            links: LinkRuleState::for_all(table.links(), seed).map(Mutex::new).collect(),
            hosts,
            table,
            changes: tokio::sync::watch::Sender::new(()),
            seed,
            started: Instant::now(),
            runtime: runtime.handle().clone(),
            stop,
            ports: Mutex::default(),
            direct: Mutex::default(),
            unsupported: Mutex::default(),
        });
        let thread = thread::Builder::new().name("relay".into()).spawn(move || {
            runtime.block_on(stopped.recv());
        })?;
        Ok(Self { state, thread })
    }

    pub(super) fn address(&self, kind: AddressKind, endpoint: usize) -> Ipv4Addr {
        self.state.address(kind, endpoint)
    }

    pub(super) fn is_running(&self) -> bool {
        !self.thread.is_finished()
    }

    pub(super) fn notify_rule_change(&self) {
        self.state.changes.send_replace(());
    }

    pub(super) fn unsupported(&self) -> BTreeSet<(&'static str, &'static str)> {
        self.state.unsupported.lock().clone()
    }

    /// Starts the thread that handles the socket system calls of a node, which the filter of [`intercept`]
    /// reports to `listener`.
    pub(super) fn serve(&self, endpoint: usize, listener: CallListener) -> io::Result<()> {
        let state = Arc::clone(&self.state);
        thread::Builder::new()
            .name("sockets".into())
            .spawn(move || sockets::serve(state, endpoint, listener))
            .map(drop)
    }

    /// Forwards a port of a node that has no seccomp filter. Nothing reports its `listen`, so a task polls
    /// its hidden address.
    pub(super) fn publish(&self, endpoint: usize, port: u16) {
        let state = Arc::clone(&self.state);
        self.state.runtime.spawn(async move {
            loop {
                let is_open = state.ports.lock().contains_key(&(endpoint, port));
                if !is_open && state.connect(HARNESS, endpoint, port).await.is_ok() {
                    state.open(endpoint, port).unwrap_or_else(|error| state.fail(&error));
                }
                sleep(LISTEN_POLL).await;
            }
        });
    }

    /// Returns the sending and the receiving socket of a probe, between which the relay applies the rule of
    /// `link`. A probe is test traffic that shows whether a fault has taken effect. The switch probes with
    /// UDP, and this path must behave alike: it can be opened while the link is cut, and ignores the opposite
    /// direction.
    pub(super) fn probe_path(&self, link: usize) -> io::Result<(Socket, Socket)> {
        let _runtime = self.state.runtime.enter();
        let listener = std::net::TcpListener::bind((self.address(AddressKind::Hidden, HARNESS), 0))?;
        let pair = || {
            let outer = std::net::TcpStream::connect(listener.local_addr()?)?;
            let (inner, _) = listener.accept()?;
            outer.set_nodelay(true)?;
            inner.set_nodelay(true)?;
            inner.set_nonblocking(true)?;
            io::Result::Ok((outer.into(), TcpStream::from_std(inner)?))
        };
        let (sender, source) = pair()?;
        let (receiver, sink) = pair()?;
        let state = Arc::clone(&self.state);
        tokio::spawn(async move { state.forward(&source, &sink, link, link).await });
        Ok((sender, receiver))
    }

    /// Whether the relay resets a new connection although its destination listens. This proves that a rule
    /// which rejects connections has taken effect. Without the port of a node, the destination is a temporary
    /// listener.
    pub(super) fn is_refused(
        &self,
        from: usize,
        to: usize,
        of_node: Option<u16>,
        within: Duration,
    ) -> io::Result<bool> {
        let listener = std::net::TcpListener::bind((self.address(AddressKind::Hidden, to), 0))?;
        let port = listener.local_addr()?.port();
        self.state.open(to, port)?;
        let mut socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((self.address(AddressKind::Hidden, from), 0)).into())?;
        socket.set_read_timeout(Some(within))?;
        let public = SocketAddr::from((self.address(AddressKind::Public, to), of_node.unwrap_or(port)));
        let result = socket.connect(&public.into()).and_then(|()| socket.read_exact(&mut [0]));
        self.state.close(to, port, Instant::now());
        Ok(result.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset))
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // This fails only if the thread has already stopped.
        let _ = self.state.stop.send(());
    }
}

impl RelayState {
    fn address(&self, kind: AddressKind, endpoint: usize) -> Ipv4Addr {
        self.subnet.address(kind, self.hosts[endpoint])
    }

    /// The lanes of a connection to this port: in its direction, and back.
    fn lanes(&self, from: usize, to: usize, port: u16) -> [usize; 2] {
        [self.table.link(from, to), self.table.link(to, from)].map(|link| self.table.lane(link, &[port]))
    }

    fn locate(&self, address: IpAddr) -> Option<(AddressKind, usize)> {
        let (kind, host) = self.subnet.locate(address)?;
        Some((kind, self.hosts.iter().position(|&known| known == host)?))
    }

    fn note_unsupported(&self, what: &'static str, reason: &'static str) {
        self.unsupported.lock().insert((what, reason));
    }

    /// Stops the relay, and so the run. If it continued without descriptors or ports, it would drop
    /// connections, which would be faults that the history does not record.
    fn fail(&self, error: &io::Error) {
        tracing::error!(%error, "the relay has failed");
        // This fails only if the thread has already stopped.
        let _ = self.stop.send(());
    }

    /// Returns a socket at a public address. `SO_REUSEADDR` allows a port whose earlier connections are still
    /// in `TIME_WAIT`.
    fn socket(&self, endpoint: usize, port: u16) -> io::Result<TcpSocket> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.set_nodelay(true)?;
        send_without_delay(&socket);
        // For port 0, leave the choice to `connect`. `bind` would have to skip the ports of all recently
        // closed connections.
        setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
        socket.bind((self.address(AddressKind::Public, endpoint), port).into())?;
        Ok(socket)
    }

    /// Begins to accept connections for a port at which the endpoint has just begun to listen.
    fn open(self: &Arc<Self>, endpoint: usize, port: u16) -> io::Result<()> {
        let _runtime = self.runtime.enter();
        let mut ports = self.ports.lock();
        if let Some(open) = ports.get_mut(&(endpoint, port)) {
            open.since = Instant::now();
            return Ok(());
        }
        let listener = Arc::new(self.socket(endpoint, port)?.listen(BACKLOG)?);
        let task =
            tokio::spawn(Arc::clone(self).accept(Arc::clone(&listener), endpoint, port)).abort_handle();
        ports.insert((endpoint, port), PublicPort { listener, task, since: Instant::now() });
        Ok(())
    }

    /// Stops accepting connections for a port at which the endpoint did not listen at the time `tried`. The
    /// port stays open if the endpoint has called `listen` since then, for example after a restart.
    fn close(&self, endpoint: usize, port: u16, tried: Instant) {
        for (_, closed) in
            self.ports.lock().extract_if(|key, open| *key == (endpoint, port) && open.since < tried)
        {
            closed.task.abort();
            // The aborted task drops its socket only later. On Linux, `shutdown` stops a listener at once.
            let _ = SockRef::from(&*closed.listener).shutdown(Shutdown::Both);
        }
    }

    async fn accept(self: Arc<Self>, listener: Arc<TcpListener>, to: usize, port: u16) {
        loop {
            match listener.accept().await {
                Ok((accepted, source)) => {
                    let from = self.locate(source.ip()).map_or(HARNESS, |(_, from)| from);
                    tokio::spawn(Arc::clone(&self).relay(
                        Peer { socket: accepted, endpoint: from, port: source.port() },
                        to,
                        port,
                    ));
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                // `accept` fails with `EINVAL` after `close` has shut the listener down.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
                Err(error) => return self.fail(&error),
            }
        }
    }

    /// Connects from the public address of `from` to the hidden address of `to`. A refusal shows that `to` no
    /// longer listens.
    async fn connect(&self, from: usize, to: usize, port: u16) -> io::Result<TcpStream> {
        let socket = self.socket(from, 0).inspect_err(|error| self.fail(error))?;
        let tried = Instant::now();
        let connected = socket.connect((self.address(AddressKind::Hidden, to), port).into()).await;
        if connected.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            self.close(to, port, tried);
        }
        connected
    }

    /// Forwards a connection until both sides have closed it. After an error, both sides get a reset.
    async fn relay(self: Arc<Self>, client: Peer, to: usize, port: u16) {
        let Peer { socket: accepted, endpoint: from, .. } = &client;
        let from = *from;
        let [link, back] = self.lanes(from, to, port);
        let mut outgoing = None;
        let forward = async {
            // On a held link, the server gets the connection only from a step, and so after any cut.
            if self.table.held.is_held(link) {
                return Ok(());
            }

            let is_open = || !self.is_cut(link) && !self.is_cut(back);
            if !is_open() {
                self.wait_until(is_open).await;
                // In a real network, the handshake would not have completed during the cut. So if the source
                // has closed the connection meanwhile, the destination must see neither the connection nor
                // its data.
                if let Ok(ready) = timeout(Duration::ZERO, accepted.ready(Interest::READABLE)).await
                    && ready?.is_read_closed()
                {
                    return Err(io::ErrorKind::TimedOut.into());
                }
            }
            let outgoing = &*outgoing.insert(self.connect(from, to, port).await?);
            if !stepper::is_on() {
                tokio::try_join!(
                    self.forward(accepted, outgoing, link, back),
                    self.forward(outgoing, accepted, back, link)
                )?;
            }
            io::Result::Ok(())
        };
        // A rule that rejects packets, in either direction, also ends an established connection.
        let is_reset = tokio::select! {
            biased;
            () = self.wait_until(|| self.table.rule(link).refuse || self.table.rule(back).refuse) => {
                self.table.counted(link).refused += 1;
                true
            }
            result = forward => result.is_err(),
        };
        if is_reset {
            // With a linger time of zero, closing a socket sends a RST instead of a FIN.
            for side in outgoing.iter().chain([accepted]) {
                // A connection that has already ended needs no RST.
                let _ = SockRef::from(side).set_linger(Some(Duration::ZERO));
            }
        } else if stepper::is_on() {
            self.forward_in_steps(client, to, port, outgoing).await;
        }
    }
}
