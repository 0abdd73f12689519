//! Timers that only their own process can set again: those that send signals, and the timeouts of locks with
//! priority inheritance.
//!
//! They do not follow a fault, because a timer that was set on a stopped clock would outlast the heal.
//! Instead, their use is [recorded](super::unhooked).

use nix::unistd::Pid;

use super::arch::{Registers, legacy};
use super::arguments::{read_timespec, read_timeval, timespec};
use super::page::Page;
use super::tracee::Tracee;
use crate::os::proc;
use crate::time::{Clock, now_ns};

/// The size of a time. The setting of a timer consists of two: the interval, and the first expiration.
const TIME_BYTES: u64 = 16;

/// Records a system call that sets such a timer. Returns `None` unless its arguments had to be replaced.
pub(super) fn begin(tracee: Tracee, process: Pid, page: &Page, registers: Registers) -> Option<()> {
    let call = registers.call();
    let (name, is_armed) = match (call.number, call.arguments) {
        (libc::SYS_timer_settime, _) => return set_posix_timer(tracee, process, page, registers),
        (libc::SYS_setitimer, [_which, new_value, ..]) => {
            ("setitimer", read_timeval(tracee, new_value + TIME_BYTES)? > 0)
        }
        (legacy::ALARM, [seconds, ..]) => ("alarm", seconds as u32 > 0),
        (libc::SYS_futex, [_, operation, ..]) => (
            "FUTEX_LOCK_PI",
            matches!(operation as i32 & libc::FUTEX_CMD_MASK, libc::FUTEX_LOCK_PI | libc::FUTEX_LOCK_PI2),
        ),
        _ => return None,
    };
    if is_armed {
        page.unhooked.add_fixed_timer(process, name);
    }
    None
}

/// Replaces the arguments of `timer_settime`. Returns `None` if they stay as they are.
fn set_posix_timer(tracee: Tracee, process: Pid, page: &Page, registers: Registers) -> Option<()> {
    let mut call = registers.call();
    // The program may use its own setting again, so the converted one goes into unused memory.
    let setting_at = call.scratch();
    let [timer, flags, new_value, ..] = &mut call.arguments;

    let Some(clock) = clock_of(process, *timer as i32) else {
        page.unhooked.add(
            tracee,
            process,
            "uses timer_create, and /proc does not show the clock of the timer",
        );
        return None;
    };
    // The timers of profilers measure CPU time, which no fault changes.
    if !Clock::ALL.iter().any(|known| known.ids().contains(&clock)) {
        return None;
    }

    let interval_ns = read_timespec(tracee, *new_value)?;
    let mut value_ns = read_timespec(tracee, *new_value + TIME_BYTES).filter(|&ns| ns > 0)?;
    page.unhooked.add_fixed_timer(process, "timer_create");

    // A deadline in fake time means nothing to the kernel, so it becomes a duration.
    if *flags & libc::TIMER_ABSTIME as u64 != 0 {
        let now = now_ns(clock).ok()?;
        let fake_now = page.mapping(clock).map_or(now, |mapping| mapping.fake_ns(now));
        value_ns = value_ns.saturating_sub(fake_now).max(1);
    }

    *flags = 0;
    *new_value = setting_at;
    tracee.write(setting_at, &[interval_ns, value_ns].map(timespec).concat()).ok()?;
    tracee.set_registers(call.with_arguments(registers)).ok()
}

/// Replaces the arguments of `timerfd_settime` on a machine where such a timer cannot be
/// [adjusted](super::timers). The setting consists of the interval and the time until the first expiration,
/// on the clock of the node.
pub(super) fn set_timerfd(
    tracee: Tracee,
    process: Pid,
    page: &Page,
    registers: Registers,
    setting_ns: [i64; 2],
) -> std::io::Result<()> {
    if setting_ns[1] > 0 {
        page.unhooked.add_fixed_timer(process, "timerfd_create, and this machine forbids pidfd_getfd");
    }
    let mut call = registers.call();
    let setting_at = call.scratch();
    let [_descriptor, flags, new_value, ..] = &mut call.arguments;
    *flags = 0;
    *new_value = setting_at;
    tracee.write(setting_at, &setting_ns.map(timespec).concat())?;
    tracee.set_registers(call.with_arguments(registers))
}

/// Returns the clock of a POSIX timer. A timer that does not exist needs no change, like one for CPU time.
fn clock_of(process: Pid, timer: i32) -> Option<i32> {
    let timers = proc::text(process, "timers").ok()??;
    let heading = format!("ID: {timer}");
    let mut lines = timers.lines().skip_while(|line| *line != heading);
    let id = lines.find_map(|line| line.strip_prefix("ClockID: ")?.parse().ok());
    Some(id.unwrap_or(libc::CLOCK_PROCESS_CPUTIME_ID))
}
