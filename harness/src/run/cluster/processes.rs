//! Implements [`Processes`] for the nemesis: starts, pauses, kills and wipes nodes.

use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use checkers::history::NodeId;
use nemesis::clock::Child;
use nemesis::cluster::{ClusterError, Processes};
use nemesis::os::ListPids;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use systems::NodeSpec;

use super::deaths::describe_status;
use super::{RunningCluster, RunningNode};

/// The description of the failed action in error messages, if the processes of a node cannot be listed.
const LIST_ACTION: &str = "list the processes of";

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
        // The closure does not lock `machines`, because that lock is held for a long time while a node starts or ends.
        Ok(Box::new(move || {
            let others = all.list()?.into_iter().map(|process| process.pid).filter(|&pid| pid != own);
            Ok(std::iter::once(own).chain(others).collect())
        }))
    }

    fn kill(&mut self, node: NodeId) -> Result<String, ClusterError> {
        let mut machines = self.shared.machines.lock();
        let mut machine = machines.remove(&node).ok_or(ClusterError::Down(node))?;
        let os = |source| ClusterError::Os { action: "kill", node, source };
        // If the node has ended by itself since the last check, report its death.
        if self.has_ended(node, &mut machine).map_err(os)? {
            return Err(ClusterError::Down(node));
        }
        let end = machine.end().map_err(os)?;
        self.shared.observer.down(node);
        if end.in_background {
            self.errors(node).kill();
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
        self.errors(node).kill();
        Ok(describe_status(end.status))
    }

    fn start(&mut self, node: NodeId) -> Result<Pid, ClusterError> {
        if self.states().destroyed.contains(&node) {
            let reason =
                "its data was destroyed and not restored; the history contains the reason".to_owned();
            return Err(ClusterError::Refused { action: "start", node, reason });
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
        let (machine, pid) = self.spawn(node).map_err(os)?;
        machines.insert(node, machine);
        Ok(pid)
    }

    fn pause(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.signal(node, Signal::SIGSTOP, "pause")
    }

    fn resume(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.signal(node, Signal::SIGCONT, "resume")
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
        self.states().wiped.insert(node, self.shared.specs.keys().copied().collect());
        Ok(())
    }
}

impl RunningCluster {
    fn signal(&self, node: NodeId, signal: Signal, action: &'static str) -> Result<(), ClusterError> {
        // Hold the lock while the signal is sent. Otherwise, the process could be reaped and another process could get
        // its pid.
        let machines = self.shared.machines.lock();
        let machine = machines.get(&node).ok_or(ClusterError::Down(node))?;
        machine.all.signal(signal).map_err(|source| ClusterError::Os { action, node, source })
    }

    fn spawn(&self, node: NodeId) -> std::io::Result<(RunningNode, Pid)> {
        let mut spec = self.shared.specs[&node].clone();
        spec.program = self.programs(node)[0].cloned();
        if let Some(others) = self.states().wiped.get(&node) {
            spec.joins = true;
            spec.members.retain(|(member, _)| others.contains(member));
        }
        let (system, settings) = (self.shared.system, &self.shared.plan.settings);
        let mut commands = system.launch(&spec, settings)?.into_iter();
        let main = commands.next().expect("a node has a main process");
        let clock = self.shared.clocks.get(&node);
        let process = match (clock, self.placed(&spec, main)?) {
            (Some(clock), command) => clock.spawn(command)?,
            (None, mut command) => Child::plain(&mut command)?,
        };
        let pid = process.pid();
        let all = self.shared.network.processes_of(node)?;
        let mut machine = RunningNode::new(process, all, self.shared.disks.get(&node).cloned());
        for command in commands {
            let process = self.placed(&spec, command).and_then(|mut command| match clock {
                Some(clock) => clock.spawn_with_same_clocks(command),
                None => Child::plain(&mut command),
            });
            // After an error, kill the processes of the node that have already been started.
            let process = process.inspect_err(|_| drop(machine.end()))?;
            machine.auxiliary.push(process);
        }
        Ok((machine, pid))
    }

    /// Makes the command run in the node's network namespace and write to the node's logs.
    fn placed(&self, spec: &NodeSpec, mut command: Command) -> std::io::Result<Command> {
        let log = |path: PathBuf| File::options().append(true).create(true).open(path);
        command.stdin(Stdio::null()).stdout(log(spec.stdout())?).stderr(log(spec.stderr())?);
        self.shared.network.command_in(spec.id, &mut command)?;
        Ok(command)
    }
}
