//! Interrupts the waits of a node in real time when the timeout of a socket is due.
//!
//! The kernel ends every other wait, but it does not know [these timeouts](super::socket_timeouts). And the
//! tracer cannot keep the time itself, because it blocks in `waitpid`.

use std::io;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use crate::time::child::WaitRestarter;

/// The alarm rings again at this interval, in case the signal has met a paused process.
const REPETITION: Duration = Duration::from_millis(50);

/// A thread that restarts all waits at a given time. A wait whose deadline has passed then times out. The
/// thread ends when this value is dropped.
pub(super) struct Alarm(Sender<Option<Instant>>);

impl Alarm {
    pub(super) fn start(restarter: WaitRestarter) -> io::Result<Self> {
        let (sender, settings) = channel::<Option<Instant>>();
        std::thread::Builder::new().name("socket timeouts".into()).spawn(move || {
            let mut due = None::<Instant>;
            loop {
                let left = due.map_or(Duration::MAX, |due| due.saturating_duration_since(Instant::now()));
                match settings.recv_timeout(left) {
                    Ok(new) => due = new,
                    Err(RecvTimeoutError::Disconnected) => return,
                    Err(RecvTimeoutError::Timeout) => {
                        if let Err(error) = restarter.restart_waits() {
                            tracing::warn!(%error, "failed to end the timeout of a socket");
                        }
                        due = Some(Instant::now() + REPETITION);
                    }
                }
            }
        })?;
        Ok(Self(sender))
    }

    /// Sets the time that is left until it rings, or switches it off.
    pub(super) fn set(&self, left: Option<Duration>) {
        let due = left.and_then(|left| Instant::now().checked_add(left));
        self.0.send(due).expect("the thread runs as long as `self` exists");
    }
}
