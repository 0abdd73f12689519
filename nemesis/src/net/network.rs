//! The network of one run, with its addresses, link rules, counters and namespaces.
//!
//! A [`Network`] is a handle that can be cloned and used from any thread. When the last handle is dropped, the switch
//! stops and the network interfaces are removed.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use checkers::history::NodeId;
use nix::sys::eventfd::{EfdFlags, EventFd};
use parking_lot::Mutex;

use super::burst::{self, Burst, BurstResult};
use super::capture::{Capture, CaptureState};
use super::rule::Rule;
use super::rules::{Endpoint, Link, LinkCounters, Table, UnroutedPackets};
use super::step::{InStep, SetupStep, StepError};
use super::switch::{Port, Switch};
use super::tcp::{self, Resets, Tcp, TcpStacks, TcpState};
use super::{interface, namespace, packet};
use crate::os::NodeProcesses;

/// The highest node number. The number of a node is the last byte of its address. Higher addresses are reserved for the
/// harness.
const NODE_MAX: u16 = 199;
const HARNESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);
/// The permitted range of the MTU, in bytes. IPv4 requires at least 576. The largest IPv4 packet has 65,535 bytes, so
/// the maximum MTU is the largest multiple of 8 below this number.
const MTU_RANGE: std::ops::RangeInclusive<u16> = 576..=65_528;

/// The time within which the switch answers with a reset, even on a busy machine.
const RESETS_WITHIN: Duration = Duration::from_secs(3);

/// The options of the network.
#[derive(Clone, Debug)]
pub struct NetworkOptions {
    /// The seed for all random decisions about packets.
    pub seed: u64,
    /// The path of the packet capture; `None` for no capture. The size of the file is limited to 64 MiB.
    pub pcap: Option<PathBuf>,
    /// The MTU, in bytes.
    pub mtu: u16,
    /// The TCP parameters of the nodes and of the clients.
    pub tcp: Tcp,
}

impl Default for NetworkOptions {
    fn default() -> Self {
        Self { seed: 0, pcap: None, mtu: 1500, tcp: Tcp::default() }
    }
}

/// Why the network could not be created.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The number of a node is out of range, or two nodes have the same number.
    #[error("{0} has no address: nodes of the sandbox are n1 to n{NODE_MAX}, each once")]
    Node(NodeId),
    /// The MTU is out of range.
    #[error("the MTU {0} is out of range; it must be 576 to 65528")]
    Mtu(u16),
    /// The file for the packet capture could not be created.
    #[error("failed to create the capture {path}: {source}")]
    Capture {
        /// The path of the file.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// The kernel refused a step.
    #[error("failed to connect {endpoint}: {source}")]
    Step {
        /// The endpoint whose interface could not be created.
        endpoint: Endpoint,
        /// The failed step.
        source: StepError,
    },
}

impl NetworkError {
    /// How the user can solve the problem.
    pub fn help(&self) -> &'static str {
        match self {
            Self::Node(_) => "use fewer nodes",
            Self::Mtu(_) => "most networks use 1500",
            Self::Capture { .. } => "check that the directory exists, is writable and has space",
            Self::Step { source, .. } => source.help(),
        }
    }
}

/// A handle to the network of a run.
#[derive(Clone)]
pub struct Network {
    inner: Arc<Inner>,
}

struct Inner {
    tcp: Tcp,
    networks: Vec<EndpointNetwork>,
    table: Arc<Table>,
    captured: Option<Arc<Mutex<CaptureState>>>,
    stop: Arc<EventFd>,
    switch: Mutex<Option<JoinHandle<io::Result<()>>>>,
    /// The number of probes so far. Each probe sends the current value in its datagram, to recognize the datagram when
    /// it arrives.
    probes: AtomicU64,
}

struct EndpointNetwork {
    endpoint: Endpoint,
    address: Ipv4Addr,
    namespace: File,
    /// The device through which the endpoint receives packets.
    tun: OwnedFd,
}

impl Network {
    pub(super) fn build(tun: &Path, nodes: &[NodeId], options: NetworkOptions) -> Result<Self, NetworkError> {
        let NetworkOptions { seed, pcap, mtu, tcp } = options;
        if !MTU_RANGE.contains(&mtu) {
            return Err(NetworkError::Mtu(mtu));
        }
        let endpoints =
            std::iter::once(Endpoint::Harness).chain(nodes.iter().map(|&node| Endpoint::Node(node)));
        let (mut networks, mut ports) = (Vec::<EndpointNetwork>::new(), Vec::new());
        for endpoint in endpoints {
            let address = address_of(endpoint)?;
            if let (Endpoint::Node(node), true) =
                (endpoint, networks.iter().any(|network| network.address == address))
            {
                return Err(NetworkError::Node(node));
            }
            let (namespace, port) = namespace::on_own_thread(|| connect(tun, endpoint, address, mtu, &tcp))
                .step(SetupStep::NodeNamespace)
                .flatten()
                .map_err(|source| NetworkError::Step { endpoint, source })?;
            let tun = port
                .try_clone()
                .step(SetupStep::AttachTun)
                .map_err(|source| NetworkError::Step { endpoint, source })?;
            networks.push(EndpointNetwork { endpoint, address, namespace, tun });
            ports.push(Port { address, tun: port });
        }

        let captured = Arc::new(Mutex::new(CaptureState::default()));
        let create =
            |path: PathBuf| Capture::create(&path).map_err(|source| NetworkError::Capture { path, source });
        let capture = pcap.map(create).transpose()?;
        let has_capture = capture.is_some();
        let not_started = |source| NetworkError::Step { endpoint: Endpoint::Harness, source };
        let table = Arc::new(Table::new(ports.len()).step(SetupStep::StartSwitch).map_err(not_started)?);
        let switch = Switch::new(ports, seed, Arc::clone(&table), capture, Arc::clone(&captured));
        let stop =
            EventFd::from_flags(EfdFlags::EFD_CLOEXEC).step(SetupStep::StartSwitch).map_err(not_started)?;
        let stop = Arc::new(stop);
        let thread = thread::Builder::new().name("switch".into()).spawn({
            let stop = Arc::clone(&stop);
            move || switch.run(&stop)
        });
        let thread = thread.step(SetupStep::StartSwitch).map_err(not_started)?;
        let captured = has_capture.then_some(captured);
        let switch = Mutex::new(Some(thread));
        let inner = Inner { tcp, networks, table, captured, stop, switch, probes: AtomicU64::new(0) };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The address of a node: 10.77.0.i for the node with number i.
    pub fn address(&self, node: NodeId) -> Ipv4Addr {
        self.network(Endpoint::Node(node)).address
    }

    /// Configures a command so that its process starts in the network namespace of the node. The process gets its own
    /// process group, so that Ctrl-C reaches only the harness.
    pub fn command_in(&self, node: NodeId, command: &mut Command) -> io::Result<()> {
        let namespace = self.network(Endpoint::Node(node)).namespace.try_clone()?;
        command.process_group(0);
        // SAFETY: the closure runs between fork and exec. The closure makes one system call with a descriptor that it
        // owns, and does not allocate memory.
        unsafe { command.pre_exec(move || namespace::enter_network(&namespace)) };
        Ok(())
    }

    /// Returns a handle that finds the processes in the node's network namespace. This namespace contains the processes
    /// that were started with [`command_in`](Self::command_in), and all their descendants.
    pub fn processes_of(&self, node: NodeId) -> io::Result<NodeProcesses> {
        NodeProcesses::in_namespace(&self.network(Endpoint::Node(node)).namespace)
    }

    /// Runs `work` on a thread in the network namespace of an endpoint. Sockets that `work` opens stay in this
    /// namespace.
    ///
    /// Packets between a socket of `work` and a node in the same namespace do not pass the switch. So `work` can
    /// observe a node even if all links of the node are cut.
    pub fn inside<T: Send>(
        &self,
        endpoint: impl Into<Endpoint>,
        work: impl FnOnce() -> T + Send,
    ) -> io::Result<T> {
        let namespace = &self.network(endpoint.into()).namespace;
        namespace::on_own_thread(|| namespace::enter_network(namespace).map(|()| work()))?
    }

    /// Replaces the rule of the link `from` → `to`. When this method returns, the new rule is in force. If the new rule
    /// blocks the link, the switch delivers no further packet.
    pub fn set(&self, from: impl Into<Endpoint>, to: impl Into<Endpoint>, rule: Rule) {
        self.inner.table.set(self.link(from.into(), to.into()), rule);
    }

    /// The current rule of the link `from` → `to`.
    pub fn rule(&self, from: impl Into<Endpoint>, to: impl Into<Endpoint>) -> Rule {
        self.inner.table.rule(self.link(from.into(), to.into()))
    }

    /// The switch counters of the link `from` → `to`.
    pub fn counters(&self, from: impl Into<Endpoint>, to: impl Into<Endpoint>) -> LinkCounters {
        *self.inner.table.counted(self.link(from.into(), to.into()))
    }

    /// The counters of packets that belong to no link.
    pub fn strays(&self) -> UnroutedPackets {
        *self.inner.table.unrouted()
    }

    /// Sets all links to the default rule at the same time.
    pub fn clear(&self) {
        self.inner.table.clear();
    }

    /// Sends a datagram from a socket in the namespace of `from` to a socket in the namespace of `to`. Returns whether
    /// the datagram arrives within `wait`. The datagram passes the switch like any other packet. The processes of the
    /// nodes are not involved.
    pub fn probe(
        &self,
        from: impl Into<Endpoint>,
        to: impl Into<Endpoint>,
        wait: Duration,
    ) -> io::Result<bool> {
        let (from, to) = (from.into(), to.into());
        let token = self.inner.probes.fetch_add(1, Ordering::Relaxed).to_ne_bytes();
        let receiver = self.open_udp(to)?;
        let sender = self.open_udp(from)?;
        sender.send_to(&token, receiver.local_addr()?)?;
        arrives(&receiver, &token, wait)
    }

    /// Sends a burst of numbered datagrams over each of these links at the same time, and records which datagrams
    /// arrive, and when. As with [`probe`](Self::probe), the processes of the nodes are not involved. Returns one
    /// result per link, in the same order.
    ///
    /// # Errors
    ///
    /// The sockets could not be opened or used.
    pub fn burst(&self, links: &[Link], burst: &Burst) -> io::Result<Vec<BurstResult>> {
        let paths = links.iter().map(|link| Ok((self.open_udp(link.from)?, self.open_udp(link.to)?)));
        burst::send(&paths.collect::<io::Result<Vec<_>>>()?, burst)
    }

    /// The endpoints whose network interface has dropped packets, each with the number of these packets. These drops
    /// are not caused by a fault: the queue of the interface was full because the machine was too busy.
    pub fn interface_drops(&self) -> Vec<(Endpoint, u64)> {
        let mut drops = Vec::new();
        for network in &self.inner.networks {
            match self.inside(network.endpoint, interface::dropped).flatten() {
                Ok(0) => {}
                Ok(dropped) => drops.push((network.endpoint, dropped)),
                Err(error) => {
                    tracing::warn!(endpoint = %network.endpoint, %error, "failed to read the interface's drop counter");
                }
            }
        }
        drops
    }

    /// The state of the packet capture; `None` if packets are not captured.
    pub fn capture(&self) -> Option<CaptureState> {
        Some(self.inner.captured.as_ref()?.lock().clone())
    }

    /// Whether the switch is running. If the switch has stopped because of an error, all links are down and the run is
    /// useless.
    pub fn is_running(&self) -> bool {
        self.inner.switch.lock().as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Makes the source of each link send a segment on each of its connections over the link, until the switch has reset them.
    fn challenge(&self, links: &[Link]) -> io::Result<Resets> {
        let deadline = Instant::now() + RESETS_WITHIN;
        let mut open = self.connections(links)?;
        let found = open.len();
        while !open.is_empty() && Instant::now() < deadline {
            for &(endpoint, local, remote) in &open {
                nix::unistd::write(&self.network(endpoint).tun, &packet::challenge(remote, local))?;
            }
            thread::sleep(Duration::from_millis(2));
            let now = self.connections(links)?;
            open.retain(|connection| now.contains(connection));
        }
        Ok(Resets { found, left: open.len() })
    }

    /// The open connections over these links, as the kernel of each source lists them: local and remote address.
    fn connections(&self, links: &[Link]) -> io::Result<Vec<(Endpoint, SocketAddrV4, SocketAddrV4)>> {
        let mut all = Vec::new();
        for from in BTreeSet::from_iter(links.iter().map(|link| link.from)) {
            let is_over = |remote: &SocketAddrV4| {
                links.iter().any(|link| link.from == from && self.network(link.to).address == *remote.ip())
            };
            let open = self.inside(from, tcp::connections)??.into_iter();
            all.extend(
                open.filter(|(_, remote)| is_over(remote)).map(|(local, remote)| (from, local, remote)),
            );
        }
        Ok(all)
    }

    /// Whether a process of the node has tried to reach an IPv6 address other than its own.
    pub fn has_tried_ipv6(&self, node: NodeId) -> bool {
        let counters = self
            .inside(node, || std::fs::read_to_string("/proc/thread-self/net/snmp6"))
            .flatten()
            .unwrap_or_default();
        counters
            .lines()
            .filter_map(|line| line.strip_prefix("Ip6OutNoRoutes"))
            .any(|count| count.trim() != "0")
    }

    fn open_udp(&self, endpoint: Endpoint) -> io::Result<UdpSocket> {
        let address = self.network(endpoint).address;
        self.inside(endpoint, || UdpSocket::bind((address, 0))).flatten()
    }

    fn network(&self, endpoint: Endpoint) -> &EndpointNetwork {
        &self.inner.networks[self.number(endpoint)]
    }

    fn number(&self, endpoint: Endpoint) -> usize {
        self.inner
            .networks
            .iter()
            .position(|network| network.endpoint == endpoint)
            .expect("callers use only endpoints of this network")
    }

    fn link(&self, from: Endpoint, to: Endpoint) -> usize {
        assert_ne!(from, to, "packets of an endpoint to itself never reach the switch");
        self.inner.table.link(self.number(from), self.number(to))
    }
}

impl TcpStacks for Network {
    fn configured(&self) -> Tcp {
        self.inner.tcp.clone()
    }

    fn configure(&self, node: NodeId, tcp: &Tcp) -> io::Result<()> {
        self.inside(node, || tcp.apply(self.address(node)))?
    }

    fn connect(&self, node: NodeId) -> io::Result<TcpState> {
        const WITHIN: Duration = Duration::from_secs(10);
        let listener = self.inside(Endpoint::Harness, || TcpListener::bind((HARNESS, 0)))??;
        let address = listener.local_addr()?;
        self.inner.table.probe_port.store(address.port(), Ordering::Relaxed);
        TcpState::of(&self.inside(node, || TcpStream::connect_timeout(&address, WITHIN))??)
    }

    fn is_refused(&self, link: Link) -> io::Result<bool> {
        let listener = self.inside(link.to, || TcpListener::bind((self.network(link.to).address, 0)))??;
        let address = listener.local_addr()?;
        let connected = self.inside(link.from, || TcpStream::connect_timeout(&address, RESETS_WITHIN))?;
        Ok(connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused))
    }

    fn reset(&self, links: &[Link]) -> io::Result<Resets> {
        let refuse = |refuse: &dyn Fn(usize) -> bool| {
            for (nth, link) in links.iter().enumerate() {
                self.set(link.from, link.to, Rule { refuse: refuse(nth), ..self.rule(link.from, link.to) });
            }
        };
        let before = Vec::from_iter(links.iter().map(|link| self.rule(link.from, link.to).refuse));
        refuse(&|_| true);
        let resets = self.challenge(links);
        refuse(&|nth| before[nth]);
        resets
    }

    fn set_power(&self, node: NodeId, is_on: bool) {
        let (table, port) = (&self.inner.table, self.number(node.into()));
        if table.is_off[port].swap(!is_on, Ordering::SeqCst) && is_on {
            table.ease((0..self.inner.networks.len()).map(|from| table.link(from, port)));
        }
    }

    fn forget(&self, node: NodeId) -> io::Result<Resets> {
        let others = self.inner.networks.iter().filter(|network| network.endpoint != node.into());
        self.challenge(&Vec::from_iter(others.map(|network| Link::new(node, network.endpoint))))
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Err(error) = self.stop.write(1) {
            tracing::error!(%error, "failed to stop the switch");
            return;
        }
        match self.switch.get_mut().take().map(JoinHandle::join) {
            Some(Ok(Err(error))) => {
                tracing::error!(%error, "the switch had already stopped because of an error");
            }
            Some(Err(_)) => tracing::error!("the switch had panicked"),
            Some(Ok(Ok(()))) | None => {}
        }
    }
}

/// Creates the network interface of an endpoint. For a node, first moves the calling thread to a new network namespace.
/// So call this function on a separate thread. For the harness, creates the interface in the current namespace.
fn connect(
    tun: &Path,
    endpoint: Endpoint,
    address: Ipv4Addr,
    mtu: u16,
    tcp: &Tcp,
) -> Result<(File, OwnedFd), StepError> {
    match endpoint {
        Endpoint::Node(_) => namespace::unshare_network()?,
        Endpoint::Harness => {}
    }
    let port = interface::create(tun, address, mtu)?;
    tcp.apply(address).step(SetupStep::Tcp)?;
    let namespace = namespace::current_network().step(SetupStep::NodeNamespace)?;
    Ok((namespace, port))
}

fn address_of(endpoint: Endpoint) -> Result<Ipv4Addr, NetworkError> {
    match endpoint {
        Endpoint::Harness => Ok(HARNESS),
        Endpoint::Node(node) => match u8::try_from(node.0) {
            Ok(number) if (1..=NODE_MAX).contains(&node.0) => Ok(Ipv4Addr::new(10, 77, 0, number)),
            _ => Err(NetworkError::Node(node)),
        },
    }
}

fn arrives(receiver: &UdpSocket, token: &[u8], wait: Duration) -> io::Result<bool> {
    let deadline = Instant::now() + wait;
    let mut buffer = [0; 64];
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(false);
        }
        receiver.set_read_timeout(Some(left))?;
        match receiver.recv(&mut buffer) {
            Ok(length) if buffer[..length] == *token => return Ok(true),
            Ok(_) => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_a_node_contains_its_number() {
        let address = |number| address_of(Endpoint::Node(NodeId(number))).ok();
        assert_eq!(address(7), Some(Ipv4Addr::new(10, 77, 0, 7)));
        assert_eq!(address(0), None);
        assert_eq!(address(200), None);
        assert_eq!(address(257), None);
    }
}
