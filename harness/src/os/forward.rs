//! Forwards TCP connections to a node, so that the nodes of `harness up` are reachable from outside the sandbox.
//!
//! Each connection uses two file descriptors of this process, which also needs descriptors for the cluster. So the
//! number of connections and the idle time of a connection are limited.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, interval_at, sleep};

/// Limits for the connections to one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Maximum number of open connections. Further clients wait until a connection ends.
    pub connections_max: usize,
    /// Minimum idle time after which a connection is closed. The harness checks for idle connections at this interval,
    /// so a connection may stay idle for up to twice this time.
    pub idle_max: Duration,
}

impl Limits {
    /// The limits for one node in a cluster of `nodes` nodes. All connections together use at most half of the 1,024
    /// descriptors that a process may usually open. The idle time is ten minutes, because a user may type commands
    /// manually.
    pub(crate) fn for_each_of(nodes: usize) -> Limits {
        Limits { connections_max: (256 / nodes.max(1)).max(1), idle_max: Duration::from_secs(600) }
    }
}

/// Delay before the next attempt after a connection could not be accepted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Accepts connections and forwards them to the node, until this future is dropped.
pub(crate) async fn forward(listener: TcpListener, node: SocketAddr, limits: Limits) {
    let permits = Arc::new(Semaphore::new(limits.connections_max));
    loop {
        let permit = Arc::clone(&permits).acquire_owned().await.expect("the semaphore is never closed");
        let Ok((outside, _)) = listener.accept().await else {
            // No file descriptor is left. Wait until an open connection ends.
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        tokio::spawn(async move {
            let _permit = permit;
            // If the node is down, close the connection, as the kernel of a real machine would do.
            if let Ok(mut inside) = TcpStream::connect(node).await {
                let was_used = AtomicBool::new(false);
                let mut outside = ActivityMonitor { stream: outside, was_used: &was_used };
                tokio::select! {
                    _ = copy_bidirectional(&mut outside, &mut inside) => (),
                    () = until_idle(&was_used, limits.idle_max) => (),
                }
            }
        });
    }
}

async fn until_idle(was_used: &AtomicBool, idle_max: Duration) {
    let mut checks = interval_at(Instant::now() + idle_max, idle_max);
    loop {
        checks.tick().await;
        if !was_used.swap(false, Ordering::Relaxed) {
            return;
        }
    }
}

/// A connection that records whether data was sent or received.
struct ActivityMonitor<'a> {
    stream: TcpStream,
    was_used: &'a AtomicBool,
}

impl AsyncRead for ActivityMonitor<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.was_used.fetch_or(read.is_ready(), Ordering::Relaxed);
        read
    }
}

impl AsyncWrite for ActivityMonitor<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.was_used.fetch_or(written.is_ready(), Ordering::Relaxed);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(20);

    /// Starts an echo server in place of a node, and forwards connections to this server with these limits. Returns the
    /// address for clients.
    async fn echo(limits: Limits) -> SocketAddr {
        let node = TcpListener::bind("127.0.0.1:0").await.expect("there are ports");
        let outside = TcpListener::bind("127.0.0.1:0").await.expect("there are ports");
        let address = outside.local_addr().expect("it is bound");
        tokio::spawn(forward(outside, node.local_addr().expect("it is bound"), limits));
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = node.accept().await {
                tokio::spawn(async move {
                    let (mut reader, mut writer) = stream.split();
                    tokio::io::copy(&mut reader, &mut writer).await
                });
            }
        });
        address
    }

    #[tokio::test]
    async fn idle_connections_are_closed_so_that_waiting_clients_connect() {
        let address = echo(Limits { connections_max: 4, idle_max: Duration::from_millis(50) }).await;
        let mut idle = Vec::new();
        for _ in 0..20 {
            idle.push(TcpStream::connect(address).await.expect("it listens"));
        }
        // This client waits until earlier connections are closed.
        let mut client = TcpStream::connect(address).await.expect("it listens");
        client.write_all(b"hello").await.expect("it is open");
        let mut answer = [0; 5];
        timeout(DEADLINE, client.read_exact(&mut answer)).await.expect("in time").expect("it is answered");
        assert_eq!(&answer, b"hello");
        for mut stream in idle {
            let closed = timeout(DEADLINE, stream.read(&mut answer)).await.expect("it is closed in time");
            assert!(matches!(closed, Ok(0) | Err(_)), "{closed:?}");
        }
    }
}
