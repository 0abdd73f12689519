//! The relay, which replaces the switch on a machine without namespaces or TUN devices. It forwards TCP connections
//! between loopback addresses.
//!
//! ```text
//! n1 connects          the relay accepts    the relay connects     n2 accepts
//! hidden n1 ─────────▶ public n2:2380       public n1 ───────────▶ hidden n2:2380
//! ```
//! Each side sees the public address of the other. The source of a connection shows its link; a connection from any other
//! address belongs to the harness, so clients need no help. [`sockets`] moves the sockets of unmodified programs to their
//! hidden addresses, and [`stream`] applies the rules.

mod addresses;
mod bypass;
pub mod foreign;
mod memory;
mod sockets;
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
pub(crate) use sockets::intercept;

use super::link::LinkMemory;
use super::rules::Table;
use crate::os::seccomp::CallListener;

/// The position of the harness among the endpoints.
const HARNESS: usize = 0;
/// How often the relay looks whether a node has begun to listen, if no filter reports that.
const LISTEN_POLL: Duration = Duration::from_millis(20);
/// The kernel lowers this length of the queue of connections to its own limit.
const BACKLOG: u32 = 4096;

/// The thread of the relay. It ends, and closes all connections, when this value is dropped.
pub(super) struct Relay {
    state: Arc<RelayState>,
    thread: JoinHandle<()>,
}

/// What the tasks of the relay share. An endpoint is given by its position in the table of rules.
struct RelayState {
    subnet: Subnet,
    /// The last byte of the addresses of each endpoint.
    hosts: Vec<u8>,
    table: Arc<Table>,
    links: Vec<Mutex<LinkMemory>>,
    /// Reports that a rule has changed.
    changes: tokio::sync::watch::Sender<()>,
    started: Instant,
    runtime: Handle,
    stop: mpsc::UnboundedSender<()>,
    /// The ports at which the relay listens for each endpoint.
    ports: Mutex<HashMap<(usize, u16), PublicPort>>,
    direct: Mutex<bypass::DirectSockets>,
    /// What nodes have tried and the relay cannot provide, with the reason.
    unsupported: Mutex<BTreeSet<(&'static str, &'static str)>>,
}

/// A listener of the relay. It exists only while the node listens, so that connections to a dead node are refused.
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
            links: LinkMemory::for_all(hosts.len(), seed).map(Mutex::new).collect(),
            hosts,
            table,
            changes: tokio::sync::watch::Sender::new(()),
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

    pub(super) fn notice_rules(&self) {
        self.state.changes.send_replace(());
    }

    pub(super) fn unsupported(&self) -> BTreeSet<(&'static str, &'static str)> {
        self.state.unsupported.lock().clone()
    }

    /// Performs the calls of a node that [`intercept`] hands over.
    pub(super) fn serve(&self, endpoint: usize, listener: CallListener) -> io::Result<()> {
        let state = Arc::clone(&self.state);
        thread::Builder::new()
            .name("sockets".into())
            .spawn(move || sockets::serve(state, endpoint, listener))
            .map(drop)
    }

    /// Forwards a port whenever the node listens on it at its hidden address.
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

    /// Returns the sending and the receiving end of a connection over a link, even if the link is cut. Like a datagram, it
    /// does not depend on the opposite link.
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
        let ((sender, source), (receiver, sink)) = (pair()?, pair()?);
        let state = Arc::clone(&self.state);
        tokio::spawn(async move { state.forward(&source, &sink, link, link).await });
        Ok((sender, receiver))
    }

    /// Whether the relay resets a new connection although its destination listens.
    pub(super) fn is_refused(&self, from: usize, to: usize, within: Duration) -> io::Result<bool> {
        let listener = std::net::TcpListener::bind((self.address(AddressKind::Hidden, to), 0))?;
        let port = listener.local_addr()?.port();
        self.state.open(to, port)?;
        let mut socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((self.address(AddressKind::Hidden, from), 0)).into())?;
        socket.set_read_timeout(Some(within))?;
        let public = SocketAddr::from((self.address(AddressKind::Public, to), port));
        let result = socket.connect(&public.into()).and_then(|()| socket.read_exact(&mut [0]));
        self.state.close(to, port, Instant::now());
        Ok(result.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset))
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _has_failed = self.state.stop.send(());
    }
}

impl RelayState {
    fn address(&self, kind: AddressKind, endpoint: usize) -> Ipv4Addr {
        self.subnet.address(kind, self.hosts[endpoint])
    }

    fn locate(&self, address: IpAddr) -> Option<(AddressKind, usize)> {
        let (kind, host) = self.subnet.locate(address)?;
        Some((kind, self.hosts.iter().position(|&known| known == host)?))
    }

    fn note(&self, what: &'static str, reason: &'static str) {
        self.unsupported.lock().insert((what, reason));
    }

    /// Ends the relay, and so the run. A relay that lacks descriptors or ports would inject faults that the history lacks.
    fn fail(&self, error: &io::Error) {
        tracing::error!(%error, "the relay has failed");
        let _has_failed = self.stop.send(());
    }

    /// A socket at a public address. Its port may be one that an earlier or later socket of the relay uses too.
    fn socket(&self, endpoint: usize, port: u16) -> io::Result<TcpSocket> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.set_nodelay(true)?;
        // `connect` finds a free port faster than `bind`, which must pass all recently closed connections.
        setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
        socket.bind((self.address(AddressKind::Public, endpoint), port).into())?;
        Ok(socket)
    }

    /// Begins to accept connections for a port at which the endpoint has just begun to listen.
    fn open(self: &Arc<Self>, endpoint: usize, port: u16) -> io::Result<()> {
        let (_runtime, mut ports) = (self.runtime.enter(), self.ports.lock());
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

    /// Stops accepting connections for a port at which the endpoint did not listen at the time `tried`.
    fn close(&self, endpoint: usize, port: u16, tried: Instant) {
        for (_, closed) in
            self.ports.lock().extract_if(|key, open| *key == (endpoint, port) && open.since < tried)
        {
            closed.task.abort();
            // This frees the port at once, although the task still has the socket.
            let _ = SockRef::from(&*closed.listener).shutdown(Shutdown::Both);
        }
    }

    async fn accept(self: Arc<Self>, listener: Arc<TcpListener>, to: usize, port: u16) {
        loop {
            match listener.accept().await {
                Ok((near, source)) => {
                    let from = self.locate(source.ip()).map_or(HARNESS, |(_, from)| from);
                    tokio::spawn(Arc::clone(&self).relay(near, from, to, port));
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                // The port has been closed.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
                Err(error) => return self.fail(&error),
            }
        }
    }

    async fn connect(&self, from: usize, to: usize, port: u16) -> io::Result<TcpStream> {
        let (socket, tried) = (self.socket(from, 0).inspect_err(|error| self.fail(error))?, Instant::now());
        let connected = socket.connect((self.address(AddressKind::Hidden, to), port).into()).await;
        if connected.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            self.close(to, port, tried);
        }
        connected
    }

    /// Forwards a connection until both sides have closed it. After an error, both sides get a reset.
    async fn relay(self: Arc<Self>, near: TcpStream, from: usize, to: usize, port: u16) {
        let (link, back) = (self.table.link(from, to), self.table.link(to, from));
        let mut far = None;
        let forward = async {
            let is_open = || !self.is_cut(link) && !self.is_cut(back);
            if !is_open() {
                self.until(is_open).await;
                // In a real network, the handshake would not have ended. If the caller has given up, nothing arrives.
                if let Ok(ready) = timeout(Duration::ZERO, near.ready(Interest::READABLE)).await
                    && ready?.is_read_closed()
                {
                    return Err(io::ErrorKind::TimedOut.into());
                }
            }
            let far = &*far.insert(self.connect(from, to, port).await?);
            tokio::try_join!(self.forward(&near, far, link, back), self.forward(far, &near, back, link))
        };
        let is_reset = tokio::select! {
            biased;
            () = self.until(|| self.table.rule(link).refuse || self.table.rule(back).refuse) => {
                self.table.counted(link).refused += 1;
                true
            }
            result = forward => result.is_err(),
        };
        if is_reset {
            for side in far.iter().chain([&near]) {
                let _has_ended = SockRef::from(side).set_linger(Some(Duration::ZERO));
            }
        }
    }
}
