//! The clock that the harness uses during a run. Faults do not affect this clock.
//!
//! The harness reads `CLOCK_MONOTONIC` with a direct system call, and so does a node for its trace. So the
//! timestamps of histories and traces can be compared.

use sandbox::time::stepper;

/// The time in nanoseconds.
pub(crate) fn monotonic_ns() -> u64 {
    if let Some(ns) = stepper::stamp_ns() {
        return ns;
    }
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `now` is a valid timespec that outlives the system call, and the system call writes only to
    // `now`.
    let status = unsafe { libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_MONOTONIC, &raw mut now) };
    assert_eq!(status, 0, "CLOCK_MONOTONIC exists on every Linux");
    u64::try_from(now.tv_sec).expect("monotonic time is not negative") * 1_000_000_000
        + u64::try_from(now.tv_nsec).expect("nanoseconds are not negative")
}
