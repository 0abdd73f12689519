//! Load generator for etcd's JSON gateway. Each client has one connection and sends one request at a time.
//!
//! The client does as little work as possible: requests are prepared as bytes, and only the status and the
//! length of a response are parsed. The nodes run on the same CPUs, so an expensive client would slow down
//! both systems and hide the difference between them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Failure;

/// Number of keys.
const KEYS: usize = 1000;
/// Size of a value in bytes.
const VALUE_BYTES: usize = 256;
/// Duration of the warm-up before the measurement. During the warm-up, connections are opened and the system
/// reaches a steady state.
const WARM_UP: Duration = Duration::from_millis(500);
/// Duration of the measurement.
const MEASUREMENT: Duration = Duration::from_secs(2);
/// Delay after a failed request. Most requests fail while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A put of one key.
    Put,
    /// A linearizable read of one key.
    Read,
}

/// The result of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figures {
    /// Successful requests per second.
    pub rate: f64,
    /// The 99th percentile of the latency of successful requests, in seconds.
    pub p99: f64,
    /// The number of failed requests. The other figures do not include them.
    pub failed: usize,
}

/// Writes every key once, so that reads find a value.
pub(crate) async fn fill(node: SocketAddr) -> Result<(), Failure> {
    let mut connection = Connection::open(node).await?;
    for key in 0..KEYS {
        connection.send(&request(node, Kind::Put, key)).await?;
    }
    Ok(())
}

/// Runs `clients` clients in parallel and measures their requests. The clients are assigned to the nodes in
/// turn, beginning with the first node.
pub(crate) async fn measure(nodes: &[SocketAddr], clients: usize, kind: Kind) -> Result<Figures, Failure> {
    let requests = |node: SocketAddr| (0..KEYS).map(|key| request(node, kind, key)).collect::<Vec<_>>();
    let requests = nodes.iter().map(|node| Arc::new(requests(*node))).collect::<Vec<_>>();
    let begin = Instant::now() + WARM_UP;
    let mut tasks = JoinSet::new();
    for client in 0..clients {
        let at = client % nodes.len();
        // Each client begins with a different key.
        let first = client * KEYS / clients;
        tasks.spawn(run_client(nodes[at], Arc::clone(&requests[at]), first, begin));
    }
    let mut latencies = Vec::new();
    let mut failed = 0;
    while let Some(ended) = tasks.join_next().await {
        let (measured, failures) = ended??;
        latencies.extend(measured);
        failed += failures;
    }
    latencies.sort_unstable();
    let p99 = *latencies.get(latencies.len() * 99 / 100).ok_or("no request was answered")?;
    Ok(Figures { rate: latencies.len() as f64 / MEASUREMENT.as_secs_f64(), p99: p99.as_secs_f64(), failed })
}

/// Runs one client. Returns the latencies of its successful requests during the measurement, and the number
/// of its failed requests.
async fn run_client(
    node: SocketAddr,
    requests: Arc<Vec<Vec<u8>>>,
    first: usize,
    begin: Instant,
) -> Result<(Vec<Duration>, usize), Failure> {
    let mut connection = Connection::open(node).await?;
    let mut latencies = Vec::new();
    let mut failed = 0;
    for request in requests.iter().cycle().skip(first) {
        let sent = Instant::now();
        let outcome = connection.send(request).await.map(|_| ());
        let ended = Instant::now();
        if ended >= begin + MEASUREMENT {
            break;
        }
        match outcome {
            Ok(()) if ended >= begin => latencies.push(ended - sent),
            Ok(()) => {}
            Err(_) => {
                failed += 1;
                sleep(RETRY_DELAY).await;
                connection = Connection::open(node).await?;
            }
        }
    }
    Ok((latencies, failed))
}

fn request(node: SocketAddr, kind: Kind, key: usize) -> Vec<u8> {
    let key = BASE64.encode(format!("key{key:05}"));
    let (path, body) = match kind {
        Kind::Put => {
            ("/v3/kv/put", format!(r#"{{"key":"{key}","value":"{}"}}"#, BASE64.encode([b'v'; VALUE_BYTES])))
        }
        Kind::Read => ("/v3/kv/range", format!(r#"{{"key":"{key}"}}"#)),
    };
    post(node, path, &body)
}

fn post(node: SocketAddr, path: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    let head = format!("POST {path} HTTP/1.1\r\nhost: {node}\r\ncontent-type: application/json\r\n");
    format!("{head}content-length: {length}\r\n\r\n{body}").into_bytes()
}

/// Whether this node reports that it is the leader.
pub(crate) async fn leads(node: SocketAddr) -> Result<bool, Failure> {
    let mut connection = Connection::open(node).await?;
    let response = connection.send(&post(node, "/v3/maintenance/status", "{}")).await?;
    let status: serde_json::Value = serde_json::from_slice(response)?;
    Ok(status["leader"].is_string() && status["leader"] == status["header"]["member_id"])
}

struct Connection {
    stream: TcpStream,
    response: Vec<u8>,
}

impl Connection {
    async fn open(node: SocketAddr) -> Result<Self, Failure> {
        let stream = TcpStream::connect(node).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, response: Vec::with_capacity(4096) })
    }

    /// Sends a request and returns the body of the response. Any status other than 200 is an error.
    async fn send(&mut self, request: &[u8]) -> Result<&[u8], Failure> {
        self.stream.write_all(request).await?;
        self.response.clear();
        loop {
            if self.stream.read_buf(&mut self.response).await? == 0 {
                return Err("the node closed the connection".into());
            }
            if let Some(body) = body(&self.response)? {
                return Ok(&self.response[body..]);
            }
        }
    }
}

/// The offset of the body in a response. `None` if the response is not complete yet.
fn body(response: &[u8]) -> Result<Option<usize>, Failure> {
    let Some(end) = response.windows(4).position(|bytes| bytes == b"\r\n\r\n") else { return Ok(None) };
    let head = std::str::from_utf8(&response[..end])?;
    if !head.starts_with("HTTP/1.1 200 ") {
        return Err(format!("a request failed: {}", String::from_utf8_lossy(response)).into());
    }
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>())
    });
    let length = length.ok_or("a response has no content-length")??;
    Ok((response.len() >= end + 4 + length).then_some(end + 4))
}
