//! Applies the rule of a link to one direction of a TCP connection.
//!
//! The [relay](super) is the TCP proxy that injects network faults without namespaces. A *link* is one
//! direction between two nodes, or a node and the harness. Its *rule* is what the faults in force do to it.
//!
//! Rules describe packets, but the relay sees only a byte stream. So it reproduces what a program would
//! observe: delays and bandwidth limits postpone bytes, and a cut link holds them until the heal. Bytes are
//! never dropped or reordered, because TCP would repair that.

use std::io;
use std::net::Shutdown;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;

use super::RelayState;
use crate::net::Rule;
use crate::net::link::Transmission;

/// The maximum size of a *chunk*, the result of one read. The link's packet counters count a chunk as a
/// packet.
const CHUNK_BYTES: usize = 16 * 1024;
/// With this many bytes queued, the relay stops reading, which blocks the sender. It is Linux's default
/// maximum for a send buffer.
pub(super) const WAITING_BYTES_MAX: usize = 4 << 20;
/// The number of chunks that pass while only the opposite link is cut. Real TCP would get no acknowledgements
/// then, and stop when its congestion window is full. This is the initial window of RFC 6928.
const UNACKNOWLEDGED_MAX: u32 = 10;

impl RelayState {
    /// Forwards bytes over `link` until the source has closed the connection, or the sink no longer accepts
    /// bytes. `back` is the link of the acknowledgements. An error means that the source has reset the
    /// connection.
    pub(super) async fn forward(
        &self,
        source: &TcpStream,
        sink: &TcpStream,
        link: usize,
        back: usize,
    ) -> io::Result<()> {
        // Reading and writing run concurrently, with a queue between them. Otherwise the delays of successive
        // chunks would add up.
        let space = Semaphore::new(WAITING_BYTES_MAX);
        let (queue, mut waiting) = mpsc::unbounded_channel();

        let receive = async {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let chunk = read(source, &mut buffer).await;
                let bytes = chunk.as_ref().map_or(0, Vec::len);
                // Only a probe, the harness's own test connection, has no link back.
                self.table.counted(link).with_data += u64::from(bytes > 0 && link != back);

                let used = space.acquire_many(bytes as u32).await;
                // A FIN (an empty chunk) or a RST (an error) is queued like data, so a peer cannot detect a
                // crash behind a partition.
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

                // While the link back is cut, only a limited number of chunks may pass, as if TCP were
                // waiting for acknowledgements.
                unacknowledged = if self.is_cut(back) { unacknowledged + 1 } else { 0 };
                self.wait_until(|| {
                    !self.is_cut(link) && (unacknowledged <= UNACKNOWLEDGED_MAX || !self.is_cut(back))
                })
                .await;

                let chunk = chunk?;
                if chunk.is_empty() || self.deliver(link, &chunk, sink).await.is_err() {
                    break;
                }
            }

            // Pass the FIN on. If the sink has failed instead, the opposite direction reports that to the
            // source.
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
        let rule = self.table.rule(link);
        let now = self.started.elapsed();
        let due = match self.links[link].lock().travel_intact(&rule, now, bytes) {
            Transmission::Due { at, .. } => at,
            Transmission::Overflowed => now,
        };
        let mut counted = self.table.counted(link);
        counted.seen += 1;
        counted.blocked += u64::from(self.cuts(link, &rule));
        counted.delayed += u64::from(due > now);
        due
    }

    async fn deliver(&self, link: usize, mut rest: &[u8], sink: &TcpStream) -> io::Result<()> {
        while !rest.is_empty() {
            self.wait_until(|| !self.is_cut(link)).await;
            sink.writable().await?;
            // Check again under the lock of the rules, and hold it during the write. So no byte passes after
            // `Network::set` has cut the link.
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
    pub(super) async fn wait_until(&self, holds: impl Fn() -> bool) {
        self.changes.subscribe().wait_for(|()| holds()).await.expect("the relay has the sender");
    }
}

/// Returns the next chunk, which is empty at the end of the stream.
pub(super) async fn read(source: &TcpStream, buffer: &mut [u8]) -> io::Result<Vec<u8>> {
    loop {
        source.readable().await?;
        if crate::time::stepper::is_on() {
            // The sender may be waiting for an acknowledgement, and the kernel's timer for delayed ones runs
            // in real time.
            SockRef::from(source).set_tcp_quickack(true)?;
        }
        match source.try_read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            bytes => return Ok(buffer[..bytes?].to_vec()),
        }
    }
}
