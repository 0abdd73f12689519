//! The addresses of the nodes behind the switch, and their changes.
//!
//! Node N begins at 10.77.0.N, and each change raises the third byte. So every address that a node has ever
//! had identifies it, even in the logs of a finished run. The rest of the harness keeps the first address,
//! and calls [`current_address`] when it connects or fills in a template.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use evidence::history::NodeId;

use super::{Link, Network, interface, network, packet};

/// The third byte of the address of each endpoint, by its last byte. A process has only one network at a
/// time.
static CHANGES: [AtomicU8; 256] = [const { AtomicU8::new(0) }; 256];

/// Returns the first address of an endpoint of a new network.
pub(super) fn assign(host: u8) -> Ipv4Addr {
    CHANGES[usize::from(host)].store(0, Ordering::SeqCst);
    Ipv4Addr::new(10, 77, 0, host)
}

/// The first address of the node that has or had this one. Other addresses are returned unchanged.
pub fn first_address(address: Ipv4Addr) -> Ipv4Addr {
    let [10, 77, _, host] = address.octets() else { return address };
    Ipv4Addr::new(10, 77, 0, host)
}

/// The current address of the node that has or had this one. Other addresses are returned unchanged.
pub fn current_address(address: Ipv4Addr) -> Ipv4Addr {
    let [10, 77, _, host] = address.octets() else { return address };
    Ipv4Addr::new(10, 77, CHANGES[usize::from(host)].load(Ordering::SeqCst), host)
}

impl Network {
    /// Replaces the address of a node. The switch silently drops packets to the old one. Fails without
    /// namespaces.
    pub fn change_address(&self, node: NodeId) -> io::Result<()> {
        self.inside(node, || {
            CHANGES[usize::from(self.address(node).octets()[3])].fetch_add(1, Ordering::SeqCst);
            interface::set_address(self.address(node))
        })??;
        // The kernel has deleted the routes together with the old address.
        self.add_routes(node)
    }

    /// Whether the kernel lets the node bind this address.
    pub fn has_address(&self, node: NodeId, address: Ipv4Addr) -> io::Result<bool> {
        match self.inside(node, || UdpSocket::bind((address, 0)))? {
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(false),
            bound => bound.map(|_| true),
        }
    }

    /// Sends a datagram to each address, in order, and returns which of them reach the end of the link. Only
    /// the last one is awaited, because an open link keeps their order.
    pub fn probe_addresses(
        &self,
        link: Link,
        addresses: [Ipv4Addr; 2],
        wait: Duration,
    ) -> io::Result<[bool; 2]> {
        const TOKEN: [u8; 8] = *b"address?";
        let open = |end| self.inside(end, || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))?;
        let sender = open(link.from)?;
        sender.set_ttl(packet::PROBE_TTL.into())?;
        let (first, last) = (open(link.to)?, open(link.to)?);
        sender.send_to(&TOKEN, (addresses[0], first.local_addr()?.port()))?;
        sender.send_to(&TOKEN, (addresses[1], last.local_addr()?.port()))?;
        let has_last = network::arrives(&last.into(), TOKEN, Instant::now() + wait)?;
        Ok([network::arrives(&first.into(), TOKEN, Instant::now())?, has_last])
    }
}
