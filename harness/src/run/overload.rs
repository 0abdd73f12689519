//! Detects an overloaded machine, so that the system is not blamed for the resulting delays.
//!
//! Once per second, a thread uses 10 ms of CPU time, and measures how much real time that takes. Unlike the
//! load average, this also shows the CPU quota of a container. It then times a sync of the history, which is
//! on the same disk as the nodes' data. A few runnable processes per CPU are normal during a run, so small
//! slowdowns are not recorded.
//!
//! The checkers read the overloads from the history. The limits that apply during the run use [`elapsed`].

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use evidence::history::{Event, Time};
use evidence::overload::{SLOWDOWN, counted};
use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;
use systems::error::{Error, Result};

use crate::os::periodic::Periodic;
use crate::run::history_writer::Recorder;

const PERIOD: Duration = Duration::from_secs(1);
/// This is several time slices long, because the scheduler prefers a thread that has just woken up.
const WORK: Duration = Duration::from_millis(10);
/// Even a rotating disk syncs a small write within this time.
const USUAL_SYNC: Duration = Duration::from_millis(100);

/// The start and the end of each overload. A process performs only one run.
static OVERLOADS: Mutex<Vec<(Instant, Instant)>> = Mutex::new(Vec::new());

/// Returns how much of the time since `start` counts towards a time limit.
pub(super) fn elapsed(start: impl Into<Instant>) -> Duration {
    let start = start.into();
    let mut overloaded = Duration::ZERO;
    for &(from, until) in OVERLOADS.lock().iter().rev().take_while(|&&(_, until)| until > start) {
        overloaded += until - from.max(start);
    }
    Duration::from_nanos(counted(start.elapsed().as_nanos() as Time, overloaded.as_nanos() as Time))
}

/// Returns how much of the run so far does not count towards time limits.
pub(super) fn uncounted() -> Duration {
    let overloaded: Duration = OVERLOADS.lock().iter().map(|&(from, until)| until - from).sum();
    overloaded - overloaded / SLOWDOWN
}

/// Starts a thread that records overloads in the history, which is the file at this path.
pub(super) fn monitor(recorder: Arc<Recorder>, history: &Path) -> Result<Periodic> {
    let file = File::open(history).map_err(|error| Error::io("open", history, &error))?;
    let mut began = Instant::now();
    let measure = move |is_last: bool| {
        if is_last {
            return;
        }
        compute();
        let computed = Instant::now();
        let of_cpu = (computed - began).saturating_sub(PERIOD).div_duration_f64(WORK);
        // The recorder reports a failed sync at the end of the run.
        let _ = file.sync_data();
        let of_disk = computed.elapsed().div_duration_f64(USUAL_SYNC);

        let slowdown = of_cpu.max(of_disk) as u32;
        if slowdown >= SLOWDOWN {
            OVERLOADS.lock().push((began, Instant::now()));
            let period = began.elapsed().as_nanos() as Time;
            recorder.record(|time| Event::Overload { time, began: time.saturating_sub(period), slowdown });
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
