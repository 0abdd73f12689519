//! Detects traffic between nodes that bypasses the relay: UDP datagrams and Unix sockets.
//!
//! The [relay](super) is the TCP proxy that injects network faults without namespaces. A *link* is one
//! direction between two nodes. An *endpoint* is a node or the harness, identified by its index.
//!
//! The relay can neither cut nor delay such traffic, so a partition might leave the nodes connected. A
//! seccomp filter hands the nodes' `bind`, `connect`, `sendto` and `sendmsg` calls to `sockets`, which
//! reports their addresses here. This module matches the addresses that one node binds with those that
//! another sends to, and counts each match in the `bypassed` counter of the link. A UDP datagram with an
//! explicit destination needs no match: `sockets` calls `bypassed` for it directly.
//!
//! Nodes that bypass the relay on one link may do so on any. So once that counter is above zero for any link
//! between nodes, no partition or packet fault in the rest of the run is reported as having taken effect.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use super::RelayState;

/// A UDP port of an endpoint.
type UdpPort = (usize, u16);

/// The sockets through which nodes could reach each other directly.
#[derive(Default)]
pub(super) struct DirectSockets {
    /// The endpoint that has last bound each name.
    unix: HashMap<PathBuf, usize>,
    udp_bound: HashSet<UdpPort>,
    /// The endpoints that have connected a socket to each port.
    udp_connected: HashMap<UdpPort, HashSet<usize>>,
}

impl RelayState {
    pub(super) fn bound_unix(&self, endpoint: usize, name: PathBuf) {
        self.direct.lock().unix.insert(name, endpoint);
    }

    pub(super) fn addressed_unix(&self, from: usize, name: &Path) {
        if let Some(&to) = self.direct.lock().unix.get(name) {
            self.bypassed(from, to, "Unix sockets");
        }
    }

    pub(super) fn bound_udp(&self, port: UdpPort) {
        let mut direct = self.direct.lock();
        direct.udp_bound.insert(port);
        for &from in direct.udp_connected.get(&port).into_iter().flatten() {
            self.bypassed(from, port.0, "UDP");
        }
    }

    /// A connected UDP socket sends without an address, so its `connect` must count instead of its datagrams.
    /// But programs also connect one only to learn their own address, so it counts only once the destination
    /// has bound the port.
    pub(super) fn connected_udp(&self, from: usize, port: UdpPort) {
        let mut direct = self.direct.lock();
        direct.udp_connected.entry(port).or_default().insert(from);
        if direct.udp_bound.contains(&port) {
            self.bypassed(from, port.0, "UDP");
        }
    }

    /// Records that `from` has reached `to` without the relay, in the counters of that link and as a note for
    /// the report. Traffic within one node crosses no link, and does not count.
    pub(super) fn bypassed(&self, from: usize, to: usize, means: &'static str) {
        if from != to {
            self.table.counted(self.table.link(from, to)).bypassed += 1;
            self.note_unsupported(
                means,
                "nodes reached each other in this way, which the relay can neither cut nor delay",
            );
        }
    }
}
