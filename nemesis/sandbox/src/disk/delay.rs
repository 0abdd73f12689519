//! Delays replies to FUSE requests. A thread sends each reply when the reply is due.
//!
//! A process that waits for the reply of a FUSE server cannot be killed. Therefore the harness aborts all
//! delays before it kills a node, and every long wait in this file must be abortable.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// Why a delay ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DelayEnd {
    /// The delay has elapsed, or the fault that caused it was healed.
    Due,
    /// The delay was aborted, because the node is being killed.
    Abandoned,
}

type Task = Box<dyn FnOnce(DelayEnd) + Send>;

#[derive(Default)]
pub(super) struct Delays {
    queue: Mutex<DelayQueue>,
    changed: Condvar,
}

#[derive(Default)]
struct DelayQueue {
    /// The delayed replies, sorted by due time and then by a sequence number.
    tasks: BTreeMap<(Instant, u64), Task>,
    next: u64,
    closed: bool,
}

impl Delays {
    /// Starts the thread that sends the delayed replies. The thread exits when [`close`](Self::close) is
    /// called.
    pub(super) fn start() -> io::Result<Arc<Self>> {
        let delays = Arc::new(Self::default());
        let worker = Arc::clone(&delays);
        thread::Builder::new().name("disk-delay".into()).spawn(move || worker.work())?;
        Ok(delays)
    }

    /// Runs a task at the time `due`.
    pub(super) fn run_at(&self, due: Instant, task: impl FnOnce(DelayEnd) + Send + 'static) {
        let mut queue = self.queue.lock();
        let number = queue.next;
        queue.next += 1;
        queue.tasks.insert((due, number), Box::new(task));
        drop(queue);
        self.changed.notify_one();
    }

    /// Runs all delayed tasks now. Each task receives `end`, the reason why its delay has ended.
    pub(super) fn run_all(&self, end: DelayEnd) {
        let tasks = std::mem::take(&mut self.queue.lock().tasks);
        tasks.into_values().for_each(|task| task(end));
    }

    /// Aborts all delays and stops the thread.
    pub(super) fn close(&self) {
        self.queue.lock().closed = true;
        self.changed.notify_one();
        self.run_all(DelayEnd::Abandoned);
    }

    fn work(&self) {
        let mut queue = self.queue.lock();
        while !queue.closed {
            match queue.tasks.first_key_value().map(|(&(due, _), _)| due) {
                None => self.changed.wait(&mut queue),
                Some(due) if due > Instant::now() => _ = self.changed.wait_until(&mut queue, due),
                Some(_) => {
                    let (_, task) = queue.tasks.pop_first().expect("it was just seen");
                    MutexGuard::unlocked(&mut queue, || task(DelayEnd::Due));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::*;

    #[test]
    fn replies_are_sent_when_due_or_when_aborted() {
        let delays = Delays::start().expect("a thread can be started");
        let (sender, answers) = channel();
        let answer = |name: &'static str| {
            let sender = sender.clone();
            move |end| sender.send((name, end)).expect("the test waits")
        };
        let now = Instant::now();
        delays.run_at(now + Duration::from_secs(3600), answer("never"));
        delays.run_at(now + Duration::from_millis(20), answer("second"));
        delays.run_at(now, answer("first"));
        let next = || answers.recv_timeout(Duration::from_secs(10)).expect("it is due");
        assert_eq!(next(), ("first", DelayEnd::Due));
        assert_eq!(next(), ("second", DelayEnd::Due));
        assert!(now.elapsed() >= Duration::from_millis(20));
        delays.close();
        assert_eq!(next(), ("never", DelayEnd::Abandoned));
    }
}
