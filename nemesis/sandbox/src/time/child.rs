//! A process that the harness has started on a node, and the thread that reaps it.
//!
//! A [`Child`] is used like [`std::process::Child`]. If the waits of the process are traced, the tracer
//! thread reaps the process. No other thread may call `waitpid` for a traced process, because the kernel
//! could deliver the tracer's events to that thread.

use std::io;
use std::process::{ChildStdin, ChildStdout, Command, ExitStatus};
use std::sync::{Arc, OnceLock};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::os::Pidfd;

/// A child process.
#[derive(Debug)]
pub struct Child {
    /// The standard input of the process, if it is a pipe.
    pub(crate) stdin: Option<ChildStdin>,
    /// The standard output of the process, if it is a pipe.
    pub stdout: Option<ChildStdout>,
    pid: Pid,
    reaper: Reaper,
}

/// Which thread reaps the process.
#[derive(Debug)]
enum Reaper {
    Direct(std::process::Child),
    Tracer { exit_status: Arc<SharedExitStatus>, pidfd: Pidfd },
}

impl Child {
    /// Starts a program without a clock hook.
    ///
    /// # Errors
    ///
    /// The same errors as [`Command::spawn`].
    pub fn plain(command: &mut Command) -> io::Result<Self> {
        command.spawn().map(Self::untraced)
    }

    /// Wraps a child process that is not traced. Any thread may wait for an untraced process.
    pub(super) fn untraced(mut child: std::process::Child) -> Self {
        let pid = pid_of(&child);
        Self { stdin: child.stdin.take(), stdout: child.stdout.take(), pid, reaper: Reaper::Direct(child) }
    }

    /// Wraps a traced child process. The tracer stores the exit status of the process in `exit_status`.
    pub(super) fn traced(
        mut child: std::process::Child,
        exit_status: Arc<SharedExitStatus>,
        pidfd: Pidfd,
    ) -> Self {
        let pid = pid_of(&child);
        let stdin = child.stdin.take();
        let stdout = child.stdout.take();
        Self { stdin, stdout, pid, reaper: Reaper::Tracer { exit_status, pidfd } }
    }

    /// The process id.
    pub fn pid(&self) -> Pid {
        self.pid
    }

    /// Sends a signal to the process.
    ///
    /// # Errors
    ///
    /// The process has ended (ESRCH), or the system refuses the signal.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        match &self.reaper {
            // The kernel does not reuse the pid before `wait` or `try_wait` has reaped the process.
            Reaper::Direct(_) => Ok(kill(self.pid, signal)?),
            Reaper::Tracer { pidfd, .. } => pidfd.signal(signal),
        }
    }

    /// Sends SIGKILL. The call also succeeds if the process has already ended.
    ///
    /// # Errors
    ///
    /// The system refuses the signal.
    pub fn kill(&mut self) -> io::Result<()> {
        match &mut self.reaper {
            Reaper::Direct(child) => child.kill(),
            Reaper::Tracer { pidfd, .. } => pidfd.signal_if_alive(Signal::SIGKILL),
        }
    }

    /// The exit status; `None` while the process runs.
    ///
    /// # Errors
    ///
    /// The same errors as [`std::process::Child::try_wait`].
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        match &mut self.reaper {
            Reaper::Direct(child) => child.try_wait(),
            Reaper::Tracer { exit_status, .. } => Ok(exit_status.get().copied()),
        }
    }

    /// Waits until the process ends.
    ///
    /// # Errors
    ///
    /// The same errors as [`std::process::Child::wait`].
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        // Close the standard input of the process. Otherwise a program that reads its input to the end would
        // never exit.
        self.stdin.take();
        match &mut self.reaper {
            Reaper::Direct(child) => child.wait(),
            Reaper::Tracer { exit_status, .. } => Ok(*exit_status.wait()),
        }
    }
}

/// The exit status of a process, shared between the tracer and the threads that wait for the status.
pub(super) type SharedExitStatus = OnceLock<ExitStatus>;

pub(super) fn pid_of(child: &std::process::Child) -> Pid {
    Pid::from_raw(child.id().cast_signed())
}
