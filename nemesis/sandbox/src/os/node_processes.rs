//! Finds the processes of a node: all processes that run in its network namespace.
//!
//! The first process of a node may be a shell that waits for the server, a supervisor that restarts a worker,
//! or a program that forks and exits. A child process inherits the network namespace of its parent and keeps
//! it when the parent ends. So the network namespace identifies all processes of the node, even those that
//! the node starts later. Finding processes by their namespace requires no privileges and no supervising
//! process. If a process moves to another network namespace, faults no longer affect this process, and
//! clients can no longer reach it at the address of the node.
//!
//! In a sandbox without namespaces, a [`ProcessMark`] takes the place of the namespace.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use crate::os::{Pidfd, ProcessMark, proc};

/// The interval at which [`NodeProcesses::kill`] calls `meanwhile` until the killed processes have ended.
const END_POLL: Duration = Duration::from_millis(1);

/// Finds the processes of one node.
#[derive(Clone, Copy, Debug)]
pub struct NodeProcesses(Inherited);

/// What the processes of a node have in common.
#[derive(Clone, Copy, Debug)]
enum Inherited {
    /// The device and inode number of the namespace. These numbers identify the namespace as long as it
    /// exists.
    Namespace((u64, u64)),
    Mark(ProcessMark),
}

/// A process of the node.
#[derive(Debug)]
pub struct NodeProcess {
    /// The pid of the process in the harness's pid namespace.
    pub pid: Pid,
    /// A handle to the process.
    pub(crate) handle: Pidfd,
}

impl NodeProcesses {
    /// Selects the processes in this network namespace.
    ///
    /// # Errors
    ///
    /// The descriptor cannot be examined.
    pub(crate) fn in_namespace(namespace: &File) -> io::Result<Self> {
        Ok(Self(Inherited::Namespace(id(&namespace.metadata()?))))
    }

    pub(crate) fn marked(mark: ProcessMark) -> Self {
        Self(Inherited::Mark(mark))
    }

    /// Removes the zombies of processes that the harness has adopted. A daemon that finds its old pid in use
    /// would not start again. Call this function after waiting for the processes that the harness has
    /// started.
    pub fn reap_orphans(&self) -> io::Result<()> {
        if let Inherited::Mark(mark) = self.0 {
            for number in proc::numbers()?.into_iter().filter(|&number| mark.is_on(number)) {
                // This fails for the child of another process, which reaps it.
                let _ = waitpid(Pid::from_raw(number), Some(WaitPidFlag::WNOHANG));
            }
        }
        Ok(())
    }

    /// The running processes, in ascending order of their pids. Zombies are not included.
    ///
    /// # Errors
    ///
    /// `/proc` cannot be read.
    pub fn list(&self) -> io::Result<Vec<NodeProcess>> {
        let mut found = Vec::new();
        for number in proc::numbers()? {
            if !self.contains(number) {
                continue;
            }
            let Some(pid) = proc::pid_of(number)? else { continue };
            match Pidfd::open(pid) {
                // The namespace is checked again, because the pid may have been reused before the handle was
                // opened.
                Ok(handle) if self.contains(number) && !handle.ends_within(Duration::ZERO)? => {
                    found.push(NodeProcess { pid, handle });
                }
                Ok(_) => (),
                Err(error) if error.raw_os_error() == Some(libc::ESRCH) => (),
                Err(error) => return Err(error),
            }
        }
        found.sort_by_key(|process| process.pid);
        Ok(found)
    }

    /// Sends a signal to every process.
    ///
    /// # Errors
    ///
    /// `/proc` cannot be read, or the system refuses the signal.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        self.list()?.iter().try_for_each(|process| process.handle.signal_if_alive(signal))
    }

    /// Sends SIGKILL to every process, including processes that are started meanwhile, until all have ended.
    /// A process that waits for a disk ends only when the disk answers. So `meanwhile` is called repeatedly
    /// until all processes have ended.
    ///
    /// # Errors
    ///
    /// As for [`signal`](Self::signal).
    pub fn kill(&self, meanwhile: impl Fn()) -> io::Result<()> {
        loop {
            let processes = self.list()?;
            if processes.is_empty() {
                return Ok(());
            }
            processes.iter().try_for_each(|process| process.handle.signal_if_alive(Signal::SIGKILL))?;
            for process in processes {
                while !process.handle.ends_within(END_POLL)? {
                    meanwhile();
                }
            }
        }
    }

    /// Whether the process with this pid in `/proc` belongs to the node. False if it cannot be examined.
    fn contains(&self, number: i32) -> bool {
        match self.0 {
            Inherited::Namespace(namespace) => fs::metadata(format!("/proc/{number}/ns/net"))
                .is_ok_and(|metadata| id(&metadata) == namespace),
            Inherited::Mark(mark) => mark.is_on(number),
        }
    }
}

fn id(metadata: &fs::Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}
