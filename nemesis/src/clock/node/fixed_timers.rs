//! Timers that only their own process can set again: those that send signals, and the receive timeouts of sockets.
//!
//! They follow the speed of the cluster. It changes once, after the boot, so what lasts gets the later speed at once, and a single
//! timeout keeps that of the boot.
//!
//! They do not follow a fault, because a timer that was set on
//! a stopped clock would outlast the heal. Instead, their use is [recorded](super::unhooked).

use nix::unistd::Pid;

use super::arch::{Registers, legacy};
use super::arguments::{SECOND_NS, SystemCall, read_timespec, read_timeval, timespec, timeval};
use super::page::Page;
use super::tracee::Tracee;
use crate::clock::{Clock, now_ns};
use crate::os::proc;

/// The size of a time. The setting of a timer consists of two: the interval, and the first expiration.
const TIME_BYTES: u64 = 16;

/// Replaces the arguments of a system call that sets such a timer. Returns `None` if they stay as they are.
pub(super) fn begin(tracee: Tracee, process: Pid, page: &Page, mut registers: Registers) -> Option<()> {
    let mut call = registers.call();
    // The program may use its own setting again, so the converted one goes into unused memory.
    let setting_at = call.scratch();
    let (name, value_ns, setting) = match (call.number, &mut call.arguments) {
        (libc::SYS_timer_settime, [timer, flags, new_value, ..]) => {
            let Some(clock) = clock_of(process, *timer as i32) else {
                page.unhooked.add(
                    tracee,
                    process,
                    "uses timer_create, and /proc does not show the clock of the timer",
                );
                return None;
            };
            // The timers of profilers measure CPU time, which no speed changes.
            if !Clock::ALL.iter().any(|known| known.ids().contains(&clock)) {
                return None;
            }
            let interval_ns = read_timespec(tracee, *new_value)?;
            let mut value_ns = read_timespec(tracee, *new_value + TIME_BYTES)?;
            // A deadline in fake time means nothing to the kernel, so it becomes a duration.
            if *flags & libc::TIMER_ABSTIME as u64 != 0 && value_ns > 0 {
                let now = now_ns(clock).ok()?;
                let fake_now = page.mapping(clock).map_or(now, |mapping| mapping.fake_ns(now));
                value_ns = value_ns.saturating_sub(fake_now).max(1);
            }
            *flags = 0;
            *new_value = setting_at;
            ("timer_create", value_ns, real_setting(page, [interval_ns, value_ns]).map(timespec).concat())
        }
        (libc::SYS_setitimer, [_which, new_value, ..]) => {
            let interval_ns = read_timeval(tracee, *new_value)?;
            let value_ns = read_timeval(tracee, *new_value + TIME_BYTES)?;
            *new_value = setting_at;
            ("setitimer", value_ns, real_setting(page, [interval_ns, value_ns]).map(timeval).concat())
        }
        (legacy::ALARM, arguments) => {
            // The call becomes `setitimer(ITIMER_REAL, new, old)`, which sets the same timer, and takes fractions of a second.
            let [seconds, ..] = *arguments;
            let value_ns = i64::from(seconds as u32) * SECOND_NS;
            registers.set_number(libc::SYS_setitimer);
            arguments[..3].copy_from_slice(&[libc::ITIMER_REAL as u64, setting_at, setting_at]);
            ("alarm", value_ns, real_setting(page, [0, value_ns]).map(timeval).concat())
        }
        (libc::SYS_setsockopt, [_socket, level, _option, value, _]) if *level as i32 == libc::SOL_SOCKET => {
            let value_ns = read_timeval(tracee, *value)?;
            *value = setting_at;
            ("SO_RCVTIMEO", value_ns, timeval(real_ns(page.time.speed, value_ns)).to_vec())
        }
        _ => return None,
    };
    if value_ns > 0 {
        page.unhooked.add_fixed_timer(process, name);
    }
    tracee.write(setting_at, &setting).ok()?;
    tracee.set_registers(call.with_arguments(registers)).ok()
}

/// Replaces the arguments of `timerfd_settime` on a machine where such a timer cannot be [adjusted](super::timers). The
/// setting consists of the interval and the time until the first expiration, on the clock of the node.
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
    (*flags, *new_value) = (0, setting_at);
    tracee.write(setting_at, &real_setting(page, setting_ns).map(timespec).concat())?;
    tracee.set_registers(call.with_arguments(registers))
}

/// Converts the interval and the first expiration of a timer to real time.
fn real_setting(page: &Page, setting_ns: [i64; 2]) -> [i64; 2] {
    let is_periodic = setting_ns[0] > 0;
    let speed = if is_periodic { page.time.speed } else { page.shown.lock().speed };
    setting_ns.map(|ns| real_ns(speed, ns))
}

/// Converts a duration to real time. Rounds up, because 0 disarms a timer.
fn real_ns(speed: u32, ns: i64) -> i64 {
    let speed = i64::from(speed);
    ns.saturating_add(speed - 1) / speed
}

/// Converts the previous setting of the timer, which `alarm` and `setitimer` return, to the time of the node. On aarch64, the C library
/// implements the first with the second.
pub(super) fn end(tracee: Tracee, page: &Page, original: &SystemCall, registers: &mut Registers) {
    let fake_ns =
        |address| read_timeval(tracee, address).unwrap_or(0).saturating_mul(page.shown.lock().speed.into());
    match (original.number, original.arguments) {
        (legacy::ALARM, _) => {
            let left_ns = fake_ns(original.scratch() + TIME_BYTES);
            registers.set_result(left_ns.saturating_add(SECOND_NS - 1) / SECOND_NS);
        }
        (libc::SYS_setitimer, [_, _, old_value, ..]) if old_value != 0 && registers.result() == 0 => {
            let setting = [timeval(fake_ns(old_value)), timeval(fake_ns(old_value + TIME_BYTES))];
            // This fails only if the thread has ended.
            let _ = tracee.write(old_value, setting.as_flattened());
        }
        _ => {}
    }
}

/// Returns the clock of a POSIX timer. A timer that does not exist needs no change, like one for CPU time.
fn clock_of(process: Pid, timer: i32) -> Option<i32> {
    let timers = proc::text(process, "timers").ok()??;
    let heading = format!("ID: {timer}");
    let mut lines = timers.lines().skip_while(|line| *line != heading);
    let id = lines.find_map(|line| line.strip_prefix("ClockID: ")?.parse().ok());
    Some(id.unwrap_or(libc::CLOCK_PROCESS_CPUTIME_ID))
}
