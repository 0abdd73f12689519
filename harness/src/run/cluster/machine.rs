//! The processes of a node. All processes of a node are paused, killed and started together, as if the node were a
//! separate machine.
//!
//! The harness starts one main process per node, and for some systems also auxiliary processes. The child processes of
//! all these processes belong to the node as well ([`NodeProcesses`]). The node is **up** as long as its main process
//! runs. When the main process ends, its exit status decides whether the node is still up:
//!
//! ```text
//! status 0, and other processes still run    the node runs in the background and is up until its last process ends
//! otherwise                                  the node is down, and its remaining processes are killed
//! ```
//!
//! For example, the main process may be a supervisor. If the supervisor restarts a worker process that ended, the node
//! has not died. If the supervisor itself crashes, the node has died.

use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use nemesis::clock::Child;
use nemesis::disk::{Disk, FaultyDisk};
use nemesis::os::NodeProcesses;
use nix::unistd::Pid;

/// Time between two checks whether a killed process has ended. The harness polls only if the process may be blocked on
/// a disk with injected faults.
const REAP_POLL_PERIOD: Duration = Duration::from_millis(1);

/// The processes of a node that is up.
pub(super) struct RunningNode {
    main: Child,
    /// Other processes that the harness started for the node.
    pub(super) auxiliary: Vec<Child>,
    pub(super) all: NodeProcesses,
    /// The disk of the node, if the plan contains disk faults. A killed process that waits for this disk ends only when
    /// the disk responds.
    disk: Option<Arc<Disk>>,
    /// Whether the node continued to run after its main process had ended.
    in_background: bool,
}

/// How a node ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeEnd {
    /// The exit status of the main process, or of the auxiliary process that ended first.
    pub(super) status: ExitStatus,
    /// Whether the node continued to run after the main process had ended. The exit status of the node's last process
    /// is then unknown.
    pub(super) in_background: bool,
}

impl RunningNode {
    pub(super) fn new(main: Child, all: NodeProcesses, disk: Option<Arc<Disk>>) -> Self {
        Self { main, auxiliary: Vec::new(), all, disk, in_background: false }
    }

    /// The pid of the main process. If the node runs in the background after its main process has ended, the pid of its
    /// first remaining process. `None` if the node has ended.
    pub(super) fn pid(&mut self) -> io::Result<Option<Pid>> {
        match self.main.try_wait()? {
            None => Ok(Some(self.main.pid())),
            Some(status) if status.success() => self.left_behind(),
            Some(_) => Ok(None),
        }
    }

    /// The pids of all processes of the node, with the main process first. Empty if the node has ended.
    pub(super) fn pids(&mut self) -> io::Result<Vec<Pid>> {
        let Some(main) = self.pid()? else { return Ok(Vec::new()) };
        let others = self.all.list()?.into_iter().map(|process| process.pid).filter(|&pid| pid != main);
        Ok(std::iter::once(main).chain(others).collect())
    }

    /// Returns how the node ended, or `None` while the node is up. If the node has ended, this function also kills its
    /// remaining processes.
    pub(super) fn try_wait(&mut self) -> io::Result<Option<NodeEnd>> {
        for process in &mut self.auxiliary {
            if let Some(status) = process.try_wait()? {
                self.end()?;
                return Ok(Some(NodeEnd { status, in_background: false }));
            }
        }
        let Some(status) = self.main.try_wait()? else { return Ok(None) };
        if status.success() && self.left_behind()?.is_some() {
            self.in_background = true;
            return Ok(None);
        }
        self.end().map(Some)
    }

    /// Sends SIGKILL to all processes of the node and waits until these processes have ended.
    pub(super) fn end(&mut self) -> io::Result<NodeEnd> {
        // `self.all` does not find a process whose main thread has ended. So first kill the processes that the harness
        // itself started.
        self.main.kill()?;
        self.auxiliary.iter_mut().try_for_each(Child::kill)?;
        self.all.kill(|| {
            if let Some(disk) = &self.disk {
                disk.abandon();
            }
        })?;
        let disk = self.disk.as_deref();
        self.auxiliary.iter_mut().try_for_each(|process| reap(process, disk).map(drop))?;
        Ok(NodeEnd { status: reap(&mut self.main, disk)?, in_background: self.in_background })
    }

    /// The first process of the node that still runs after the main process has ended, except auxiliary processes.
    fn left_behind(&self) -> io::Result<Option<Pid>> {
        let pids = self.all.list()?.into_iter().map(|process| process.pid);
        Ok(pids.into_iter().find(|&pid| self.auxiliary.iter().all(|process| process.pid() != pid)))
    }
}

fn reap(process: &mut Child, disk: Option<&Disk>) -> io::Result<ExitStatus> {
    let Some(disk) = disk else { return process.wait() };
    loop {
        disk.abandon();
        if let Some(status) = process.try_wait()? {
            return Ok(status);
        }
        thread::sleep(REAP_POLL_PERIOD);
    }
}
