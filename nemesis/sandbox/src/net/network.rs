//! The network of one run, with its addresses, link rules and counters. The switch or the relay applies the
//! rules.
//!
//! A [`Network`] is a handle that can be cloned and used from any thread. The network ends with its last
//! handle.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use socket2::Socket;

use super::capture::CaptureState;
use super::relay::{AddressKind, Relay};
use super::rule::Rule;
use super::rules::{Endpoint, Link, LinkCounters, Table, UnroutedPackets};
use super::sandbox::{Sandbox, SandboxKind};
use super::setup::{InStage, SetupError, SetupStage};
use super::switched::SwitchedNetwork;
use super::tcp::{self, Resets, Tcp, TcpStacks};
use super::{current_address, interface, namespace, packet};
use crate::os::seccomp::CallListener;
use crate::os::{NodeProcesses, ProcessMark};

/// The highest node number. The number of a node is the last byte of its address. Higher addresses are
/// reserved for the harness.
const NODE_MAX: u16 = 199;
const HARNESS_HOST: u8 = 254;
/// The permitted range of the MTU, in bytes. IPv4 requires at least 576. The largest IPv4 packet has 65,535
/// bytes, so the maximum MTU is the largest multiple of 8 below this number.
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
    /// The TCP and UDP ports that a [`Link`] may name.
    pub ports: BTreeSet<u16>,
}

impl Default for NetworkOptions {
    fn default() -> Self {
        Self { seed: 0, pcap: None, mtu: 1500, tcp: Tcp::default(), ports: BTreeSet::new() }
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
    /// The switch or the relay could not be started.
    #[error(transparent)]
    Start(#[from] SetupError),
    /// The kernel refused a stage of the setup.
    #[error("failed to connect {endpoint}: {source}")]
    Setup {
        /// The endpoint whose interface could not be created.
        endpoint: Endpoint,
        /// The failed stage.
        source: SetupError,
    },
}

impl NetworkError {
    /// How the user can solve the problem.
    pub fn help(&self) -> &'static str {
        match self {
            Self::Node(_) => "use fewer nodes",
            Self::Mtu(_) => "most networks use 1500",
            Self::Capture { .. } => "check that the directory exists, is writable and has space",
            Self::Start(source) | Self::Setup { source, .. } => source.help(),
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
    kind: SandboxKind,
    mark: ProcessMark,
    /// Each endpoint with the last byte of its address, beginning with the harness.
    hosts: Vec<(Endpoint, u8)>,
    table: Arc<Table>,
    forwarder: Forwarder,
    /// The number of probes so far. Each probe sends the current value in its datagram, to recognize the
    /// datagram when it arrives.
    probes: AtomicU64,
}

/// One end of a connection: its endpoint, the local address and the remote address.
type Connection = (Endpoint, SocketAddrV4, SocketAddrV4);

enum Forwarder {
    Switch(SwitchedNetwork),
    Relay(Relay),
}

impl Network {
    pub(super) fn build(
        sandbox: &Sandbox,
        nodes: &[NodeId],
        options: NetworkOptions,
    ) -> Result<Self, NetworkError> {
        if !MTU_RANGE.contains(&options.mtu) {
            return Err(NetworkError::Mtu(options.mtu));
        }

        let mut hosts = vec![(Endpoint::Harness, HARNESS_HOST)];
        for &node in nodes {
            let host = (node.into(), host_of(node)?);
            if hosts.contains(&host) {
                return Err(NetworkError::Node(node));
            }
            hosts.push(host);
        }

        let kind = sandbox.kind();
        let tcp = options.tcp.clone();
        let table = Arc::new(Table::new(hosts.len(), &options.ports).stage(SetupStage::StartSwitch)?);
        let forwarder = if kind.has_namespaces() {
            Forwarder::Switch(SwitchedNetwork::start(&sandbox.tun, &hosts, options, Arc::clone(&table))?)
        } else {
            let hosts = hosts.iter().map(|&(_, host)| host).collect();
            Forwarder::Relay(
                Relay::start(hosts, options.seed, Arc::clone(&table)).stage(SetupStage::StartRelay)?,
            )
        };

        let inner =
            Inner { tcp, kind, mark: sandbox.mark, hosts, table, forwarder, probes: AtomicU64::new(0) };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The kind of the sandbox in which the network exists.
    pub fn kind(&self) -> SandboxKind {
        self.inner.kind
    }

    /// The current address of an endpoint. The last byte is the number of the node, as in 10.77.0.1.
    pub fn address(&self, endpoint: impl Into<Endpoint>) -> Ipv4Addr {
        self.address_as(AddressKind::Public, endpoint.into())
    }

    /// The address at which the program of a node must listen, and from which it must connect, if it listens
    /// on these ports. It differs from the address of the node only in a sandbox of the kind
    /// [`SandboxKind::Cooperative`].
    pub fn publish(&self, node: NodeId, ports: &[u16]) -> Ipv4Addr {
        match &self.inner.forwarder {
            Forwarder::Relay(relay) if self.kind() == SandboxKind::Cooperative => {
                ports.iter().for_each(|&port| relay.publish(self.number(node.into()), port));
                self.address_as(AddressKind::Hidden, node.into())
            }
            _ => self.address(node),
        }
    }

    /// Lets the relay handle the socket calls of a node, which the filter of [`intercept`](super::intercept)
    /// reports.
    pub(crate) fn serve_sockets(&self, node: NodeId, listener: CallListener) -> io::Result<()> {
        match &self.inner.forwarder {
            Forwarder::Relay(relay) => relay.serve(self.number(node.into()), listener),
            Forwarder::Switch(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Configures a command so that its process belongs to the node. The process gets its own process group,
    /// so that Ctrl-C reaches only the harness. Without namespaces, the
    /// [`Machine`](crate::machine::Machine) of the node must start it.
    pub fn command_in(&self, node: NodeId, command: &mut Command) -> io::Result<()> {
        let namespace = self.namespace(node).map(File::try_clone).transpose()?;
        let mark = self.mark(node);
        let join = move || match &namespace {
            Some(namespace) => namespace::enter_network(namespace),
            // The guardian normally kills the nodes. The signal matters only if all processes of the harness
            // are killed at once.
            None => mark.apply().and_then(|()| Ok(set_pdeathsig(Signal::SIGKILL)?)),
        };
        // SAFETY: the closure runs between fork and exec. It makes only system calls, and does not allocate
        // memory.
        unsafe { command.process_group(0).pre_exec(join) };
        Ok(())
    }

    /// Returns a handle that finds the processes that were started with [`command_in`](Self::command_in), and
    /// all their descendants.
    pub fn processes_of(&self, node: NodeId) -> io::Result<NodeProcesses> {
        self.namespace(node).map_or(Ok(NodeProcesses::marked(self.mark(node))), NodeProcesses::in_namespace)
    }

    /// Runs `work` on a thread in the network namespace of an endpoint. Sockets that `work` opens stay in
    /// this namespace.
    ///
    /// Packets between a socket of `work` and a node in the same namespace do not pass the switch. So `work`
    /// can observe a node even if all links of the node are cut. Fails in a sandbox without namespaces.
    pub fn inside<T: Send>(
        &self,
        endpoint: impl Into<Endpoint>,
        work: impl FnOnce() -> T + Send,
    ) -> io::Result<T> {
        self.switched()?.inside(self.number(endpoint.into()), work)
    }

    /// Replaces the rule of a link. When this method returns, the new rule is in force. If the new rule
    /// blocks the link, the switch delivers no further packet.
    pub fn set(&self, link: Link, rule: Rule) {
        self.inner.table.set(self.link(link), rule);
        self.notify_rule_change();
    }

    /// The rule that was last set for a link.
    pub fn rule(&self, link: Link) -> Rule {
        self.inner.table.own_rule(self.link(link))
    }

    /// The switch counters of a link.
    pub fn counters(&self, link: Link) -> LinkCounters {
        let table = self.table();
        let mut counters = *table.counted(self.link(link));
        if link.port.is_none() {
            for lane in table.lanes_of(self.link(link)).skip(1) {
                let of_port = table.counted(lane);
                counters.seen += of_port.seen;
                counters.delivered += of_port.delivered;
            }
        }
        counters
    }

    /// The ports that a [`Link`] may name.
    pub fn ports(&self) -> Vec<u16> {
        self.table().lanes.iter().flatten().copied().collect()
    }

    /// The counters of packets that belong to no link.
    pub fn unrouted_packets(&self) -> UnroutedPackets {
        *self.inner.table.unrouted()
    }

    /// Sets all links to the default rule at the same time.
    pub fn clear(&self) {
        self.inner.table.clear();
        self.notify_rule_change();
    }

    /// Sends a datagram from a socket in the namespace of `from` to a socket in the namespace of `to`.
    /// Returns whether the datagram arrives within `wait`. The datagram passes the switch like any other
    /// packet. The processes of the nodes are not involved.
    pub fn probe(
        &self,
        from: impl Into<Endpoint>,
        to: impl Into<Endpoint>,
        wait: Duration,
    ) -> io::Result<bool> {
        Ok(self.burst(&[Link::new(from, to)], 1, wait)?[0])
    }

    /// Like [`probe`](Self::probe), but sends `count` datagrams over each of these links at once. Returns for
    /// each link whether one of them has arrived.
    pub fn burst(&self, links: &[Link], count: u32, wait: Duration) -> io::Result<Vec<bool>> {
        let token = self.inner.probes.fetch_add(1, Ordering::Relaxed).to_ne_bytes();
        let paths = links
            .iter()
            .map(|&link| self.send_probes(link, &token, count))
            .collect::<io::Result<Vec<_>>>()?;
        let deadline = Instant::now() + wait;
        paths.iter().map(|[_, receiver]| arrives(receiver, token, deadline)).collect()
    }

    /// The endpoints whose network interface has dropped packets, each with the number of these packets.
    /// These drops are not caused by a fault: the queue of the interface was full because the machine was too
    /// busy.
    pub fn interface_drops(&self) -> Vec<(Endpoint, u64)> {
        if !self.kind().has_namespaces() {
            return Vec::new();
        }
        let mut drops = Vec::new();
        for &(endpoint, _) in &self.inner.hosts {
            match self.inside(endpoint, interface::dropped).flatten() {
                Ok(0) => {}
                Ok(dropped) => drops.push((endpoint, dropped)),
                Err(error) => {
                    tracing::warn!(%endpoint, %error, "failed to read the interface's drop counter");
                }
            }
        }
        drops
    }

    /// The state of the packet capture; `None` if packets are not captured.
    pub fn capture(&self) -> Option<CaptureState> {
        Some(self.switched().ok()?.captured.as_ref()?.lock().clone())
    }

    /// Whether the switch or the relay is running. If it has stopped because of an error, all links are down
    /// and the run is useless.
    pub fn is_running(&self) -> bool {
        match &self.inner.forwarder {
            Forwarder::Switch(switched) => switched.is_running(),
            Forwarder::Relay(relay) => relay.is_running(),
        }
    }

    /// Waits until the `open` connections over the links have been reset. The switch resets a connection only
    /// when it sees a segment, so each source is made to send a challenge ACK (RFC 5961).
    fn challenge(&self, links: &[Link], mut open: Vec<Connection>) -> io::Result<Resets> {
        let deadline = Instant::now() + RESETS_WITHIN;
        let found = open.len();
        let mut is_last = false;
        while !open.is_empty() && !is_last {
            // On a busy machine, one reading of the kernel's table can outlast the limit. Only a reading that
            // begins after the deadline shows that a connection has stayed open.
            is_last = Instant::now() >= deadline;
            if let Ok(switched) = self.switched() {
                for &(endpoint, local, remote) in &open {
                    nix::unistd::write(
                        &switched.networks[self.number(endpoint)].tun,
                        &packet::challenge(remote, local),
                    )?;
                }
            }
            thread::sleep(Duration::from_millis(2));
            let now = self.connections(links)?;
            open.retain(|connection| now.contains(connection));
        }
        Ok(Resets { found, left: open.len() })
    }

    /// The open connections over these links, as the kernel of each source lists them.
    fn connections(&self, links: &[Link]) -> io::Result<Vec<Connection>> {
        let shared = if self.kind().has_namespaces() { None } else { Some(tcp::connections()?) };
        let mut all = Vec::new();
        for from in links.iter().map(|link| link.from).collect::<BTreeSet<_>>() {
            let is_over = |(local, remote): &(SocketAddrV4, SocketAddrV4)| {
                let has_port =
                    |link: &&Link| link.port.is_none_or(|port| port == local.port() || port == remote.port());
                *local.ip() == self.address_as(AddressKind::Hidden, from)
                    && links
                        .iter()
                        .filter(has_port)
                        .any(|link| link.from == from && self.address(link.to) == *remote.ip())
            };
            let open = shared.clone().map_or_else(|| self.inside(from, tcp::connections)?, Ok)?;
            all.extend(open.into_iter().filter(is_over).map(|(local, remote)| (from, local, remote)));
        }
        Ok(all)
    }

    /// The features that nodes have tried to use and the network lacks, each with an explanation for the
    /// report.
    pub fn unsupported(&self) -> BTreeSet<(&'static str, &'static str)> {
        if let Forwarder::Relay(relay) = &self.inner.forwarder {
            return relay.unsupported();
        }
        let mut all = BTreeSet::new();
        if self.inner.hosts[1..].iter().any(|&(node, _)| self.has_tried_ipv6(node)) {
            all.insert(("IPv6", "a node tried it, but the harness's network supports only IPv4"));
        }
        if self.unrouted_packets().unknown + self.unrouted_packets().spoofed > 0 {
            all.insert((
                "other addresses",
                "the switch dropped packets from or to an address that belongs to no node",
            ));
        }
        all
    }

    /// Whether a process of the node has tried to reach an IPv6 address other than its own.
    fn has_tried_ipv6(&self, node: Endpoint) -> bool {
        let counters = self
            .inside(node, || std::fs::read_to_string("/proc/thread-self/net/snmp6"))
            .flatten()
            .unwrap_or_default();
        counters
            .lines()
            .filter_map(|line| line.strip_prefix("Ip6OutNoRoutes"))
            .any(|count| count.trim() != "0")
    }

    fn send_probes(&self, link: Link, token: &[u8], count: u32) -> io::Result<[Socket; 2]> {
        match &self.inner.forwarder {
            Forwarder::Switch(switched) => switched.send_probes(
                [link.from, link.to].map(|end| self.number(end)),
                link.port,
                token,
                count,
            ),
            Forwarder::Relay(relay) => {
                let (sender, receiver) = relay.probe_path(self.link(link))?;
                for _ in 0..count {
                    sender.send(token)?;
                }
                Ok([sender, receiver])
            }
        }
    }

    fn notify_rule_change(&self) {
        if let Forwarder::Relay(relay) = &self.inner.forwarder {
            relay.notify_rule_change();
        }
    }

    fn address_as(&self, kind: AddressKind, endpoint: Endpoint) -> Ipv4Addr {
        match &self.inner.forwarder {
            Forwarder::Switch(switched) => current_address(switched.networks[self.number(endpoint)].address),
            Forwarder::Relay(relay) => relay.address(kind, self.number(endpoint)),
        }
    }

    pub(super) fn table(&self) -> &Table {
        &self.inner.table
    }

    pub(super) fn switched(&self) -> io::Result<&SwitchedNetwork> {
        match &self.inner.forwarder {
            Forwarder::Switch(switched) => Ok(switched),
            Forwarder::Relay(_) => Err(io::Error::other("the sandbox has no network namespaces")),
        }
    }

    fn namespace(&self, node: NodeId) -> Option<&File> {
        Some(&self.switched().ok()?.networks[self.number(node.into())].namespace)
    }

    fn mark(&self, node: NodeId) -> ProcessMark {
        self.inner.mark.of_node(self.inner.hosts[self.number(node.into())].1)
    }

    pub(super) fn number(&self, endpoint: Endpoint) -> usize {
        self.inner
            .hosts
            .iter()
            .position(|&(known, _)| known == endpoint)
            .expect("callers use only endpoints of this network")
    }

    /// The number of a link in the table.
    pub(super) fn link(&self, Link { from, to, port }: Link) -> usize {
        let table = self.table();
        assert!(table.lanes.contains(&port), "the options of the network list each port that a fault names");
        table.lane(table.link(self.number(from), self.number(to)), port.as_slice())
    }

    /// Adds the routes of a node, which carry its TCP parameters.
    pub(super) fn add_routes(&self, node: NodeId) -> io::Result<()> {
        self.inside(node, || self.inner.tcp.apply(self.address(node)))?
    }
}

impl TcpStacks for Network {
    fn is_refused(&self, link: Link) -> io::Result<bool> {
        if let Forwarder::Relay(relay) = &self.inner.forwarder {
            return relay.is_refused(self.number(link.from), self.number(link.to), link.port, RESETS_WITHIN);
        }
        let listener = self.inside(link.to, || TcpListener::bind((self.address(link.to), 0)))??;
        let mut address = listener.local_addr()?;
        address.set_port(link.port.unwrap_or(address.port()));
        let before = self.counters(link).refused;
        let connected = self.inside(link.from, || TcpStream::connect_timeout(&address, RESETS_WITHIN))?;
        // The node may not listen on the port of the link, so the reset must have come from the switch.
        Ok(connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
            && self.counters(link).refused > before)
    }

    fn reset(&self, links: &[Link]) -> io::Result<Resets> {
        let refuse = |refuse: &dyn Fn(usize) -> bool| {
            for (nth, link) in links.iter().enumerate() {
                self.set(*link, Rule { refuse: refuse(nth), ..self.rule(*link) });
            }
        };
        let before: Vec<_> = links.iter().map(|link| self.rule(*link).refuse).collect();
        let open = self.connections(links)?;
        refuse(&|_| true);
        let resets = self.challenge(links, open);
        refuse(&|nth| before[nth]);
        resets
    }

    fn set_power(&self, node: NodeId, is_on: bool) {
        let table = &self.inner.table;
        let port = self.number(node.into());
        if table.is_off[port].swap(!is_on, Ordering::SeqCst) && is_on {
            table.ease((0..self.inner.hosts.len()).flat_map(|from| table.lanes_of(table.link(from, port))));
        }
    }

    fn forget(&self, node: NodeId) -> io::Result<Resets> {
        let others = self.inner.hosts.iter().filter(|&&(other, _)| other != node.into());
        let links: Vec<_> = others.map(|&(other, _)| Link::new(node, other)).collect();
        self.challenge(&links, self.connections(&links)?)
    }
}

fn host_of(node: NodeId) -> Result<u8, NetworkError> {
    if (1..=NODE_MAX).contains(&node.0) { Ok(node.0 as u8) } else { Err(NetworkError::Node(node)) }
}

pub(super) fn arrives(mut receiver: &Socket, token: [u8; 8], deadline: Instant) -> io::Result<bool> {
    receiver.set_nonblocking(true)?;
    let mut buffer = [0; 8];
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        // The timeout of a socket would not follow the time of a stepped run.
        let polled = ppoll(&mut [PollFd::new(receiver.as_fd(), PollFlags::POLLIN)], Some(left.into()), None);
        match polled.map_err(io::Error::from).and_then(|_| receiver.read(&mut buffer)) {
            Ok(length) if buffer[..length] == token => return Ok(true),
            Ok(_) => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
        if left.is_zero() {
            return Ok(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_a_node_contains_its_number() {
        let address = |number| host_of(NodeId(number)).ok();
        assert_eq!(address(7), Some(7));
        assert_eq!(address(0), None);
        assert_eq!(address(200), None);
        assert_eq!(address(257), None);
    }
}
