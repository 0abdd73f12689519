//! Starts a program with the clock hook. The program is stopped at its first instruction, hooked, and then
//! continued.
//!
//! ```text
//! fork ─ inherit the page's descriptor ─ PTRACE_TRACEME ─ [filter] ─ exec ⏸ and then
//!     for Reads: hook, detach
//!     for Waits: detach blocked, seize, hook, trace
//! ```
//! With PTRACE_TRACEME, the thread that started the process becomes the tracer of the process. So a single
//! thread starts, hooks and continues the process. The new process must not stop itself before exec. Until
//! exec, the tracer only waits for exec, so it could not continue a stopped process.

use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::{Arc, Weak, mpsc};
use std::{io, thread};

use nix::sys::ptrace;
use nix::sys::signal::Signal;
use nix::sys::wait::WaitStatus;

use super::alarm::Alarm;
use super::page::Page;
use super::tracee::Tracee;
use super::{filter, inject, readings, tracer};
use crate::os::Pidfd;
use crate::time::ClockLevel;
use crate::time::child::{Child, SharedExitStatus, pid_of};

/// Starts a program whose clocks are controlled by the control page `page`. If a thread of the harness
/// traces the program, the result has its alarm, which lasts as long as that thread.
pub(super) fn launch(
    mut command: Command,
    level: ClockLevel,
    page: &Arc<Page>,
) -> io::Result<(Child, Weak<Alarm>)> {
    let child = match level {
        _ if page.is_stepped() => crate::time::stepper::spawn(&mut command, page)?,
        ClockLevel::Reads => Child::untraced(start(&mut command, level, page)?),
        ClockLevel::Waits => return traced(command, page),
    };
    Ok((child, Weak::new()))
}

/// Starts a program and hooks it at its first instruction. With [`ClockLevel::Reads`], the program then
/// continues without a tracer.
pub(super) fn start(
    command: &mut Command,
    level: ClockLevel,
    page: &Arc<Page>,
) -> io::Result<std::process::Child> {
    let descriptor = page.descriptor().as_raw_fd();
    let mut filter = (level == ClockLevel::Waits).then(|| filter::program(&readings::CALLS));
    let prepare = move || {
        // SAFETY: the call takes only integers. This process has inherited the descriptor of the control page
        // from the harness.
        let inherited = unsafe { libc::fcntl(descriptor, libc::F_SETFD, 0) };
        if inherited < 0 {
            return Err(io::Error::last_os_error());
        }
        ptrace::traceme()?;
        filter.as_mut().map_or(Ok(()), |filter| filter::install(filter))
    };

    // SAFETY: the closure makes only system calls and does not allocate.
    unsafe { command.pre_exec(prepare) };
    let mut child = command.spawn()?;

    let tracee = Tracee(pid_of(&child));
    let hooked = hook(tracee, level, page);
    if let Err(error) = hooked {
        // Do not leave a traced process behind. `kill` and `wait` may fail, because the process may already
        // have ended.
        let _ = child.kill();
        let _ = tracee.wait();
        return Err(io::Error::new(error.kind(), format!("failed to install the clock hook: {error}")));
    }

    Ok(child)
}

fn hook(tracee: Tracee, level: ClockLevel, page: &Page) -> io::Result<()> {
    match tracee.wait()? {
        WaitStatus::Stopped(_, Signal::SIGTRAP) => {}
        other => {
            return Err(io::Error::other(format!(
                "expected the program to stop at its first instruction, not: {other:?}"
            )));
        }
    }
    match level {
        ClockLevel::Reads => {
            inject::hook(tracee, page, true)?;
            Ok(ptrace::detach(tracee.0, None)?)
        }
        ClockLevel::Waits => {
            tracer::seize_again(tracee)?;
            inject::hook(tracee, page, false)?;
            Ok(ptrace::cont(tracee.0, None)?)
        }
    }
}

/// Starts a program from a new thread, which then traces the program.
fn traced(mut command: Command, page: &Arc<Page>) -> io::Result<(Child, Weak<Alarm>)> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let page = Arc::clone(page);

    // If the program cannot be started or the caller has ended, the thread exits. The kernel then kills any
    // process that it traces.
    thread::Builder::new().name("clock tracer".into()).spawn(move || {
        let started = Alarm::new().and_then(|alarm| {
            let child = start(&mut command, ClockLevel::Waits, &page)?;
            Ok((Arc::new(alarm), Pidfd::open(pid_of(&child))?, child))
        });
        let (alarm, pidfd, child) = match started {
            Ok(started) => started,
            Err(error) => return drop(sender.send(Err(error))),
        };

        let leader = pid_of(&child);
        let exit_status = Arc::new(SharedExitStatus::default());
        let child = Child::traced(child, Arc::clone(&exit_status), pidfd);
        if sender.send(Ok((child, Arc::downgrade(&alarm)))).is_ok() {
            tracer::trace(leader, page, &exit_status, &alarm);
        }
    })?;
    receiver.recv().map_err(|_| io::Error::other("the tracer thread panicked"))?
}
