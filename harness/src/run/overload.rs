//! Detects an overloaded machine, so that the checkers do not blame the system for the resulting delays.
//!
//! Once per second, a thread uses 10 ms of CPU time, and measures how much real time that takes. Unlike the load average, this
//! also shows the CPU quota of a container. A few runnable processes per CPU are normal during a run, so small slowdowns are
//! not recorded.

use std::sync::Arc;
use std::time::{Duration, Instant};

use checkers::overload::SLOWDOWN;
use nix::time::{ClockId, clock_gettime};

use crate::error::Result;
use crate::os::periodic::Periodic;
use crate::run::recorder::Recorder;

const PERIOD: Duration = Duration::from_secs(1);
/// This is several time slices long, because the scheduler prefers a thread that has just woken up.
const WORK: Duration = Duration::from_millis(10);

/// Starts a thread that records overloads in the history.
pub(super) fn monitor(recorder: Arc<Recorder>) -> Result<Periodic> {
    let mut began = Instant::now();
    let measure = move |is_last: bool| {
        if is_last {
            return;
        }
        compute();
        let period = began.elapsed();
        let slowdown = period.saturating_sub(PERIOD).div_duration_f64(WORK) as u32;
        if slowdown >= SLOWDOWN {
            recorder.overload(period, slowdown);
        }
        began = Instant::now();
    };
    Periodic::start("monitor", PERIOD, Box::new(measure))
}

fn compute() {
    let used = || {
        Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("every Linux has this clock"))
    };
    let end = used() + WORK;
    while used() < end {}
}
