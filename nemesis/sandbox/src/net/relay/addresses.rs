//! Allocates the loopback addresses of one run.
//!
//! The [relay](super) is the TCP proxy that injects network faults without namespaces. Peers know a node by
//! its *public* address, at which the relay listens. The node is configured with that address too, but
//! `sockets` intercepts its socket calls, and gives its TCP sockets the *hidden* address instead. An
//! *endpoint* is a node or the harness.
//!
//! Linux treats all of 127.0.0.0/8 as local, so these addresses need neither configuration nor privileges.
//! Concurrent runs use the same ports, so each reserves its own /22 subnet. Within it, two bits are the
//! [`AddressKind`] and the last byte is the endpoint.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The subnets fill the addresses from here to 127.127.255.255. Other software uses those near 127.0.0.1.
const FIRST: Ipv4Addr = Ipv4Addr::new(127, 64, 0, 0);
const SUBNETS: u32 = 4096;
const SUBNET_BITS: u32 = 10;

/// The four addresses of an endpoint. They have the same last byte, the *host*. The position of a variant,
/// from 0 to 3, is the value of the two lowest bits of the third byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::net) enum AddressKind {
    /// The address in the configuration of the node, its peers and its clients. The relay listens here.
    Public,
    /// The address at which the node really listens, and from which it connects.
    Hidden,
    /// Replaces 127.0.0.1 for this node, so that several nodes can bind the same port at localhost.
    Local,
    /// Replaces ::1 in the same way. It is an IPv4 address too, because IPv6 has only one loopback address.
    /// An IPv6 socket gets it in its IPv4-mapped form, `::ffff:127.x.y.z`.
    LocalV6,
}

/// A subnet that no other run on this machine uses.
pub(in crate::net) struct Subnet {
    first: u32,
    /// The reservation: a Unix socket with an abstract name (unix(7)). Like a loopback address, the name
    /// belongs to the network namespace. The kernel releases it when the process ends, even after a SIGKILL.
    _lock: UnixDatagram,
}

impl Subnet {
    pub(super) fn reserve() -> io::Result<Self> {
        // Starting at the pid usually avoids the subnet of the previous run, whose connections may still be
        // in `TIME_WAIT`.
        for number in (std::process::id()..).take(SUBNETS as usize).map(|number| number % SUBNETS) {
            match UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!(
                "harness-subnet-{number}"
            ))?) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                lock => return Ok(Self { first: FIRST.to_bits() + (number << SUBNET_BITS), _lock: lock? }),
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    /// Whether the address belongs to the subnet of any run.
    pub(super) fn any_contains(address: IpAddr) -> bool {
        let IpAddr::V4(address) = address.to_canonical() else { return false };
        address.to_bits().wrapping_sub(FIRST.to_bits()) >> SUBNET_BITS < SUBNETS
    }

    /// Whether an address in the subnet of any run is not the public one of its endpoint.
    pub(super) fn is_hidden(address: IpAddr) -> bool {
        matches!(address.to_canonical(), IpAddr::V4(address) if address.octets()[2] % 4 != AddressKind::Public as u8)
    }

    pub(in crate::net) fn address(&self, kind: AddressKind, host: u8) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.first | (kind as u32) << 8 | u32::from(host))
    }

    /// The inverse of [`address`](Self::address); `None` for an address outside of the subnet.
    pub(super) fn locate(&self, address: IpAddr) -> Option<(AddressKind, u8)> {
        let IpAddr::V4(address) = address.to_canonical() else { return None };
        let kinds = [AddressKind::Public, AddressKind::Hidden, AddressKind::Local, AddressKind::LocalV6];
        let offset = address.to_bits().checked_sub(self.first)?;
        Some((*kinds.get(offset as usize >> 8)?, offset as u8))
    }
}
