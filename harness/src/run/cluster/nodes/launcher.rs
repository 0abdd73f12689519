//! Starts the processes of a node on its host, with its network, clocks, disk and logs.
//!
//! [`super::processes`] decides whether a node may start, and keeps its processes afterwards.

use std::io;
use std::process::{Command, Stdio};
use std::sync::Arc;

use evidence::history::NodeId;
use nix::unistd::Pid;
use parking_lot::Mutex;
use sandbox::machine::run_as;
use sandbox::net::{Network, TcpStacks};
use sandbox::os::NodeProcesses;
use sandbox::time::Child;
use systems::{MAIN_PROCESS, NodeSpec};

use super::hosts::Hosts;
use super::machine::RunningNode;
use super::next_start::NextStarts;
use super::specs::NodeSpecs;
use crate::os::append_to;
use crate::run::cluster::faults::clocks::NodeClocks;
use crate::run::cluster::faults::disks::NodeDisks;
use crate::run::observer::Observer;

/// The surroundings in which the processes of the nodes start.
pub(crate) struct Launcher {
    specs: Arc<NodeSpecs>,
    next_starts: Arc<NextStarts>,
    network: Network,
    clocks: Arc<NodeClocks>,
    hosts: Arc<Hosts>,
    disks: NodeDisks,
    observer: Arc<Observer>,
}

impl Launcher {
    pub(crate) fn new(
        specs: &Arc<NodeSpecs>,
        next_starts: &Arc<NextStarts>,
        network: &Network,
        clocks: &Arc<NodeClocks>,
        hosts: &Arc<Hosts>,
        disks: &NodeDisks,
        observer: &Arc<Observer>,
    ) -> Self {
        Self {
            specs: Arc::clone(specs),
            next_starts: Arc::clone(next_starts),
            network: network.clone(),
            clocks: Arc::clone(clocks),
            hosts: Arc::clone(hosts),
            disks: disks.clone(),
            observer: Arc::clone(observer),
        }
    }

    /// Starts a node that is down. Returns it with the pid of its main process.
    pub(crate) fn start(&self, node: NodeId) -> io::Result<(RunningNode, Pid)> {
        self.network.set_power(node, true);
        let mut machine = RunningNode::new(self.processes_of(node)?, self.disks.get(node).cloned());
        // After an error, kill the processes of the node that have already been started.
        let pid = self.launch(node, &mut machine, None).inspect_err(|_| drop(machine.end()))?;
        Ok((machine, pid))
    }

    /// Starts all processes of a node, or only the named one, and then its startup commands (`[[steps]]` in
    /// the description). Returns the first pid.
    pub(crate) fn launch(
        &self,
        node: NodeId,
        machine: &mut RunningNode,
        only: Option<&str>,
    ) -> io::Result<Pid> {
        let spec = self.next_starts.spec(node);
        let system = self.specs.system_of(node);
        let commands = match self.disks.get(node) {
            Some(disk) => {
                disk.set_booting(true);
                disk.without_faults(|| system.launch(&spec))?
            }
            None => system.launch(&spec)?,
        };

        if only.is_none_or(|name| name == MAIN_PROCESS) {
            self.observer.up(node, self.next_starts.take_emptied(node));
        }

        let mut first = None;
        for (name, command) in commands {
            if only.is_some_and(|only| only != name) {
                continue;
            }
            let is_boot = first.is_none() && only.is_none();
            let process = self.spawn(&spec, command, is_boot)?;
            tracing::info!(%node, process = %name, pid = %process.pid(), "started");
            first.get_or_insert(process.pid());
            machine.add(name, process);
        }

        if !system.file.description.steps.is_empty() {
            self.begin_startup_commands(spec, machine);
        }
        Ok(first.expect("a plan names only processes that the nodes have"))
    }

    /// Finds all processes that are started for this node, and their descendants.
    pub(crate) fn processes_of(&self, node: NodeId) -> io::Result<NodeProcesses> {
        self.network.processes_of(node)
    }

    /// Makes the node start on a freshly booted host.
    pub(crate) fn clear_memory(&self, node: NodeId) {
        self.hosts.power_off(node);
    }

    /// The directory of a node's data, unless it is on a faulty disk, which this process cannot read.
    pub(super) fn plain_data(&self, node: NodeId) -> Option<std::path::PathBuf> {
        self.disks.get(node).is_none().then(|| self.specs.for_node(node).data_dir.clone())
    }

    /// Makes the node start without its data.
    pub(crate) fn wipe(&self, node: NodeId) -> io::Result<()> {
        if let Some(disk) = self.disks.get(node) {
            disk.wipe();
        } else if let Err(error) = std::fs::remove_dir_all(&self.specs.for_node(node).data_dir)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        self.next_starts.note_wipe(node);
        Ok(())
    }

    /// Starts one process. `is_boot` if the node has no other process yet.
    fn spawn(&self, spec: &NodeSpec, command: Command, is_boot: bool) -> io::Result<Child> {
        let mut command = self.placed(spec, command)?;
        let clocks = Arc::clone(&self.clocks);
        let node = spec.id;
        self.hosts.spawn_on(spec, &self.network, &self.observer, move || match clocks.get(node) {
            Some(clock) if is_boot => clock.spawn(command),
            Some(clock) => clock.spawn_with_same_clocks(command),
            None => Child::plain(&mut command),
        })
    }

    /// Makes the command run in the node's network namespace and write to the node's logs.
    fn placed(&self, spec: &NodeSpec, mut command: Command) -> io::Result<Command> {
        command.stdin(Stdio::null()).stdout(append_to(&spec.stdout())?).stderr(append_to(&spec.stderr())?);
        self.network.command_in(spec.id, &mut command)?;
        // With an image, `node.user` names a user inside the image, and not one of this machine.
        let table = &self.specs.system_of(spec.id).node;
        if table.image.is_some() {
            return Ok(command);
        }
        match &table.user {
            Some(user) if self.network.kind().has_namespaces() => run_as(&mut command, user)?,
            Some(_) if nix::unistd::geteuid().is_root() => {
                return Err(io::Error::other(
                    "node.user: without namespaces, start the harness as an ordinary user",
                ));
            }
            _ => {}
        }
        Ok(command)
    }

    fn begin_startup_commands(&self, spec: NodeSpec, machine: &mut RunningNode) {
        let file = &self.specs.system_of(spec.id).file;
        machine.steps = Arc::new(Mutex::new(Some("step 1 has not ended".to_owned())));
        // With a weak reference, a report fails once the node has ended, and that ends the thread.
        let steps = Arc::downgrade(&machine.steps);
        let report = move |state| steps.upgrade().map(|steps| *steps.lock() = state).is_some();
        std::thread::spawn(move || {
            file.follow_start(&spec, &|failure| report(Some(failure))) && report(None)
        });
    }
}
