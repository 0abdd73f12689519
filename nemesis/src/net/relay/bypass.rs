//! Notices traffic between nodes that does not pass the relay. After such traffic, no fault on a link is installed.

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

    /// The datagrams of a connected socket are invisible. But programs also connect one only to learn their own address, so
    /// it counts only once its port has a receiver.
    pub(super) fn connected_udp(&self, from: usize, port: UdpPort) {
        let mut direct = self.direct.lock();
        direct.udp_connected.entry(port).or_default().insert(from);
        if direct.udp_bound.contains(&port) {
            self.bypassed(from, port.0, "UDP");
        }
    }

    pub(super) fn bypassed(&self, from: usize, to: usize, means: &'static str) {
        if from != to {
            self.table.counted(self.table.link(from, to)).bypassed += 1;
            self.note(
                means,
                "nodes reached each other in this way, which the relay can neither cut nor delay",
            );
        }
    }
}
