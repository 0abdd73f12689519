//! The clock that the harness uses during a run. Faults do not affect this clock.
//!
//! The harness reads `CLOCK_MONOTONIC` with a direct system call. Clock faults skew the clocks of nodes with a hook in
//! the vDSO, which does not affect direct system calls. Histories and traces use the same clock, so their timestamps
//! can be compared.

use checkers::history::Time;

pub(crate) fn monotonic_ns() -> u64 {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `now` is a valid timespec that outlives the system call, and the system call writes only to `now`.
    let status = unsafe { libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_MONOTONIC, &raw mut now) };
    assert_eq!(status, 0, "CLOCK_MONOTONIC exists on every Linux");
    u64::try_from(now.tv_sec).expect("monotonic time is not negative") * 1_000_000_000
        + u64::try_from(now.tv_nsec).expect("nanoseconds are not negative")
}

/// A clock that returns the time since the start of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin_ns: u64,
}

impl Clock {
    /// Creates a clock that starts at zero now.
    pub(crate) fn start() -> Self {
        Self { origin_ns: monotonic_ns() }
    }

    /// The start of the run, in nanoseconds of `CLOCK_MONOTONIC`.
    pub(crate) fn origin_ns(self) -> u64 {
        self.origin_ns
    }

    /// The time since the start of the run, in nanoseconds.
    pub(crate) fn now(self) -> Time {
        monotonic_ns() - self.origin_ns
    }
}
