//! The processes of a node. All processes of a node are paused, killed and started together, as if the node
//! were a separate machine.
//!
//! The harness starts one main process per node, and for some systems also auxiliary processes. The child
//! processes of all these processes belong to the node as well ([`NodeProcesses`]). The node is **up** as
//! long as its main process runs. When the main process ends, its exit status decides whether the node is
//! still up:
//!
//! ```text
//! status 0, and other processes still run    the node is up, in the background, until its last process ends
//! otherwise                                  the node is down, and its remaining processes are killed
//! ```
//!
//! For example, the main process may be a supervisor. If the supervisor restarts a worker process that ended,
//! the node has not died. If the supervisor itself crashes, the node has died.

use std::collections::BTreeSet;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use nix::unistd::{Pid, getpgid};
use parking_lot::Mutex;
use sandbox::disk::{Disk, FaultyDisk};
use sandbox::os::{NodeProcesses, proc};
use sandbox::time::Child;

/// Time between two checks whether a killed process has ended. The harness polls only if the process may be
/// blocked on a disk with injected faults.
const REAP_POLL_PERIOD: Duration = Duration::from_millis(1);

/// The time within which a sync ends without a fault, even on a busy machine.
const USUAL_SYNC_MAX: Duration = Duration::from_millis(500);

/// The processes of a node that is up.
pub(crate) struct RunningNode {
    /// The processes that the harness has started, by name, beginning with the main process.
    started: Vec<(String, Child)>,
    /// The names of those that a fault has killed. The node is up without them.
    pub(crate) killed: BTreeSet<String>,
    /// Why the startup commands have not finished yet. The thread that runs them ends when this value is
    /// dropped.
    pub(crate) steps: Arc<Mutex<Option<String>>>,
    pub(crate) all: NodeProcesses,
    /// The disk of the node, if the plan contains disk faults. A killed process that waits for this disk ends
    /// only when the disk responds.
    disk: Option<Arc<Disk>>,
    /// Whether the node continued to run after its main process had ended.
    in_background: bool,
    /// Whether the node has got SIGTERM. It is then up until all its processes have ended.
    pub(crate) is_stopping: bool,
}

/// How a node ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeEnd {
    /// The exit status of the main process, or of the auxiliary process that ended first.
    pub(crate) status: ExitStatus,
    /// Whether the node continued to run after the main process had ended. The exit status of the node's last
    /// process is then unknown.
    pub(crate) in_background: bool,
    /// Whether the node was asked to end.
    pub(crate) was_stopped: bool,
}

impl RunningNode {
    pub(crate) fn new(all: NodeProcesses, disk: Option<Arc<Disk>>) -> Self {
        Self {
            started: Vec::new(),
            killed: BTreeSet::new(),
            steps: Arc::default(),
            all,
            disk,
            in_background: false,
            is_stopping: false,
        }
    }

    /// Adds a process, or replaces the one with this name.
    pub(crate) fn add(&mut self, name: String, process: Child) {
        self.killed.remove(&name);
        match self.started.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = process,
            None => self.started.push((name, process)),
        }
    }

    /// The processes that the harness has started and no fault has killed. The first one counts as the main
    /// process.
    fn expected(&mut self) -> impl Iterator<Item = &mut Child> {
        self.started.iter_mut().filter(|(name, _)| !self.killed.contains(name)).map(|(_, process)| process)
    }

    /// The pids of the process with this name and of its descendants, which are in its process group.
    pub(crate) fn group(&self, name: &str) -> io::Result<Vec<Pid>> {
        let leader = self.started.iter().find(|(known, _)| known == name).map(|(_, process)| process.pid());
        let pids = self.all.list()?.into_iter().map(|process| process.pid);
        Ok(pids
            .filter(|&pid| Some(pid) == leader || leader.is_some() && getpgid(Some(pid)).ok() == leader)
            .collect())
    }

    /// Waits for the process with this name, which a fault has killed.
    pub(crate) fn reap(&mut self, name: &str) -> io::Result<()> {
        self.killed.insert(name.to_owned());
        let mut named = self.started.iter_mut().filter(|(known, _)| known == name);
        named.try_for_each(|(_, process)| reap(process, self.disk.as_deref()).map(drop))
    }

    /// The pid of the main process. If the node runs in the background after its main process has ended, the
    /// pid of its first remaining process. `None` if the node has ended.
    pub(crate) fn pid(&mut self) -> io::Result<Option<Pid>> {
        let Some(main) = self.expected().next() else { return Ok(None) };
        match main.try_wait()? {
            None => Ok(Some(main.pid())),
            Some(status) if status.success() => self.left_behind(),
            Some(_) => Ok(None),
        }
    }

    /// The pids of all processes of the node, with the main process first. Empty if the node has ended.
    pub(crate) fn pids(&mut self) -> io::Result<Vec<Pid>> {
        let Some(main) = self.pid()? else { return Ok(Vec::new()) };
        let others = self.all.list()?.into_iter().map(|process| process.pid).filter(|&pid| pid != main);
        Ok(std::iter::once(main).chain(others).collect())
    }

    /// The CPU time of the processes that are running.
    pub(crate) fn processor_time(&self) -> Duration {
        let processes = self.all.list().unwrap_or_default();
        processes.iter().filter_map(|process| Some(proc::stat(process.pid).ok()??.cpu())).sum()
    }

    /// Returns how the node ended, or `None` while the node is up. If the node has ended, this function also
    /// kills its remaining processes.
    pub(crate) fn try_wait(&mut self) -> io::Result<Option<NodeEnd>> {
        if self.is_stopping && !self.all.list()?.is_empty() {
            return Ok(None);
        }
        let statuses = self.expected().map(Child::try_wait).collect::<io::Result<Vec<_>>>()?;
        if let Some(&status) = statuses.iter().skip(1).flatten().next() {
            self.end()?;
            return Ok(Some(NodeEnd { status, in_background: false, was_stopped: self.is_stopping }));
        }
        let Some(&Some(status)) = statuses.first() else { return Ok(None) };
        if status.success() && self.left_behind()?.is_some() {
            self.in_background = true;
            return Ok(None);
        }
        self.end().map(Some)
    }

    /// Sends SIGKILL to all processes of the node and waits until these processes have ended.
    pub(crate) fn end(&mut self) -> io::Result<NodeEnd> {
        // `self.all` does not find a process whose main thread has ended. So first kill the processes that
        // the harness itself started.
        self.started.iter_mut().try_for_each(|(_, process)| process.kill())?;
        self.all.kill(|| {
            if let Some(disk) = &self.disk {
                disk.abandon();
            }
        })?;
        let disk = self.disk.as_deref();
        let statuses = self
            .started
            .iter_mut()
            .map(|(_, process)| reap(process, disk))
            .collect::<io::Result<Vec<_>>>()?;
        self.all.reap_orphans()?;
        Ok(NodeEnd {
            status: statuses.first().copied().unwrap_or_default(),
            in_background: self.in_background,
            was_stopped: self.is_stopping,
        })
    }

    /// The first process of the node that still runs after the main process has ended, except auxiliary
    /// processes.
    fn left_behind(&self) -> io::Result<Option<Pid>> {
        let pids = self.all.list()?.into_iter().map(|process| process.pid);
        Ok(pids.into_iter().find(|&pid| self.started.iter().all(|(_, process)| process.pid() != pid)))
    }
}

fn reap(process: &mut Child, disk: Option<&Disk>) -> io::Result<ExitStatus> {
    let Some(disk) = disk else { return process.wait() };
    let began = std::time::Instant::now();
    loop {
        // Abandoning the disk's pending operations releases the process, but also fails ordinary syncs of the
        // node's other processes. So first give those time to finish.
        if began.elapsed() > USUAL_SYNC_MAX {
            disk.abandon();
        }
        if let Some(status) = process.try_wait()? {
            return Ok(status);
        }
        thread::sleep(REAP_POLL_PERIOD);
    }
}
