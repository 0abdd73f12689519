//! A process that the harness has started on a node, and the thread that reaps it.
//!
//! A [`Child`] is used like [`std::process::Child`]. If the waits of the process are traced, the tracer
//! thread reaps the process. No other thread may call `waitpid` for a traced process, because the kernel
//! could deliver the tracer's events to that thread.

use std::io;
use std::process::{ChildStdin, ChildStdout, Command, ExitStatus};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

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
    Tracer { exit_status: Arc<SharedExitStatus>, pidfd: Pidfd, restarter: WaitRestarter },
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
        restarter: WaitRestarter,
    ) -> Self {
        let pid = pid_of(&child);
        let stdin = child.stdin.take();
        let stdout = child.stdout.take();
        Self { stdin, stdout, pid, reaper: Reaper::Tracer { exit_status, pidfd, restarter } }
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

    /// Returns the handle that restarts the waits of this process, or `None` if the waits are not traced.
    pub(super) fn restarter(&self) -> Option<WaitRestarter> {
        match &self.reaper {
            Reaper::Direct(_) => None,
            Reaper::Tracer { restarter, .. } => Some(restarter.clone()),
        }
    }
}

/// Makes a tracer restart all waits that it traces, so that the waits use the current state of the clock. The
/// tracer is blocked in `waitpid`, so it is notified by a signal to one of the traced processes, which it
/// intercepts.
#[derive(Clone, Debug)]
pub(super) struct WaitRestarter(Arc<Mutex<Pidfd>>);

impl WaitRestarter {
    /// Creates a restarter that sends its signals to this process until the tracer chooses another process.
    pub(super) fn new(process: Pidfd) -> Self {
        Self(Arc::new(Mutex::new(process)))
    }

    /// Whether the tracer or the [`Child`] still exists.
    pub(super) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// If the process that receives the signals has ended, chooses one of the `traced` processes instead.
    pub(super) fn choose(&self, mut traced: impl Iterator<Item = Pid>) {
        let mut process = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(process.ends_within(Duration::ZERO), Ok(false)) {
            return;
        }
        // `traced` also contains the ids of threads, but a pidfd can be opened only for the main thread of a
        // process.
        if let Some(other) = traced.find_map(|pid| Pidfd::open(pid).ok()) {
            *process = other;
        }
    }

    /// An arbitrary value that is sent with the SIGSTOP. The tracer distinguishes it from a real SIGSTOP by
    /// this value.
    pub(super) const MARK: usize = 0x6e_7564_6765;

    /// Makes the tracer restart the waits. If the process that receives the signal is paused, its waits
    /// restart when the process is resumed. If this process has ended, the function does nothing.
    pub(super) fn restart_waits(&self) -> io::Result<()> {
        match self.0.lock().unwrap_or_else(PoisonError::into_inner).queue(Signal::SIGSTOP, Self::MARK) {
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
            other => other,
        }
    }
}

/// The exit status of a process, shared between the tracer and the threads that wait for the status.
pub(super) type SharedExitStatus = OnceLock<ExitStatus>;

pub(super) fn pid_of(child: &std::process::Child) -> Pid {
    Pid::from_raw(child.id().cast_signed())
}
