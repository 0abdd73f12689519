//! Timers that only their own process can set again: those that send signals, and the receive timeouts of sockets.
//!
//! They follow the speed of the cluster, which never changes. They do not follow a fault, because a timer that was set on
//! a stopped clock would outlast the heal. Instead, their use is [recorded](super::unreached).

use nix::unistd::Pid;

use super::arguments::{Registers, SECOND_NS, read_timespec, read_timeval, scratch, timespec, timeval};
use super::page::Page;
use super::tracee::Tracee;
use crate::clock::{Clock, now_ns};
use crate::os::proc;

/// The size of a time. The setting of a timer consists of two: the interval, and the first expiration.
const TIME_BYTES: u64 = 16;

/// Replaces the arguments of a system call that sets such a timer. Returns `None` if they stay as they are.
pub(super) fn begin(tracee: Tracee, process: Pid, page: &Page, mut registers: Registers) -> Option<()> {
    let real = |ns| real_ns(page, ns);
    let setting_at = scratch(&registers);
    let (call, value_ns, setting) = match registers.orig_rax as i64 {
        libc::SYS_timer_settime => {
            let Some(clock) = clock_of(process, registers.rdi as i32) else {
                page.unreached.add(
                    tracee,
                    process,
                    "uses timer_create, and /proc does not show the clock of the timer",
                );
                return None;
            };
            // The timers of profilers measure processor time.
            if !Clock::ALL.iter().any(|known| known.ids().contains(&clock)) {
                return None;
            }
            let interval_ns = read_timespec(tracee, registers.rdx)?;
            let mut value_ns = read_timespec(tracee, registers.rdx + TIME_BYTES)?;
            if registers.rsi & libc::TIMER_ABSTIME as u64 != 0 && value_ns > 0 {
                let now = now_ns(clock).ok()?;
                let fake_now = page.mapping(clock).map_or(now, |mapping| mapping.fake_ns(now));
                value_ns = value_ns.saturating_sub(fake_now).max(1);
            }
            registers.rsi = 0;
            registers.rdx = setting_at;
            ("timer_create", value_ns, [timespec(real(interval_ns)), timespec(real(value_ns))].concat())
        }
        libc::SYS_setitimer => {
            let interval_ns = read_timeval(tracee, registers.rsi)?;
            let value_ns = read_timeval(tracee, registers.rsi + TIME_BYTES)?;
            registers.rsi = setting_at;
            ("setitimer", value_ns, [timeval(real(interval_ns)), timeval(real(value_ns))].concat())
        }
        libc::SYS_alarm => {
            // `setitimer` sets the same timer, and takes fractions of a second.
            let value_ns = i64::from(registers.rdi as u32) * SECOND_NS;
            registers.orig_rax = libc::SYS_setitimer as u64;
            registers.rdi = libc::ITIMER_REAL as u64;
            registers.rsi = setting_at;
            registers.rdx = setting_at;
            ("alarm", value_ns, [timeval(0), timeval(real(value_ns))].concat())
        }
        libc::SYS_setsockopt if registers.rsi as i32 == libc::SOL_SOCKET => {
            let value_ns = read_timeval(tracee, registers.r10)?;
            registers.r10 = setting_at;
            ("SO_RCVTIMEO", value_ns, timeval(real(value_ns)).to_vec())
        }
        _ => return None,
    };
    if value_ns > 0 {
        page.unreached.add_fixed_timer(process, call);
    }
    tracee.write(setting_at, &setting).ok()?;
    tracee.set_registers(registers).ok()
}

/// Replaces the arguments of `timerfd_settime` on a machine where such a timer cannot be [adjusted](super::timers). The
/// setting consists of the interval and the time until the first expiration, on the clock of the node.
pub(super) fn set_timerfd(
    tracee: Tracee,
    process: Pid,
    page: &Page,
    mut registers: Registers,
    setting_ns: [i64; 2],
) -> std::io::Result<()> {
    if setting_ns[1] > 0 {
        page.unreached.add_fixed_timer(process, "timerfd_create, and this machine forbids pidfd_getfd");
    }
    (registers.rsi, registers.rdx) = (0, scratch(&registers));
    tracee.write(registers.rdx, &setting_ns.map(|ns| timespec(real_ns(page, ns))).concat())?;
    tracee.set_registers(registers)
}

/// Converts a duration to real time. Rounds up, because 0 disarms a timer.
fn real_ns(page: &Page, ns: i64) -> i64 {
    let speed = i64::from(page.time.speed);
    ns.saturating_add(speed - 1) / speed
}

/// Gives `alarm` its result: the seconds that were left of the previous alarm.
pub(super) fn end(tracee: Tracee, page: &Page, original: &Registers, registers: &mut Registers) {
    if original.orig_rax as i64 == libc::SYS_alarm {
        let real_ns = read_timeval(tracee, scratch(original) + TIME_BYTES).unwrap_or(0);
        let left_ns = real_ns.saturating_mul(page.time.speed.into());
        registers.rax = left_ns.cast_unsigned().div_ceil(SECOND_NS.cast_unsigned());
    }
}

/// Returns the clock of a POSIX timer. A timer that does not exist needs no change, like one for processor time.
fn clock_of(process: Pid, timer: i32) -> Option<i32> {
    let timers = proc::text(process, "timers").ok()??;
    let heading = format!("ID: {timer}");
    let mut lines = timers.lines().skip_while(|line| *line != heading);
    let id = lines.find_map(|line| line.strip_prefix("ClockID: ")?.parse().ok());
    Some(id.unwrap_or(libc::CLOCK_PROCESS_CPUTIME_ID))
}
