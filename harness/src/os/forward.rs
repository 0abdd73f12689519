//! Forwards TCP connections to a node, so that the nodes of `harness up` are reachable from outside the
//! sandbox.
//!
//! Each connection uses two file descriptors of this process, which also needs descriptors for the cluster.
//! So the number of connections and the idle time of a connection are limited.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// Limits for the connections to one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionLimits {
    /// Maximum number of open connections. Extra clients wait until a connection ends.
    pub connections_max: usize,
    /// Minimum idle time after which a connection is closed. The harness checks for idle connections at this
    /// interval, so a connection may stay idle for up to twice this time.
    pub idle_max: Duration,
}

impl ConnectionLimits {
    /// The limits for one node in a cluster of `nodes` nodes. All connections together use at most half of
    /// the 1,024 descriptors that a process may usually open. The idle time is ten minutes, because a user
    /// may type commands manually.
    pub(crate) fn for_each_of(nodes: usize) -> ConnectionLimits {
        ConnectionLimits { connections_max: (256 / nodes.max(1)).max(1), idle_max: Duration::from_secs(600) }
    }
}

/// Delay before the next attempt after a connection could not be accepted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Accepts connections and forwards them to the node, until this future is dropped.
pub(crate) async fn forward(listener: TcpListener, node: SocketAddr, limits: ConnectionLimits) {
    let permits = Arc::new(Semaphore::new(limits.connections_max));
    loop {
        let permit = Arc::clone(&permits).acquire_owned().await.expect("the semaphore is never closed");
        let Ok((mut outside, _)) = listener.accept().await else {
            // No file descriptor is left. Wait until an open connection ends.
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        tokio::spawn(async move {
            let _permit = permit;
            // If the node is down, close the connection, as the kernel of a real machine would do.
            if let Ok(mut inside) = TcpStream::connect(node).await {
                let was_used = AtomicBool::new(false);
                let (from_client, to_client) = outside.split();
                let (from_node, to_node) = inside.split();
                tokio::select! {
                    _ = async { tokio::try_join!(copy(from_client, to_node, &was_used), copy(from_node, to_client, &was_used)) } => (),
                    () = until_idle(&was_used, limits.idle_max) => (),
                }
            }
        });
    }
}

/// Copies one direction of a connection until its end.
async fn copy(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, was_used: &AtomicBool) -> io::Result<()> {
    let mut buffer = [0; 8192];
    while let length @ 1.. = from.read(&mut buffer).await? {
        was_used.store(true, Ordering::Relaxed);
        to.write_all(&buffer[..length]).await?;
    }
    to.shutdown().await
}

async fn until_idle(was_used: &AtomicBool, idle_max: Duration) {
    sleep(idle_max).await;
    while was_used.swap(false, Ordering::Relaxed) {
        sleep(idle_max).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(20);

    /// Starts an echo server in place of a node, and forwards connections to this server with these limits.
    /// Returns the address for clients.
    async fn echo(limits: ConnectionLimits) -> SocketAddr {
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
        let address =
            echo(ConnectionLimits { connections_max: 4, idle_max: Duration::from_millis(50) }).await;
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
