//! Implements [`Clocks`] for the nemesis: skews the clocks of a node, and checks that its processes use them.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use nemesis::cluster::{Clocks, ClusterError, Processes};
use nix::unistd::Pid;
use sandbox::mutant;
use sandbox::os::proc::{self, Stat};
use sandbox::time::probe::ProbeProcess;
use sandbox::time::{Clock, ClockChange};

use super::clocks::NodeClocks;
use crate::run::cluster::nodes::processes::Nodes;

/// Maximum time until the hook that skews clocks is active in a newly executed program, even on a busy
/// machine.
const HOOK_TIMEOUT: Duration = Duration::from_millis(500);
const HOOK_POLL: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub(crate) struct ClockFaults {
    nodes: Nodes,
    clocks: Arc<NodeClocks>,
}

impl ClockFaults {
    pub(crate) fn new(nodes: &Nodes, clocks: &Arc<NodeClocks>) -> Self {
        Self { nodes: nodes.clone(), clocks: Arc::clone(clocks) }
    }

    /// Whether this process runs without the hook that skews its clocks.
    fn is_unhooked(&self, node: NodeId, pid: Pid) -> Result<bool, ClusterError> {
        let is_alive = || proc::stat(pid).map(|stat| stat.is_some_and(Stat::is_alive));
        let is_unhooked =
            self.clocks.for_node(node).is_mapped_by(pid).and_then(|mapped| Ok(!mapped && is_alive()?));
        is_unhooked.map_err(|source| os("examine the memory of", node, source))
    }
}

impl Clocks for ClockFaults {
    fn skew(&mut self, node: NodeId, clock: Clock, change: ClockChange) -> Result<(), ClusterError> {
        let change =
            if mutant::is("clock-does-nothing") { ClockChange::Step { offset_ns: 0 } } else { change };
        self.clocks.for_node(node).skew(clock, change).map_err(|source| os("skew a clock of", node, source))
    }

    fn restore(&mut self, node: NodeId, clock: Clock) -> Result<(), ClusterError> {
        self.clocks.for_node(node).restore(clock).map_err(|source| os("heal a clock of", node, source))
    }

    fn is_skewed(&self, node: NodeId, clock: Clock) -> bool {
        self.clocks.for_node(node).is_skewed(clock)
    }

    fn probe(&self, node: NodeId) -> Result<ProbeProcess, ClusterError> {
        ProbeProcess::start(self.clocks.for_node(node))
            .map_err(|source| os("start a probe of the clocks of", node, source))
    }

    fn unreached_timers(&self, node: NodeId) -> Result<Vec<String>, ClusterError> {
        Ok(self.clocks.for_node(node).unreached_by_faults(&self.nodes.pids(node)?).into_iter().collect())
    }

    fn is_hooked(&self, node: NodeId) -> Result<bool, ClusterError> {
        let deadline = Instant::now() + HOOK_TIMEOUT;
        loop {
            let pids = self.nodes.pids(node)?;
            if pids.is_empty() {
                return Err(ClusterError::Down(node));
            }
            let mut are_all_hooked = true;
            for pid in pids {
                if self.is_unhooked(node, pid)? {
                    are_all_hooked = false;
                }
            }
            if are_all_hooked {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                return Ok(false);
            }
            thread::sleep(HOOK_POLL);
        }
    }
}

fn os(action: &'static str, node: NodeId, source: std::io::Error) -> ClusterError {
    ClusterError::Os { action, node, source }
}
