//! Makes the timers of a node (timerfd_create(2)) follow the changes of its clocks.
//!
//! Unlike a wait, a timer outlives the system call that sets it, so restarting a system call cannot adjust
//! it. Without an adjustment, a timer that was set while the clock was frozen would never expire. So the
//! tracer stores the deadline of each timer in fake time. After a change of the clock, it sets the timer
//! again through a copy of its descriptor.

use std::collections::HashMap;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, IntoRawFd, RawFd};
use std::sync::LazyLock;
use std::time::Duration;
use std::{fs, io};

use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{Expiration, TimerFd, TimerSetTimeFlags};
use nix::unistd::Pid;

use super::arguments::{read_timespec, timespec};
use super::mapping::TimeMapping;
use super::page::Page;
use super::tracee::Tracee;
use crate::os::Pidfd;
use crate::time::now_ns;

/// A process, and the descriptor of a timer in this process.
pub(crate) type TimerId = (Pid, RawFd);

/// Whether a node's timerfd can be stepped, and can follow a clock fault. This process must copy its
/// descriptor for that, which the default seccomp profile of containers forbids.
pub fn can_be_adjusted() -> bool {
    static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
        Pidfd::open(Pid::this()).and_then(|pidfd| pidfd.copy_descriptor(pidfd.as_raw_fd())).is_ok()
    });
    *IS_ALLOWED
}

/// The setting of a timer, in fake time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timer {
    pub(crate) clock: i32,
    /// The first expiration that has not been counted.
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

    pub(crate) fn get(&self, id: TimerId) -> Option<Timer> {
        self.0.get(&id).copied()
    }

    pub(crate) fn remove(&mut self, id: TimerId) {
        self.0.remove(&id);
    }

    /// The timers with their clocks and next expirations.
    pub(crate) fn due(&self) -> impl Iterator<Item = (TimerId, (i32, i64))> {
        self.0.iter().map(|(&id, timer)| (id, (timer.clock, timer.deadline_ns)))
    }

    /// Makes a timer of a stepped run expire, which wakes its readers. The kernel's own timer is set to the
    /// far future.
    pub(crate) fn expire(&mut self, id: TimerId, page: &Page) -> io::Result<()> {
        let Some(mut timer) = self.0.remove(&id) else { return Ok(()) };
        let Some(copy) = armed(id)? else { return self.require_all_known(id.0) };
        if timer.interval_ns == 0 {
            copy.unset()?;
            return set_unread(&copy, 1);
        }
        let expirations = timer.pass(fake_now_ns(page, timer.clock)?.max(timer.deadline_ns));
        self.0.insert(id, timer);
        set_unread(&copy, unread(&copy)? + expirations)
    }

    /// Fails if the process has an armed timer under a descriptor through which it was not set. Timers are
    /// known by that descriptor, so once it is closed, a duplicate would never expire.
    fn require_all_known(&self, process: Pid) -> io::Result<()> {
        let Ok(descriptors) = fs::read_dir(format!("/proc/{process}/fd")) else { return Ok(()) };
        for entry in descriptors.flatten() {
            let is_timer =
                fs::read_link(entry.path()).is_ok_and(|file| file.ends_with("anon_inode:[timerfd]"));
            if is_timer
                && let Ok(descriptor) = entry.file_name().to_string_lossy().parse()
                && !self.0.keys().any(|&known| is_same_file(known, (process, descriptor)))
                && armed((process, descriptor))?.is_some()
            {
                return Err(io::Error::other("it has outlived the descriptor through which it was set"));
            }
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
            timer.mapping == mapping
                || timer.set_again(id, mapping).unwrap_or_else(|error| {
                    tracing::warn!(pid = %id.0, %error, "failed to adjust a timer to the changed clock");
                    page.unhooked.add_fixed_timer(id.0, "a timerfd that could not be adjusted");
                    false
                })
        });
    }
}

/// Returns a copy of the descriptor of a timer; `None` if the timer is gone or not armed. The copy must not
/// be kept, because a timer stays in its epoll sets until all its descriptors are closed.
fn armed((process, descriptor): TimerId) -> io::Result<Option<TimerFd>> {
    let copy = Pidfd::open(process).and_then(|process| process.copy_descriptor(descriptor));
    // SAFETY: the ownership of the descriptor moves to the result. If the file is not a timer, `get` fails.
    let copy = copy.map(|copy| unsafe { TimerFd::from_raw_fd(copy.into_raw_fd()) });
    match copy.and_then(|copy| Ok(copy.get()?.and(Some(copy)))) {
        // The process has ended, closed the descriptor, or reused it for another file.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ESRCH | libc::EBADF | libc::EINVAL)) => {
            Ok(None)
        }
        result => result,
    }
}

/// Whether two descriptors refer to one open file: see kcmp(2).
fn is_same_file(one: TimerId, other: TimerId) -> bool {
    const KCMP_FILE: i32 = 0;
    // SAFETY: the call takes only integers.
    one == other
        || unsafe {
            libc::syscall(
                libc::SYS_kcmp,
                one.0.as_raw(),
                other.0.as_raw(),
                KCMP_FILE,
                i64::from(one.1),
                i64::from(other.1),
            ) == 0
        }
}

/// Returns the number of expirations that the next read of a timer would report: see proc_pid_fdinfo(5).
fn unread(timer: &TimerFd) -> io::Result<u64> {
    let text = fs::read_to_string(format!("/proc/self/fdinfo/{}", timer.as_fd().as_raw_fd()))?;
    let ticks = text.lines().find_map(|line| line.strip_prefix("ticks:")?.trim().parse().ok());
    ticks.ok_or_else(|| io::Error::other("/proc does not show its expirations"))
}

/// Sets that number, which must not be 0: see `TFD_IOC_SET_TICKS` in timerfd_create(2).
fn set_unread(timer: &TimerFd, expirations: u64) -> io::Result<()> {
    nix::ioctl_write_ptr!(set_ticks, b'T', 0, u64);
    // SAFETY: the call only reads the number.
    unsafe { set_ticks(timer.as_fd().as_raw_fd(), &raw const expirations) }?;
    Ok(())
}

fn fake_now_ns(page: &Page, clock: i32) -> io::Result<i64> {
    let now = now_ns(clock)?;
    Ok(page.mapping_of_timers(clock).map_or(now, |mapping| mapping.fake_ns(now)))
}

impl Timer {
    /// Moves the deadline of a periodic timer beyond this fake time, and returns how often it has expired.
    fn pass(&mut self, fake_ns: i64) -> u64 {
        if self.interval_ns == 0 || fake_ns < self.deadline_ns {
            return 0;
        }
        let expirations = (fake_ns - self.deadline_ns) / self.interval_ns + 1;
        self.deadline_ns = self.deadline_ns.saturating_add(expirations.saturating_mul(self.interval_ns));
        expirations.cast_unsigned()
    }

    /// Replaces the `itimerspec` that the kernel has reported in real time by the setting in fake time.
    pub(super) fn report(mut self, tracee: Tracee, address: u64, page: &Page) -> io::Result<()> {
        // If the kernel says that it is disarmed, it has expired, or its descriptor belongs to a new timer.
        if address == 0 || read_timespec(tracee, address + 16) == Some(0) {
            return Ok(());
        }
        let now = fake_now_ns(page, self.clock)?;
        self.pass(now);
        let left_ns = self.deadline_ns.saturating_sub(now).max(1);
        tracee.write(address, &[self.interval_ns, left_ns].map(timespec).concat())
    }

    /// Sets the kernel's timer for the new state of its clock. Returns `false` if it has expired or is gone.
    fn set_again(&mut self, id: TimerId, mapping: Option<TimeMapping>) -> io::Result<bool> {
        let Some(copy) = armed(id)? else { return Ok(false) };
        let now = now_ns(self.clock)?;
        let old = std::mem::replace(&mut self.mapping, mapping).unwrap_or(TimeMapping::identity(now));
        let new = mapping.unwrap_or(TimeMapping::identity(now));
        // The kernel has counted the expirations on the old clock, and forgets the unread ones when the timer
        // is set. A step forward adds those that it skips.
        self.pass(old.fake_ns(now));
        let expirations = unread(&copy)? + self.pass(new.fake_ns(now));

        let real = |ns| TimeSpec::from(Duration::from_nanos(new.real_duration_ns(ns).max(1).cast_unsigned()));
        let left = real(self.deadline_ns.saturating_sub(new.fake_ns(now)));
        let expiration = match self.interval_ns {
            0 => Expiration::OneShot(left),
            period => Expiration::IntervalDelayed(left, real(period)),
        };
        copy.set(expiration, TimerSetTimeFlags::empty())?;
        if expirations > 0 && self.interval_ns > 0 {
            set_unread(&copy, expirations)?;
        }
        Ok(true)
    }
}
