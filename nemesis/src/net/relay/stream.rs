//! Applies the rule of a link to one direction of a connection.
//!
//! Bytes wait while their link is cut. They are never dropped or reordered, because TCP would repair that.

use std::io;
use std::net::Shutdown;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;

use super::RelayState;
use crate::net::Rule;
use crate::net::link::Passage;

/// The maximum size of a *chunk*, the result of one read. The counters count a chunk as a packet.
const CHUNK_BYTES: usize = 16 * 1024;
/// If this many bytes of a connection wait, its sender must wait too. Linux has the same limit for a send buffer.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// The number of chunks that pass while no acknowledgement can return: the initial congestion window of RFC 6928.
const UNACKNOWLEDGED_MAX: u32 = 10;

impl RelayState {
    /// Forwards bytes over `link` until the source has closed the connection, or the sink no longer accepts bytes. `back` is
    /// the link of the acknowledgements. An error means that the source has reset the connection.
    pub(super) async fn forward(
        &self,
        source: &TcpStream,
        sink: &TcpStream,
        link: usize,
        back: usize,
    ) -> io::Result<()> {
        let space = Semaphore::new(WAITING_BYTES_MAX);
        let (queue, mut waiting) = mpsc::unbounded_channel();
        let receive = async {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let chunk = read(source, &mut buffer).await;
                let bytes = chunk.as_ref().map_or(0, Vec::len);
                let used = space.acquire_many(bytes as u32).await;
                // The end of the connection passes the link too, so a peer cannot detect a crash behind a partition.
                if queue.send((self.admit(link, bytes), chunk, used)).is_err() || bytes == 0 {
                    return std::future::pending().await;
                }
            }
        };
        let send = async {
            let mut unacknowledged = 0;
            while let Some((due, chunk, _used)) = waiting.recv().await {
                if let Some(delay) = due.checked_sub(self.started.elapsed()) {
                    sleep(delay).await;
                }
                unacknowledged = if self.is_cut(back) { unacknowledged + 1 } else { 0 };
                self.until(|| {
                    !self.is_cut(link) && (unacknowledged <= UNACKNOWLEDGED_MAX || !self.is_cut(back))
                })
                .await;
                let chunk = chunk?;
                if chunk.is_empty() || self.deliver(link, &chunk, sink).await.is_err() {
                    break;
                }
            }
            // If the sink has ended, the other direction reports that to the source.
            let _ = SockRef::from(sink).shutdown(Shutdown::Write);
            Ok(())
        };
        tokio::select! {
            biased;
            never = receive => never,
            result = send => result,
        }
    }

    /// Counts a chunk, and returns when it is due, as the time since the relay was started.
    fn admit(&self, link: usize, bytes: usize) -> Duration {
        let (rule, now) = (self.table.rule(link), self.started.elapsed());
        let due = match self.links[link].lock().travel_late(&rule, now, bytes) {
            Passage::Due { at, .. } => at,
            Passage::Overflowed => now,
        };
        let mut counted = self.table.counted(link);
        counted.seen += 1;
        counted.blocked += u64::from(self.cuts(link, &rule));
        counted.delayed += u64::from(due > now);
        due
    }

    async fn deliver(&self, link: usize, mut rest: &[u8], sink: &TcpStream) -> io::Result<()> {
        while !rest.is_empty() {
            self.until(|| !self.is_cut(link)).await;
            sink.writable().await?;
            // The rules cannot change while this lock is held, so no byte passes after a cut has returned.
            let rules = self.table.rules();
            if self.cuts(link, &rules[link]) {
                continue;
            }
            let bytes = match sink.try_write(rest) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                written => written?,
            };
            rest = &rest[bytes..];
            self.table.counted(link).delivered += 1;
        }
        Ok(())
    }

    pub(super) fn is_cut(&self, link: usize) -> bool {
        self.cuts(link, &self.table.rule(link))
    }

    fn cuts(&self, link: usize, rule: &Rule) -> bool {
        self.links[link].lock().is_down(rule, self.started.elapsed())
    }

    /// Waits until a condition on the rules holds.
    pub(super) async fn until(&self, holds: impl Fn() -> bool) {
        self.changes.subscribe().wait_for(|()| holds()).await.expect("the relay has the sender");
    }
}

/// Returns the next chunk, which is empty at the end of the stream.
async fn read(source: &TcpStream, buffer: &mut [u8]) -> io::Result<Vec<u8>> {
    loop {
        source.readable().await?;
        if crate::clock::stepped::is_on() {
            // The sender may wait for an acknowledgement, whose delay would take real time.
            SockRef::from(source).set_tcp_quickack(true)?;
        }
        match source.try_read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            bytes => return Ok(buffer[..bytes?].to_vec()),
        }
    }
}
