//! The tracer thread, which traces the waits of a node. The thread starts and hooks the main process of the
//! node, and runs until this process and all its descendants have ended.
//!
//! Only the *thread* that traces a process can control the process through ptrace. So a single thread starts
//! the process, handles all its events and reaps it. No other thread may call `waitpid` for the process,
//! because that thread could receive the tracer's events. Other threads get the exit status through
//! [`SharedExitStatus`].
//!
//! ```text
//! spawn ─ exec ─ detach blocked ─ seize ─ hook ─ continue ─┬─ start of a wait → replace its timeout
//!                                                          ├─ end of a wait   → restore its arguments
//!                                                          ├─ exec            → hook again
//!                                                          ├─ SIGSTOP         → stay stopped until SIGCONT
//!                                                          └─ the alarm       → restart the waits concerned
//! ```
//! A traced process reacts normally to SIGSTOP and SIGCONT only if it is traced with PTRACE_SEIZE. If the
//! tracer thread ends, the kernel kills the traced processes.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::ptrace;
use nix::sys::wait::WaitStatus;
use nix::unistd::Pid;

use super::alarm::Alarm;
use super::page::Page;
use super::socket_timeouts::{self, SocketTimeouts, Unfinished};
use super::timers::{Timer, Timers};
use super::tracee::{Tracee, unless_ended};
use super::unhooked::name;
use super::waits::Wait;
use super::{inject, readings};
use crate::os::proc;
use crate::time::child::SharedExitStatus;
use crate::time::{Notice, now_ns};

/// The interval at which a tracer looks for [stray transfers](SocketTimeouts::give_up_on_strays).
const STRAY_PERIOD: Duration = Duration::from_millis(100);

/// Traces a process with PTRACE_SEIZE, and asks it to stop.
pub(crate) fn seize(pid: Pid) -> nix::Result<()> {
    let options = ptrace::Options::PTRACE_O_TRACESYSGOOD
        | ptrace::Options::PTRACE_O_TRACESECCOMP
        | ptrace::Options::PTRACE_O_TRACECLONE
        | ptrace::Options::PTRACE_O_TRACEFORK
        | ptrace::Options::PTRACE_O_TRACEVFORK
        | ptrace::Options::PTRACE_O_TRACEEXEC
        | ptrace::Options::PTRACE_O_EXITKILL;
    ptrace::seize(pid, options)?;
    ptrace::interrupt(pid)
}

/// Changes from PTRACE_TRACEME to PTRACE_SEIZE, for a process that is stopped at its first instruction.
///
/// The process has no tracer in between. It spends that time in a call that never returns, because anyone
/// could continue a process that is only stopped.
pub(super) fn seize_again(tracee: Tracee) -> io::Result<()> {
    let at_start = tracee.registers()?;
    let mut blocked = at_start;
    blocked.prepare_call(inject::find_call_instruction(tracee)?, libc::SYS_ppoll, &[0; 5]);
    tracee.set_registers(blocked)?;

    ptrace::detach(tracee.0, None)?;
    seize(tracee.0)?;
    while let WaitStatus::Stopped(_, signal) = tracee.wait()? {
        // A signal has come first. Any stop uses up the request to stop, so that is repeated.
        ptrace::interrupt(tracee.0)?;
        ptrace::cont(tracee.0, signal)?;
    }
    tracee.set_registers(at_start)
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
pub(super) fn trace(leader: Pid, page: Arc<Page>, exit_status: &SharedExitStatus, alarm: &Alarm) {
    let mut tracer = Tracer::new(page);
    tracer.threads.insert(leader, TracedThread::default());
    let mut next_look = Instant::now();

    while let Some(events) = pending_events(true) {
        let mut handled = Ok(());
        // The newest threads come first, so that a child is known when its parent ends.
        for (pid, status) in events.into_iter().rev() {
            if libc::WIFSTOPPED(status) {
                let continued = tracer.stopped(pid, libc::WSTOPSIG(status), status >> 16);
                handled = handled.and(Tracee(pid).unless_killed(continued));
            } else {
                tracer.ended(pid, status);
                if pid == leader {
                    exit_status.get_or_init(|| ExitStatus::from_raw(status));
                }
            }
        }

        if let Err(error) = handled.and(tracer.answer(alarm, &mut next_look)) {
            // A thread may stay stopped, until the harness has read this and ends the run.
            tracer.page.notify(&Notice::TracerFailed(error.to_string()));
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

    /// Does what may have made the alarm ring, and sets the alarm again. `next_look` is when to look for
    /// stray transfers.
    fn answer(&mut self, alarm: &Alarm, next_look: &mut Instant) -> io::Result<()> {
        if alarm.take_clock_change() {
            self.timers.adjust(&self.page);
            self.restart_waits()?;
        }
        if self.sockets.is_unused() {
            return alarm.set(None);
        }

        if Instant::now() >= *next_look {
            *next_look = Instant::now() + STRAY_PERIOD;
            // The kernel reads the timeout of a socket only when a transfer begins.
            for stray in self.give_up_on_strays() {
                unless_ended(ptrace::interrupt(stray))?;
            }
        }
        let first = self.expire_transfers()?;
        alarm.set(Some(first.map_or(*next_look, |first| first.min(*next_look))))
    }

    /// Interrupts the waits that the kernel times, which then begin again with the current state of the
    /// clock. Other calls are left alone, because an interruption would shorten a transfer.
    fn restart_waits(&self) -> io::Result<()> {
        for (&pid, thread) in &self.threads {
            let (Some(wait), Some(process)) = (thread.wait, thread.process) else { continue };
            // The tracer does not see the end of every wait, so the thread may be in a later call.
            let is_elsewhere = || {
                proc::blocking_call(process, pid).is_some_and(|(number, _)| number != wait.original.number)
            };
            if !socket_timeouts::is_transfer(&wait.original) && !is_elsewhere() {
                unless_ended(ptrace::interrupt(pid))?;
            }
        }
        Ok(())
    }

    /// Ends the transfers whose timeout is due. Returns when the next one will be.
    fn expire_transfers(&mut self) -> io::Result<Option<Instant>> {
        let mapping = self.page.mapping(libc::CLOCK_MONOTONIC);
        let now = now_ns(libc::CLOCK_MONOTONIC)?;

        let mut times_left = Vec::new();
        for (&pid, thread) in &mut self.threads {
            let Some(wait) = thread.wait.as_mut().filter(|wait| !wait.is_expired) else { continue };
            let Some(fake_ns) = wait.socket_deadline_ns() else { continue };
            let left_ns = mapping.map_or(fake_ns, |mapping| mapping.real_ns(fake_ns)).saturating_sub(now);
            if left_ns > 0 {
                times_left.push(Duration::from_nanos(left_ns.cast_unsigned()));
            } else {
                wait.is_expired = true;
                unless_ended(ptrace::interrupt(pid))?;
            }
        }
        Ok(times_left.into_iter().min().and_then(|left| Instant::now().checked_add(left)))
    }

    /// See [`SocketTimeouts::give_up_on_strays`].
    pub(crate) fn give_up_on_strays(&mut self) -> Vec<Pid> {
        let unwatched = self
            .threads
            .iter()
            .filter(|(_, thread)| thread.wait.and_then(|wait| wait.socket_deadline_ns()).is_none());
        self.sockets.give_up_on_strays(
            unwatched.filter_map(|(&pid, thread)| Some((thread.process?, pid))),
            &self.page,
        )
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
}

/// Collects the pending wait status of each thread; `None` if there is none. If `blocks` is set, waits for
/// the first one, so that `None` means that no traced process is left. A signal ends that wait with no
/// status.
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
            -1 if io::Error::last_os_error().kind() == io::ErrorKind::Interrupted => return Some(events),
            _ => return (!events.is_empty()).then_some(events),
        };
    }
}

fn is_stop(signal: i32) -> bool {
    [libc::SIGSTOP, libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU].contains(&signal)
}

fn request(request: libc::c_uint, pid: Pid, data: i32) -> io::Result<()> {
    // SAFETY: these requests take only numbers and access no memory of this process.
    match unsafe { libc::ptrace(request, pid.as_raw(), 0, data as libc::c_long) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
