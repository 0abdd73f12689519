//! A thread that repeats some work in the background.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use sandbox::time::stepper;
use systems::error::{Error, Result};

/// In a stepped run, waiting costs nothing, but each end of a wait does.
const STEPPED_PERIOD_MIN: Duration = Duration::from_millis(100);

/// A thread that runs until this value is dropped.
pub(crate) struct Periodic {
    orders: Sender<Order>,
    thread: Option<JoinHandle<()>>,
}

enum Order {
    WorkNow,
    End,
}

impl Periodic {
    /// Calls `work(false)` after each period. The drop calls `work(true)` at once and waits for it, so that
    /// no late event is missed.
    pub(crate) fn start(name: &str, period: Duration, mut work: Box<dyn FnMut(bool) + Send>) -> Result<Self> {
        let period = if stepper::is_on() { period.max(STEPPED_PERIOD_MIN) } else { period };
        let (orders, received) = mpsc::channel();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            while let Ok(Order::WorkNow) | Err(RecvTimeoutError::Timeout) = received.recv_timeout(period) {
                work(false);
            }
            work(true);
        });
        let thread =
            thread.map_err(|error| Error::harness(format!("failed to start the {name}: {error}")))?;
        Ok(Self { orders, thread: Some(thread) })
    }

    /// Ends the current period at once.
    pub(crate) fn hurry(&self) {
        let _ = self.orders.send(Order::WorkNow);
    }
}

impl Drop for Periodic {
    fn drop(&mut self) {
        let _ = self.orders.send(Order::End);
        // The run must not get a verdict if one of its threads has stopped working.
        if let Some(Err(panic)) = self.thread.take().map(JoinHandle::join)
            && !thread::panicking()
        {
            std::panic::resume_unwind(panic);
        }
    }
}
