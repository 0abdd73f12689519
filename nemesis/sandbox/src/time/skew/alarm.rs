//! Wakes a tracer thread in real time: when a clock has changed, or when the timeout of a socket is due.
//!
//! The tracer blocks in `waitpid`, which has no timeout. So a timer sends a signal to that thread, and the
//! call fails with EINTR. The node gets no signal, because a thread that waits for a hung disk would hold it.

use std::io;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{SaFlags, SigAction, SigEvent, SigHandler, SigSet, SigevNotify, Signal, sigaction};
use nix::sys::time::TimeSpec;
use nix::unistd::gettid;
use parking_lot::Mutex;

/// The harness has no other use for this signal, and programs ignore it by default.
const SIGNAL: Signal = Signal::SIGURG;
/// The alarm rings again at this interval, because a signal is lost if it arrives just before `waitpid`.
const REPETITION: Duration = Duration::from_millis(2);

/// The alarm of one tracer thread. Any thread may use it.
#[derive(Debug)]
pub(super) struct Alarm {
    /// The kernel's number of the timer. The timers of nix cannot be shared between threads.
    timer: libc::c_int,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    due: Option<Instant>,
    has_clock_changed: bool,
}

impl Alarm {
    /// Creates the alarm of the calling thread.
    pub(super) fn new() -> io::Result<Self> {
        extern "C" fn do_nothing(_signal: i32) {}
        let action = SigAction::new(SigHandler::Handler(do_nothing), SaFlags::empty(), SigSet::empty());
        // SAFETY: the handler does nothing.
        unsafe { sigaction(SIGNAL, &action) }?;
        SigSet::from(SIGNAL).thread_unblock()?;

        let receiver =
            SigevNotify::SigevThreadId { signal: SIGNAL, thread_id: gettid().as_raw(), si_value: 0 };
        let event = SigEvent::new(receiver).sigevent();
        let mut timer = 0;
        // SAFETY: the kernel reads only `event`, and writes only to `timer`.
        Errno::result(unsafe {
            libc::syscall(libc::SYS_timer_create, libc::CLOCK_MONOTONIC, &raw const event, &raw mut timer)
        })?;
        Ok(Self { timer, state: Mutex::default() })
    }

    /// Rings until the tracer has called [`take_clock_change`](Self::take_clock_change).
    pub(super) fn report_clock_change(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        state.has_clock_changed = true;
        self.arm(&mut state, Some(Instant::now()))
    }

    /// Whether a clock has changed since the last call.
    pub(super) fn take_clock_change(&self) -> bool {
        std::mem::take(&mut self.state.lock().has_clock_changed)
    }

    /// Sets the time at which the alarm rings, or switches it off. A change of a clock takes precedence.
    pub(super) fn set(&self, due: Option<Instant>) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.has_clock_changed || state.due == due {
            return Ok(());
        }
        self.arm(&mut state, due)
    }

    fn arm(&self, state: &mut State, due: Option<Instant>) -> io::Result<()> {
        state.due = due;
        // Zero would disarm the timer.
        let left = due.map(|due| due.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1)));
        let setting = libc::itimerspec {
            it_interval: *TimeSpec::from(REPETITION).as_ref(),
            it_value: *TimeSpec::from(left.unwrap_or_default()).as_ref(),
        };
        // SAFETY: the kernel reads only `setting`.
        Errno::result(unsafe {
            libc::syscall(libc::SYS_timer_settime, self.timer, 0, &raw const setting, 0_usize)
        })?;
        Ok(())
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        // SAFETY: the call takes only an integer.
        unsafe { libc::syscall(libc::SYS_timer_delete, self.timer) };
    }
}
