//! The clocks of the nodes, and the notices of the tracers that control them.
//!
//! [`super::clock_faults`] skews these clocks.

use std::collections::BTreeMap;

use evidence::history::NodeId;
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use sandbox::time::{ClockLevel, NodeClock, Notice};
use systems::error::{Error, Result};
use tokio::sync::watch;

use crate::plan::Plan;

/// One clock per node if the plan contains clock faults or is stepped. Otherwise there are none, so that the
/// run has no overhead from the hooks that skew clocks.
pub(crate) struct NodeClocks {
    clocks: BTreeMap<NodeId, NodeClock>,
    /// The error with which the tracer of a node has given up.
    tracer_failure: watch::Sender<Option<String>>,
    /// Why the system cannot be stepped, until the history contains it.
    obstacle_to_stepping: Mutex<Option<String>>,
}

impl NodeClocks {
    pub(crate) fn new(plan: &Plan) -> Result<Self> {
        let mut clocks = BTreeMap::new();
        if let Some(level) = clock_level(plan)? {
            for node in plan.node_ids() {
                let clock = NodeClock::new(level).map_err(|error| {
                    Error::harness(format!("failed to create the shared memory of the clock hook: {error}"))
                })?;
                if plan.system().of_each_group().any(|group| group.passes("trace")) {
                    clock.allow_trace();
                }
                clocks.insert(node, clock);
            }
        }
        Ok(Self { clocks, tracer_failure: watch::Sender::new(None), obstacle_to_stepping: Mutex::default() })
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&NodeClock> {
        self.clocks.get(&node)
    }

    /// The clock of a node, in a run that has clocks.
    pub(crate) fn for_node(&self, node: NodeId) -> &NodeClock {
        self.get(node).expect("either all nodes have a clock or none")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.clocks.is_empty()
    }

    /// Reads the notices of the node's tracer, if it has one. Returns the names of the processes that a
    /// signal has ended.
    pub(crate) fn read_notices(&self, node: NodeId) -> Vec<(String, Signal)> {
        let mut signalled = Vec::new();
        for notice in self.get(node).into_iter().flat_map(NodeClock::notices) {
            match notice {
                Notice::Signalled { program, signal } => {
                    signalled.extend(Signal::try_from(signal).map(|signal| (program, signal)));
                }
                Notice::TracerFailed(error) => {
                    self.tracer_failure
                        .send_replace(Some(format!("failed to trace the clocks of {node}: {error}")));
                }
                Notice::NotSteppable(reason) => self.set_obstacle_to_stepping(reason),
            }
        }
        signalled
    }

    /// Waits until the tracer of a node fails. The node then hangs through no fault of its own.
    pub(crate) async fn tracer_failure(&self) -> Error {
        let mut failure = self.tracer_failure.subscribe();
        let message = failure.wait_for(Option::is_some).await.expect("`self` owns the sender").clone();
        Error::harness(message.unwrap_or_default())
    }

    pub(crate) fn set_obstacle_to_stepping(&self, reason: String) {
        *self.obstacle_to_stepping.lock() = Some(reason);
    }

    pub(crate) fn has_obstacle_to_stepping(&self) -> bool {
        self.obstacle_to_stepping.lock().is_some()
    }

    pub(crate) fn take_obstacle_to_stepping(&self) -> Option<String> {
        self.obstacle_to_stepping.lock().take()
    }
}

/// How much control over the clocks a plan needs. Fails if this machine does not offer it.
fn clock_level(plan: &Plan) -> Result<Option<ClockLevel>> {
    let for_faults = plan.schedule.clock_level();
    if plan.stepped {
        return Ok(for_faults.max(Some(ClockLevel::Waits)));
    }
    let Some(mut level) = for_faults else { return Ok(None) };
    if plan.described.is_some() && sandbox::time::test(ClockLevel::Waits).is_ok() {
        // The command of a system description may be a script, which executes other programs. A newly
        // executed program gets the clock hook only if the harness traces its process, as it does with
        // `Level::Waits`.
        level = ClockLevel::Waits;
    }
    sandbox::time::test(level).map_err(|reason| Error::harness(&reason).help(reason.help()))?;
    Ok(Some(level))
}
