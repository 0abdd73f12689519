//! Detects an overloaded machine, so that the checkers do not blame the system for it.
//!
//! Once per second, a thread computes for 10 ms of processor time, and measures the real time until it is done. A few busy
//! processes per processor are normal during a run, so small slowdowns are not recorded. Unlike the
//! load average, this also shows the processor quota of a container.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use checkers::overload::SLOWDOWN;
use nix::time::{ClockId, clock_gettime};

use crate::error::{Error, Result};
use crate::run::recorder::Recorder;

const PERIOD: Duration = Duration::from_secs(1);
/// This is several time slices long, because the scheduler prefers a thread that has just woken up.
const WORK: Duration = Duration::from_millis(10);

/// A thread that records overloads in the history, until this value is dropped.
pub(crate) struct Monitor {
    end: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Monitor {
    pub(crate) fn start(recorder: Arc<Recorder>) -> Result<Self> {
        let (end, ended) = mpsc::channel();
        let measure = move || {
            let mut began = Instant::now();
            while ended.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
                compute();
                let period = began.elapsed();
                let slowdown = period.saturating_sub(PERIOD).div_duration_f64(WORK) as u32;
                if slowdown >= SLOWDOWN {
                    recorder.overload(period, slowdown);
                }
                began = Instant::now();
            }
        };
        let thread = thread::Builder::new().name("overload".to_owned()).spawn(measure);
        let thread = thread.map_err(|error| Error::harness(format!("failed to start a thread: {error}")))?;
        Ok(Self { end, thread: Some(thread) })
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        // Both calls fail only if the thread has panicked.
        let _ = self.end.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn compute() {
    let used = || {
        Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("every Linux has this clock"))
    };
    let end = used() + WORK;
    while used() < end {}
}
