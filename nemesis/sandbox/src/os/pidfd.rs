//! A handle to a process. Unlike a pid, a handle always refers to the same process, even after the pid was
//! reused.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use rustix::process::{self, PidfdFlags, PidfdGetfdFlags};

use super::{MissingCapability, remedy};

/// A handle to a process, which may have ended.
#[derive(Debug)]
pub(crate) struct Pidfd(OwnedFd);

impl Pidfd {
    /// Opens a handle to the process that has this pid now.
    ///
    /// # Errors
    ///
    /// There is no process with this pid (ESRCH), or the system refuses the handle.
    pub(crate) fn open(pid: Pid) -> io::Result<Self> {
        let pid = process::Pid::from_raw(pid.as_raw()).ok_or(rustix::io::Errno::INVAL)?;
        Ok(Self(process::pidfd_open(pid, PidfdFlags::empty())?))
    }

    /// Duplicates a descriptor of the process into this process, as pidfd_getfd(2) does.
    ///
    /// # Errors
    ///
    /// The process has ended (ESRCH), the descriptor is not open (EBADF), or this process may not trace the
    /// other.
    pub(crate) fn copy_descriptor(&self, descriptor: RawFd) -> io::Result<OwnedFd> {
        Ok(process::pidfd_getfd(&self.0, descriptor, PidfdGetfdFlags::empty())?)
    }

    /// Sends a signal, as kill(2) does.
    ///
    /// # Errors
    ///
    /// The process has ended (ESRCH), or the system refuses the signal.
    pub(crate) fn signal(&self, signal: Signal) -> io::Result<()> {
        let signal = process::Signal::from_named_raw(signal as i32).ok_or(rustix::io::Errno::INVAL)?;
        Ok(process::pidfd_send_signal(&self.0, signal)?)
    }

    /// Sends a signal unless the process has ended.
    ///
    /// # Errors
    ///
    /// The system refuses the signal.
    pub(crate) fn signal_if_alive(&self, signal: Signal) -> io::Result<()> {
        match self.signal(signal) {
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
            other => other,
        }
    }

    /// Waits until all threads of the process have ended, but at most for this time. Returns whether all
    /// threads have ended.
    ///
    /// # Errors
    ///
    /// The system refuses the wait.
    pub(crate) fn ends_within(&self, time: Duration) -> io::Result<bool> {
        let timeout = PollTimeout::try_from(time).unwrap_or(PollTimeout::MAX);
        match poll(&mut [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)], timeout) {
            Err(nix::errno::Errno::EINTR) => Ok(false),
            ready => Ok(ready? > 0),
        }
    }
}

impl AsRawFd for Pidfd {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

/// Tests a system call that every run needs. Without it, the other tests fail for misleading reasons.
///
/// # Errors
///
/// The kernel lacks the call, or a seccomp profile forbids it.
pub fn check_kernel() -> Result<(), MissingCapability> {
    let Err(error) = Pidfd::open(Pid::this()) else { return Ok(()) };
    let help = match error.raw_os_error() {
        Some(libc::ENOSYS) => "the harness needs Linux 5.11 or later, and does not support gVisor",
        _ => remedy(),
    };
    Err(MissingCapability::new(&format!("failed to call pidfd_open: {error}"), help))
}
