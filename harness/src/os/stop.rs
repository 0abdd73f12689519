//! Requests to end a run early: Ctrl-C, SIGTERM, or an error in the harness itself.
//!
//! The first signal ends the run cleanly: all faults are healed, and the recorded events are judged. A second signal,
//! more than one second later, ends the process at once. The kernel then kills all processes in the pid namespace of
//! the harness, including the nodes. Signals within one second are treated as one request, because a run receives the
//! signal of Ctrl-C twice. The terminal sends this signal to every foreground process, and the sandbox also forwards it
//! to the run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

/// Two signals within this time are treated as one request.
const SAME_REQUEST: Duration = Duration::from_secs(1);

/// A request to end the run. All clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Stop {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    is_requested: AtomicBool,
    notify: Notify,
}

impl Stop {
    /// Requests the end of the run.
    pub fn request(&self) {
        self.inner.is_requested.store(true, Ordering::SeqCst);
        self.inner.notify.notify_waiters();
    }

    /// Whether the end of the run was requested.
    pub fn requested(&self) -> bool {
        self.inner.is_requested.load(Ordering::SeqCst)
    }

    /// Waits until the end of the run is requested.
    pub async fn wait(&self) {
        let notified = self.inner.notify.notified();
        tokio::pin!(notified);
        // Register for the notification before reading the flag, so that a request between these two steps is not
        // missed.
        notified.as_mut().enable();
        if !self.requested() {
            notified.await;
        }
    }

    /// Sleeps for this time, or until the end of the run is requested. Returns `false` if the end was requested.
    pub async fn sleep(&self, time: Duration) -> bool {
        tokio::select! {
            () = tokio::time::sleep(time) => !self.requested(),
            () = self.wait() => false,
        }
    }

    /// Treats SIGINT and SIGTERM as requests to end the run, as long as the Tokio runtime exists.
    pub fn on_signals(&self) -> std::io::Result<()> {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let stop = self.clone();
        tokio::spawn(async move {
            let mut first: Option<Instant> = None;
            loop {
                tokio::select! {
                    _ = interrupt.recv() => (),
                    _ = terminate.recv() => (),
                }
                match first {
                    None => {
                        first = Some(Instant::now());
                        stop.request();
                    }
                    Some(at) if at.elapsed() < SAME_REQUEST => (),
                    Some(_) => std::process::exit(255),
                }
            }
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_wakes_current_and_later_waiters() {
        let stop = Stop::default();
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
