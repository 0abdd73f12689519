//! A client for etcd's v3 JSON gateway, which raft-kv also implements.
//!
//! The client uses one connection, sends one request at a time, and has one timeout for the whole operation.
//! The client neither follows redirects nor retries requests. The completion of an operation depends on the
//! response of the gateway:
//!
//! | result | completion |
//! |---|---|
//! | no connection, or the request was not written | `fail`: nothing was sent |
//! | 200 | `ok` |
//! | 200, but the condition of a transaction was false | `fail`: nothing was written |
//! | 400, 404, 405, 413, `"effect":"none"`, or an error from a learner | `fail`: nothing was executed |
//! | any other result of a read | `fail`: a read has no effect |
//! | any other result of an update | `info` |
//!
//! The objects of a workload are stored in keys as follows:
//!
//! | object | key and value | update |
//! |---|---|---|
//! | register | a decimal number | put; a compare-and-set is a transaction that also returns the value |
//! | list, queue | numbers, separated by commas | read, then a transaction if the revision is the same |
//! | counter | a decimal number | as for lists |
//! | set | one key per element, under the key of the set | put |
//! | lock | its owner's token | a transaction; acquiring requires no such key, and releasing the token |
//!
//! For locks with leases, see [`lease`]. For lists and counters whose updates have no condition, see
//! [`unguarded`]. For watches, see [`watch`].
//!
//! With [`Guard::Range`], the client writes a register in a transaction whose condition is that all *guard
//! keys* exist. The client creates the guard keys before the first operation.
//!
//! A transaction over lists reads all of its lists in one request. If the transaction appends to a list, a
//! second request writes the new lists. The second request has an effect only if *none* of the lists has
//! changed since the first request. So either the whole transaction takes effect at its second request, or no
//! part of the transaction does. If an update reads a key before it writes, this read is always linearizable.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;

use evidence::history::Object;
use evidence::history::{Completion, FailureReason, MicroOp, Op, OpKind, Reply, Value};
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::error::Error;
use crate::node::settings::Reads;
use crate::protocol::{BoxFuture, Client, ClientOptions, Guard, Lease, OpResult, apply, fail, http, info};
pub use connection::Posted;
use connection::{GatewayConnection, post};
use lease::HeldLock;
use wire::StoredValue;

mod connection;
mod lease;
mod unguarded;
mod watch;
mod wire;

const RANGE: &str = "/v3/kv/range";
const PUT: &str = "/v3/kv/put";
const TXN: &str = "/v3/kv/txn";
const DELETE: &str = "/v3/kv/deleterange";

/// Returns whether every implementation of the gateway supports this kind of operation.
pub(crate) fn supports(kind: OpKind) -> bool {
    !matches!(kind, OpKind::Campaign | OpKind::Resign | OpKind::Renew | OpKind::Watch | OpKind::Other)
}

/// Returns `curl` commands with which a user can try out the node at this address.
pub(crate) fn examples(address: SocketAddr) -> Vec<String> {
    let requests = [
        ("/v3/maintenance/status", "{}"),
        (PUT, r#"{"key":"aGk=","value":"dGhlcmU="}"#),
        (RANGE, r#"{"key":"aGk="}"#),
    ];
    requests.map(|(path, body)| format!("curl -s http://{address}{path} -d '{body}'")).to_vec()
}

/// A client that sends all requests to the gateway of one node.
pub(crate) struct EtcdGateway {
    connection: GatewayConnection,
    options: ClientOptions,
    deadline: Instant,
    /// The token of each lock that this client holds.
    tokens: HashMap<String, u64>,
    /// The lock that this client holds with a lease.
    held_lock: Option<HeldLock>,
    /// The key and the ID of the lease that this client renews.
    lease: Option<(String, Json)>,
    /// The open watch of this client.
    stream: Option<watch::Stream>,
}

/// Returns the client of raft-kv for the simulation. The client sends its requests to `requests`, and needs
/// no async runtime. `number` must be unique in the run.
pub fn simulated_client(
    number: u32,
    requests: mpsc::UnboundedSender<Posted>,
    options: ClientOptions,
) -> Box<dyn Client> {
    Box::new(EtcdGateway::over(
        GatewayConnection::Simulated { requests, last_token: u64::from(number) << 32 },
        options,
    ))
}

impl EtcdGateway {
    pub(crate) fn new(address: SocketAddr, options: ClientOptions) -> Self {
        Self::over(
            GatewayConnection::Http(http::Connection::new(address, options.padding.response_bytes_max())),
            options,
        )
    }

    fn over(connection: GatewayConnection, options: ClientOptions) -> Self {
        let deadline = Instant::now();
        Self {
            connection,
            options,
            deadline,
            tokens: HashMap::new(),
            held_lock: None,
            lease: None,
            stream: None,
        }
    }

    async fn perform(&mut self, op: &Op) -> OpResult<Reply> {
        self.deadline = Instant::now() + self.options.timeout;
        let is_unguarded = self.options.guard == Guard::Unguarded;
        match op {
            Op::Read { key } if is_unguarded => self.read_unguarded(key).await,
            Op::Append { key, value } if is_unguarded => self.append_unguarded(key, *value).await,
            Op::Add { key, value } if is_unguarded => self.add_unguarded(key, *value).await,
            Op::Read { key } => self.read_object(key).await,
            Op::Write { key, value } if self.options.guard == Guard::Range => {
                self.write_guarded(key, *value).await
            }
            Op::Write { key, value } => {
                self.update(PUT, wire::put(key, &self.options.padding.text(key, *value)), |_| {
                    Some(Reply::Write)
                })
                .await
            }
            Op::Cas { key, from, to } => self.swap(key, *from, *to).await,
            Op::Delete { key } => self.update(DELETE, wire::range(key), |_| Some(Reply::Delete)).await,
            Op::Append { key, value } if self.options.lease.is_some() => {
                self.append_locked(key, *value, self.options.lease == Some(Lease::Fenced)).await
            }
            Op::Append { key, value } => self.push(key, *value).await.map(|()| Reply::Append),
            Op::Add { key, value } => self.add(key, *value).await,
            Op::Enqueue { key, value } => self.push(key, *value).await.map(|()| Reply::Enqueue),
            Op::Dequeue { key } => self.dequeue(key).await,
            Op::Acquire { key } if self.options.lease.is_some() => self.acquire_leased(key).await,
            Op::Release { key } if self.options.lease.is_some() => self.release_leased(key).await,
            Op::Acquire { key } => self.acquire(key).await,
            Op::Release { key } => self.release(key).await,
            Op::Renew { key } => self.renew(key).await,
            Op::Txn { ops } => self.transact(ops).await,
            Op::Watch { from } => self.watch(*from).await,
            // The harness rejects workloads with other operations before a run, because `supports` excludes
            // them.
            Op::Campaign { .. } | Op::Resign { .. } | Op::Drain { .. } | Op::Other(_) => {
                fail("the etcd gateway client does not support this operation")
            }
        }
    }

    /// Sends a request that does not change any key, so every error is a `fail`.
    async fn ask<T>(
        &mut self,
        path: &'static str,
        body: Json,
        read: impl FnOnce(&Json) -> Option<T>,
    ) -> OpResult<T> {
        match self.update(path, body, read).await {
            Err(Completion::Info { reason }) => fail(reason),
            result => result,
        }
    }

    /// Sends a request that may change a key, so an error may be an `info`.
    async fn update<T>(
        &mut self,
        path: &'static str,
        body: Json,
        read: impl FnOnce(&Json) -> Option<T>,
    ) -> OpResult<T> {
        match post(&mut self.connection, path, body, self.deadline).await {
            Ok(answer) => answer
                .get("header")
                .and_then(|_| read(&answer))
                .map_or_else(|| info(FailureReason::invalid_response(&answer.to_string())), Ok),
            Err(error) if error.may_have_effect => info(error.reason),
            Err(error) => fail(error.reason),
        }
    }

    /// Sends a transaction that has an effect only if its condition is true. Returns whether the condition
    /// was true.
    async fn guarded(&mut self, compare: Vec<Json>, success: Vec<Json>) -> OpResult<bool> {
        let body = json!({ "compare": compare, "success": success });
        self.update(TXN, body, |answer| Some(answer["succeeded"] == true)).await
    }

    /// Makes a range request serializable if this run uses serializable reads.
    fn with_consistency(&self, range: Json) -> Json {
        match self.options.reads {
            Reads::ReadIndex | Reads::Lease => range,
            Reads::Serializable => wire::serializable(range),
        }
    }

    async fn read_object(&mut self, key: &str) -> OpResult<Reply> {
        let range =
            if self.options.object == Object::Set { wire::range_of_set(key) } else { wire::range(key) };
        let range = self.with_consistency(range);
        let object = self.options.object;
        self.ask(RANGE, range, |answer| {
            Some(match object {
                Object::Register
                | Object::Counter
                | Object::Lock
                | Object::Election
                | Object::Lease
                | Object::Custom => Reply::Read { value: wire::held(answer)?.number()? },
                Object::List | Object::Queue => Reply::ReadList { values: wire::held(answer)?.list()? },
                Object::Set => Reply::ReadList { values: wire::elements(answer)? },
            })
        })
        .await
    }

    async fn swap(&mut self, key: &str, from: Value, to: Value) -> OpResult<Reply> {
        let body = json!({
            "compare": [wire::holds(key, &self.options.padding.text(key, from))],
            "success": [wire::request_op("request_put", wire::put(key, &self.options.padding.text(key, to)))],
            "failure": [wire::request_op("request_range", wire::range(key))],
        });
        self.update(TXN, body, |answer| {
            if answer["succeeded"] == true {
                return Some(Reply::Swapped);
            }
            let seen = wire::held(wire::ranges(answer)?.first()?)?.number()?;
            Some(Reply::NotSwapped { seen })
        })
        .await
    }

    async fn write_guarded(&mut self, key: &str, value: Value) -> OpResult<Reply> {
        let write = wire::request_op("request_put", wire::put(key, &self.options.padding.text(key, value)));
        if self.guarded(vec![wire::guards_exist()], vec![write]).await? {
            return Ok(Reply::Write);
        }
        fail("a guard key is missing")
    }

    async fn add(&mut self, key: &str, value: Value) -> OpResult<Reply> {
        if self.options.object == Object::Set {
            let body = wire::put(&wire::element(key, value), &value.to_string());
            return self.update(PUT, body, |_| Some(Reply::Add)).await;
        }
        let held = self.fetch(key).await?;
        let Some(total) = held.number() else {
            return fail(FailureReason::invalid_response(&format!("{key} does not contain a number")));
        };
        let total = total.unwrap_or(0).saturating_add(value);
        self.replace(key, &held, &total.to_string()).await?;
        Ok(Reply::Add)
    }

    /// Reads the value and the revision of a key, before the client changes this key.
    async fn fetch(&mut self, key: &str) -> OpResult<StoredValue> {
        self.ask(RANGE, wire::range(key), wire::held).await
    }

    /// Writes a key if the key has not changed since the client read it.
    async fn replace(&mut self, key: &str, held: &StoredValue, text: &str) -> OpResult<()> {
        let write = wire::request_op("request_put", wire::put(key, text));
        if self.guarded(vec![wire::unchanged(key, held.revision)], vec![write]).await? {
            return Ok(());
        }
        fail(format!("another client has changed {key} in the meantime"))
    }

    async fn push(&mut self, key: &str, value: Value) -> OpResult<()> {
        let held = self.fetch(key).await?;
        let Some(mut list) = held.list() else {
            return fail(FailureReason::invalid_response(&format!("{key} does not contain a list")));
        };
        list.push(value);
        self.replace(key, &held, &wire::list(&list)).await
    }

    async fn dequeue(&mut self, key: &str) -> OpResult<Reply> {
        let held = self.fetch(key).await?;
        let Some(waiting) = held.list() else {
            return fail(FailureReason::invalid_response(&format!("{key} does not contain a list")));
        };
        let Some((&first, rest)) = waiting.split_first() else {
            // The queue is empty, so the read is the complete operation.
            return Ok(Reply::Dequeue { value: None });
        };
        self.replace(key, &held, &wire::list(rest)).await?;
        Ok(Reply::Dequeue { value: Some(first) })
    }

    async fn acquire(&mut self, key: &str) -> OpResult<Reply> {
        let token = self.connection.fresh_token();
        let write = wire::request_op("request_put", wire::put(key, &token.to_string()));
        if !self.guarded(vec![wire::created_at(key, 0)], vec![write]).await? {
            return fail("another client holds the lock");
        }
        self.tokens.insert(key.to_owned(), token);
        Ok(Reply::Acquire)
    }

    async fn release(&mut self, key: &str) -> OpResult<Reply> {
        let Some(token) = self.tokens.remove(key) else { return fail("this client does not hold the lock") };
        let remove = wire::request_op("request_delete_range", wire::range(key));
        match self.guarded(vec![wire::holds(key, &token.to_string())], vec![remove]).await {
            Ok(true) => Ok(Reply::Release),
            Ok(false) => fail("the lock does not contain the token of this client"),
            Err(completion) => {
                // A `fail` means that the lock was not released. Keep the token, so that the client can
                // release the lock later.
                if matches!(completion, Completion::Fail { .. }) {
                    self.tokens.insert(key.to_owned(), token);
                }
                Err(completion)
            }
        }
    }

    async fn transact(&mut self, ops: &[MicroOp]) -> OpResult<Reply> {
        let keys: Vec<&str> = ops.iter().map(MicroOp::key).collect::<BTreeSet<_>>().into_iter().collect();
        let appends = ops.iter().any(|op| matches!(op, MicroOp::Append { .. }));

        // Read all lists in one transaction.
        let range = |key: &&str| {
            let range = wire::range(key);
            wire::request_op("request_range", if appends { range } else { self.with_consistency(range) })
        };
        let body = json!({ "success": keys.iter().map(range).collect::<Vec<_>>() });
        let read = |answer: &Json| {
            let ranges = wire::ranges(answer)?;
            let held = ranges.into_iter().map(wire::held).collect::<Option<Vec<_>>>()?;
            (held.len() == keys.len()).then_some(held)
        };
        let held = self.ask(TXN, body, read).await?;

        let lists = keys.iter().zip(&held).map(|(&key, held)| Some((key, held.list()?)));
        let Some(mut lists) = lists.collect::<Option<HashMap<_, _>>>() else {
            return fail(FailureReason::invalid_response(&format!(
                "one of {} does not contain a list",
                keys.join(", ")
            )));
        };

        // Apply the operations locally. The changed lists are written only if no list has changed since the
        // read.
        let done = ops.iter().map(|op| apply(op, &mut lists)).collect();
        if appends {
            let compare = keys.iter().zip(&held).map(|(key, held)| wire::unchanged(key, held.revision));
            let written: BTreeSet<&str> =
                ops.iter().filter(|op| matches!(op, MicroOp::Append { .. })).map(MicroOp::key).collect();
            let write = |key: &str| wire::request_op("request_put", wire::put(key, &wire::list(&lists[key])));
            let success = written.into_iter().map(write).collect();
            if !self.guarded(compare.collect(), success).await? {
                return fail("another client has changed a list in the meantime");
            }
        }

        Ok(Reply::Txn { ops: done })
    }
}

impl Client for EtcdGateway {
    fn prepare(&mut self) -> BoxFuture<'_, crate::error::Result<()>> {
        Box::pin(async move {
            if self.options.guard != Guard::Range {
                return Ok(());
            }
            for guards in wire::guards() {
                self.deadline = Instant::now() + self.options.timeout;
                let made = self.guarded(Vec::new(), guards).await;
                made.map_err(|completion| {
                    Error::harness(format!("failed to create the guard keys: {completion:?}"))
                })?;
            }
            Ok(())
        })
    }

    fn idle(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.keep_alive())
    }

    fn invoke<'a>(&'a mut self, op: &'a Op) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            let completion = self.perform(op).await.map_or_else(|completion| completion, Completion::Ok);
            if matches!(completion, Completion::Info { .. }) {
                // After an `info`, a new logical process replaces the process of this client. Forget the
                // locks, because the new process holds none.
                self.tokens.clear();
                self.held_lock = None;
            }
            completion
        })
    }
}

#[cfg(test)]
mod tests;
