//! Failpoints: named places in the code of a node at which the harness can make the node exit. Each node reads its
//! armed failpoints from a file. This module distinguishes a node that exited at its failpoint from a node that
//! crashed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;
use std::process::ExitStatus;
use std::sync::{Mutex, MutexGuard};

use checkers::history::NodeId;
use nemesis::cluster::{ClusterError, Failpoints};

use super::Cluster;
use super::deaths::describe_status;

/// The nodes with armed failpoints, and the nodes that exited at a failpoint.
#[derive(Debug, Default)]
pub(super) struct ArmedFailpoints(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    armed: BTreeSet<NodeId>,
    ended: BTreeMap<NodeId, String>,
}

impl ArmedFailpoints {
    /// Whether a node that ended with this status exited at an armed failpoint. If so, [`Failpoints::ended`] later
    /// returns this status.
    pub(super) fn explains(&self, node: NodeId, status: ExitStatus, failpoint_status: Option<i32>) -> bool {
        let mut state = self.state();
        let explained =
            state.armed.contains(&node) && failpoint_status.is_some() && status.code() == failpoint_status;
        if explained {
            state.ended.insert(node, describe_status(status));
        }
        explained
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread panics while holding this lock")
    }
}

impl Failpoints for Cluster {
    fn points(&self) -> &'static [&'static str] {
        self.shared.system.facts().failpoints.map_or(&[], |points| points.usual)
    }

    fn arm(&mut self, node: NodeId, points: &[&str], nth: u64) -> Result<(), ClusterError> {
        let known = self.shared.system.facts().failpoints.map_or(&[][..], |points| points.all);
        if let Some(point) = points.iter().find(|point| !known.contains(point)) {
            let reason = format!("unknown failpoint `{point}`; known failpoints: {}", known.join(", "));
            return Err(ClusterError::Refused { action: "arm a failpoint of", node, reason });
        }
        let mut state = self.shared.armed_failpoints.state();
        state.armed.insert(node);
        state.ended.remove(&node);
        drop(state);
        let lines = points.iter().map(|point| format!("{point}=crash@{nth}\n"));
        self.write_failpoints(node, &lines.collect::<String>())
    }

    fn disarm(&mut self, node: NodeId) -> Result<(), ClusterError> {
        // Keep the node in `armed`. The node polls its failpoint file, so it may still exit at the failpoint before it
        // reads the change.
        self.write_failpoints(node, "")
    }

    fn ended(&mut self, node: NodeId) -> Option<String> {
        self.reap();
        self.shared.armed_failpoints.state().ended.remove(&node)
    }
}

impl Cluster {
    fn write_failpoints(&self, node: NodeId, text: &str) -> Result<(), ClusterError> {
        // If the node has no failpoint file, it was started without failpoints.
        let Some(path) = &self.shared.specs[&node].failpoints else { return Ok(()) };
        replace(path, text).map_err(|source| ClusterError::Os {
            action: "write the failpoints of",
            node,
            source,
        })
    }
}

/// Replaces a failpoint file atomically. Otherwise, the node could read a partly written line as a complete line.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    fs::write(&temporary, text)?;
    fs::rename(&temporary, path)
}
