//! Writes the exits and errors of the nodes to the history, and restarts nodes as a service manager would.
//!
//! During the boot, the caller polls the supervisor. Afterwards, a thread does.

use std::sync::Arc;
use std::time::Duration;

use evidence::history::{Event, ExitIntent, NodeId};
use nemesis::cluster::{ClusterError, Processes};
use parking_lot::Mutex;
use sandbox::time::FREE_COMPUTING;
use systems::error::Result;

use super::error_logs::ErrorLogs;
use super::exits::{Exits, FROM_RELAY, UnexpectedExit};
use super::shortages::Shortages;
use crate::os::periodic::Periodic;
use crate::run::cluster::faults::clocks::NodeClocks;
use crate::run::cluster::nodes::processes::Nodes;
use crate::run::history_writer::Recorder;
use crate::run::observer::Observer;

/// Time between two checks for nodes that ended by themselves.
pub(crate) const SUPERVISION_PERIOD: Duration = Duration::from_millis(50);
/// Time between two looks at a node that has booted, but is still busy.
const IDLE_PERIOD: Duration = Duration::from_millis(5);

/// Passes what the other parts have noticed about the nodes on to the history.
pub(crate) struct Supervisor {
    ids: Vec<NodeId>,
    nodes: Nodes,
    exits: Arc<Exits>,
    errors: Arc<ErrorLogs>,
    shortages: Arc<Shortages>,
    clocks: Arc<NodeClocks>,
    observer: Arc<Observer>,
    /// Unexpected exits during the boot, which the history does not contain yet.
    boot_exits: Mutex<Vec<UnexpectedExit>>,
}

impl Supervisor {
    pub(crate) fn new(
        ids: Vec<NodeId>,
        nodes: &Nodes,
        exits: &Arc<Exits>,
        errors: &Arc<ErrorLogs>,
        shortages: &Arc<Shortages>,
        clocks: &Arc<NodeClocks>,
        observer: &Arc<Observer>,
    ) -> Self {
        Self {
            ids,
            nodes: nodes.clone(),
            exits: Arc::clone(exits),
            errors: Arc::clone(errors),
            shortages: Arc::clone(shortages),
            clocks: Arc::clone(clocks),
            observer: Arc::clone(observer),
            boot_exits: Mutex::default(),
        }
    }

    /// Starts a thread that records the errors of the nodes, and each node that ends by itself.
    pub(crate) fn start(self: &Arc<Self>, recorder: Arc<Recorder>) -> Result<Periodic> {
        let supervisor = Arc::clone(self);
        let mut stopped = Vec::new();
        let check = move |is_last| supervisor.check(&recorder, &mut stopped, is_last);
        Periodic::start("supervisor", SUPERVISION_PERIOD, Box::new(check))
    }

    /// One round of that thread. The `stopped` nodes have ended after a disk error, and wait for a restart.
    fn check(&self, recorder: &Recorder, stopped: &mut Vec<NodeId>, is_last: bool) {
        if is_last {
            // The crash of a main process must not count as that of a child.
            self.nodes.reap();
        }

        let mut exits = std::mem::take(&mut *self.boot_exits.lock());
        exits.extend(self.unexpected_exits());
        if self.shortages.is_due() || !exits.is_empty() {
            self.shortages.record(recorder, &exits.iter().map(|exit| exit.node).collect::<Vec<_>>());
        }

        for &node in &self.ids {
            self.record_errors(node, recorder, is_last);
        }
        for UnexpectedExit { node, status, crash, cause, intent, after_disk_error, log, .. } in exits {
            tracing::warn!(%node, status, "node died by itself");
            recorder.record(|time| Event::UnexpectedExit { time, node, status, crash, cause, intent, log });
            if after_disk_error {
                stopped.push(node);
            }
        }

        if let Some(text) = self.clocks.take_obstacle_to_stepping() {
            recorder.record_and_stop(|time| Event::NotSteppable { time, text });
        }
        if !is_last {
            self.restart_healed(recorder, stopped);
        }
    }

    /// Restarts nodes that stopped deliberately, once their faults are healed. The heal of a disk fault
    /// restarts only nodes that had stopped by then.
    fn restart_healed(&self, recorder: &Recorder, stopped: &mut Vec<NodeId>) {
        let is_healed =
            |node: &mut NodeId| recorder.in_force().iter().all(|(_, nodes)| !nodes.contains(node));
        for node in stopped.extract_if(.., is_healed) {
            self.restart(node);
        }
    }

    /// Records the errors that a node has logged since the previous call, and the crashes of its children.
    fn record_errors(&self, node: NodeId, recorder: &Recorder, is_last: bool) {
        let mut errors = self.errors.read(node, is_last);
        let children = errors.take_crashed_children(is_last);
        let lines = errors.take(is_last);
        let excess = errors.excess();
        drop(errors);

        if let Some(excess) = excess {
            self.observer.add_excess(node, &excess);
            // The run can no longer be valid, and the log could fill the disk.
            recorder.stop();
        }

        if !children.is_empty() || lines.iter().any(|&(panic, _)| panic) {
            self.shortages.record(recorder, &[node]);
        }
        for text in children {
            recorder.record(|time| Event::ChildCrash { time, node, text });
        }

        for (panic, text) in lines {
            if panic && self.exits.may_be_from_relay(&text) {
                // A part of the node has ended, so the run is neither valid nor a proof of a crash.
                let status = format!("a panic of one of its threads or processes{FROM_RELAY}");
                recorder.record(|time| Event::UnexpectedExit {
                    time,
                    node,
                    status,
                    crash: false,
                    cause: text,
                    intent: None,
                    log: Vec::new(),
                });
            } else {
                recorder.record(|time| Event::NodeError { time, node, panic, text });
            }
        }
    }

    /// Returns the nodes that ended by themselves since the last call. If a system normally runs under a
    /// service manager, this function also restarts ended nodes after a short delay.
    pub(crate) fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.nodes.reap();
        for node in self.exits.take_due_restarts() {
            self.restart(node);
        }
        self.exits.take_unreported()
    }

    fn restart(&self, node: NodeId) {
        match self.nodes.clone().start(node) {
            // `Up` means that the nemesis has already restarted the node to heal a fault.
            Ok(_) | Err(ClusterError::Up(_)) => (),
            Err(error) => tracing::warn!(%node, %error, "failed to restart a node that had ended"),
        }
    }

    /// Like [`unexpected_exits`](Self::unexpected_exits), before the history is recorded. The unexpected
    /// exits are kept, so that the first check records them.
    pub(crate) fn exits_while_booting(&self) -> Vec<UnexpectedExit> {
        let exits = self.unexpected_exits();
        // Otherwise the logs of a long boot would arrive at once, like a flood.
        self.ids.iter().for_each(|&node| self.errors.refresh(node));

        let kept =
            exits.iter().map(|exit| UnexpectedExit { intent: Some(ExitIntent::Booting), ..exit.clone() });
        self.boot_exits.lock().extend(kept);
        exits
    }

    /// Records the exits and errors of the nodes after a failed boot. Nothing has shown that the description
    /// is correct, so a node that only refuses to start does not count as a crash.
    pub(crate) fn record_failed_boot(self: &Arc<Self>, recorder: Arc<Recorder>) -> Result<()> {
        self.exits_while_booting();
        // Measure while the other nodes still hold their resources.
        for &node in &self.ids {
            self.errors.refresh(node);
        }
        let exited: Vec<_> = self.boot_exits.lock().iter().map(|exit| exit.node).collect();
        self.shortages.record(&recorder, &exited);
        // Stop all nodes now. A later exit would be recorded like that of a node which had booted.
        self.exits.cancel_restarts();
        self.nodes.stop_all();
        for exit in &mut *self.boot_exits.lock() {
            exit.crash &= !exit.may_be_refusal;
            exit.intent = None;
        }
        // The thread checks the nodes when it is dropped.
        self.start(recorder).map(drop)
    }

    /// Returns whether any node has ended or logged a panic during the boot.
    pub(crate) fn has_failed_while_booting(&self) -> bool {
        let has_panicked = |node| self.errors.read(node, true).has_unreported_panic();
        self.ids.iter().copied().any(has_panicked) || !self.boot_exits.lock().is_empty()
    }

    /// Whether the boot has shown so far that the system cannot be stepped. The next check records the
    /// reason.
    pub(crate) fn cannot_be_stepped(&self) -> bool {
        for &node in self.ids.iter().filter(|&&node| self.clocks.get(node).is_some()) {
            // This reads the notices of the stepper.
            self.errors.refresh(node);
        }
        self.clocks.has_obstacle_to_stepping()
    }

    /// In a stepped run whose nodes serve, waits until each has been idle. A boot may compute for any time,
    /// but a server that goes on without sleeping busy-polls by design, and cannot be stepped.
    pub(crate) async fn await_idle_nodes(&self) {
        for &node in &self.ids {
            let Some(clock) = self.clocks.get(node) else { continue };
            let of_boot = clock.busy();
            while !clock.busy().is_zero() {
                if clock.busy() >= of_boot + FREE_COMPUTING {
                    let reason = format!("{node} never sleeps, even after its boot");
                    return self.clocks.set_obstacle_to_stepping(reason);
                }
                tokio::time::sleep(IDLE_PERIOD).await;
            }
        }
    }
}
