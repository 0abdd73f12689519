//! Waits until a child process ends. Meanwhile, reaps other processes that have ended, and forwards signals
//! to the child.
//!
//! The two outer processes of the sandbox only run the code in this file. Signals from the terminal, such as
//! Ctrl-C, reach every process of the foreground process group. So the outer processes forward only signals
//! that were sent by a process. Otherwise the child would receive signals from the terminal twice. The
//! exception is the SIGHUP of a closed terminal, which only the session leader gets.

use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, SigmaskHow, Signal, kill, sigaction};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid};
use nix::unistd::{ForkResult, Pid, fork};

use crate::os::{NodeProcesses, ProcessMark, may_fork, memory};

/// The signal that a guardian receives when its parent ends.
pub(super) const PARENT_ENDED: Signal = Signal::SIGUSR1;
/// The signals that are forwarded.
const FORWARDED: [Signal; 3] = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP];

/// Returns in a process that has no children, is not process 1, blocks no signal, and receives SIGCHLD.
///
/// A program can inherit children, such as the `tee` of `2> >(tee log)`, and the stepper would wait for them
/// for ever. Process 1 must reap orphans, and gets no signal for which it lacks a handler. In both cases, the
/// program continues in a child, which the calling process supervises.
///
/// # Errors
///
/// The fork has failed, or the process already has several threads.
pub fn become_ordinary_process() -> io::Result<()> {
    block_signals()?;
    let this = Pid::this();
    let peek = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    let has_children = waitid(Id::All, peek) != Err(Errno::ECHILD);
    if has_children || this.as_raw() == 1 {
        may_fork().map_err(io::Error::other)?;
        // SAFETY: the process has only one thread, so the child may run any code.
        if let ForkResult::Parent { child } = unsafe { fork() }? {
            leave_with(child, None);
        }
        set_pdeathsig(Signal::SIGKILL)?;
        if Pid::parent() != this {
            kill(Pid::this(), Signal::SIGKILL)?;
        }
    }
    Ok(SigSet::empty().thread_set_mask()?)
}

/// Blocks the signals that [`leave_with`] handles. Returns the previous signal mask.
///
/// Call this function before the fork. Otherwise [`leave_with`] could miss the end of a short-lived child.
pub(super) fn block_signals() -> nix::Result<SigSet> {
    // Restore the default action of SIGCHLD. If the harness was started with SIGCHLD ignored, the kernel
    // would reap child processes automatically, and their exit status would be lost.
    let default = SigAction::new(SigHandler::SigDfl, SaFlags::empty(), SigSet::empty());
    // SAFETY: the default action runs no code of this program.
    unsafe { sigaction(Signal::SIGCHLD, &default) }?;
    blocked().thread_swap_mask(SigmaskHow::SIG_BLOCK)
}

/// Waits until `child` has ended, and then exits with the same status. If signal n ended the child, the
/// status is 128 + n. Before that, kills all processes with the mark.
pub(super) fn leave_with(child: Pid, mark: Option<ProcessMark>) -> ! {
    // `supervise` should never fail. If it fails, kill the child, because the child must not continue without
    // supervision.
    let status = supervise(child).unwrap_or_else(|errno| {
        let _ = kill(child, Signal::SIGKILL);
        let _ = writeln!(io::stderr(), "error: failed to wait for the sandbox: {errno}");
        255
    });
    if let Some(rest) = mark.map(NodeProcesses::marked)
        && let Err(error) = rest.kill(|| ()).and_then(|()| rest.reap_orphans())
    {
        let _ = writeln!(io::stderr(), "error: failed to end the processes of the sandbox: {error}");
    }
    std::process::exit(status)
}

/// Whether the process at the other end of this pipe has ended.
pub(super) fn has_ended(alive: &OwnedFd) -> nix::Result<bool> {
    let mut fds = [PollFd::new(alive.as_fd(), PollFlags::POLLIN)];
    Ok(poll(&mut fds, PollTimeout::ZERO)? > 0)
}

fn supervise(child: Pid) -> nix::Result<i32> {
    let signals = SignalFd::with_flags(&blocked(), SfdFlags::SFD_CLOEXEC)?;
    // An inherited child may have ended before SIGCHLD was blocked.
    if let Some(status) = reap(child)? {
        return Ok(status);
    }
    loop {
        let Some(info) = signals.read_signal()? else { continue };
        let signal = Signal::try_from(info.ssi_signo as i32)?;
        if signal == Signal::SIGCHLD {
            if let Some(status) = reap(child)? {
                return Ok(status);
            }
        } else if signal == PARENT_ENDED {
            kill(child, Signal::SIGKILL)?;
        } else if info.ssi_code != libc::SI_KERNEL || signal == Signal::SIGHUP {
            match kill(child, signal) {
                // ESRCH means that the child has ended. Its SIGCHLD is still pending.
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(errno) => return Err(errno),
            }
        }
    }
}

/// Reaps all processes that have ended. Returns the exit status of `child` if it is one of them.
fn reap(child: Pid) -> nix::Result<Option<i32>> {
    let mut found = None;
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, status)) if pid == child => found = Some(status),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == child => {
                found = Some(memory::status_after(signal as i32));
            }
            Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => return Ok(found),
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno),
        }
    }
}

fn blocked() -> SigSet {
    FORWARDED.into_iter().chain([Signal::SIGCHLD, PARENT_ENDED]).collect()
}
