//! Makes the timers of a node (timerfd_create(2)) follow the changes of its clocks.
//!
//! Unlike a wait, a timer outlives the system call that sets it, so restarting a system call cannot adjust
//! it. Without an adjustment, a timer that was set while the clock was frozen would never expire. So the
//! tracer stores the deadline of each timer in fake time. After a change of the clock, it sets the timer
//! again through a copy of its descriptor.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, IntoRawFd, RawFd};
use std::sync::LazyLock;
use std::time::Duration;

use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{Expiration, TimerFd, TimerSetTimeFlags};
use nix::unistd::Pid;

use super::mapping::TimeMapping;
use super::page::Page;
use crate::os::Pidfd;
use crate::time::now_ns;

/// A process, and the descriptor of a timer in this process.
pub(crate) type TimerId = (Pid, RawFd);

/// Whether this process may copy descriptors. The default seccomp profile of containers forbids that.
pub(crate) fn can_be_adjusted() -> bool {
    static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
        Pidfd::open(Pid::this()).and_then(|own| own.copy_descriptor(own.as_raw_fd())).is_ok()
    });
    *IS_ALLOWED
}

/// The setting of a timer, in fake time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timer {
    pub(crate) clock: i32,
    /// The first expiration.
    pub(crate) deadline_ns: i64,
    /// The time between expirations; 0 if the timer expires only once.
    pub(crate) interval_ns: i64,
    /// The state of the clock when the timer was last set; `None` if the clock was not skewed.
    pub(crate) mapping: Option<TimeMapping>,
}

/// The timers that the processes of a node have set.
#[derive(Debug, Default)]
pub(crate) struct Timers(HashMap<TimerId, Timer>);

impl Timers {
    pub(crate) fn insert(&mut self, id: TimerId, timer: Timer) {
        self.0.insert(id, timer);
    }

    pub(crate) fn remove(&mut self, id: TimerId) {
        self.0.remove(&id);
    }

    /// The timers with their clocks and next expirations.
    pub(crate) fn due(&self) -> impl Iterator<Item = (TimerId, (i32, i64))> {
        self.0.iter().map(|(&id, timer)| (id, (timer.clock, timer.deadline_ns)))
    }

    /// Makes a timer of a stepped run expire, by setting its count of expirations with `TFD_IOC_SET_TICKS`:
    /// see timerfd_create(2). That wakes its readers. The kernel's timer stays set to the far future.
    pub(crate) fn expire(&mut self, id: TimerId) -> io::Result<()> {
        nix::ioctl_write_ptr!(set_ticks, b'T', 0, u64);
        let Some(timer) = self.0.remove(&id) else { return Ok(()) };
        // The process may have ended, closed the descriptor, or reused it for another file.
        let Ok(Some(copy)) = armed(id) else { return Ok(()) };
        // SAFETY: the call only reads the number.
        unsafe { set_ticks(copy.as_fd().as_raw_fd(), &1) }?;
        if timer.interval_ns > 0 {
            self.0.insert(
                id,
                Timer { deadline_ns: timer.deadline_ns.saturating_add(timer.interval_ns), ..timer },
            );
        }
        Ok(())
    }

    /// Sets each timer again whose clock has changed. Makes no system call if no clock has changed.
    pub(crate) fn adjust(&mut self, page: &Page) {
        // The stepper fires these timers itself, and converts their deadlines each time.
        if page.is_stepped() {
            return;
        }
        self.0.retain(|&id, timer| {
            let mapping = page.mapping(timer.clock);
            if std::mem::replace(&mut timer.mapping, mapping) == mapping {
                return true;
            }
            timer.set_again(id).unwrap_or_else(|error| {
                // The process may have ended, closed the descriptor, or reused it for another file.
                if !matches!(error.raw_os_error(), Some(libc::ESRCH | libc::EBADF | libc::EINVAL)) {
                    tracing::warn!(pid = %id.0, %error, "failed to adjust a timer to the changed clock");
                }
                false
            })
        });
    }
}

/// Returns a copy of the descriptor of a timer; `None` if the timer is not armed. The copy must not be kept,
/// because a timer stays in its epoll sets until all its descriptors are closed.
fn armed((process, descriptor): TimerId) -> io::Result<Option<TimerFd>> {
    let copy = Pidfd::open(process)?.copy_descriptor(descriptor)?;
    // SAFETY: the ownership of the descriptor moves to the result. If the file is not a timer, `get` fails.
    let copy = unsafe { TimerFd::from_raw_fd(copy.into_raw_fd()) };
    Ok(copy.get()?.map(|_| copy))
}

impl Timer {
    /// Returns `false` if the timer has expired or was disarmed.
    fn set_again(&self, id: TimerId) -> io::Result<bool> {
        let Some(copy) = armed(id)? else { return Ok(false) };
        let now = now_ns(self.clock)?;
        let mapping = self.mapping.unwrap_or(TimeMapping::identity(now));
        let real =
            |ns| TimeSpec::from(Duration::from_nanos(mapping.real_duration_ns(ns).max(1).cast_unsigned()));
        let left_ns = self.deadline_ns.saturating_sub(mapping.fake_ns(now));
        let expiration = match self.interval_ns {
            0 => Expiration::OneShot(real(left_ns)),
            // A periodic timer that has already expired keeps its phase.
            period if left_ns < 0 => {
                Expiration::IntervalDelayed(real(left_ns.rem_euclid(period)), real(period))
            }
            period => Expiration::IntervalDelayed(real(left_ns), real(period)),
        };
        copy.set(expiration, TimerSetTimeFlags::empty())?;
        Ok(true)
    }
}
