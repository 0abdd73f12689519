//! The time source of the nemesis, and the events that end its waits.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use evidence::timeline::CounterValues;
use parking_lot::{Condvar, Mutex};
use sandbox::time::stepper;

/// A condition on the counters of a run.
pub type CounterCondition = Box<dyn Fn(&CounterValues) -> bool + Send>;

/// The time source of the nemesis. Tests and the simulation use virtual time instead of real time.
pub trait TimeSource {
    /// The time since the nemesis was started.
    fn now(&self) -> Duration;
    /// Waits until `due`, or until the run is stopped.
    fn wait_until(&self, due: Duration) -> WaitEnd;
    /// Like [`wait_until`](Self::wait_until), but also ends when the condition holds. It may end earlier, so
    /// by default the caller polls.
    fn wait_for(&self, _condition: CounterCondition, due: Duration) -> WaitEnd {
        self.wait_until(due.min(self.now() + Duration::from_millis(super::POLL_MS)))
    }
    /// Waits until `due`, even if the run is stopped, so that a heal can be completed.
    fn sleep_until(&self, due: Duration);
    /// Whether [`NemesisWaker::abandon`] was called. Each heal then gives up at its next wait.
    fn is_abandoned(&self) -> bool {
        false
    }
}

/// Why a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitEnd {
    /// The requested time was reached, or the awaited event may have occurred.
    Due,
    /// The run was stopped.
    Stopped,
}

/// Lets other threads end a wait of the nemesis.
#[derive(Default)]
pub struct NemesisWaker {
    state: Mutex<WakerState>,
    changed: Condvar,
    is_abandoned: AtomicBool,
}

#[derive(Default)]
struct WakerState {
    is_stopped: bool,
    /// What the nemesis waits for, until it holds.
    awaited: Option<CounterCondition>,
}

impl NemesisWaker {
    /// Wakes the nemesis if it waits for these counters. The calling thread evaluates the condition, so the
    /// many events that do not matter cost no context switch.
    pub fn counters_changed(&self, counts: impl FnOnce() -> CounterValues) {
        if self.state.lock().awaited.take_if(|holds| holds(&counts())).is_some() {
            self.changed.notify_all();
        }
    }

    /// Stops the nemesis. The nemesis ends its current wait, heals all faults and returns.
    pub fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.changed.notify_all();
    }

    /// Stops the nemesis without waiting for its heals. In a cluster whose nodes have crashed, these can last
    /// until their limits.
    pub fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
        self.stop();
    }
}

/// The time source for real runs.
pub struct RealTime<'a> {
    began: Instant,
    waker: &'a NemesisWaker,
}

impl<'a> RealTime<'a> {
    /// Returns a time source whose current time is zero.
    pub fn new(waker: &'a NemesisWaker) -> Self {
        Self { began: Instant::now(), waker }
    }
}

impl TimeSource for RealTime<'_> {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn wait_until(&self, due: Duration) -> WaitEnd {
        let mut state = self.waker.state.lock();
        let left = due.saturating_sub(self.now());
        self.waker.changed.wait_while_for(&mut state, |state| !state.is_stopped, left);
        if state.is_stopped { WaitEnd::Stopped } else { WaitEnd::Due }
    }

    fn wait_for(&self, condition: CounterCondition, due: Duration) -> WaitEnd {
        let mut state = self.waker.state.lock();
        state.awaited = Some(condition);
        let left = due.saturating_sub(self.now());
        self.waker.changed.wait_while_for(
            &mut state,
            |state| !state.is_stopped && state.awaited.is_some(),
            left,
        );
        let has_occurred = state.awaited.take().is_none();
        if state.is_stopped {
            return WaitEnd::Stopped;
        }
        drop(state);
        if has_occurred {
            // The event is part of a step. A fault must not race with the rest of it, or replays would
            // differ.
            stepper::wait_until_idle();
        }
        WaitEnd::Due
    }

    fn sleep_until(&self, due: Duration) {
        thread::sleep(due.saturating_sub(self.now()));
    }

    fn is_abandoned(&self) -> bool {
        self.waker.is_abandoned.load(Ordering::Relaxed)
    }
}
