//! The network of a sandbox with namespaces: a network namespace and a TUN device for each endpoint, and the
//! thread of the switch between them. An endpoint is given by its position in the table of rules.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use nix::sys::eventfd::{EfdFlags, EventFd};
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};

use super::capture::{Capture, CaptureState};
use super::network::{NetworkError, NetworkOptions};
use super::rules::{Endpoint, Table};
use super::setup::{InStage, SetupError, SetupStage};
use super::switch::{Port, Switch};
use super::tcp::Tcp;
use super::{address, current_address, interface, namespace, packet};

/// When this value is dropped, the switch stops and the network interfaces are removed.
pub(super) struct SwitchedNetwork {
    pub(super) networks: Vec<EndpointNetwork>,
    pub(super) captured: Option<Arc<Mutex<CaptureState>>>,
    stop: Arc<EventFd>,
    switch: Option<JoinHandle<io::Result<()>>>,
}

pub(super) struct EndpointNetwork {
    pub(super) address: Ipv4Addr,
    pub(super) namespace: File,
    /// The device through which the endpoint receives packets.
    pub(super) tun: OwnedFd,
}

impl SwitchedNetwork {
    /// `hosts` has each endpoint with the last byte of its address.
    pub(super) fn start(
        tun: &Path,
        hosts: &[(Endpoint, u8)],
        options: NetworkOptions,
        table: Arc<Table>,
    ) -> Result<Self, NetworkError> {
        let NetworkOptions { seed, pcap, mtu, tcp, .. } = options;
        let mut networks = Vec::new();
        let mut ports = Vec::new();
        for &(endpoint, host) in hosts {
            let address = address::assign(host);
            let failed = |source| NetworkError::Setup { endpoint, source };
            let (namespace, port) = namespace::on_own_thread(|| connect(tun, endpoint, address, mtu, &tcp))
                .stage(SetupStage::NodeNamespace)
                .flatten()
                .map_err(failed)?;
            let tun = port.try_clone().stage(SetupStage::AttachTun).map_err(failed)?;
            networks.push(EndpointNetwork { address, namespace, tun });
            ports.push(Port { address, tun: port, is_node: endpoint != Endpoint::Harness });
        }

        let captured = Arc::new(Mutex::new(CaptureState::default()));
        let create =
            |path: PathBuf| Capture::create(&path).map_err(|source| NetworkError::Capture { path, source });
        let capture = pcap.map(create).transpose()?;
        let has_capture = capture.is_some();
        let switch = Switch::new(ports, seed, table, capture, Arc::clone(&captured));
        let stop = Arc::new(EventFd::from_flags(EfdFlags::EFD_CLOEXEC).stage(SetupStage::StartSwitch)?);
        let thread = thread::Builder::new().name("switch".into()).spawn({
            let stop = Arc::clone(&stop);
            move || switch.run(&stop)
        });
        let switch = Some(thread.stage(SetupStage::StartSwitch)?);
        Ok(Self { networks, captured: has_capture.then_some(captured), stop, switch })
    }

    pub(super) fn is_running(&self) -> bool {
        self.switch.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Runs `work` on a thread in the network namespace of an endpoint.
    pub(super) fn inside<T: Send>(&self, endpoint: usize, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        namespace::on_own_thread(|| {
            namespace::enter_network(&self.networks[endpoint].namespace).map(|()| work())
        })?
    }

    /// Sends `count` datagrams with this token from one endpoint to another, if required from a certain port.
    /// Returns the sending and the receiving socket.
    pub(super) fn send_probes(
        &self,
        [from, to]: [usize; 2],
        port: Option<u16>,
        token: &[u8],
        count: u32,
    ) -> io::Result<[Socket; 2]> {
        let receiver =
            self.inside(to, || UdpSocket::bind((current_address(self.networks[to].address), 0)))??;
        let destination = receiver.local_addr()?;

        // The node may have bound the port. A raw socket can send from it anyway, with a UDP header that has
        // no checksum.
        let (kind, header) = match port {
            Some(port) => (
                Type::from(libc::SOCK_RAW),
                [port, destination.port(), 8 + token.len() as u16, 0].map(u16::to_be_bytes).concat(),
            ),
            None => (Type::DGRAM, Vec::new()),
        };
        let sender = self.inside(from, || Socket::new(Domain::IPV4, kind, Some(Protocol::UDP)))??;
        sender.set_ttl_v4(packet::PROBE_TTL.into())?;

        for _ in 0..count {
            sender.send_to(&[&header, token].concat(), &destination.into())?;
        }
        Ok([sender, receiver.into()])
    }
}

impl Drop for SwitchedNetwork {
    fn drop(&mut self) {
        if let Err(error) = self.stop.write(1) {
            tracing::error!(%error, "failed to stop the switch");
            return;
        }
        match self.switch.take().map(JoinHandle::join) {
            Some(Ok(Err(error))) => {
                tracing::error!(%error, "the switch had already stopped because of an error");
            }
            Some(Err(_)) => tracing::error!("the switch had panicked"),
            Some(Ok(Ok(()))) | None => {}
        }
    }
}

/// Creates the network interface of an endpoint. For a node, first moves the calling thread to a new network
/// namespace. So call this function on a separate thread. For the harness, creates the interface in the
/// current namespace.
fn connect(
    tun: &Path,
    endpoint: Endpoint,
    address: Ipv4Addr,
    mtu: u16,
    tcp: &Tcp,
) -> Result<(File, OwnedFd), SetupError> {
    match endpoint {
        Endpoint::Node(_) => namespace::unshare_network()?,
        Endpoint::Harness => {}
    }
    let port = interface::create(tun, address, mtu)?;
    tcp.apply(address).stage(SetupStage::Tcp)?;
    let namespace = namespace::current_network().stage(SetupStage::NodeNamespace)?;
    Ok((namespace, port))
}
