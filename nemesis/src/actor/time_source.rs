//! The time source of the nemesis, and the request that stops the nemesis.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// The time source of the nemesis. Tests and the simulation use virtual time instead of real time.
pub trait TimeSource {
    /// The time since the nemesis was started.
    fn now(&self) -> Duration;
    /// Waits until `due`, or until the run is stopped.
    fn wait_until(&self, due: Duration) -> WaitEnd;
    /// Waits until `due`, even if the run is stopped, so that a heal can be completed.
    fn sleep_until(&self, due: Duration);
    /// Whether [`NemesisStop::abandon`] was called. Each heal then gives up at its next wait.
    fn is_abandoned(&self) -> bool {
        false
    }
    /// The factor by which the clocks of the nodes, and so the times of a schedule, run faster than this time source.
    fn speed(&self) -> u32 {
        1
    }
}

/// Why a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitEnd {
    /// The requested time was reached.
    Due,
    /// The run was stopped.
    Stopped,
}

/// A request to stop the nemesis.
#[derive(Debug, Default)]
pub struct NemesisStop {
    requested: Mutex<bool>,
    changed: Condvar,
    is_abandoned: AtomicBool,
}

impl NemesisStop {
    /// Stops the nemesis. The nemesis ends its current wait, heals all faults and returns.
    pub fn request(&self) {
        *self.requested.lock() = true;
        self.changed.notify_all();
    }

    /// Stops the nemesis without waiting for its heals. In a cluster whose nodes have crashed, these can last until their limits.
    pub fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
        self.request();
    }
}

/// The time source for real runs. A [`NemesisStop`] request ends [`wait_until`](TimeSource::wait_until).
pub struct RealTime<'a> {
    began: Instant,
    stop: &'a NemesisStop,
    speed: u32,
}

impl<'a> RealTime<'a> {
    /// Returns a time source whose current time is zero.
    pub fn new(stop: &'a NemesisStop) -> Self {
        Self { began: Instant::now(), stop, speed: 1 }
    }

    /// Returns the time source for nodes whose clocks run `speed` times faster.
    #[must_use]
    pub fn at_speed(self, speed: u32) -> Self {
        Self { speed, ..self }
    }
}

impl TimeSource for RealTime<'_> {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn wait_until(&self, due: Duration) -> WaitEnd {
        let mut requested = self.stop.requested.lock();
        let left = due.saturating_sub(self.now());
        self.stop.changed.wait_while_for(&mut requested, |requested| !*requested, left);
        if *requested { WaitEnd::Stopped } else { WaitEnd::Due }
    }

    fn sleep_until(&self, due: Duration) {
        thread::sleep(due.saturating_sub(self.now()));
    }

    fn is_abandoned(&self) -> bool {
        self.stop.is_abandoned.load(Ordering::Relaxed)
    }

    fn speed(&self) -> u32 {
        self.speed
    }
}
