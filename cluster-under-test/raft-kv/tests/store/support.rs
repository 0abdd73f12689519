//! A cluster of real processes on the loopback interface, and a small HTTP client.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use evidence::history::NodeId;
use evidence::history::trace::{Trace, TraceLine};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A timeout that no passing test reaches.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Repeats `probe` until it returns a value.
pub(crate) fn until<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {DEADLINE:?}: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns an address that no other test uses. Each test process uses its own IP address in the loopback
/// network and assigns ports in ascending order. Other programs do not use this IP address, and the kernel
/// does not choose it for outgoing connections.
fn free_address() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(20_000);
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let address = Ipv4Addr::new(127, 64 | (high & 0x3f), middle, low.max(1));
    SocketAddr::new(IpAddr::V4(address), NEXT_PORT.fetch_add(1, Ordering::Relaxed))
}

/// A node process, with its addresses and files.
pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) client: SocketAddr,
    peers: String,
    pub(crate) dir: PathBuf,
    arguments: Vec<String>,
    process: Option<Child>,
}

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    dir: TempDir,
}

impl Cluster {
    /// Starts a cluster and waits for a leader.
    pub(crate) fn boot(name: &str, nodes: u64, more: &[&str]) -> Self {
        let cluster = Self::start(name, nodes, more);
        cluster.leader();
        cluster
    }

    /// Starts a cluster without waiting for a leader.
    pub(crate) fn start(name: &str, nodes: u64, more: &[&str]) -> Self {
        let dir = TempDir::with_prefix_in(name, env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
        let peers: Vec<String> = (1..=nodes).map(|id| format!("{id}={}", free_address())).collect();
        let nodes = (1..=nodes)
            .map(|id| {
                let node_dir = dir.path().join(format!("n{id}"));
                std::fs::create_dir_all(&node_dir).unwrap();
                let client = free_address();
                let trace = node_dir.join("trace.jsonl");
                let mut arguments: Vec<String> = [
                    ("--id", id.to_string()),
                    ("--peers", peers.join(",")),
                    ("--listen-client", client.to_string()),
                    ("--trace", trace.to_str().unwrap().to_owned()),
                    ("--failpoints", node_dir.join("failpoints").to_str().unwrap().to_owned()),
                    ("--heartbeat-ms", "50".into()),
                    ("--election-ms", "300".into()),
                ]
                .into_iter()
                .flat_map(|(flag, value)| [flag.to_owned(), value])
                .collect();
                arguments.extend(more.iter().map(|&argument| argument.to_owned()));
                Node { id, client, peers: peers.join(","), dir: node_dir, arguments, process: None }
            })
            .collect();
        let mut cluster = Self { nodes, dir };
        for node in &mut cluster.nodes {
            node.start();
        }
        cluster
    }

    pub(crate) fn node(&mut self, id: u64) -> &mut Node {
        &mut self.nodes[usize::try_from(id).unwrap() - 1]
    }

    /// Waits until a majority of the nodes agrees on the leader. Returns this leader.
    pub(crate) fn leader(&self) -> u64 {
        until("a leader that a majority knows", || {
            let statuses: Vec<Value> = self.nodes.iter().filter_map(Node::status).collect();
            let leader = statuses.iter().find(|status| status["isLeader"] == true)?;
            let agree = statuses.iter().filter(|status| {
                status["raftTerm"] == leader["raftTerm"] && status["leader"] == leader["leader"]
            });
            let majority = agree.count() > self.nodes.len() / 2;
            majority.then(|| leader["leader"].as_str().unwrap().parse().unwrap())
        })
    }

    /// Returns the address at which a node listens for its peers.
    pub(crate) fn peer(&self, id: u64) -> String {
        let prefix = format!("{id}=");
        let mut peers = self.nodes[0].peers.split(',');
        peers.find_map(|peer| peer.strip_prefix(&prefix)).expect("it is one of the nodes").to_owned()
    }

    pub(crate) fn others(&self, id: u64) -> Vec<u64> {
        self.nodes.iter().map(|node| node.id).filter(|other| *other != id).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.kill();
        }
        if std::thread::panicking() {
            eprintln!("the nodes' files are in {}", self.dir.path().display());
            self.dir.disable_cleanup(true);
        }
    }
}

impl Node {
    pub(crate) fn command(&self) -> Command {
        self.command_in(&self.dir.join("data"))
    }

    /// Returns the command that starts this node with another data directory.
    pub(crate) fn command_in(&self, data_dir: &Path) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raft-kv"));
        command.args(&self.arguments).arg("--data-dir").arg(data_dir);
        command
    }

    /// Arms the failpoints in `text`. An empty text disarms all failpoints.
    pub(crate) fn arm(&self, text: &str) {
        let beside = self.dir.join("failpoints.new");
        std::fs::write(&beside, text).unwrap();
        std::fs::rename(beside, self.dir.join("failpoints")).unwrap();
    }

    pub(crate) fn start(&mut self) {
        self.start_as(self.command());
    }

    /// Starts the node with the given command.
    pub(crate) fn start_as(&mut self, mut command: Command) {
        assert!(self.process.is_none(), "n{} runs already", self.id);
        let log =
            std::fs::OpenOptions::new().create(true).append(true).open(self.dir.join("stderr.log")).unwrap();
        self.process = Some(command.stderr(log).stdin(Stdio::null()).spawn().unwrap());
    }

    /// Whether the process is still running.
    pub(crate) fn is_running(&mut self) -> bool {
        self.process.as_mut().unwrap().try_wait().unwrap().is_none()
    }

    /// Sends SIGKILL if the node is running.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    /// Sends SIGTERM and returns the exit status.
    pub(crate) fn terminate(&mut self) -> ExitStatus {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.process.as_ref().unwrap().id()).unwrap());
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
        self.end()
    }

    /// Waits until the process ends and returns its exit status.
    pub(crate) fn end(&mut self) -> ExitStatus {
        // Clear `self.process` only after the process has ended, so that a process is also killed if its test
        // fails.
        let process = self.process.as_mut().unwrap();
        let status = until("the end of the node", || process.try_wait().unwrap());
        self.process = None;
        status
    }

    /// Returns everything that the node has written to standard error since its first start.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("stderr.log")).unwrap()
    }

    /// Returns all lines of the trace, except for an incomplete last line, which the node is still writing.
    pub(crate) fn trace(&self) -> Vec<TraceLine> {
        let text = std::fs::read_to_string(self.dir.join("trace.jsonl")).unwrap();
        let whole = text.rfind('\n').map_or("", |end| &text[..=end]);
        let (trace, warnings) = Trace::parse(whole, "trace.jsonl", NodeId(self.id as u16)).unwrap();
        assert!(warnings.is_empty(), "{warnings:?}");
        trace.lines().to_vec()
    }

    pub(crate) fn status(&self) -> Option<Value> {
        self.post("/v3/maintenance/status", &json!({})).filter(|(code, _)| *code == 200).map(|(_, body)| body)
    }

    /// Sends a POST request. Returns `None` if no complete reply arrives.
    pub(crate) fn post(&self, path: &str, body: &Value) -> Option<(u16, Value)> {
        self.http("POST", path, &body.to_string())
    }

    /// Sends a request without a content type, like a minimal client.
    pub(crate) fn http(&self, method: &str, path: &str, body: &str) -> Option<(u16, Value)> {
        let mut stream = TcpStream::connect_timeout(&self.client, DEADLINE).ok()?;
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            self.client,
            body.len()
        );
        stream.write_all(request.as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        let code = head.split(' ').nth(1)?.parse().ok()?;
        Some((code, serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {answer}"))))
    }

    /// Repeats a put until it is acknowledged. Use this function only if repeated puts of the key do no harm.
    pub(crate) fn put(&self, key: &str, value: &str) -> Value {
        let body = json!({ "key": BASE64.encode(key), "value": BASE64.encode(value) });
        until("an acknowledged put", || match self.post("/v3/kv/put", &body) {
            Some((200, answer)) => Some(answer),
            _ => None,
        })
    }

    /// Returns the value of a key from a linearizable read.
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        let body = json!({ "key": BASE64.encode(key) });
        let answer = until("an answered read", || match self.post("/v3/kv/range", &body) {
            Some((200, answer)) => Some(answer),
            _ => None,
        });
        Some(text(answer.get("kvs")?[0]["value"].as_str().unwrap()))
    }
}

/// Decodes base64 text.
pub(crate) fn text(encoded: &str) -> String {
    String::from_utf8(BASE64.decode(encoded).unwrap()).unwrap()
}

/// Encodes text as base64.
pub(crate) fn encode(text: &str) -> String {
    BASE64.encode(text)
}
