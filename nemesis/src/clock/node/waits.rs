//! Replaces the timeouts of a thread's waits, so that the waits end at the right time on the skewed clock.
//!
//! A relative wait is shorter on a faster clock: at three times the rate, it lasts a third of the time. An absolute
//! wait ends when the skewed clock shows the deadline, so the deadline is converted to real time. If the timeout is a
//! struct in memory, the tracer does not modify this struct. Instead, the tracer writes the new timeout to unused
//! memory below the stack pointer.
//!
//! The tracer stores the deadline of a relative wait in *fake time*, which is the time that the program reads. So if a
//! change of the clock interrupts the wait, the wait continues for its remaining time on the changed clock.

use std::io;

use nix::unistd::Pid;

use super::arguments::{Registers, read_timespec, read_timeval, scratch, timespec, timeval};
use super::filter::Timed;
use super::fixed_timers;
use super::mapping::TimeMapping;
use super::page::Page;
use super::timers::{self, Timer, TimerId};
use super::tracee::Tracee;
use crate::clock::now_ns;
use crate::os::proc;

/// The traced system calls, each with the condition under which it is traced. `futex` is also traced, but is not in
/// this list, because only some of its commands wait.
pub(super) const TRACED: &[(i64, Timed)] = &[
    (libc::SYS_epoll_wait, Timed::IfPositive(3)),
    (libc::SYS_epoll_pwait, Timed::IfPositive(3)),
    (libc::SYS_epoll_pwait2, Timed::IfPointer(3)),
    (libc::SYS_poll, Timed::IfPositive(2)),
    (libc::SYS_ppoll, Timed::IfPointer(2)),
    (libc::SYS_select, Timed::IfPointer(4)),
    (libc::SYS_pselect6, Timed::IfPointer(4)),
    (libc::SYS_nanosleep, Timed::Always),
    (libc::SYS_clock_nanosleep, Timed::Always),
    (libc::SYS_rt_sigtimedwait, Timed::IfPointer(2)),
    (libc::SYS_semtimedop, Timed::IfPointer(3)),
    (libc::SYS_io_getevents, Timed::IfPointer(4)),
    (libc::SYS_io_uring_enter, Timed::IfPointer(4)),
    (libc::SYS_futex_waitv, Timed::IfPointer(3)),
    (libc::SYS_mq_timedreceive, Timed::IfPointer(4)),
    (libc::SYS_mq_timedsend, Timed::IfPointer(4)),
    (libc::SYS_timerfd_settime, Timed::Always),
    (libc::SYS_timer_settime, Timed::Always),
    (libc::SYS_setitimer, Timed::IfEqual(0, libc::ITIMER_REAL)),
    (libc::SYS_alarm, Timed::Always),
    (libc::SYS_setsockopt, Timed::IfEqual(2, libc::SO_RCVTIMEO)),
];

/// The bits of a futex operation that contain the command. The other bits are flags.
pub(super) const FUTEX_COMMAND_MASK: u32 = 0x7f;
/// The futex commands that wait: WAIT, WAIT_BITSET, WAIT_REQUEUE_PI.
pub(super) const FUTEX_WAITS: [u32; 3] = [0, 9, 11];
const FUTEX_CLOCK_REALTIME: u64 = 256;

/// Flags of io_uring_enter(2): its fifth argument points to a struct with a timeout; this timeout is a deadline.
const RING_EXT_ARG: u64 = 8;
const RING_ABS_TIMER: u64 = 32;
/// The offset of the pointer to the timeout, which is the last field of that struct.
const RING_TIMEOUT_AT: u64 = 16;

/// The result of an interrupted system call that the kernel will continue with `restart_syscall`. Programs never get
/// this result, because the kernel handles it internally.
const ERESTART_RESTARTBLOCK: i64 = -516;
/// The result of an interrupted system call that the kernel will restart with the same arguments, unless a signal
/// handler runs first.
const ERESTARTNOHAND: i64 = -514;

/// The highest of the results that make the kernel restart a system call.
const ERESTARTSYS: i64 = -512;
/// The length of the instruction `syscall`.
const SYSCALL_BYTES: u64 = 2;

const MILLISECOND_NS: i64 = 1_000_000;
/// The sleep with which `sysmon` of Go begins after each wakeup of its program.
const NAP_NS: i64 = 20_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    /// The registers at the start of the wait, including the arguments that the program passed.
    original: Registers,
    /// The deadline of a relative wait, in fake time; `None` for other waits.
    deadline_fake_ns: Option<i64>,
    /// The clock and the fake time at which any kind of wait ends, while it is in progress.
    pub(super) due: Option<(i32, i64)>,
    /// Whether it is a sleep of the thread that monitors the runtime of Go.
    pub(super) is_nap: bool,
    /// Whether the stepper has interrupted the wait because its time has come.
    pub(super) is_expired: bool,
    /// Whether the wait was interrupted and the kernel will restart it.
    is_interrupted: bool,
    /// Whether the process was stopped during the wait. Some waits then fail with EINTR, also without a tracer.
    pub(super) was_stopped: bool,
    /// Whether the arguments of the wait were replaced.
    pub(super) is_rewritten: bool,
    /// The timer that the system call sets or disarms, until the call has returned.
    pub(super) timer: Option<(TimerId, Timer)>,
}

impl Wait {
    /// Called when a thread begins a wait. Replaces the timeout if the clock is skewed. `last` is the previous wait of
    /// the same thread, which belongs to `process`.
    pub(super) fn begin(tracee: Tracee, process: Pid, page: &Page, last: Option<&Self>) -> io::Result<Self> {
        let original = tracee.registers()?;
        let resumed = last.filter(|last| last.is_interrupted && last.is_same(&original));
        let mut wait = Self {
            original,
            deadline_fake_ns: None,
            due: None,
            is_expired: false,
            is_nap: false,
            is_interrupted: false,
            was_stopped: false,
            is_rewritten: false,
            timer: None,
        };
        let Some(timeout) = Timeout::of(tracee, &original) else {
            wait.is_rewritten = fixed_timers::begin(tracee, process, page, original).is_some();
            return Ok(wait);
        };
        let mut registers = original;
        wait.is_rewritten = match timeout {
            Timeout::Relative { ns, write } => {
                let mapping = page.mapping_of_timers(libc::CLOCK_MONOTONIC);
                let now = now_ns(libc::CLOCK_MONOTONIC)?;
                let fake_now = mapping.map_or(now, |mapping| mapping.fake_ns(now));
                let deadline = resumed.and_then(|last| last.deadline_fake_ns);
                let deadline = deadline.unwrap_or_else(|| fake_now.saturating_add(ns));
                wait.deadline_fake_ns = Some(deadline);
                wait.is_nap = ns == NAP_NS && original.orig_rax as i64 == libc::SYS_nanosleep;
                wait.due = Some((libc::CLOCK_MONOTONIC, deadline));
                let left = deadline.saturating_sub(fake_now).max(0);
                // If the clock is not skewed and the wait is new, the timeout stays unchanged.
                if mapping.is_none() && left == ns {
                    false
                } else {
                    let real = mapping.map_or(left, |mapping| mapping.real_duration_ns(left));
                    write.put(tracee, &mut registers, real)?;
                    true
                }
            }
            Timeout::Absolute { ns, clock, pointer } => match page.mapping_of_timers(clock) {
                Some(mapping) => {
                    wait.due = Some((clock, ns));
                    pointer.put(tracee, &mut registers, mapping.real_ns(ns))?;
                    true
                }
                None => false,
            },
            Timeout::Timer { interval_ns, value_ns, is_absolute } => {
                let id = (process, original.rdi as i32);
                // A relative timer ignores steps of REALTIME, even if it was created for this clock.
                let clock = if is_absolute { timer_clock(id) } else { libc::CLOCK_MONOTONIC };
                let (mapping, now) = (page.mapping_of_timers(clock), now_ns(clock)?);
                let fake_now = mapping.map_or(now, |mapping| mapping.fake_ns(now));
                let deadline_ns = if value_ns == 0 {
                    i64::MAX
                } else if is_absolute {
                    value_ns
                } else {
                    fake_now.saturating_add(value_ns)
                };
                if !timers::can_be_adjusted() {
                    let left_ns = if value_ns == 0 { 0 } else { deadline_ns.saturating_sub(fake_now).max(1) };
                    fixed_timers::set_timerfd(tracee, process, page, original, [interval_ns, left_ns])?;
                    return Ok(Self { is_rewritten: true, ..wait });
                }
                wait.timer = Some((id, Timer { clock, deadline_ns, interval_ns, mapping }));
                if let Some(mapping) = mapping {
                    put_timer(tracee, &mut registers, mapping, (interval_ns, value_ns), is_absolute)?;
                }
                mapping.is_some()
            }
        };
        if wait.is_rewritten {
            tracee.set_registers(registers)?;
        }
        Ok(wait)
    }

    /// Called when a wait with replaced arguments ends. Restores the arguments that the program passed.
    pub(super) fn end(&mut self, tracee: Tracee, page: &Page) -> io::Result<()> {
        let mut registers = tracee.registers()?;
        let original = &self.original;
        (registers.rdi, registers.rsi, registers.rdx) = (original.rdi, original.rsi, original.rdx);
        (registers.r10, registers.r8) = (original.r10, original.r8);
        self.is_rewritten = false;
        self.due = None;
        if self.is_expired {
            self.time_out(&mut registers);
        }
        self.restart(&mut registers);
        fixed_timers::end(tracee, page, &self.original, &mut registers);
        // Like the kernel, ignore a timeout in memory that cannot be written.
        let _is_read_only = self.write_remaining_time(tracee, page);
        tracee.set_registers(registers)
    }

    /// Called when the thread stops for a reason other than the start or end of a wait. If a wait was interrupted,
    /// makes the kernel restart the system call. The kernel would otherwise continue the wait until the old deadline in
    /// real time.
    pub(super) fn interrupt(&mut self, tracee: Tracee) -> io::Result<()> {
        let mut registers = tracee.registers()?;
        if self.is_same(&registers) {
            // Only a traced thread wakes up for a nudge or an ignored signal, so these must not make `epoll_wait` fail.
            if registers.rax.cast_signed() == -i64::from(libc::EINTR) && !self.was_stopped {
                registers.rax = ERESTARTNOHAND as u64;
            }
            self.restart(&mut registers);
            tracee.set_registers(registers)?;
        }
        Ok(())
    }

    /// Called when a signal is delivered to the program. After a handler, the kernel does not restart the interrupted
    /// wait, so the next wait is a new one. Without a handler, as is usual for SIGCHLD, the wait keeps its deadline.
    pub(super) fn deliver(&mut self, tracee: Tracee, process: Pid, signal: i32) -> io::Result<()> {
        self.interrupt(tracee)?;
        if self.is_interrupted && has_handler(process, signal) {
            self.is_interrupted = false;
        }
        Ok(())
    }

    /// Whether it is in progress, and waits for the network as an idle program in Go does.
    pub(super) fn polls(&self) -> bool {
        self.due.is_some() && self.original.orig_rax as i64 == libc::SYS_epoll_pwait
    }

    /// Gives an interrupted wait the result of a timeout.
    fn time_out(&mut self, registers: &mut Registers) {
        let result = registers.rax.cast_signed();
        if result != -i64::from(libc::EINTR) && result > ERESTARTSYS {
            return;
        }
        registers.rax = match self.original.orig_rax as i64 {
            libc::SYS_futex => -libc::ETIMEDOUT as u64,
            libc::SYS_epoll_wait
            | libc::SYS_epoll_pwait
            | libc::SYS_epoll_pwait2
            | libc::SYS_poll
            | libc::SYS_nanosleep
            | libc::SYS_clock_nanosleep => 0,
            // Other calls have more results, so they are repeated with no time left.
            _ => {
                registers.rip -= SYSCALL_BYTES;
                self.is_interrupted = true;
                self.original.orig_rax
            }
        };
    }

    fn restart(&mut self, registers: &mut Registers) {
        if matches!(registers.rax.cast_signed(), ERESTART_RESTARTBLOCK | ERESTARTNOHAND) {
            registers.rax = ERESTARTNOHAND as u64;
            self.is_interrupted = true;
        }
    }

    /// Replaces the remaining time that the kernel reports after `select` or an interrupted sleep. The kernel
    /// reports real time, but the program expects the time on its skewed clock.
    fn write_remaining_time(&self, tracee: Tracee, page: &Page) -> io::Result<()> {
        let number = self.original.orig_rax as i64;
        let rest_at = match number {
            libc::SYS_nanosleep if self.is_interrupted => self.original.rsi,
            libc::SYS_clock_nanosleep if self.is_interrupted => self.original.r10,
            libc::SYS_select | libc::SYS_pselect6 => self.original.r8,
            libc::SYS_ppoll => self.original.rdx,
            _ => 0,
        };
        let Some(deadline) = self.deadline_fake_ns else { return Ok(()) };
        if rest_at == 0 {
            return Ok(());
        }
        let now = now_ns(libc::CLOCK_MONOTONIC)?;
        let fake_now =
            page.mapping_of_timers(libc::CLOCK_MONOTONIC).map_or(now, |mapping| mapping.fake_ns(now));
        let rest_ns = deadline.saturating_sub(fake_now).max(0);
        let rest = if number == libc::SYS_select { timeval(rest_ns) } else { timespec(rest_ns) };
        tracee.write(rest_at, &rest)
    }

    fn is_same(&self, registers: &Registers) -> bool {
        let of = |r: &Registers| (r.orig_rax, r.rip, r.rsp, r.rdi, r.rsi, r.rdx, r.r10, r.r8);
        of(&self.original) == of(registers)
    }
}

enum Timeout {
    Relative { ns: i64, write: Slot },
    Absolute { ns: i64, clock: i32, pointer: Slot },
    Timer { interval_ns: i64, value_ns: i64, is_absolute: bool },
}

/// The location of the timeout argument.
#[derive(Clone, Copy)]
enum Slot {
    /// This register contains the timeout, in milliseconds.
    Milliseconds(fn(&mut Registers) -> &mut u64),
    /// This register points to a `timespec`.
    Timespec(fn(&mut Registers) -> &mut u64),
    /// `r8` points to a `timeval`.
    TimevalR8,
    /// `r8` points to the arguments of io_uring, which point to a `timespec`.
    RingR8,
}

impl Slot {
    fn put(self, tracee: Tracee, registers: &mut Registers, ns: i64) -> io::Result<()> {
        // Round up, because a wait must not end early. Limit the result to the maximum of an `int`, which the kernel
        // treats as a normal timeout of 24 days.
        let milliseconds = || ns.div_euclid(MILLISECOND_NS) + i64::from(ns.rem_euclid(MILLISECOND_NS) > 0);
        let milliseconds = || milliseconds().min(i64::from(i32::MAX)) as u64;
        let scratch = scratch(registers);
        match self {
            Self::Milliseconds(register) => *register(registers) = milliseconds(),
            Self::Timespec(register) => {
                tracee.write(scratch, &timespec(ns))?;
                *register(registers) = scratch;
            }
            Self::TimevalR8 => {
                tracee.write(scratch, &timeval(ns))?;
                registers.r8 = scratch;
            }
            Self::RingR8 => {
                let mut other_fields = [0; RING_TIMEOUT_AT as usize];
                tracee.read(registers.r8, &mut other_fields)?;
                let timeout_at = scratch + RING_TIMEOUT_AT + 8;
                tracee.write(
                    scratch,
                    &[&other_fields[..], &timeout_at.to_le_bytes(), &timespec(ns)].concat(),
                )?;
                registers.r8 = scratch;
            }
        }
        Ok(())
    }
}

impl Timeout {
    /// Reads the timeout of the system call that a thread has begun. Returns `None` if the pointer or the time is
    /// invalid, because the kernel then reports the error to the program.
    fn of(tracee: Tracee, registers: &Registers) -> Option<Self> {
        let at = |address| read_timespec(tracee, address);
        let relative = |register: fn(&mut Registers) -> &mut u64| {
            let ns = at(*register(&mut { *registers }))?;
            Some(Self::Relative { ns, write: Slot::Timespec(register) })
        };
        let in_ms = |register: fn(&mut Registers) -> &mut u64| {
            let ns = i64::from(*register(&mut { *registers }) as i32) * MILLISECOND_NS;
            Some(Self::Relative { ns, write: Slot::Milliseconds(register) })
        };
        match registers.orig_rax as i64 {
            libc::SYS_epoll_wait | libc::SYS_epoll_pwait => in_ms(|r| &mut r.r10),
            libc::SYS_poll => in_ms(|r| &mut r.rdx),
            libc::SYS_epoll_pwait2 | libc::SYS_semtimedop => relative(|r| &mut r.r10),
            libc::SYS_ppoll | libc::SYS_rt_sigtimedwait => relative(|r| &mut r.rdx),
            libc::SYS_pselect6 | libc::SYS_io_getevents => relative(|r| &mut r.r8),
            libc::SYS_nanosleep => relative(|r| &mut r.rdi),
            libc::SYS_select => {
                let ns = read_timeval(tracee, registers.r8)?;
                Some(Self::Relative { ns, write: Slot::TimevalR8 })
            }
            libc::SYS_clock_nanosleep => {
                let pointer = Slot::Timespec(|r| &mut r.rdx);
                let is_absolute = registers.rsi & libc::TIMER_ABSTIME as u64 != 0;
                at(registers.rdx).map(|ns| match is_absolute {
                    true => Self::Absolute { ns, clock: registers.rdi as i32, pointer },
                    false => Self::Relative { ns, write: pointer },
                })
            }
            libc::SYS_io_uring_enter if registers.r10 & RING_EXT_ARG != 0 => {
                let ns = at(tracee.read_u64(registers.r8.wrapping_add(RING_TIMEOUT_AT)).ok()?)?;
                if registers.r10 & RING_ABS_TIMER != 0 {
                    return Some(Self::Absolute { ns, clock: libc::CLOCK_MONOTONIC, pointer: Slot::RingR8 });
                }
                Some(Self::Relative { ns, write: Slot::RingR8 })
            }
            libc::SYS_futex_waitv => {
                let pointer = Slot::Timespec(|r| &mut r.r10);
                Some(Self::Absolute { ns: at(registers.r10)?, clock: registers.r8 as i32, pointer })
            }
            libc::SYS_mq_timedreceive | libc::SYS_mq_timedsend => {
                let pointer = Slot::Timespec(|r| &mut r.r8);
                Some(Self::Absolute { ns: at(registers.r8)?, clock: libc::CLOCK_REALTIME, pointer })
            }
            libc::SYS_futex => {
                let pointer = Slot::Timespec(|r| &mut r.r10);
                let is_realtime = registers.rsi & FUTEX_CLOCK_REALTIME != 0;
                let clock = if is_realtime { libc::CLOCK_REALTIME } else { libc::CLOCK_MONOTONIC };
                let is_relative = registers.rsi as u32 & FUTEX_COMMAND_MASK == FUTEX_WAITS[0];
                at(registers.r10).map(|ns| match is_relative {
                    true => Self::Relative { ns, write: pointer },
                    false => Self::Absolute { ns, clock, pointer },
                })
            }
            libc::SYS_timerfd_settime => {
                let (interval, value) = (at(registers.rdx), at(registers.rdx.wrapping_add(16)));
                interval.zip(value).map(|(interval_ns, value_ns)| Self::Timer {
                    interval_ns,
                    value_ns,
                    is_absolute: registers.rsi & libc::TFD_TIMER_ABSTIME as u64 != 0,
                })
            }
            _ => None,
        }
    }
}

/// Replaces the interval and the expiration time of a timer. An expiration time of zero disarms the timer, so the
/// function does not change the value zero.
fn put_timer(
    tracee: Tracee,
    registers: &mut Registers,
    mapping: TimeMapping,
    (interval_ns, value_ns): (i64, i64),
    is_absolute: bool,
) -> io::Result<()> {
    let value = match value_ns {
        0 => 0,
        _ if is_absolute => mapping.real_ns(value_ns).max(1),
        _ => mapping.real_duration_ns(value_ns).max(1),
    };
    let scratch = scratch(registers);
    tracee.write(scratch, &timespec(mapping.real_duration_ns(interval_ns)))?;
    tracee.write(scratch + 16, &timespec(value))?;
    registers.rdx = scratch;
    Ok(())
}

/// Reads the clock of a timer from `/proc`, because the system call that arms the timer does not specify the clock.
fn timer_clock((process, descriptor): TimerId) -> i32 {
    let text = proc::text(process, &format!("fdinfo/{descriptor}")).ok().flatten().unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("clockid:"));
    line.and_then(|clock| clock.trim().parse().ok()).unwrap_or(libc::CLOCK_MONOTONIC)
}

fn has_handler(process: Pid, signal: i32) -> bool {
    let status = proc::text(process, "status").ok().flatten().unwrap_or_default();
    let caught =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
    caught.is_none_or(|caught| caught >> (signal - 1) & 1 == 1)
}
