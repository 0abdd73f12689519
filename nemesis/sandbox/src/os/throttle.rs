//! Slows the processes of a node by stopping them for a part of the time: a thread sends SIGSTOP and SIGCONT
//! alternately.
//!
//! A cgroup quota would slow the processes more evenly. But a quota requires that the cpu controller is
//! delegated to the user, which is rare, whereas signals need no permission. A node may start new processes
//! at any time, so its processes are listed again before each stop. The thread that sends the signals ends
//! when the main process of the node ends or the throttle is dropped.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use nix::unistd::Pid;

use crate::os::Pidfd;

/// Lists the pids of the processes of a node, its main process first. The list is empty while the node is
/// paused; the throttle then sends no signals.
pub type ListPids = Box<dyn Fn() -> io::Result<Vec<Pid>> + Send>;

/// The duration of one cycle, in which the processes are stopped once and run once. A cycle is much shorter
/// than a heartbeat interval, so that the node seems slow and not paused.
const PERIOD: Duration = Duration::from_millis(50);
/// The maximum time for which the processes are stopped in one cycle. On a busy machine, the processes may
/// run for longer than planned, and the next stop is then longer as well. A stop beyond this maximum would
/// have the same effect as pausing the node.
const STOP_MAX: Duration = Duration::from_millis(500);

/// Slows a node until [`Throttle::end`] is called or this value is dropped.
#[derive(Debug)]
pub struct Throttle {
    end: Arc<AtomicBool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Throttle {
    /// Lets the listed processes run for only `percent` % of the time. All listed processes are stopped and
    /// resumed together.
    ///
    /// # Errors
    ///
    /// The node has no process, or the thread could not be started.
    pub fn start(list: ListPids, percent: u32) -> io::Result<Self> {
        let first = list()?.first().copied().ok_or_else(|| io::Error::other("the node has no process"))?;
        let first = Pidfd::open(first)?;

        let end = Arc::new(AtomicBool::new(false));
        let percent = percent.clamp(1, 100);
        let runs = PERIOD * percent / 100;

        let thread = thread::Builder::new().name("throttle".into()).spawn({
            let end = Arc::clone(&end);
            move || {
                let mut ran = runs;
                // If the processes cannot be listed, the node continues at full speed. The receipt of the
                // heal then shows that the node was not slowed.
                while !end.load(Ordering::Relaxed) && matches!(first.ends_within(Duration::ZERO), Ok(false)) {
                    let Ok(pids) = list() else { return };
                    // Processes that have ended in the meantime are ignored.
                    let processes = pids.into_iter().flat_map(Pidfd::open).collect::<Vec<_>>();
                    // Sending fails only if the process has ended.
                    let signal_all = |signal| processes.iter().for_each(|one| drop(one.signal(signal)));

                    signal_all(Signal::SIGSTOP);
                    // On a busy machine, the processes may run for longer than planned. So the duration of
                    // each stop is proportional to the measured time for which the processes ran before the
                    // stop.
                    thread::sleep((ran * (100 - percent) / percent).min(STOP_MAX));
                    let is_paused = list().is_ok_and(|pids| pids.is_empty());
                    if !is_paused {
                        signal_all(Signal::SIGCONT);
                    }

                    let since = Instant::now();
                    thread::sleep(runs);
                    ran = since.elapsed();
                }
            }
        })?;

        Ok(Self { end, thread: Mutex::new(Some(thread)) })
    }

    /// Ends the throttle. When this method returns, the processes are no longer stopped, unless the node is
    /// paused.
    pub fn end(&self) {
        self.end.store(true, Ordering::Relaxed);
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        // The thread does not panic: it only sleeps and sends signals.
        drop(thread.map(JoinHandle::join));
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.end();
    }
}
