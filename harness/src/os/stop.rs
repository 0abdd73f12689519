//! Requests to end a run early: Ctrl-C, SIGTERM, or an error in the harness itself.
//!
//! The first signal ends the run cleanly: all faults are healed, and the recorded events are judged. A second
//! signal, more than one second later, ends the process at once. The kernel then kills all processes in the
//! pid namespace of the harness, including the nodes. Signals within one second are treated as one request,
//! because a run receives the signal of Ctrl-C twice. The terminal sends this signal to every foreground
//! process, and the sandbox also forwards it to the run.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use systems::error::{Error, Result};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::clock::monotonic_ns;
use crate::exit::Exit;

/// Two signals within this time are treated as one request.
const SAME_REQUEST: Duration = Duration::from_secs(1);

static WAS_SIGNALLED: AtomicBool = AtomicBool::new(false);

/// Whether a signal has made a request, as opposed to a violation or an error.
pub(crate) fn was_signalled() -> bool {
    WAS_SIGNALLED.load(Ordering::Relaxed)
}

/// A request to end the run, with the time at which it was first made. All clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct StopRequest(watch::Sender<Option<u64>>);

impl StopRequest {
    /// Requests the end of the run.
    pub(crate) fn request(&self) {
        self.0.send_modify(|time| *time = time.or_else(|| Some(monotonic_ns())));
    }

    /// When the end was first requested, on the [clock of the run](super::clock).
    pub(crate) fn requested_at_ns(&self) -> Option<u64> {
        *self.0.borrow()
    }

    /// Whether the end of the run was requested.
    pub(crate) fn requested(&self) -> bool {
        self.requested_at_ns().is_some()
    }

    /// Waits until the end of the run is requested.
    pub(crate) async fn wait(&self) {
        self.0.subscribe().wait_for(Option::is_some).await.expect("the sender outlives this future");
    }

    /// Sleeps for this time, or until the end of the run is requested. Returns `false` if the end was
    /// requested.
    pub(crate) async fn sleep(&self, time: Duration) -> bool {
        tokio::select! {
            () = tokio::time::sleep(time) => !self.requested(),
            () = self.wait() => false,
        }
    }

    /// Returns a request that SIGINT and SIGTERM make, as long as the runtime exists.
    pub(crate) fn on_signals(runtime: &Runtime) -> Result<Self> {
        let _entered = runtime.enter();
        let failed = |error| Error::harness(format!("failed to watch for signals: {error}"));
        let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
        let stop = Self::default();
        let mut first = None;
        let requested = stop.clone();
        runtime.spawn(async move {
            loop {
                tokio::select! {
                    _ = interrupt.recv() => (),
                    _ = terminate.recv() => (),
                }
                if first.get_or_insert_with(Instant::now).elapsed() >= SAME_REQUEST {
                    std::process::exit(Exit::Error as i32);
                }
                WAS_SIGNALLED.store(true, Ordering::Relaxed);
                requested.request();
            }
        });
        Ok(stop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_wakes_current_and_later_waiters() {
        let stop = StopRequest::default();
        let waiting = tokio::spawn({
            let stop = stop.clone();
            async move { stop.wait().await }
        });
        stop.request();
        waiting.await.expect("the waiter does not panic");
        stop.wait().await;
        assert!(!stop.sleep(Duration::from_secs(3600)).await);
    }
}
