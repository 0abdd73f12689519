//! Implements [`Processes`] for the nemesis: starts, pauses, kills and wipes nodes.

use std::collections::btree_map::Entry;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use evidence::history::NodeId;
use nemesis::cluster::{ClusterError, Processes};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use parking_lot::Mutex;
use sandbox::machine::{Machine, run_as};
use sandbox::net::TcpStacks;
use sandbox::os::ListPids;
use sandbox::time::Child;
use systems::{MAIN_PROCESS, NodeSpec};

use super::exits::describe_status;
use super::{RunningCluster, RunningNode};
use crate::os::append_to;

/// The description of the failed action in error messages, if the processes of a node cannot be listed.
const LIST_ACTION: &str = "list the processes of";
/// The time between two starts of nodes in a stepped run. Without it, nodes that seed their election timeouts
/// with their start time would split every vote. And nodes whose ticks are less than three message latencies
/// (one campaign) apart would split many.
const STEPPED_START_GAP: Duration = Duration::from_millis(7);

impl Processes for RunningCluster {
    fn pid(&self, node: NodeId) -> Option<Pid> {
        let pid = self.shared.machines.lock().get_mut(&node)?.pid();
        pid.inspect_err(|error| tracing::warn!(%node, %error, "the processes of a node cannot be listed"))
            .ok()?
    }

    fn pids(&self, node: NodeId) -> Result<Vec<Pid>, ClusterError> {
        let pids = self.shared.machines.lock().get_mut(&node).map_or(Ok(Vec::new()), RunningNode::pids);
        pids.map_err(|source| ClusterError::Os { action: LIST_ACTION, node, source })
    }

    fn list_pids(&self, node: NodeId) -> Result<ListPids, ClusterError> {
        let own = self.pid(node).ok_or(ClusterError::Down(node))?;
        let all = self.shared.network.processes_of(node);
        let all = all.map_err(|source| ClusterError::Os { action: LIST_ACTION, node, source })?;
        // The closure does not lock `machines`, because that lock is held for a long time while a node starts
        // or ends.
        Ok(Box::new(move || {
            let others = all.list()?.into_iter().map(|process| process.pid).filter(|&pid| pid != own);
            Ok(std::iter::once(own).chain(others).collect())
        }))
    }

    fn kill(&mut self, node: NodeId) -> Result<String, ClusterError> {
        let mut machines = self.shared.machines.lock();
        let mut machine = machines.remove(&node).ok_or(ClusterError::Down(node))?;
        let os = |source| ClusterError::Os { action: "kill", node, source };
        // If the node has ended by itself since the last check, report its unexpected exit.
        if self.has_ended(node, &mut machine).map_err(os)? {
            return Err(ClusterError::Down(node));
        }
        drop(self.errors(node, false));
        let used = machine.processor_time();
        self.states().processor_time_of_killed += used;
        let end = machine.end().map_err(os)?;
        // The processes are killed one by one, and a later one may abort because of that.
        self.signalled_processes(node);
        self.shared.observer.down(node);
        if end.in_background {
            self.errors(node, true).kill();
            return Ok(format!(
                "SIGKILL to a node that ran in the background; its main process had ended with {}",
                describe_status(end.status)
            ));
        }
        if end.status.signal() != Some(Signal::SIGKILL as i32) {
            // The node ended by itself just before SIGKILL was sent.
            self.ended_by_itself(node, end);
            return Err(ClusterError::Down(node));
        }
        self.errors(node, true).kill();
        Ok(describe_status(end.status))
    }

    fn start(&mut self, node: NodeId) -> Result<Pid, ClusterError> {
        if self.shared.plan.stepped {
            std::thread::sleep(STEPPED_START_GAP);
        }
        let mut machines = self.shared.machines.lock();
        let os = |source| ClusterError::Os { action: "start", node, source };
        // If the node has died since the last check, it is down and can be started.
        if let Some(machine) = machines.get_mut(&node)
            && !self.has_ended(node, machine).map_err(os)?
        {
            return Err(ClusterError::Up(node));
        }
        machines.remove(&node);
        self.states().exited.remove(&node);
        self.shared.network.set_power(node, true);
        let (machine, pid) = self.spawn(node).map_err(os)?;
        machines.insert(node, machine);
        Ok(pid)
    }

    fn terminate(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.states().terminated.remove(&node);
        self.shared.machines.lock().get_mut(&node).ok_or(ClusterError::Down(node))?.is_stopping = true;
        self.signal(node, Signal::SIGTERM, "terminate")
    }

    fn terminated(&mut self, node: NodeId) -> Option<String> {
        self.reap();
        self.states().terminated.remove(&node)
    }

    fn clear_memory(&mut self, node: NodeId) {
        self.shared.hosts.lock().remove(&node);
    }

    fn pause(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.signal(node, Signal::SIGSTOP, "pause")
    }

    fn resume(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.signal(node, Signal::SIGCONT, "resume")
    }

    fn control(&mut self, node: NodeId, name: &str, signal: Signal) -> Result<Vec<Pid>, ClusterError> {
        let mut machines = self.shared.machines.lock();
        let machine = machines.get_mut(&node).ok_or(ClusterError::Down(node))?;
        let mut control = || {
            if machine.killed.contains(name) {
                let started = (signal == Signal::SIGCONT).then(|| self.launch(node, machine, Some(name)));
                return started.into_iter().collect();
            }
            let pids = machine.group(name)?;
            // A process may have ended meanwhile. The nemesis verifies the effect.
            pids.iter().for_each(|&pid| nix::sys::signal::kill(pid, signal).unwrap_or_default());
            if signal == Signal::SIGKILL && !pids.is_empty() {
                machine.reap(name)?;
                if name == MAIN_PROCESS {
                    self.shared.observer.down(node);
                }
            }
            Ok(pids)
        };
        control().map_err(|source| ClusterError::Os { action: "signal a process of", node, source })
    }

    fn wipe(&mut self, node: NodeId) -> Result<(), ClusterError> {
        // Hold the lock, so that the node is not started meanwhile.
        let machines = self.shared.machines.lock();
        if machines.contains_key(&node) {
            return Err(ClusterError::Up(node));
        }
        match self.shared.disks.get(&node) {
            Some(disk) => disk.wipe(),
            None => match std::fs::remove_dir_all(&self.shared.specs[&node].data_dir) {
                Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                    return Err(ClusterError::Os { action: "wipe", node, source });
                }
                Ok(()) | Err(_) => (),
            },
        }
        self.states().emptied.insert(node);
        self.states().wiped.insert(node, self.shared.specs.keys().copied().collect());
        Ok(())
    }
}

impl RunningCluster {
    /// The CPU time of all nodes so far, without the processes that have ended by themselves.
    pub(crate) fn processor_time(&self) -> Duration {
        let of_running: Duration =
            self.shared.machines.lock().values().map(RunningNode::processor_time).sum();
        of_running + self.states().processor_time_of_killed
    }

    fn signal(&self, node: NodeId, signal: Signal, action: &'static str) -> Result<(), ClusterError> {
        // Hold the lock while the signal is sent. Otherwise, the process could be reaped and another process
        // could get its pid.
        let machines = self.shared.machines.lock();
        let machine = machines.get(&node).ok_or(ClusterError::Down(node))?;
        machine.all.signal(signal).map_err(|source| ClusterError::Os { action, node, source })?;
        // In a stepped run, wait until the signal is delivered: a thread that is stopped for its tracer looks
        // like one that has got SIGSTOP.
        sandbox::time::stepper::wait_until_idle();
        Ok(())
    }

    /// The specification with which the node starts now.
    fn current_spec(&self, node: NodeId) -> NodeSpec {
        let mut spec = NodeSpec { program: self.programs(node)[0].cloned(), ..self.spec(node).clone() };
        if let Some(others) = self.states().wiped.get(&node) {
            spec.joins = true;
            let members = self.member_ids();
            spec.members.retain(|(id, _)| others.contains(id) || !members.contains(id));
        }
        spec
    }

    fn spawn(&self, node: NodeId) -> std::io::Result<(RunningNode, Pid)> {
        let mut machine =
            RunningNode::new(self.shared.network.processes_of(node)?, self.shared.disks.get(&node).cloned());
        // After an error, kill the processes of the node that have already been started.
        let pid = self.launch(node, &mut machine, None).inspect_err(|_| drop(machine.end()))?;
        Ok((machine, pid))
    }

    /// Starts all processes of a node, or only the named one, and then its startup commands (`[[steps]]` in
    /// the description). Returns the first pid.
    fn launch(&self, node: NodeId, machine: &mut RunningNode, only: Option<&str>) -> std::io::Result<Pid> {
        let (spec, mut first) = (self.current_spec(node), None);
        let commands = match self.shared.disks.get(&node) {
            Some(disk) => disk.without_faults(|| self.system_of(node).launch(&spec)),
            None => self.system_of(node).launch(&spec),
        }?;
        if only.is_none_or(|name| name == MAIN_PROCESS) {
            let is_empty = self.states().emptied.remove(&node);
            self.shared.observer.up(node, is_empty);
        }
        for (name, command) in commands.into_iter().filter(|(name, _)| only.is_none_or(|only| only == name)) {
            let (cluster, mut command) = (self.clone(), self.placed(&spec, command)?);
            let is_boot = first.is_none() && only.is_none();
            let mut hosts = self.shared.hosts.lock();
            let host = match hosts.entry(node) {
                Entry::Occupied(host) => host.into_mut(),
                Entry::Vacant(none) => none.insert(self.boot_machine(node)?),
            };
            let process = host.run(move || match cluster.shared.clocks.get(&node) {
                Some(clock) if is_boot => clock.spawn(command),
                Some(clock) => clock.spawn_with_same_clocks(command),
                None => Child::plain(&mut command),
            })?;
            first.get_or_insert(process.pid());
            machine.add(name, process);
        }
        let file = &self.system_of(node).file;
        if !file.description.steps.is_empty() {
            machine.steps = Arc::new(Mutex::new(Some("step 1 has not ended".to_owned())));
            let steps = Arc::downgrade(&machine.steps);
            let report = move |state| steps.upgrade().map(|steps| *steps.lock() = state).is_some();
            std::thread::spawn(move || {
                file.follow_start(&spec, &|failure| report(Some(failure))) && report(None)
            });
        }
        Ok(first.expect("a plan names only processes that the nodes have"))
    }

    fn boot_machine(&self, node: NodeId) -> std::io::Result<Machine> {
        let shared = &self.shared;
        let mut machine = Machine::boot(
            node,
            self.network(),
            shared.private.clone(),
            shared.disks.get(&node).map(|disk| &**disk),
        )?;
        if shared.plan.stepped && self.network().kind().has_namespaces() {
            // Seed the node's source of random bytes differently for each boot.
            let (_, transitions) = shared.observer.refresh(node);
            machine.seed(
                std::path::absolute(shared.run.node(node).join("random"))?,
                nemesis::Rng::new(self.spec(node).seed, transitions),
            )?;
        }
        Ok(machine)
    }

    /// Why the startup commands of a node have not finished yet; `None` if they have, or if the node is down.
    pub(crate) fn pending_step(&self, node: NodeId) -> Option<String> {
        self.shared.machines.lock().get(&node)?.steps.lock().clone()
    }

    /// Makes the command run in the node's network namespace and write to the node's logs.
    fn placed(&self, spec: &NodeSpec, mut command: Command) -> std::io::Result<Command> {
        command.stdin(Stdio::null()).stdout(append_to(&spec.stdout())?).stderr(append_to(&spec.stderr())?);
        self.shared.network.command_in(spec.id, &mut command)?;
        // With an image, `node.user` names a user inside the image, and not one of this machine.
        let table = &self.system_of(spec.id).node;
        match table.user.as_ref().filter(|_| table.image.is_none()) {
            Some(user) if self.network().kind().has_namespaces() => run_as(&mut command, user)?,
            Some(_) if nix::unistd::geteuid().is_root() => {
                return Err(std::io::Error::other(
                    "node.user: without namespaces, start the harness as an ordinary user",
                ));
            }
            _ => {}
        }
        Ok(command)
    }
}
