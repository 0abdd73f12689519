//! Group commit: one thread writes all waiting data and syncs it with one call.
//!
//! Syncing a hundred records takes as long as syncing one. During a sync, the node continues and submits more
//! writes, which share the next sync. The first error ends the thread, because after a failed sync the
//! content of the disk is unknown.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use super::{Storage, StorageError};
use crate::raft::Write;

/// Maximum number of writes that share a sync. This maximum limits the size of the buffer and the delay of
/// the first write.
const BATCH_WRITES_MAX: usize = 512;

/// The thread that owns the [`Storage`], and the queue of writes to it.
///
/// The queue of writes needs no limit of its own. Almost all writes result from entries that a leader sends
/// and from requests of clients. Leaders and clients soon stop sending if they receive no replies, and the
/// replies wait for the writes.
#[derive(Debug)]
pub struct Writer {
    queue: Sender<Write>,
    thread: JoinHandle<()>,
}

impl Writer {
    /// Starts the thread that writes to the disk. This thread reports the `seq` of the last durable write, or
    /// the error that ended the thread.
    pub fn start(
        storage: Storage,
        report: impl Fn(Result<u64, StorageError>) + Send + 'static,
    ) -> std::io::Result<Self> {
        let (queue, writes) = channel();
        let thread = std::thread::Builder::new()
            .name("storage".into())
            .spawn(move || run(storage, &writes, &report))?;
        Ok(Self { queue, thread })
    }

    /// Submits a write. Writes become durable in the order of the calls.
    pub fn submit(&self, write: Write) {
        // Sending fails only if the thread has ended with an error, which the thread has already reported.
        let _ = self.queue.send(write);
    }

    /// Waits until all submitted writes are durable.
    pub fn stop(self) {
        drop(self.queue);
        if let Err(panic) = self.thread.join() {
            std::panic::resume_unwind(panic);
        }
    }
}

fn run(mut storage: Storage, writes: &Receiver<Write>, report: &dyn Fn(Result<u64, StorageError>)) {
    while let Ok(first) = writes.recv() {
        let batch: Vec<Write> =
            std::iter::once(first).chain(writes.try_iter().take(BATCH_WRITES_MAX - 1)).collect();
        let last = batch.last().expect("the batch has its first write").seq;
        let outcome = storage.write(batch).map(|()| last);
        let failed = outcome.is_err();
        report(outcome);
        if failed {
            return;
        }
    }
}
