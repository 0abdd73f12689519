//! Controls the time that unmodified programs see. The machine's clocks are never changed.
//!
//! There are two mechanisms. The *skew*, in `skew/`, makes one node's clocks jump or run at another rate. The
//! [`stepper`] replaces real time for a whole run, and decides which thread continues next. It builds on the
//! hook and the tracer of the skew, and a node in a stepped run can be skewed too.
//!
//! The skew has three public parts:
//!
//! - [`NodeClock`] starts the programs of one node, each as a [`Child`]. `NodeClock` also skews and restores
//!   each [`Clock`] of the node.
//! - [`ProbeProcess`](probe::ProbeProcess) is a small program that runs with the same clocks as the node and
//!   reports their readings. The readings of the probe prove whether a clock fault has an effect.
//! - [`test()`] checks whether this machine supports a [`ClockLevel`].
//!
//! # How the skew works
//!
//! ```text
//! NodeClock ──writes──▶ control page ◀──reads── hook in each process: the time that it reads
//!                            ▲─────────reads── tracer thread: the end of its waits (only with Level::Waits)
//! ```
//! **Reads.** Programs read the time through functions of the vDSO, a small library that the kernel maps into
//! every process. When the harness starts a program, ptrace stops the program before its first instruction.
//! The harness then makes the symbols of the program's vDSO lead to other clock functions, the *hook*. A
//! tracer answers direct system calls in the same way. The hook reads the clocks of the machine and converts
//! the results. The conversion rules are in the *control page*: memory that the harness writes and the
//! process can only read. When the harness changes the control page, the next clock reading of the process
//! already shows the change.
//!
//! **Waits.** The kernel measures timeouts and does not use the control page. If only clock readings were
//! skewed, the timeouts of a process would not match its clock. On a real machine, timeouts always match the
//! clock. So if MONOTONIC can be skewed, a seccomp filter stops each thread that begins a wait with a
//! timeout. A tracer thread of the harness then replaces the timeout, so that the wait ends at the right time
//! on the skewed clock. When a fault changes the clock, the tracer interrupts all such waits. The
//! interrupted waits start again with their remaining time.
//!
//! # Rules for maintainers
//!
//! - Three places in `skew/` depend on the format of the control page: `page.rs` defines its layout, `arch/`
//!   reads it in assembly, and `mapping.rs` contains the arithmetic.
//! - Read a clock and convert the reading within the same read section of the control page's sequence lock.
//!   Otherwise a monotonic clock could go backward.
//! - Only the *thread* that traces a process can control the process through ptrace. So one thread starts,
//!   hooks and reaps the process, and no other thread may call `waitpid` for the process.
//! - Between fork and exec, a new process may only make system calls. `skew/launch.rs` and `filter::install`
//!   contain code that runs at this time.
//! - The level of a process is fixed when it starts, because a seccomp filter cannot be added to a running
//!   process or removed from it.
//! - Under a skew in real time, the CPU's time-stamp counter and file timestamps show the real time, and
//!   their use cannot be noticed. Whatever else does not follow the clocks must be reported by
//!   `skew/unhooked.rs`.
//! - An assumption about undocumented behaviour of the kernel or of a runtime belongs in
//!   `skew/assumptions.rs`, with a test.
//! - What differs between x86-64 and aarch64 belongs in `skew/arch/`. After a change in `skew/` or
//!   `stepper/`, run `.ci/arm`.
//!
//! # Where to start reading
//!
//! | to understand | read |
//! |---|---|
//! | what a fault does to a clock | `skew/mod.rs`, then `skew/page.rs` and `mapping.rs` |
//! | how a process gets the hook | `skew/launch.rs`, then `inject.rs`, `vdso.rs`, `tracee.rs`, `hook.rs` |
//! | how timeouts are adjusted | `skew/tracer.rs`, then `filter.rs`, `waits.rs` and `socket_timeouts.rs` |
//! | how a stepped run controls all clocks | `stepper/mod.rs`, then `event_loop.rs` |
//! | how it is verified | `probe.rs`; for real programs `nemesis/tests/sandbox/clock/` |

use std::fmt;
use std::io;

use nix::sys::time::TimeValLike;

mod child;
pub mod probe;
mod skew;
pub mod stepper;

pub use child::Child;
pub use probe::test;
pub use skew::NodeClock;
#[doc(hidden)]
pub use skew::go_calls::makes_idle_calls_of_go;
pub use skew::timers::can_be_adjusted as can_control_timerfd;

/// A clock that processes read. Each value includes all variants of the clock, for instance the coarse clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Clock {
    /// The time of day.
    Realtime,
    /// The time since boot. The monotonic clock never goes backward, and the kernel measures timeouts with
    /// this clock.
    Monotonic,
}

impl Clock {
    /// All clocks.
    pub const ALL: [Self; 2] = [Self::Realtime, Self::Monotonic];

    /// The kernel's id of the clock.
    pub(crate) fn id(self) -> i32 {
        self.ids()[0]
    }

    /// The kernel's ids of the clock and of its variants.
    fn ids(self) -> &'static [i32] {
        match self {
            Self::Realtime => &[
                libc::CLOCK_REALTIME,
                libc::CLOCK_REALTIME_COARSE,
                libc::CLOCK_REALTIME_ALARM,
                libc::CLOCK_TAI,
            ],
            Self::Monotonic => &[
                libc::CLOCK_MONOTONIC,
                libc::CLOCK_MONOTONIC_RAW,
                libc::CLOCK_MONOTONIC_COARSE,
                libc::CLOCK_BOOTTIME,
                libc::CLOCK_BOOTTIME_ALARM,
            ],
        }
    }

    /// Reads the clock and returns the time in nanoseconds. The harness reads the real time. A program with a
    /// clock hook reads the skewed time.
    ///
    /// # Errors
    ///
    /// The kernel does not have this clock.
    pub fn now_ns(self) -> io::Result<i64> {
        now_ns(self.id())
    }
}

impl fmt::Display for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Realtime => "realtime",
            Self::Monotonic => "monotonic",
        })
    }
}

/// Which effects a skewed clock has on a process. The level of a process cannot change after its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClockLevel {
    /// A skew affects only the time that the process reads. REALTIME needs only this level.
    Reads,
    /// A skew also affects the time at which the timeouts of the process end. MONOTONIC needs this level,
    /// because timeouts on a real machine always match the monotonic clock.
    Waits,
}

impl ClockLevel {
    /// The lowest level at which this clock can be skewed.
    pub fn needed_by(clock: Clock) -> Self {
        match clock {
            Clock::Realtime => Self::Reads,
            Clock::Monotonic => Self::Waits,
        }
    }
}

impl fmt::Display for ClockLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Reads => "clock reads",
            Self::Waits => "clock reads and waits",
        })
    }
}

/// How a clock is skewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockChange {
    /// The clock jumps once and then continues at the normal rate.
    Step {
        /// The size of the jump.
        offset_ns: i64,
    },
    /// The rate of the clock changes. At 0 %, the clock stops.
    Rate {
        /// The new rate, in percent of the normal rate.
        percent: i64,
    },
    /// The clock repeatedly jumps by an offset and back.
    Strobe {
        /// The size of the jump.
        offset_ns: i64,
        /// The time between two jumps.
        period: std::time::Duration,
    },
}

/// Returns how far these changes make the time of day jump, as the history records it; `None` unless all
/// changes are steps.
pub fn step_ms(changes: impl IntoIterator<Item = (Clock, ClockChange)>) -> Option<i64> {
    let mut size_ms = None;
    for (clock, change) in changes {
        let ClockChange::Step { offset_ns } = change else { return None };
        size_ms = if clock == Clock::Realtime { Some(offset_ns / 1_000_000) } else { size_ms.or(Some(0)) };
    }
    size_ms
}

/// Returns the rate that these changes give to a clock, in percent; `None` if they change no rate.
pub fn rate_percent(changes: impl IntoIterator<Item = ClockChange>) -> Option<i64> {
    changes.into_iter().find_map(|change| match change {
        ClockChange::Rate { percent } => Some(percent),
        ClockChange::Step { .. } | ClockChange::Strobe { .. } => None,
    })
}

/// The CPU limit of a stepped run. A node may use this much CPU time without becoming idle, while almost no
/// stepped time passes. The start of a JVM takes a few seconds. Beyond the limit, computing takes as long as
/// on a real machine.
pub const FREE_COMPUTING: std::time::Duration = std::time::Duration::from_secs(10);

/// Something that only the tracer of a node can see.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Notice {
    /// A signal has ended a process of the node. SIGKILL is not reported.
    Signalled {
        /// The name of the process.
        program: String,
        /// The number of the signal.
        signal: i32,
    },
    /// The node does not follow stepped time, for this reason.
    NotSteppable(String),
    /// The tracer has left a thread stopped after this error, so the run must end.
    TracerFailed(String),
}

/// Returns the time of the clock with this kernel id, in nanoseconds.
fn now_ns(id: i32) -> io::Result<i64> {
    if let Some(ns) = stepper::now_ns(id) {
        return Ok(ns);
    }
    Ok(nix::time::ClockId::from_raw(id).now()?.num_nanoseconds())
}
