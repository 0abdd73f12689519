//! Knows which nodes are up, and implements [`Processes`] for the nemesis: starts, pauses, kills and wipes
//! nodes.
//!
//! The [`Launcher`] creates the processes. When a node turns out to have ended by itself, [`Exits`] decides
//! what that means.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::sync::Arc;
use std::time::Duration;

use evidence::history::NodeId;
use nemesis::cluster::{ClusterError, Processes};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use parking_lot::Mutex;
use sandbox::os::ListPids;
use systems::MAIN_PROCESS;
use systems::error::Error;

use super::data_copy;
use super::launcher::Launcher;
use super::machine::RunningNode;
use crate::run::cluster::health::error_logs::ErrorLogs;
use crate::run::cluster::health::exits::{Exits, describe_status};
use crate::run::observer::Observer;

/// The description of the failed action in error messages, if the processes of a node cannot be listed.
const LIST_ACTION: &str = "list the processes of";
/// The time between two starts of nodes in a stepped run. Without it, nodes that seed their election timeouts
/// with their start time would split every vote. And nodes whose ticks are less than three message latencies
/// (one campaign) apart would split many.
const STEPPED_START_GAP: Duration = Duration::from_millis(7);

/// A handle to the OS processes of the nodes. Dropping the last clone kills them.
#[derive(Clone)]
pub struct Nodes {
    table: Arc<ProcessTable>,
    exits: Arc<Exits>,
    errors: Arc<ErrorLogs>,
    launcher: Arc<Launcher>,
    observer: Arc<Observer>,
    is_stepped: bool,
}

#[derive(Default)]
struct ProcessTable {
    /// The nodes that are up.
    up: Mutex<BTreeMap<NodeId, RunningNode>>,
    /// The nodes that are paused, even if they are down at the moment.
    paused: Arc<Mutex<BTreeSet<NodeId>>>,
    processor_time_of_killed: Mutex<Duration>,
}

impl Drop for ProcessTable {
    fn drop(&mut self) {
        for machine in self.up.get_mut().values_mut() {
            let _ = machine.end();
        }
    }
}

impl Processes for Nodes {
    fn pid(&self, node: NodeId) -> Option<Pid> {
        let pid = self.table.up.lock().get_mut(&node)?.pid();
        pid.inspect_err(|error| tracing::warn!(%node, %error, "the processes of a node cannot be listed"))
            .ok()?
    }

    fn pids(&self, node: NodeId) -> Result<Vec<Pid>, ClusterError> {
        let pids = self.table.up.lock().get_mut(&node).map_or(Ok(Vec::new()), RunningNode::pids);
        pids.map_err(|source| ClusterError::Os { action: LIST_ACTION, node, source })
    }

    fn list_pids(&self, node: NodeId) -> Result<ListPids, ClusterError> {
        let own = self.pid(node).ok_or(ClusterError::Down(node))?;
        let all = self.launcher.processes_of(node);
        let all = all.map_err(|source| ClusterError::Os { action: LIST_ACTION, node, source })?;
        let paused = Arc::clone(&self.table.paused);
        // The closure does not lock the table, because that lock is held for a long time while a node starts
        // or ends.
        Ok(Box::new(move || {
            if paused.lock().contains(&node) {
                return Ok(Vec::new());
            }
            let others = all.list()?.into_iter().map(|process| process.pid).filter(|&pid| pid != own);
            Ok(std::iter::once(own).chain(others).collect())
        }))
    }

    fn kill(&mut self, node: NodeId) -> Result<String, ClusterError> {
        let mut machines = self.table.up.lock();
        let mut machine = machines.remove(&node).ok_or(ClusterError::Down(node))?;
        let os = |source| ClusterError::Os { action: "kill", node, source };

        // If the node has ended by itself since the last check, report its unexpected exit.
        if self.has_ended(node, &mut machine).map_err(os)? {
            return Err(ClusterError::Down(node));
        }

        self.errors.refresh(node);
        let used = machine.processor_time();
        *self.table.processor_time_of_killed.lock() += used;
        let end = machine.end().map_err(os)?;
        // The processes are killed one by one, and a later one may abort because of that.
        self.errors.ignore_signalled(node);
        self.observer.down(node);
        tracing::info!(%node, status = describe_status(end.status), "killed");

        if end.in_background {
            self.errors.read(node, true).kill();
            return Ok(format!(
                "SIGKILL to a node that ran in the background; its main process had ended with {}",
                describe_status(end.status)
            ));
        }
        if end.status.signal() != Some(Signal::SIGKILL as i32) {
            // The node ended by itself just before SIGKILL was sent.
            self.exits.ended_by_itself(node, end);
            return Err(ClusterError::Down(node));
        }

        self.errors.read(node, true).kill();
        Ok(describe_status(end.status))
    }

    fn start(&mut self, node: NodeId) -> Result<Pid, ClusterError> {
        if self.is_stepped {
            std::thread::sleep(STEPPED_START_GAP);
        }
        let mut machines = self.table.up.lock();
        let os = |source| ClusterError::Os { action: "start", node, source };
        // If the node has died since the last check, it is down and can be started.
        if let Some(machine) = machines.get_mut(&node)
            && !self.has_ended(node, machine).map_err(os)?
        {
            return Err(ClusterError::Up(node));
        }
        machines.remove(&node);
        self.exits.note_start(node);
        let (machine, pid) = self.launcher.start(node).map_err(os)?;
        machines.insert(node, machine);
        drop(machines);

        // The checkers count a node as paused until the heal, so a restart must not end its pause.
        if self.table.paused.lock().contains(&node) {
            self.signal(node, Signal::SIGSTOP, "pause")?;
        }
        Ok(pid)
    }

    fn terminate(&mut self, node: NodeId) -> Result<(), ClusterError> {
        // The status after an earlier SIGTERM must not count for this one.
        self.exits.take_terminated(node);
        self.table.up.lock().get_mut(&node).ok_or(ClusterError::Down(node))?.is_stopping = true;
        self.signal(node, Signal::SIGTERM, "terminate")
    }

    fn terminated(&mut self, node: NodeId) -> Option<String> {
        self.reap();
        self.exits.take_terminated(node)
    }

    fn clear_memory(&mut self, node: NodeId) {
        self.launcher.clear_memory(node);
    }

    fn pause(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.pid(node).ok_or(ClusterError::Down(node))?;
        self.table.paused.lock().insert(node);
        self.signal(node, Signal::SIGSTOP, "pause")
    }

    fn resume(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.table.paused.lock().remove(&node);
        self.signal(node, Signal::SIGCONT, "resume")
    }

    fn control(&mut self, node: NodeId, name: &str, signal: Signal) -> Result<Vec<Pid>, ClusterError> {
        let mut machines = self.table.up.lock();
        let machine = machines.get_mut(&node).ok_or(ClusterError::Down(node))?;
        self.signal_process(node, machine, name, signal).map_err(|source| ClusterError::Os {
            action: "signal a process of",
            node,
            source,
        })
    }

    fn copy_data(&mut self, node: NodeId) -> Result<u64, ClusterError> {
        let Some(data) = self.launcher.plain_data(node) else {
            let reason = "the run has disk faults; use `lost-write` there".to_owned();
            return Err(ClusterError::Refused { action: "copy", node, reason });
        };
        data_copy::save(&data).map_err(|source| ClusterError::Os { action: "copy the data of", node, source })
    }

    fn restore_data(&mut self, node: NodeId) -> Result<bool, ClusterError> {
        // Hold the lock, so that the node is not started meanwhile.
        let machines = self.table.up.lock();
        if machines.contains_key(&node) {
            return Err(ClusterError::Up(node));
        }
        let restored = self.launcher.plain_data(node).map_or(Ok(false), |data| data_copy::restore(&data));
        restored.map_err(|source| ClusterError::Os { action: "restore the data of", node, source })
    }

    fn wipe(&mut self, node: NodeId) -> Result<(), ClusterError> {
        // Hold the lock, so that the node is not started meanwhile.
        let machines = self.table.up.lock();
        if machines.contains_key(&node) {
            return Err(ClusterError::Up(node));
        }
        self.launcher.wipe(node).map_err(|source| ClusterError::Os { action: "wipe", node, source })
    }
}

impl Nodes {
    pub(crate) fn new(
        launcher: Launcher,
        exits: &Arc<Exits>,
        errors: &Arc<ErrorLogs>,
        observer: &Arc<Observer>,
        is_stepped: bool,
    ) -> Self {
        Self {
            table: Arc::default(),
            exits: Arc::clone(exits),
            errors: Arc::clone(errors),
            launcher: Arc::new(launcher),
            observer: Arc::clone(observer),
            is_stepped,
        }
    }

    /// Starts a node for the first time.
    pub fn start_first(&self, node: NodeId) -> Result<(), Error> {
        self.clone().start(node).map(|_| ()).map_err(|error| {
            Error::harness(error)
                .help("the node's files are in the run directory; `harness doctor` checks the machine")
        })
    }

    /// Kills and reaps every node that is up.
    pub fn stop_all(&self) {
        for (node, mut machine) in std::mem::take(&mut *self.table.up.lock()) {
            // Ignore errors: the kernel kills all remaining processes when the sandbox ends.
            let _ = machine.end();
            self.observer.down(node);
            tracing::info!(%node, "killed at the end of the run");
        }
    }

    /// The leader of the highest known term, if it is up.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let (leader, _) = self.observer.leader()?;
        self.pid(leader).map(|_| leader)
    }

    /// Why the startup commands of a node have not finished yet; `None` if they have, or if the node is down.
    pub(crate) fn pending_step(&self, node: NodeId) -> Option<String> {
        self.table.up.lock().get(&node)?.steps.lock().clone()
    }

    /// The CPU time of all nodes so far, without the processes that have ended by themselves.
    pub(crate) fn processor_time(&self) -> Duration {
        let of_running: Duration = self.table.up.lock().values().map(RunningNode::processor_time).sum();
        of_running + *self.table.processor_time_of_killed.lock()
    }

    /// The processes that a node still has, even if its main process has just ended.
    pub(crate) fn remaining_pids(&self, node: NodeId) -> Vec<Pid> {
        let processes = self.table.up.lock().get(&node).and_then(|machine| machine.all.list().ok());
        processes.iter().flatten().map(|process| process.pid).collect()
    }

    /// Detects nodes that ended by themselves.
    pub(crate) fn reap(&self) {
        self.table.up.lock().retain(|&node, machine| match self.has_ended(node, machine) {
            Ok(has_ended) => !has_ended,
            Err(error) => {
                tracing::warn!(%node, %error, "failed to check the processes of a node");
                true
            }
        });
    }

    /// Returns whether a node has ended by itself, and if so, handles its end. The caller must then remove
    /// the machine.
    fn has_ended(&self, node: NodeId, machine: &mut RunningNode) -> io::Result<bool> {
        let Some(end) = machine.try_wait()? else { return Ok(false) };
        self.observer.down(node);
        tracing::info!(%node, status = describe_status(end.status), "exited");
        self.exits.ended_by_itself(node, end);
        Ok(true)
    }

    fn signal(&self, node: NodeId, signal: Signal, action: &'static str) -> Result<(), ClusterError> {
        // Hold the lock while the signal is sent. Otherwise, the process could be reaped and another process
        // could get its pid.
        let machines = self.table.up.lock();
        let machine = machines.get(&node).ok_or(ClusterError::Down(node))?;
        machine.all.signal(signal).map_err(|source| ClusterError::Os { action, node, source })?;
        // In a stepped run, wait until the signal is delivered: a thread that is stopped for its tracer looks
        // like one that has got SIGSTOP.
        sandbox::time::stepper::wait_until_idle();
        Ok(())
    }

    /// Signals one named process and its children. If a fault has killed it, SIGCONT starts it again.
    fn signal_process(
        &self,
        node: NodeId,
        machine: &mut RunningNode,
        name: &str,
        signal: Signal,
    ) -> io::Result<Vec<Pid>> {
        if machine.killed.contains(name) {
            if signal != Signal::SIGCONT {
                return Ok(Vec::new());
            }
            return Ok(vec![self.launcher.launch(node, machine, Some(name))?]);
        }

        let pids = machine.group(name)?;
        for &pid in &pids {
            // A process may have ended meanwhile. The nemesis verifies the effect.
            let _ = nix::sys::signal::kill(pid, signal);
        }

        if signal == Signal::SIGKILL && !pids.is_empty() {
            machine.reap(name)?;
            if name == MAIN_PROCESS {
                self.observer.down(node);
            }
        }
        Ok(pids)
    }
}
