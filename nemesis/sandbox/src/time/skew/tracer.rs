//! The tracer thread, which traces the waits of a node. The thread starts and hooks the main process of the
//! node, and runs until this process and all its descendants have ended.
//!
//! Only the *thread* that traces a process can control the process through ptrace. So a single thread starts
//! the process, handles all its events and reaps it. No other thread may call `waitpid` for the process,
//! because that thread could receive the tracer's events. Other threads get the exit status through
//! [`SharedExitStatus`].
//!
//! ```text
//! spawn ─ exec ─ hook ─ detach stopped ─ seize ─ continue ─┬─ start of a wait → replace its timeout
//!                                                          ├─ end of a wait   → restore its arguments
//!                                                          ├─ exec            → hook again
//!                                                          ├─ SIGSTOP         → stay stopped until SIGCONT
//!                                                          └─ clock change    → restart all waits
//! ```
//! A traced process reacts normally to SIGSTOP and SIGCONT only if it is traced with PTRACE_SEIZE. If the
//! tracer thread ends, the kernel kills the traced processes.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;
use std::{io, iter};

use nix::sys::ptrace;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use super::alarm::Alarm;
use super::page::Page;
use super::socket_timeouts::{self, SocketTimeouts, Unfinished};
use super::timers::{Timer, Timers};
use super::tracee::{Tracee, unless_ended};
use super::unhooked::name;
use super::waits::Wait;
use super::{inject, readings};
use crate::time::child::{SharedExitStatus, WaitRestarter};
use crate::time::{Notice, now_ns};

/// Takes a hooked process that is stopped at its first instruction, traces it with PTRACE_SEIZE, and
/// continues it.
pub(crate) fn seize(pid: Pid) -> io::Result<()> {
    ptrace::detach(pid, Signal::SIGSTOP)?;
    seize_stopped(pid)
}

/// Traces a child that stops itself or has been stopped, and continues it.
pub(crate) fn seize_stopped(pid: Pid) -> io::Result<()> {
    // `waitpid` also reports the stop of a process that is not traced, because this thread is the parent of
    // the process.
    match waitpid(pid, Some(WaitPidFlag::WUNTRACED))? {
        WaitStatus::Stopped(..) => {}
        other => return Err(io::Error::other(format!("expected the process to stop, not: {other:?}"))),
    }
    let options = ptrace::Options::PTRACE_O_TRACESYSGOOD
        | ptrace::Options::PTRACE_O_TRACESECCOMP
        | ptrace::Options::PTRACE_O_TRACECLONE
        | ptrace::Options::PTRACE_O_TRACEFORK
        | ptrace::Options::PTRACE_O_TRACEVFORK
        | ptrace::Options::PTRACE_O_TRACEEXEC
        | ptrace::Options::PTRACE_O_EXITKILL;
    ptrace::seize(pid, options)?;
    Ok(kill(pid, Signal::SIGCONT)?)
}

/// The state of all traced threads of a node.
pub(crate) struct Tracer {
    pub page: Arc<Page>,
    pub threads: HashMap<Pid, TracedThread>,
    pub timers: Timers,
    pub sockets: SocketTimeouts,
}

/// The state of a traced thread.
#[derive(Debug, Default)]
pub(crate) struct TracedThread {
    /// The process of the thread, if it was already determined.
    process: Option<Pid>,
    /// The current wait of the thread, or its last wait.
    pub wait: Option<Wait>,
    /// During a call on a timerfd, the setting that the timer had before.
    old_timer: Option<Timer>,
    /// What the timeouts of sockets need when the current call returns.
    socket_call: Option<Unfinished>,
    /// The addresses of the process's vDSO, once they were needed.
    vdso: Option<Range<u64>>,
    /// Whether the thread is in an exec system call that has already loaded the new program but has not
    /// returned yet.
    in_exec: bool,
    /// The name of the program, if this is the main thread of a process that has received a signal. It is
    /// read in advance, because `/proc` may no longer have it when the signal has ended the process.
    program: Option<String>,
}

impl TracedThread {
    /// Whether the thread must stop at the end of its current system call.
    fn must_stop_at_syscall_exit(&self) -> bool {
        self.in_exec
            || self.old_timer.is_some()
            || self.socket_call.is_some()
            || self.wait.is_some_and(|wait| wait.needs_end || wait.timer.is_some())
    }
}

/// Traces a process and its descendants until all of them have ended.
pub(crate) fn trace(leader: Pid, page: Arc<Page>, exit_status: &SharedExitStatus, restarter: &WaitRestarter) {
    let mut tracer = Tracer::new(page);
    tracer.threads.insert(leader, TracedThread::default());
    let mut alarm = None;
    // The newest threads come first, so that a child is known when its parent ends.
    for (pid, status) in iter::from_fn(|| pending_events(true)).flat_map(|events| events.into_iter().rev()) {
        if libc::WIFSTOPPED(status) {
            let handled = tracer.stopped(pid, libc::WSTOPSIG(status), status >> 16);
            let handled = handled.and_then(|()| tracer.set_alarm(&mut alarm, restarter));
            if let Err(error) = Tracee(pid).unless_killed(handled) {
                // The thread stays stopped, until the harness has read this and ends the run.
                tracer.page.notify(&Notice::TracerFailed(error.to_string()));
            }
        } else {
            tracer.ended(pid, status);
            // The restarter needs another process to signal if its current process has just ended.
            restarter.choose(tracer.threads.keys().copied());
            if pid == leader {
                exit_status.get_or_init(|| ExitStatus::from_raw(status));
            }
        }
    }
    // If the tracer never received the exit status of the main process, report SIGKILL. Otherwise the status
    // is already set, and this call has no effect.
    exit_status.get_or_init(|| ExitStatus::from_raw(libc::SIGKILL));
}

impl Tracer {
    pub(crate) fn new(page: Arc<Page>) -> Self {
        Self { page, threads: HashMap::new(), timers: Timers::default(), sockets: SocketTimeouts::default() }
    }

    /// Forgets a thread that has ended with this wait status. A fatal signal ends all threads of a process,
    /// so only the main thread causes a notice.
    pub(crate) fn ended(&mut self, pid: Pid, status: i32) {
        self.sockets.forget(pid);
        if let Some(TracedThread { program: Some(program), .. }) = self.threads.remove(&pid)
            && let Some(signal) = ExitStatus::from_raw(status).signal()
            && signal != libc::SIGKILL
        {
            self.page.notify(&Notice::Signalled { program, signal });
        }
    }

    /// Handles a stop of a thread, and lets the thread continue. `event` is one of `PTRACE_EVENT_*`, or 0 for
    /// the return of a system call and for a signal: see "Stopped states" in ptrace(2).
    pub(crate) fn stopped(&mut self, pid: Pid, signal: i32, event: i32) -> io::Result<()> {
        const SYSTEM_CALL_STOP: i32 = libc::SIGTRAP | 0x80;
        let tracee = Tracee(pid);

        let process = self.process_of(pid);
        let thread = self.threads.entry(pid).or_default();
        let mut deliver = 0;
        match (event, signal) {
            (libc::PTRACE_EVENT_SECCOMP, _) => match self.begin_call(tracee, process) {
                // A program may forbid access to its memory, or have no room on its stack.
                Err(error) if matches!(error.raw_os_error(), Some(libc::EPERM | libc::EFAULT)) => {
                    self.page.unhooked.add(tracee, process, &format!("waits in real time ({error})"));
                }
                begun => begun?,
            },
            // Install the hook only after the exec system call has returned, because the kernel writes the
            // result of the call to a register.
            (libc::PTRACE_EVENT_EXEC, _) => {
                *thread = TracedThread { in_exec: true, ..TracedThread::default() }
            }
            (0, SYSTEM_CALL_STOP) => {
                if let Some(unfinished) = thread.socket_call.take() {
                    self.sockets.finish(tracee, process, &self.page, unfinished)?;
                }
                if std::mem::take(&mut thread.in_exec) {
                    if let Err(error) = inject::hook(tracee, &self.page, false) {
                        self.page.unhooked.add(tracee, process, &format!("reads the real time ({error})"));
                    }
                } else if let Some(wait) = &mut thread.wait {
                    if let Some((_, address)) = wait.timer_query() {
                        let has_succeeded = tracee.registers()?.result() == 0;
                        let old = thread.old_timer.take();
                        if has_succeeded && let Some(old) = old {
                            old.report(tracee, address, &self.page)?;
                        }
                        if let Some((id, new)) = wait.timer.take()
                            && let Some(timer) = if has_succeeded { Some(new) } else { old }
                        {
                            self.timers.insert(id, timer);
                        }
                    }
                    if wait.needs_end {
                        wait.end(tracee, &self.page)?;
                    }
                }
            }
            // The process was stopped by a signal, the tracer has interrupted the thread, or the thread is
            // new.
            (libc::PTRACE_EVENT_STOP, _) => {
                if let Some(wait) = &mut thread.wait {
                    wait.was_stopped |= is_stop(signal);
                    wait.interrupt(tracee)?;
                }
                if is_stop(signal) {
                    // Keep the process stopped until it receives SIGCONT, as if it were not traced.
                    return request(libc::PTRACE_LISTEN, pid, 0);
                }
            }
            // A clock has changed. This signal is meant for the tracer, so it is not delivered.
            (0, libc::SIGSTOP) if is_restart_request(pid) => {
                self.interrupt_all(pid)?;
                let thread = self.threads.entry(pid).or_default();
                if let Some(wait) = &mut thread.wait {
                    wait.interrupt(tracee)?;
                }
            }
            (0, signal) => {
                deliver = signal;
                if let Some(wait) = &mut thread.wait {
                    wait.was_stopped |= is_stop(signal);
                    wait.deliver(tracee, process, signal)?;
                }
                self.threads.entry(process).or_default().program.get_or_insert_with(|| name(process));
            }
            // The thread has started a new thread or process, which reports its own first stop later.
            _ => {}
        }
        self.timers.adjust(&self.page);
        self.resume(pid, deliver)
    }

    /// Handles a call at whose beginning the filter has stopped a thread.
    fn begin_call(&mut self, tracee: Tracee, process: Pid) -> io::Result<()> {
        let thread = self.threads.entry(tracee.0).or_default();
        let last = thread.wait.take();
        let call = tracee.registers()?.call();
        if let Some(clock) = readings::clock_of(&call) {
            return readings::answer(tracee, process, &self.page, clock, &mut thread.vdso);
        }
        if socket_timeouts::is_option_call(&call) {
            thread.socket_call = self.sockets.handle_option(tracee, process, &self.page)?;
            return Ok(());
        }

        let mut socket_ns = None;
        if socket_timeouts::is_transfer(&call) {
            (socket_ns, thread.socket_call) = self.sockets.begin_transfer(process, &call)?;
            if socket_ns.is_none() {
                return Ok(());
            }
        }
        let wait = Wait::begin(tracee, process, &self.page, last.as_ref(), socket_ns)?;
        thread.wait = Some(wait);

        thread.old_timer =
            wait.timer_query().and_then(|(descriptor, _)| self.timers.get((process, descriptor)));
        // An adjustment during the system call could overwrite the new setting of the timer.
        if let Some((id, _)) = wait.timer {
            self.timers.remove(id);
        }
        Ok(())
    }

    /// Sets the alarm to the first timeout of a socket. Most nodes have none, and so need no alarm.
    fn set_alarm(&self, alarm: &mut Option<Alarm>, restarter: &WaitRestarter) -> io::Result<()> {
        if self.sockets.is_unused() {
            return Ok(());
        }
        let alarm = match alarm {
            Some(alarm) => alarm,
            None => alarm.insert(Alarm::start(restarter.clone())?),
        };

        let first = self.threads.values().filter_map(|thread| thread.wait?.socket_deadline_ns()).min();
        let mapping = self.page.mapping(libc::CLOCK_MONOTONIC);
        let real = first.map(|fake_ns| mapping.map_or(fake_ns, |mapping| mapping.real_ns(fake_ns)));
        let now = now_ns(libc::CLOCK_MONOTONIC)?;
        alarm.set(real.map(|due| Duration::from_nanos(due.saturating_sub(now).max(0).cast_unsigned())));
        Ok(())
    }

    /// Lets a stopped thread continue, with this signal or with 0.
    pub(crate) fn resume(&self, pid: Pid, deliver: i32) -> io::Result<()> {
        let stops_at_exit = self.threads.get(&pid).is_some_and(TracedThread::must_stop_at_syscall_exit);
        request(if stops_at_exit { libc::PTRACE_SYSCALL } else { libc::PTRACE_CONT }, pid, deliver)
    }

    /// Returns the process to which a thread belongs.
    fn process_of(&mut self, pid: Pid) -> Pid {
        if let Some(process) = self.threads.entry(pid).or_default().process {
            return process;
        }
        // SAFETY: the call takes only integers. With signal 0, it only checks that the process contains the
        // thread.
        let contains = |process: &Pid| unsafe {
            libc::syscall(libc::SYS_tgkill, process.as_raw(), pid.as_raw(), 0) == 0
        };
        let process = self.threads.keys().copied().find(contains).unwrap_or(pid);
        *self.threads.entry(pid).or_default().process.insert(process)
    }

    /// Interrupts the waits of all threads except `but`. The interrupted waits restart immediately with the
    /// current state of the clock.
    fn interrupt_all(&self, but: Pid) -> io::Result<()> {
        for &pid in self.threads.keys().filter(|&&pid| pid != but) {
            unless_ended(ptrace::interrupt(pid))?;
        }
        Ok(())
    }
}

/// Collects the pending wait status of each thread; `None` if there is none. If `blocks` is set, waits for
/// the first one, so that `None` means that no traced process is left.
///
/// `waitpid` always prefers the same threads. If each event were handled at once, busy threads could starve
/// the others.
pub(crate) fn pending_events(blocks: bool) -> Option<BTreeMap<Pid, i32>> {
    let mut events = BTreeMap::new();
    let mut status = 0;
    loop {
        let flags =
            libc::__WALL | libc::__WNOTHREAD | if blocks && events.is_empty() { 0 } else { libc::WNOHANG };
        // SAFETY: the call writes only to `status`. The result type of nix cannot hold both a signal and a
        // ptrace event.
        match unsafe { libc::waitpid(-1, &raw mut status, flags) } {
            pid @ 1.. => events.insert(Pid::from_raw(pid), status),
            -1 if io::Error::last_os_error().kind() == io::ErrorKind::Interrupted => continue,
            _ => return (!events.is_empty()).then_some(events),
        };
    }
}

fn is_stop(signal: i32) -> bool {
    [libc::SIGSTOP, libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU].contains(&signal)
}

fn is_restart_request(pid: Pid) -> bool {
    let Ok(info) = ptrace::getsiginfo(pid) else { return false };
    // SAFETY: the kernel has filled the whole struct. The value is used only if the signal was queued.
    let value = unsafe { info.si_value() };
    info.si_code == libc::SI_QUEUE && value.sival_ptr as usize == WaitRestarter::MARK
}

fn request(request: libc::c_uint, pid: Pid, data: i32) -> io::Result<()> {
    // SAFETY: these requests take only numbers and access no memory of this process.
    match unsafe { libc::ptrace(request, pid.as_raw(), 0, data as libc::c_long) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
