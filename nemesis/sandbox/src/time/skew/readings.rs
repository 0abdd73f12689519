//! Answers the system calls that read a clock, so that a program which bypasses the vDSO has the same time as
//! one that uses it. Go's `unix.ClockGettime` is such a call. So is adjtimex(2), with which programs read the
//! time together with its error.
//!
//! There is one exception. A node that writes a trace must date its events on a clock that no fault changes,
//! and a direct call for MONOTONIC is the only such clock. So for that node, this call keeps the time of the
//! history.

use std::io;
use std::mem::offset_of;
use std::ops::Range;

use nix::errno::Errno;
use nix::unistd::Pid;

use super::arch::legacy;
use super::arguments::{SECOND_NS, SystemCall, timespec, timeval};
use super::filter::Timed;
use super::page::Page;
use super::tracee::Tracee;
use crate::os::proc;
use crate::time::now_ns;

/// The calls that the filter of a node stops, beside its waits.
pub(crate) const CALLS: [(i64, Timed); 5] = [
    (libc::SYS_adjtimex, Timed::Always),
    (libc::SYS_clock_adjtime, Timed::IfEqual(0, libc::CLOCK_REALTIME)),
    (libc::SYS_clock_gettime, Timed::IfNodeClock),
    (libc::SYS_gettimeofday, Timed::IfPointer(0)),
    (legacy::TIME, Timed::Always),
];

/// Returns the ID of the clock that a call reads; `None` for other calls.
pub(crate) fn clock_of(call: &SystemCall) -> Option<i32> {
    match (call.number, call.arguments) {
        (libc::SYS_clock_gettime, [clock, ..]) => Some(clock as i32),
        (libc::SYS_gettimeofday | libc::SYS_adjtimex | libc::SYS_clock_adjtime, _) => {
            Some(libc::CLOCK_REALTIME)
        }
        (legacy::TIME, _) => Some(libc::CLOCK_REALTIME_COARSE),
        _ => None,
    }
}

/// Handles the beginning of a call that reads this clock. If it does nothing, the kernel answers. `vdso`
/// remembers the addresses of the vDSO in the thread's process.
pub(super) fn answer(
    tracee: Tracee,
    process: Pid,
    page: &Page,
    clock: i32,
    vdso: &mut Option<Range<u64>>,
) -> io::Result<()> {
    let registers = tracee.registers()?;
    let call = registers.call();
    if page.dates_trace(clock) {
        return Ok(());
    }

    let ns = match (page.take_reading_ns(clock), page.mapping(clock)) {
        (Some(stepped_ns), mapping) => mapping.map_or(stepped_ns, |mapping| mapping.fake_ns(stepped_ns)),
        (None, None) => return Ok(()),
        (None, Some(_)) => {
            // With some clock sources, the vDSO makes this call for the hook, which skews the result itself.
            if vdso.is_none() {
                *vdso = Some(proc::vdso(process)?);
            }
            if vdso.as_ref().is_some_and(|code| code.contains(&call.return_address)) {
                return Ok(());
            }
            let Ok(ns) = page.read_consistently(clock, || now_ns(clock)) else { return Ok(()) };
            ns
        }
    };

    // The kernel reports a bad address.
    match write_result(tracee, &call, ns) {
        Ok(result) => tracee.skip_call(registers, result),
        Err(_) => Ok(()),
    }
}

/// Stores a time where the call wants it, and returns the result of the call.
fn write_result(tracee: Tracee, call: &SystemCall, ns: i64) -> io::Result<i64> {
    match (call.number, call.arguments) {
        (libc::SYS_clock_gettime, [_, address, ..]) => tracee.write(address, &timespec(ns)).map(|()| 0),
        (libc::SYS_gettimeofday, [address, zone, ..]) => {
            // The zone is obsolete, and zero unless the administrator has set it.
            if zone != 0 {
                tracee.write(zone, &[0; 8])?;
            }
            tracee.write(address, &timeval(ns - ns % 1000)).map(|()| 0)
        }
        (libc::SYS_adjtimex, [address, ..]) | (libc::SYS_clock_adjtime, [_, address, ..]) => {
            write_ntp_state(tracee, address, ns)
        }
        (_, [address, ..]) => {
            let seconds = ns / SECOND_NS;
            if address != 0 {
                tracee.write(address, &seconds.to_le_bytes())?;
            }
            Ok(seconds)
        }
    }
}

/// Answers adjtimex(2) with the machine's state of synchronization, and this time. Fails for a call that
/// would adjust the clock, which the kernel must judge.
fn write_ntp_state(tracee: Tracee, address: u64, ns: i64) -> io::Result<i64> {
    let mut modes = [0; 4];
    tracee.read(address, &mut modes)?;
    if modes != [0; 4] {
        return Err(io::ErrorKind::Unsupported.into());
    }

    let mut state = [0_u8; size_of::<libc::timex>()];
    // SAFETY: the buffer has the size of a `timex`. Its modes are zero, so the kernel only fills it in.
    let result = Errno::result(unsafe { libc::syscall(libc::SYS_adjtimex, state.as_mut_ptr()) })?;

    let status = state[offset_of!(libc::timex, status)..].first_chunk().expect("it is a field");
    let has_ns = i32::from_ne_bytes(*status) & libc::STA_NANO != 0;
    let time = if has_ns { timespec(ns) } else { timeval(ns - ns % 1000) };
    state[offset_of!(libc::timex, time)..][..time.len()].copy_from_slice(&time);
    tracee.write(address, &state).map(|()| result)
}
