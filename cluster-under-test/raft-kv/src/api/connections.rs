//! Limits the number and the idle time of client connections, because the log, the snapshots and the
//! connections to other nodes also need file descriptors.
//!
//! If a client connects and sends no complete request header, the node closes the connection after
//! [`Limits::idle_max`]. When the maximum number of connections is open, a new connection replaces the one
//! that has been idle for the longest time. A connection whose request is being answered is never replaced.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

/// The limits for client connections.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The maximum number of open client connections.
    pub(super) connections_max: usize,
    /// The maximum time that a connection may wait for the complete header of its next request.
    pub(super) idle_max: Duration,
}

impl Limits {
    /// The limits of a node: half of the usual 1,024 file descriptors, and an idle time of 1 minute.
    pub(super) const USUAL: Limits = Limits { connections_max: 512, idle_max: Duration::from_secs(60) };
}

/// The delay after a failed attempt to accept a connection.
const PAUSE: Duration = Duration::from_millis(50);

/// A function that answers requests.
pub(super) type Handler = Arc<dyn Fn(Request<Incoming>) -> Answering + Send + Sync>;
type Answering = Pin<Box<dyn Future<Output = hyper::Response<String>> + Send>>;

struct LimitedConnection {
    task: AbortHandle,
    /// The time at which the connection became idle, or `None` while a request is being answered.
    idle_since: Arc<Mutex<Option<Instant>>>,
}

/// Serves clients until the returned future is dropped.
pub(super) async fn serve(listener: TcpListener, handler: Handler, limits: Limits) -> io::Result<()> {
    let mut connections: VecDeque<LimitedConnection> = VecDeque::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                // `accept` fails if no file descriptors are left. Without a delay, this loop would retry at
                // once and use all CPU time.
                tracing::warn!("accept a client's connection: {error}");
                sleep(PAUSE).await;
                continue;
            }
        };
        connections.retain(|connection| !connection.task.is_finished());
        if connections.len() >= limits.connections_max && !close_idle(&mut connections) {
            tracing::debug!("rejected a client: {} connections are busy", connections.len());
            continue;
        }
        connections.push_back(open(stream, Arc::clone(&handler), limits));
    }
}

/// Closes the connection that has been idle for the longest time. Returns false if all connections are busy.
fn close_idle(connections: &mut VecDeque<LimitedConnection>) -> bool {
    let idle_since = |connection: &LimitedConnection| *connection.idle_since.lock().expect(UNPOISONED);
    let silent = connections.iter().enumerate();
    let silent = silent.filter_map(|(position, connection)| Some((idle_since(connection)?, position)));
    let Some((_, position)) = silent.min() else { return false };
    connections.remove(position).expect("it was just found").task.abort();
    true
}

fn open(stream: TcpStream, handler: Handler, limits: Limits) -> LimitedConnection {
    // Without TCP_NODELAY, Nagle's algorithm and delayed acknowledgements would add 40 ms to each small
    // reply.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!("set TCP_NODELAY for a client: {error}");
    }

    // The connection counts as idle except while a request is being handled.
    let idle_since = Arc::new(Mutex::new(Some(Instant::now())));
    let request_state = Arc::clone(&idle_since);
    let service = service_fn(move |request| {
        let request_state = Arc::clone(&request_state);
        let answer = handler(request);
        *request_state.lock().expect(UNPOISONED) = None;
        async move {
            let answer = answer.await;
            *request_state.lock().expect(UNPOISONED) = Some(Instant::now());
            Ok::<_, Infallible>(answer)
        }
    });

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.idle_max)
        .serve_connection(TokioIo::new(stream), service);
    let task = tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!("a client's connection ended: {error}");
        }
    });
    LimitedConnection { task: task.abort_handle(), idle_since }
}

const UNPOISONED: &str = "no thread panics while it holds the lock";

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(20);

    async fn server(limits: Limits) -> std::net::SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("there are ports");
        let address = listener.local_addr().expect("it is bound");
        let handler: Handler = Arc::new(|_| Box::pin(async { hyper::Response::new("well".to_owned()) }));
        tokio::spawn(serve(listener, handler, limits));
        address
    }

    /// Sends a text to the server and returns everything that the server sends until it closes the
    /// connection.
    async fn exchange(address: std::net::SocketAddr, text: &str) -> String {
        let mut stream = TcpStream::connect(address).await.expect("it listens");
        stream.write_all(text.as_bytes()).await.expect("it reads");
        let mut answer = String::new();
        // Ignore a read error: if the server closes a connection before it has read all data, the client gets
        // an error.
        let _ = timeout(DEADLINE, stream.read_to_string(&mut answer)).await.expect("it is closed in time");
        answer
    }

    const REQUEST: &str = "GET /health HTTP/1.1\r\nhost: n1\r\nconnection: close\r\n\r\n";

    #[tokio::test]
    async fn an_incomplete_request_times_out() {
        let address = server(Limits { idle_max: Duration::from_millis(20), ..Limits::USUAL }).await;
        assert!(!exchange(address, &REQUEST[..20]).await.contains("well"));
        assert!(!exchange(address, "").await.contains("well"));
        assert!(exchange(address, REQUEST).await.ends_with("well"));
    }

    #[tokio::test]
    async fn incomplete_requests_do_not_block_a_complete_one() {
        let address = server(Limits { connections_max: 8, ..Limits::USUAL }).await;
        let mut halves = Vec::new();
        for _ in 0..100 {
            let mut stream = TcpStream::connect(address).await.expect("it listens");
            // Ignore a write error: the server may already have closed this connection.
            let _ = stream.write_all(&REQUEST.as_bytes()[..20]).await;
            halves.push(stream);
        }
        assert!(exchange(address, REQUEST).await.ends_with("well"));
        let mut first = halves.swap_remove(0);
        let mut end = [0];
        let closed = timeout(DEADLINE, first.read(&mut end)).await.expect("the oldest connection is closed");
        assert!(matches!(closed, Ok(0) | Err(_)), "{closed:?}");
    }
}
