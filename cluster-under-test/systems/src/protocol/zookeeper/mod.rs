//! A client for ZooKeeper that sends all requests to one server.
//!
//! The client has one session, sends one request at a time, has one timeout for the whole operation, and does not
//! retry. The completion of an operation depends on the response of the server:
//!
//! | result | completion |
//! |---|---|
//! | no session could be opened | `fail`: nothing was sent |
//! | success | `ok` |
//! | rejected: the znode already exists, does not exist, or has another version | `fail`: nothing was written |
//! | any other result of a read | `fail`: a read has no effect |
//! | any other result of an update | `info` |
//!
//! A ZooKeeper server serves reads from its local state, which may be stale. So the consistency of a read depends on
//! the request that the client sends before the read:
//!
//! | `--reads` | preceding request | consistency |
//! |---|---|---|
//! | read-index | a transaction that only checks the root znode | linearizable: a majority commits it before the server reads |
//! | lease | `sync` | linearizable, unless there is a newer leader: the leader does not confirm that it still leads |
//! | serializable | none | sequential |
//!
//! Objects are stored as JSON in *znodes*, the nodes of ZooKeeper's data tree:
//!
//! | object | znode | update |
//! |---|---|---|
//! | register | a number | set; a compare-and-set reads first, and then sets on the condition that the version has not changed |
//! | list, queue | an array of numbers | read, then set on the condition that the version has not changed |
//! | counter | a number | as for lists |
//! | set | a child for each element | create |
//! | lock | an empty znode that exists while the lock is held | create, delete |
//! | election | a child for each candidate | see [`election`] |
//!
//! If an update reads an object before it writes, this read is always linearizable, whatever `--reads` specifies. A
//! transaction over lists reads all of its lists in one request, at the same moment. If the transaction appends to a
//! list, a second request writes the new lists. The second request has an effect only if no list has changed since the
//! first request.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;

use evidence::history::Object;
use evidence::history::{Completion, FailureReason, MicroOp, Op, Reply, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::node::settings::Reads;
use crate::protocol::{BoxFuture, Client, ClientOptions, OpResult, SESSION, apply, fail};
use session::{Session, SessionError};
use wire::{Rejection, ZkReply, ZkRequest, Znode};

mod election;
mod session;
mod wire;

/// Returns commands with which a user can try out the server at this address. The first command shows the status of the
/// server.
pub(crate) fn examples(address: SocketAddr) -> Vec<String> {
    let (host, port) = (address.ip(), address.port());
    vec![
        format!("bash -c 'exec 3<>/dev/tcp/{host}/{port}; echo srvr >&3; cat <&3'"),
        format!("zkCli.sh -server {address} create /hi there"),
        format!("zkCli.sh -server {address} get /hi"),
    ]
}

/// A ZooKeeper client that sends all requests to one server.
pub(crate) struct ZooKeeperClient {
    session: Session,
    options: ClientOptions,
    deadline: Instant,
    /// The number of this client's znode in each election in which it is a candidate.
    candidacies: HashMap<String, Value>,
}

/// The value and the version of a znode.
struct NodeValue<T> {
    /// `None` if the znode does not exist.
    version: Option<i32>,
    value: Option<T>,
}

fn path(key: &str) -> String {
    format!("/{key}")
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("numbers and lists of them are JSON")
}

/// Returns the completion for a failed request that cannot have changed anything: always `fail`.
fn read_failure(error: SessionError) -> Completion {
    let reason = match error {
        SessionError::Rejected(rejection) => format!("the server rejected the request: {rejection:?}"),
        SessionError::Expired => "the session has expired".to_owned(),
        SessionError::Unsent(reason) => reason,
        SessionError::Lost(reason) => return Completion::Fail { reason },
    };
    Completion::Fail { reason: reason.into() }
}

/// Returns the completion for a failed write: `info` if the write may have taken effect, otherwise `fail`.
fn write_failure(error: SessionError) -> Completion {
    match error {
        SessionError::Lost(reason) => Completion::Info { reason },
        SessionError::Rejected(_) | SessionError::Unsent(_) | SessionError::Expired => read_failure(error),
    }
}

impl ZooKeeperClient {
    pub(crate) fn new(address: SocketAddr, options: ClientOptions) -> Self {
        let session = match options.object {
            Object::Election => Session::resumable(address, SESSION),
            _ => Session::new(address),
        };
        Self { session, options, deadline: Instant::now(), candidacies: HashMap::new() }
    }

    async fn perform(&mut self, op: &Op) -> OpResult<Reply> {
        self.deadline = Instant::now() + self.options.timeout;
        match op {
            Op::Read { key } => {
                self.catch_up(self.options.reads).await?;
                self.read_object(key).await
            }
            Op::Write { key, value } => self.write(key, Some(*value)).await.map(|()| Reply::Write),
            // Write `null` instead of deleting the znode. A new znode would start at version 0 again, so it could have
            // the same version as the deleted znode.
            Op::Delete { key } => self.write(key, None).await.map(|()| Reply::Delete),
            Op::Cas { key, from, to } => self.swap(key, *from, *to).await,
            Op::Append { key, value } => self.push(key, *value).await.map(|()| Reply::Append),
            Op::Enqueue { key, value } => self.push(key, *value).await.map(|()| Reply::Enqueue),
            Op::Add { key, value } if self.options.object == Object::Set => self.add(key, *value).await,
            Op::Add { key, value } => {
                let held = self.newest::<Value>(key).await?;
                let total = held.value.unwrap_or(0).saturating_add(*value);
                self.replace(key, held.version, &total).await.map(|()| Reply::Add)
            }
            Op::Dequeue { key } => self.dequeue(key).await,
            Op::Acquire { key } => {
                self.update(&ZkRequest::create(&path(key), b"")).await.map(|()| Reply::Acquire)
            }
            Op::Release { key } => self.update(&ZkRequest::delete(&path(key))).await.map(|()| Reply::Release),
            Op::Campaign { key } => self.campaign(key).await,
            Op::Resign { key } => self.resign(key).await,
            Op::Txn { ops } => self.transact(ops).await,
            // The harness rejects workloads with these operations before a run.
            Op::Watch { .. } | Op::Renew { .. } | Op::Drain { .. } | Op::Other(_) => {
                fail("the ZooKeeper client does not support this operation")
            }
        }
    }

    async fn ask(&mut self, request: &ZkRequest) -> Result<ZkReply, SessionError> {
        self.session.ask(request, self.deadline).await
    }

    async fn update(&mut self, request: &ZkRequest) -> OpResult<()> {
        self.ask(request).await.map(drop).map_err(write_failure)
    }

    /// Makes the server catch up with the leader, if the read consistency `reads` requires a current state.
    async fn catch_up(&mut self, reads: Reads) -> OpResult<()> {
        let caught_up = match reads {
            Reads::ReadIndex => self.session.write_all(&[ZkRequest::check("/", None)], self.deadline).await,
            Reads::Lease => self.ask(&ZkRequest::sync()).await.map(drop),
            Reads::Serializable => Ok(()),
        };
        caught_up.map_err(read_failure)
    }

    /// Reads a znode from the local state of the server.
    async fn get<T: DeserializeOwned>(&mut self, key: &str) -> OpResult<NodeValue<T>> {
        match self.ask(&ZkRequest::get(&path(key))).await {
            Ok(answer) => match answer.node() {
                Some(node) => held(key, Some(node)),
                None => fail(FailureReason::invalid_response("the result is missing")),
            },
            Err(SessionError::Rejected(Rejection::NoNode)) => held(key, None),
            Err(error) => Err(read_failure(error)),
        }
    }

    /// Reads a znode linearizably, for an update.
    async fn newest<T: DeserializeOwned>(&mut self, key: &str) -> OpResult<NodeValue<T>> {
        self.catch_up(Reads::ReadIndex).await?;
        self.get(key).await
    }

    async fn read_object(&mut self, key: &str) -> OpResult<Reply> {
        match self.options.object {
            Object::Register | Object::Counter | Object::Lock | Object::Election | Object::Lease => {
                Ok(Reply::Read { value: self.get(key).await?.value })
            }
            Object::List | Object::Queue => {
                Ok(Reply::ReadList { values: self.get(key).await?.value.unwrap_or_default() })
            }
            Object::Set => {
                let names = match self.ask(&ZkRequest::children(&path(key))).await {
                    Ok(answer) => answer.names(),
                    Err(SessionError::Rejected(Rejection::NoNode)) => Some(Vec::new()),
                    Err(error) => return Err(read_failure(error)),
                };
                let elements = names.and_then(|names| names.iter().map(|name| name.parse().ok()).collect());
                elements.map_or_else(
                    || fail(FailureReason::invalid_response("the result is missing")),
                    |values| Ok(Reply::ReadList { values }),
                )
            }
        }
    }

    async fn write(&mut self, key: &str, value: Option<Value>) -> OpResult<()> {
        // JSON permits no leading zeros, but trailing spaces.
        let mut bytes = json(&value);
        bytes.resize(value.map_or(bytes.len(), |value| self.options.padding.text(key, value).len()), b' ');
        match self.ask(&ZkRequest::set(&path(key), &bytes, None)).await {
            Ok(_) => Ok(()),
            Err(SessionError::Rejected(Rejection::NoNode)) => self.replace(key, None, &value).await,
            Err(error) => Err(write_failure(error)),
        }
    }

    /// Writes a znode if the znode still has this version. If `version` is `None`, creates the znode.
    async fn replace(&mut self, key: &str, version: Option<i32>, value: &impl Serialize) -> OpResult<()> {
        let (path, data) = (path(key), json(value));
        let write = match version {
            None => ZkRequest::create(&path, &data),
            Some(_) => ZkRequest::set(&path, &data, version),
        };
        self.update(&write).await
    }

    async fn swap(&mut self, key: &str, from: Value, to: Value) -> OpResult<Reply> {
        let held = self.newest::<Value>(key).await?;
        if held.value != Some(from) {
            return Ok(Reply::NotSwapped { seen: held.value });
        }
        self.replace(key, held.version, &to).await.map(|()| Reply::Swapped)
    }

    async fn push(&mut self, key: &str, value: Value) -> OpResult<()> {
        let held = self.newest::<Vec<Value>>(key).await?;
        let mut list = held.value.unwrap_or_default();
        list.push(value);
        self.replace(key, held.version, &list).await
    }

    async fn dequeue(&mut self, key: &str) -> OpResult<Reply> {
        let held = self.newest::<Vec<Value>>(key).await?;
        let waiting = held.value.unwrap_or_default();
        let Some((&first, rest)) = waiting.split_first() else {
            // The queue is empty, so the read is the complete operation.
            return Ok(Reply::Dequeue { value: None });
        };
        self.replace(key, held.version, &rest).await.map(|()| Reply::Dequeue { value: Some(first) })
    }

    async fn add(&mut self, key: &str, value: Value) -> OpResult<Reply> {
        let set = path(key);
        let element = ZkRequest::create(&format!("{set}/{value}"), b"");
        match self.ask(&element).await {
            Ok(_) => return Ok(Reply::Add),
            Err(SessionError::Rejected(Rejection::NoNode)) => (),
            Err(error) => return Err(write_failure(error)),
        }
        // A missing set is the same as an empty set, so creating the set has no visible effect. Another client may have
        // created the set in the meantime.
        match self.ask(&ZkRequest::create(&set, b"")).await {
            Ok(_) | Err(SessionError::Rejected(_)) => self.update(&element).await.map(|()| Reply::Add),
            Err(error) => Err(read_failure(error)),
        }
    }

    async fn transact(&mut self, ops: &[MicroOp]) -> OpResult<Reply> {
        let keys = ops.iter().map(MicroOp::key).collect::<BTreeSet<_>>();
        let appends = ops.iter().filter(|op| matches!(op, MicroOp::Append { .. }));
        let written = appends.map(MicroOp::key).collect::<BTreeSet<_>>();
        self.catch_up(if written.is_empty() { self.options.reads } else { Reads::ReadIndex }).await?;
        let gets = keys.iter().map(|key| ZkRequest::get(&path(key))).collect::<Vec<_>>();
        let nodes = self.ask(&ZkRequest::get_all(&gets)).await.map_err(read_failure)?.nodes();
        let Some(nodes) = nodes.filter(|nodes| nodes.len() == keys.len()) else {
            return fail(FailureReason::invalid_response("the result is missing"));
        };
        let (mut versions, mut lists) = (Vec::new(), HashMap::new());
        for (&key, node) in keys.iter().zip(nodes) {
            let NodeValue { version, value } = held::<Vec<Value>>(key, node)?;
            versions.push((key, version));
            lists.insert(key, value.unwrap_or_default());
        }
        let done = ops.iter().map(|op| apply(op, &mut lists)).collect();
        if !written.is_empty() {
            let step = |(key, version): (&str, Option<i32>)| match version {
                Some(_) if written.contains(key) => ZkRequest::set(&path(key), &json(&lists[key]), version),
                Some(_) => ZkRequest::check(&path(key), version),
                // A check cannot require that a znode does not exist, so create the znode instead. A missing list is
                // the same as an empty list.
                None => ZkRequest::create(&path(key), &json(&lists[key])),
            };
            let steps = versions.into_iter().map(step).collect::<Vec<_>>();
            self.session.write_all(&steps, self.deadline).await.map_err(write_failure)?;
        }
        Ok(Reply::Txn { ops: done })
    }
}

fn held<T: DeserializeOwned>(key: &str, node: Option<Znode>) -> OpResult<NodeValue<T>> {
    let Some(Znode { data, version }) = node else { return Ok(NodeValue { version: None, value: None }) };
    match serde_json::from_slice(&data) {
        Ok(value) => Ok(NodeValue { version: Some(version), value }),
        Err(error) => fail(FailureReason::invalid_response(&format!("the value of {key}: {error}"))),
    }
}

impl Client for ZooKeeperClient {
    fn invoke<'a>(&'a mut self, op: &'a Op) -> BoxFuture<'a, Completion> {
        Box::pin(async move { self.perform(op).await.map_or_else(|completion| completion, Completion::Ok) })
    }
}

#[cfg(test)]
mod tests;
