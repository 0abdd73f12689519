//! Sets the TCP parameters of a network namespace, and lists its connections.
//!
//! A new namespace inherits the congestion control of the host, so the same delay would stall a connection on
//! one host and not on another. Most parameters are set as metrics of the route to the other endpoints, and
//! not as sysctls: the host restricts the algorithms that the sysctl accepts, and the minimum timeout has a
//! sysctl only since Linux 6.11.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::{fs, io};

use evidence::history::NodeId;
use nix::net::if_::if_nametoindex;
use procfs_core::net::TcpNetEntries;
use procfs_core::{ExplicitSystemInfo, FromReadSI};
use serde::{Deserialize, Serialize};

use super::netlink::{self, attribute};
use super::{Link, interface};
use crate::time::stepper;

/// The route metrics of `linux/rtnetlink.h`.
const RTAX_LOCK: u16 = 1;
const RTAX_INITCWND: u16 = 11;
const RTAX_RTO_MIN: u16 = 13;
const RTAX_INITRWND: u16 = 14;
const RTAX_QUICKACK: u16 = 15;
const RTAX_CC_ALGO: u16 = 16;
/// The initial receive window of Linux, in segments: 64 KiB at the usual MTU.
const RECEIVE_WINDOW: u32 = 44;
const SLOW_START: &str = "/proc/sys/net/ipv4/tcp_slow_start_after_idle";

/// The sysctls `net.ipv4.tcp_*` of a stepped run. They keep TCP from acting on real time, and from discarding
/// a delayed segment.
const STEPPED: [(&str, &str); 11] = [
    ("timestamps", "0"),
    ("early_retrans", "0"),
    ("autocorking", "0"),
    ("invalid_ratelimit", "0"),
    ("max_tw_buckets", "0"),
    ("no_metrics_save", "1"),
    ("syn_retries", "127"),
    ("synack_retries", "127"),
    ("fin_timeout", "86400"),
    ("rmem", "4096 4000000 8000000"),
    ("wmem", "4096 4000000 8000000"),
];

/// The TCP parameters of an endpoint. The defaults are those of an unmodified Linux kernel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tcp {
    /// The name of the congestion control algorithm.
    pub congestion: String,
    /// The minimum retransmission timeout.
    pub rto_min_ms: u32,
    /// The initial congestion window, in segments.
    pub initial_window: u32,
    /// Whether an idle connection returns to its initial window (RFC 2861).
    pub slow_start_after_idle: bool,
}

impl Default for Tcp {
    fn default() -> Self {
        Self {
            congestion: "cubic".to_owned(),
            rto_min_ms: 200,
            initial_window: 10,
            slow_start_after_idle: true,
        }
    }
}

impl Tcp {
    /// The parameters of a stepped run, with which TCP neither retransmits nor holds back data.
    pub fn stepped() -> Self {
        Self {
            congestion: "reno".to_owned(),
            rto_min_ms: 100_000,
            initial_window: 400,
            slow_start_after_idle: false,
        }
    }

    /// Whether all parameters have their default values.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Sets the parameters in the network namespace of the current thread, whose interface has this address.
    pub(super) fn apply(&self, address: Ipv4Addr) -> io::Result<()> {
        let metric = |kind, value: u32| attribute(kind, &value.to_ne_bytes());
        let metrics = [
            // The kernel ignores the minimum timeout unless it is locked.
            metric(RTAX_LOCK, 1 << RTAX_RTO_MIN),
            metric(RTAX_RTO_MIN, self.rto_min_ms),
            metric(RTAX_INITCWND, self.initial_window),
            metric(RTAX_INITRWND, self.initial_window.max(RECEIVE_WINDOW)),
            metric(RTAX_QUICKACK, stepper::is_on().into()),
            attribute(RTAX_CC_ALGO, self.congestion.as_bytes()),
        ];

        // The second route is for nodes that have changed their address, and the third for multicasts and
        // broadcasts.
        let to_switch = [libc::RT_TABLE_MAIN, libc::RTPROT_STATIC, libc::RT_SCOPE_LINK, libc::RTN_UNICAST];
        let mut routes = vec![
            (address & Ipv4Addr::new(255, 255, 255, 0), 24, to_switch),
            (address & Ipv4Addr::new(255, 255, 0, 0), 16, to_switch),
            (Ipv4Addr::new(224, 0, 0, 0), 3, to_switch),
        ];
        if stepper::is_on() {
            // A delayed acknowledgement within a node would take real time too.
            let local = [libc::RT_TABLE_LOCAL, libc::RTPROT_KERNEL, libc::RT_SCOPE_HOST, libc::RTN_LOCAL];
            routes.extend([(address, 32, local), (Ipv4Addr::LOCALHOST, 32, local)]);
        }

        for (network, prefix, kind) in routes {
            let (address, interface) =
                if network.is_loopback() { (network, "lo") } else { (address, interface::NAME) };
            let route = [
                // struct rtmsg: family, prefix lengths of destination and source, TOS; table, protocol,
                // scope, type; flags.
                vec![libc::AF_INET as u8, prefix, 0, 0],
                kind.to_vec(),
                vec![0; 4],
                attribute(libc::RTA_DST, &network.octets()),
                attribute(libc::RTA_PREFSRC, &address.octets()),
                attribute(libc::RTA_OIF, &if_nametoindex(interface)?.to_ne_bytes()),
                attribute(libc::RTA_METRICS, &metrics.concat()),
            ];
            netlink::request(libc::RTM_NEWROUTE, libc::NLM_F_CREATE | libc::NLM_F_REPLACE, &route.concat())?;
        }

        if stepper::is_on() {
            for (name, value) in STEPPED {
                fs::write(format!("/proc/sys/net/ipv4/tcp_{name}"), value)?;
            }
        }

        // Containers often mount `/proc/sys` read-only, so the sysctl is written only if it must change.
        let wanted = if self.slow_start_after_idle { "1" } else { "0" };
        if fs::read_to_string(SLOW_START)?.trim() != wanted {
            fs::write(SLOW_START, wanted)?;
        }

        Ok(())
    }
}

/// Probes and resets the nodes' TCP connections.
pub trait TcpStacks {
    /// Whether a connection over the link is refused, although its destination listens.
    fn is_refused(&self, link: Link) -> io::Result<bool>;
    /// Resets the connections over each link at its source, including idle ones.
    fn reset(&self, links: &[Link]) -> io::Result<Resets>;
    /// Simulates a power loss, or ends it. Without power, the node neither sends nor answers, so its peers
    /// keep their connections.
    fn set_power(&self, node: NodeId, is_on: bool);
    /// Resets the connections of a node without power on its side only, which leaves them half-open at its
    /// peers.
    fn forget(&self, node: NodeId) -> io::Result<Resets>;
}

/// The numbers of open connections in `/proc/net/tcp`, before and after they were reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resets {
    /// The connections before.
    pub found: usize,
    /// Those of them that are still open.
    pub left: usize,
}

/// Returns the local and remote addresses of the connections over IPv4 in the namespace of the current thread
/// that can still send data or a FIN.
pub(super) fn connections() -> io::Result<Vec<(SocketAddrV4, SocketAddrV4)>> {
    use procfs_core::net::TcpState::{CloseWait, Closing, Established, FinWait1, LastAck};

    // The parser uses only the byte order.
    let machine = ExplicitSystemInfo {
        is_little_endian: cfg!(target_endian = "little"),
        boot_time_secs: 0,
        ticks_per_second: 0,
        page_size: 0,
    };
    let read = |name| {
        TcpNetEntries::from_file(format!("/proc/thread-self/net/{name}"), &machine).map(|table| table.0)
    };

    let mut sockets = read("tcp").map_err(io::Error::other)?;
    sockets.extend(read("tcp6").unwrap_or_default());
    sockets.retain(|socket| matches!(socket.state, Established | FinWait1 | CloseWait | LastAck | Closing));

    let ipv4 = |address| match address {
        SocketAddr::V4(address) => Some(address),
        SocketAddr::V6(address) => Some(SocketAddrV4::new(address.ip().to_ipv4_mapped()?, address.port())),
    };
    let ends =
        sockets.iter().filter_map(|socket| ipv4(socket.local_address).zip(ipv4(socket.remote_address)));

    // The kernel lists them by a random hash, which would decide the order of their resets.
    let mut ends: Vec<_> = ends.into_iter().collect();
    ends.sort();
    Ok(ends)
}
