//! A client for Redis that finds the master through the sentinels, as the Redis documentation requires.
//!
//! Each client belongs to one node. The client gets the address of the master from the sentinel of its node,
//! and checks with the command `ROLE` that the server at this address is a master. The client looks for the
//! master again after an error, and when the sentinel reports a new master or closes the connection. The
//! client sends one command at a time, has one timeout for the whole operation, and does not retry commands.
//! The completion of an operation depends on the response of the server:
//!
//! | result | completion |
//! |---|---|
//! | no master is known or reachable, or the command was sent in part | `fail`: nothing was executed |
//! | a reply | `ok` |
//! | an error that rejects a command without executing it (`READONLY`, `LOADING`, …) | `fail` |
//! | any other result of a read | `fail`: a read has no effect |
//! | any other result of an update | `info` |
//! | fewer than `wait_replicas` replicas acknowledge the update in time | `info`: the master has applied it |
//!
//! The client reads and updates the objects of a workload with these commands:
//!
//! | object | read | update |
//! |---|---|---|
//! | register | `GET` | `SET`, `DEL`; a compare-and-set is a script |
//! | counter | `GET` | `INCRBY` |
//! | set | `SMEMBERS` | `SADD` |
//! | list, queue | `LRANGE` | `RPUSH`, `LPOP` |
//!
//! A partition separates nodes from each other, but not from clients. So a client can reach the master even
//! if the node of the client cannot.
//!
//! For other systems that implement Redis's protocol, the client uses no sentinels and connects directly to
//! the server of its node. If that server answers `MOVED` with the address of another node, it has not
//! executed the command, and the client sends it there. The next operation begins at its own node again, so
//! that each node is still asked.

use crate::protocol::operations::{ListedOperation, is_listed};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use evidence::history::Object;
use evidence::history::{Completion, FailureReason, NodeId, Op, OpKind, Reply, Value};
use resp_rs::resp2::Frame;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::error::Error;
use crate::node::NodeSpec;
use crate::node::settings::Reads;
use crate::protocol::{BoxFuture, Client, ClientOptions, OpResult, RequestError, fail, info};
use connection::RedisConnection;

mod connection;

/// The time within which all replicas of a new cluster must have synchronized with the master.
const COPY_MAX: Duration = Duration::from_secs(20);

/// The maximum number of redirects of one command. Two nodes may name each other.
const REDIRECTS_MAX: usize = 3;

/// Returns commands with which a user can try out the server at this address.
pub(crate) fn examples(address: SocketAddr) -> Vec<String> {
    let host = address.ip();
    let port = address.port();
    ["role", "set hi there", "get hi"].map(|words| format!("redis-cli -h {host} -p {port} {words}")).to_vec()
}

/// The errors with which a server rejects a command without executing it.
const REJECTIONS: &[&str] = &[
    "READONLY",
    "LOADING",
    "MASTERDOWN",
    "MOVED",
    "REDIRECT",
    "NOREPLICAS",
    "MISCONF",
    "OOM",
    "BUSY",
    "NOAUTH",
    "NOPERM",
    "WRONGTYPE",
];

/// The errors that are normal under faults, but after which a command may still take effect. Redis sends
/// `CLUSTERDOWN` before it executes a command, but uhaha also when its leader is deposed during a commit.
const OUTAGES: &[&str] = &["CLUSTERDOWN"];

/// A Lua script that sets the key to the second argument if the current value equals the first argument.
/// Otherwise, the script returns the current value.
const SWAP: &str = "local held = redis.call('GET', KEYS[1]) \
    if held == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) return {'swapped'} end return {'holds', held}";

/// How clients reach a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [client.redis]")]
pub struct RedisOptions {
    /// The client port of each node.
    pub(crate) port: u16,
    /// The operations that the server supports. By default, the server must support all operations of the
    /// Redis client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) operations: Option<Vec<ListedOperation>>,
    /// The sentinel of each node, which reports the master. Without it, a client uses the server of its node.
    pub(crate) sentinel: Option<Sentinel>,
    /// The number of replicas that must have received a write before the client reports success, or a
    /// placeholder for it.
    pub(crate) wait_replicas: Option<String>,
    /// The shell commands that `harness up` suggests.
    #[serde(default)]
    pub(crate) examples: Vec<String>,
}

impl RedisOptions {
    /// Returns whether the client has a command for this operation, and the server supports that command.
    pub(crate) fn supports(&self, object: Object, kind: OpKind) -> bool {
        let has_command = matches!(
            (object, kind),
            (Object::Register, OpKind::Read | OpKind::Write | OpKind::Cas | OpKind::Delete)
                | (Object::List, OpKind::Read | OpKind::Append)
                | (Object::Set | Object::Counter, OpKind::Read | OpKind::Add)
                | (Object::Queue, OpKind::Enqueue | OpKind::Dequeue)
        );
        has_command && self.operations.as_ref().is_none_or(|list| is_listed(list, object, kind))
    }
}

/// The sentinel of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as { port = 26379, master = \"mymaster\" }")]
pub(crate) struct Sentinel {
    /// Its port.
    pub port: u16,
    /// The name under which it monitors the master.
    pub master: String,
}

/// A Redis client that belongs to one node.
pub(crate) struct RedisClient {
    node: NodeSpec,
    port: u16,
    sentinel: Option<Sentinel>,
    wait_replicas: u16,
    options: ClientOptions,
    deadline: Instant,
    /// The connection to the server that was the master when the client last checked.
    master: Option<RedisConnection>,
    /// The connection on which the sentinel reports a new master.
    master_changes: Option<RedisConnection>,
    /// The connection to the server of the node, for serializable reads.
    local: Option<RedisConnection>,
    /// The server that has got the command of the last operation.
    last_address: Option<SocketAddr>,
    pub(crate) is_expected_error: ErrorFilter,
}

/// Says whether a command may take effect despite this error, so that it must not be sent again.
type ErrorFilter = Box<dyn Fn(&str) -> bool + Send + Sync>;

impl RedisClient {
    pub(crate) fn new(
        node: NodeSpec,
        server: &RedisOptions,
        wait_replicas: u16,
        options: ClientOptions,
    ) -> Self {
        Self {
            node,
            port: server.port,
            sentinel: server.sentinel.clone(),
            wait_replicas,
            options,
            deadline: Instant::now(),
            master: None,
            master_changes: None,
            local: None,
            last_address: None,
            is_expected_error: Box::new(|_| false),
        }
    }

    async fn perform(&mut self, op: &Op) -> OpResult<Reply> {
        self.deadline = Instant::now() + self.options.timeout;
        self.last_address = None;
        match op {
            Op::Read { key } => self.read(key).await,
            Op::Write { key, value } => {
                self.update(&["SET", key, &self.options.padding.text(key, *value)], |answer| {
                    (answer.as_str() == Some("OK")).then_some(Reply::Write)
                })
                .await
            }
            Op::Delete { key } => self.update(&["DEL", key], counted(Reply::Delete)).await,
            Op::Cas { key, from, to } => {
                let [from, to] = [from, to].map(|value| self.options.padding.text(key, *value));
                let words = ["EVAL", SWAP, "1", key, &from, &to];
                self.update(&words, swapped).await
            }
            Op::Add { key, value } => {
                let command = if self.options.object == Object::Set { "SADD" } else { "INCRBY" };
                self.update(&[command, key, &value.to_string()], counted(Reply::Add)).await
            }
            Op::Append { key, value } => {
                self.update(&["RPUSH", key, &value.to_string()], counted(Reply::Append)).await
            }
            Op::Enqueue { key, value } => {
                self.update(&["RPUSH", key, &value.to_string()], counted(Reply::Enqueue)).await
            }
            Op::Dequeue { key } => {
                self.update(&["LPOP", key], |answer| Some(Reply::Dequeue { value: number(answer)? })).await
            }
            // The harness rejects workloads with these operations before a run, because `supports` excludes
            // them.
            Op::Acquire { .. }
            | Op::Release { .. }
            | Op::Campaign { .. }
            | Op::Resign { .. }
            | Op::Renew { .. }
            | Op::Watch { .. }
            | Op::Txn { .. }
            | Op::Drain { .. }
            | Op::Other(_) => fail("the Redis client does not support this operation"),
        }
    }

    async fn read(&mut self, key: &str) -> OpResult<Reply> {
        let answer = match self.options.object {
            Object::Register
            | Object::Counter
            | Object::Lock
            | Object::Election
            | Object::Lease
            | Object::Custom => self.ask(&["GET", key]).await?,
            Object::Set => self.ask(&["SMEMBERS", key]).await?,
            Object::List | Object::Queue => self.ask(&["LRANGE", key, "0", "-1"]).await?,
        };
        let reply = match &answer {
            Frame::Array(Some(items)) => {
                let values = items.iter().map(|item| number(item).flatten()).collect::<Option<_>>();
                values.map(|values| Reply::ReadList { values })
            }
            single => number(single).map(|value| Reply::Read { value }),
        };
        reply.map_or_else(|| fail(FailureReason::invalid_response(&format!("{answer:?}"))), Ok)
    }

    /// Sends a command that does not change any key.
    async fn ask(&mut self, words: &[&str]) -> OpResult<Frame> {
        let mut connection = match self.options.reads {
            Reads::Serializable => match self.local.take().filter(RedisConnection::is_quiet) {
                Some(local) => local,
                None => self.connect(self.port).await?,
            },
            Reads::ReadIndex | Reads::Lease => self.master().await?,
        };
        match self.ask_and_follow(&mut connection, &mut None, words, true).await {
            Ok(Frame::Error(reason)) => fail(error_reply(&reason)),
            Ok(answer) => {
                let kept = if self.options.reads == Reads::Serializable {
                    &mut self.local
                } else {
                    &mut self.master
                };
                *kept = Some(connection);
                Ok(answer)
            }
            Err(error) => fail(error.reason),
        }
    }

    /// Sends the master a command that changes a key. After an error, the next operation asks the sentinel
    /// for the master again.
    async fn update(
        &mut self,
        words: &[&str],
        read: impl FnOnce(&Frame) -> Option<Reply>,
    ) -> OpResult<Reply> {
        let mut connection = self.master().await?;
        let mut redirected = None;
        let reply = match self.ask_and_follow(&mut connection, &mut redirected, words, false).await {
            Ok(Frame::Error(error)) if is_one_of(REJECTIONS, &error) => return fail(error_reply(&error)),
            Ok(Frame::Error(error)) => return info(error_reply(&error)),
            Ok(answer) => match read(&answer) {
                Some(reply) => reply,
                None => return info(FailureReason::invalid_response(&format!("{answer:?}"))),
            },
            Err(error) if error.may_have_effect => return info(error.reason),
            Err(error) => return fail(error.reason),
        };

        let had_effect = !matches!(reply, Reply::NotSwapped { .. } | Reply::Dequeue { value: None });
        if had_effect && self.wait_replicas > 0 {
            wait(redirected.as_mut().unwrap_or(&mut connection), self.wait_replicas.into(), self.deadline)
                .await?;
        }

        self.master = Some(connection);
        Ok(reply)
    }

    /// Sends a command, and follows redirects. After one, `redirected` has the connection on which the reply
    /// came.
    async fn ask_and_follow(
        &mut self,
        own: &mut RedisConnection,
        redirected: &mut Option<RedisConnection>,
        words: &[&str],
        may_repeat: bool,
    ) -> Result<Frame, RequestError> {
        self.last_address = Some(own.address);
        own.response_bytes_max = self.options.padding.response_bytes_max();
        let mut answer = own.ask(words, self.deadline).await?;
        for _ in 0..REDIRECTS_MAX {
            let Some(address) = self.redirect_in(&answer, may_repeat) else { break };
            self.last_address = Some(address);
            let opened = RedisConnection::open(address, self.deadline).await;
            let connection = redirected.insert(opened.map_err(|reason| RequestError::unsent(reason.text))?);
            connection.response_bytes_max = own.response_bytes_max;
            answer = connection.ask(words, self.deadline).await?;
        }
        Ok(answer)
    }

    /// Reads `MOVED SLOT HOST:PORT`, or Valkey's `REDIRECT HOST:PORT`. Only a node of the run can be the
    /// target.
    fn redirect_in(&self, answer: &Frame, may_repeat: bool) -> Option<SocketAddr> {
        let Frame::Error(text) = answer else { return None };
        let text = str::from_utf8(text)
            .ok()
            .filter(|text| text.starts_with("MOVED ") || text.starts_with("REDIRECT "))?;
        if !may_repeat && (self.is_expected_error)(text) {
            return None;
        }
        let (host, port) = text.rsplit(' ').next()?.rsplit_once(':')?;
        Some((self.node.member_in(host)?.1, port.parse().ok()?).into())
    }

    /// Removes the connection to the master from the client and returns it, or opens a new connection. If the
    /// system has no sentinels, returns a connection to the server of the client's node. After a successful
    /// command, the caller stores the connection in the client again.
    async fn master(&mut self) -> OpResult<RedisConnection> {
        let known = self.master.take().filter(RedisConnection::is_quiet);
        let Some(Sentinel { port, master: name }) = self.sentinel.clone() else {
            return match known {
                Some(server) => Ok(server),
                None => self.connect(self.port).await,
            };
        };

        // The known master is kept while the sentinel has announced no change.
        if let Some(master) = known
            && self.master_changes.as_ref().is_some_and(RedisConnection::is_quiet)
        {
            return Ok(master);
        }

        // Subscribe to changes of the master before requesting the address of the master. In the opposite
        // order, the client could miss a change between the two requests.
        let mut master_changes = self.connect(port).await?;
        if let Err(error) = master_changes.ask(&["SUBSCRIBE", "+switch-master"], self.deadline).await {
            return fail(format!("request to the sentinel failed: {}", error.reason.text));
        }
        self.master_changes = Some(master_changes);

        let mut sentinel = self.connect(port).await?;
        let words = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &name];
        let address = match sentinel.ask(&words, self.deadline).await {
            Ok(answer) => address(&answer),
            Err(error) => return fail(format!("request to the sentinel failed: {}", error.reason.text)),
        };
        let Some(address) = address else { return fail("the sentinel does not report a master") };

        // The answer of the sentinel may be out of date, so the server must confirm its role.
        let mut master = RedisConnection::open(address, self.deadline).await.or_else(fail)?;
        match master.ask(&["ROLE"], self.deadline).await {
            Ok(Frame::Array(Some(role))) if role.first().and_then(Frame::as_str) == Some("master") => {
                Ok(master)
            }
            Ok(_) => fail(format!("{address} is not a master")),
            Err(error) => fail(error.reason),
        }
    }

    /// Gets the replicas from the sentinel, and waits until all of them have synchronized with the master.
    async fn wait_for_all_replicas(&mut self) -> OpResult<()> {
        let Some(Sentinel { port, master: name }) = self.sentinel.clone() else { return Ok(()) };
        let mut sentinel = self.connect(port).await?;
        let replicas = match sentinel.ask(&["SENTINEL", "REPLICAS", &name], self.deadline).await {
            Ok(Frame::Array(Some(replicas))) => replicas.len(),
            other => return fail(format!("request to the sentinel failed: {other:?}")),
        };
        let mut master = self.master().await?;
        wait(&mut master, replicas as i64, self.deadline).await
    }

    /// Opens a connection to this port of the client's node.
    async fn connect(&self, port: u16) -> OpResult<RedisConnection> {
        RedisConnection::open((sandbox::net::current_address(self.node.address), port).into(), self.deadline)
            .await
            .or_else(fail)
    }
}

/// Reads the reply to a command that returns a count if it succeeds.
fn counted(reply: Reply) -> impl FnOnce(&Frame) -> Option<Reply> {
    |answer| matches!(answer, Frame::Integer(_)).then_some(reply)
}

/// Every error other than a [rejection](REJECTIONS) or an [outage](OUTAGES) is undeclared.
fn error_reply(error: &[u8]) -> FailureReason {
    let undeclared = !is_one_of(REJECTIONS, error) && !is_one_of(OUTAGES, error);
    FailureReason { undeclared, ..String::from_utf8_lossy(error).into() }
}

/// Whether an error begins with one of these codes.
fn is_one_of(codes: &[&str], error: &[u8]) -> bool {
    codes.iter().any(|code| error.split(|&byte| byte == b' ').next() == Some(code.as_bytes()))
}

/// Waits until at least `replicas` replicas have acknowledged all writes that were sent on this connection.
async fn wait(connection: &mut RedisConnection, replicas: i64, deadline: Instant) -> OpResult<()> {
    let left = deadline.saturating_duration_since(Instant::now());
    // A timeout of 0 ms would mean that `WAIT` never times out.
    let left_ms = left.as_millis().max(1).to_string();
    match connection.ask(&["WAIT", &replicas.to_string(), &left_ms], deadline).await {
        Ok(Frame::Integer(acknowledged)) if acknowledged >= replicas => Ok(()),
        Ok(Frame::Integer(acknowledged)) => {
            info(format!("{acknowledged} of {replicas} replicas acknowledged the write in time"))
        }
        Ok(other) => info(format!("unexpected reply to WAIT: {other:?}")),
        Err(error) => info(format!("WAIT failed: {}", error.reason.text)),
    }
}

/// Parses the value of a key. Returns `None` if the value is not a number, and `Some(None)` if the key does
/// not exist.
fn number(answer: &Frame) -> Option<Option<Value>> {
    if answer.is_null() { Some(None) } else { answer.as_str()?.parse().ok().map(Some) }
}

fn swapped(answer: &Frame) -> Option<Reply> {
    match answer.as_array()? {
        [_] => Some(Reply::Swapped),
        [_, seen] => Some(Reply::NotSwapped { seen: number(seen)? }),
        _ => None,
    }
}

fn address(answer: &Frame) -> Option<SocketAddr> {
    let [ip, port] = answer.as_array()? else { return None };
    Some((ip.as_str()?.parse::<Ipv4Addr>().ok()?, port.as_str()?.parse().ok()?).into())
}

impl Client for RedisClient {
    fn last_node(&self) -> Option<NodeId> {
        self.node.member_at(self.last_address?)
    }

    /// Waits until every replica has synchronized with the master. Before this synchronization, a new cluster
    /// is not ready for operations.
    fn prepare(&mut self) -> BoxFuture<'_, crate::error::Result<()>> {
        Box::pin(async move {
            self.deadline = Instant::now() + COPY_MAX;
            self.wait_for_all_replicas().await.map_err(|completion| {
                Error::harness(format!("the replicas have not synchronised with the master: {completion:?}"))
            })
        })
    }

    fn invoke<'a>(&'a mut self, op: &'a Op) -> BoxFuture<'a, Completion> {
        Box::pin(async move { self.perform(op).await.map_or_else(|completion| completion, Completion::Ok) })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Performs an operation on a server without sentinels, which replies with `answer`. Returns the command
    /// that the client sent, and the completion of the operation.
    async fn command_and_completion(object: Object, op: Op, answer: &'static str) -> (String, Completion) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("its address").port();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("the client connects");
            let mut command = vec![0; 4096];
            let length = stream.read(&mut command).await.expect("the client sends a command");
            stream.write_all(answer.as_bytes()).await.expect("the client reads the reply");
            command.truncate(length);
            String::from_utf8(command).expect("commands are text")
        });
        let timeout = Duration::from_secs(60);
        let options = ClientOptions {
            timeout,
            reads: Reads::ReadIndex,
            object,
            guard: crate::Guard::Revision,
            lease: None,
            padding: crate::Padding::default(),
        };
        let mut client = RedisClient::new(
            NodeSpec::new(evidence::history::NodeId(1), Vec::new(), ".".as_ref()),
            &RedisOptions {
                port,
                operations: None,
                sentinel: None,
                wait_replicas: None,
                examples: Vec::new(),
            },
            0,
            options,
        );
        client.prepare().await.expect("there are no replicas to wait for");
        let completion = client.invoke(&op).await;
        let command = server.await.expect("the server has replied");
        // In the encoded command, every word has its own line, after a line with the length of the word.
        let words = command.lines().skip(2).step_by(2).collect::<Vec<_>>();
        (words.join(" "), completion)
    }

    #[tokio::test]
    async fn commands_go_directly_to_a_server_without_sentinels() {
        let key = || "k".to_owned();
        let add = || Op::Add { key: key(), value: 7 };
        let read = || Op::Read { key: key() };
        let ok = |words: &str, reply| (words.to_owned(), Completion::Ok(reply));
        let register = Object::Register;
        let set = Object::Set;
        let counter = Object::Counter;
        let write = Op::Write { key: key(), value: 7 };
        assert_eq!(
            command_and_completion(register, write.clone(), "+OK\r\n").await,
            ok("SET k 7", Reply::Write)
        );
        assert_eq!(
            command_and_completion(register, read(), "$-1\r\n").await,
            ok("GET k", Reply::Read { value: None })
        );
        assert_eq!(command_and_completion(set, add(), ":1\r\n").await, ok("SADD k 7", Reply::Add));
        let members = Reply::ReadList { values: vec![7] };
        assert_eq!(command_and_completion(set, read(), "*1\r\n$1\r\n7\r\n").await, ok("SMEMBERS k", members));
        assert_eq!(command_and_completion(counter, add(), ":7\r\n").await, ok("INCRBY k 7", Reply::Add));

        let (_, refused) =
            command_and_completion(register, write.clone(), "-MOVED 1 10.77.0.2:6379\r\n").await;
        assert!(matches!(refused, Completion::Fail { .. }), "{refused:?}");
        for error in ["-ERR lost the leader\r\n", "-CLUSTERDOWN leadership lost while committing log\r\n"] {
            let (_, unknown) = command_and_completion(register, write.clone(), error).await;
            assert!(matches!(unknown, Completion::Info { .. }), "{unknown:?}");
        }
    }

    #[tokio::test]
    async fn a_broken_reply_is_info_for_a_write_and_fail_for_a_read() {
        for answer in ["", "+O", "?\r\n"] {
            let write = Op::Write { key: "k".to_owned(), value: 7 };
            let (_, write) = command_and_completion(Object::Register, write, answer).await;
            let (_, read) =
                command_and_completion(Object::Register, Op::Read { key: "k".to_owned() }, answer).await;
            assert!(
                matches!((write, read), (Completion::Info { .. }, Completion::Fail { .. })),
                "{answer:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_write_is_info_unless_enough_replicas_acknowledge_it() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("its address");
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut connection = RedisConnection::open(address, deadline).await.expect("it listens");
        let (mut server, _) = listener.accept().await.expect("the client connects");
        server.write_all(b":2\r\n:1\r\n-READONLY\r\n").await.expect("it is open");
        server.shutdown().await.expect("it is open");
        assert_eq!(wait(&mut connection, 2, deadline).await, Ok(()));
        for reply in ["too few", "an error", "none"] {
            assert!(
                matches!(wait(&mut connection, 2, deadline).await, Err(Completion::Info { .. })),
                "{reply}"
            );
        }
    }
}
