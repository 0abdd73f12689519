//! The API for clients, and the requests that wait for Raft.
//!
//! Followers accept reads and writes, because the library forwards both to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant, SystemTime};

use raft::{RawNode, ReadState, StateRole};
use serde_json::{Value, json};

use crate::Fatal;
use crate::http::{REQUEST_TIMEOUT, Request, Response};
use crate::log::Log;
use crate::members::{self, Change};
use crate::node::Node;
use crate::store::{Command, Outcome, Store};

const READ_RETRY_DELAY: Duration = Duration::from_millis(300);

type RequestId = Vec<u8>;

/// The error is the reason for which a request is not accepted.
type Checked<T = ()> = Result<T, Box<dyn Error>>;

enum Operation {
    Status,
    Digest,
    Members,
    Snapshot,
    Transfer(u64),
    Read(String),
    Write(Command),
    Change(Change),
}

impl Operation {
    fn parse(mut request: Request) -> Checked<Self> {
        let from = request.query.remove("from");
        let required = |name: &str| request.query.get(name).ok_or(format!("{name} is required"));
        let replace = |leaving, arriving| {
            Ok(Self::Change(Change::Replace { leaving: parse_ids(leaving)?, arriving: parse_ids(arriving)? }))
        };

        let path: Vec<&str> = request.path.split('/').skip(1).collect();
        match (request.method.as_str(), path.as_slice()) {
            ("GET", &["kv", key]) => Ok(Self::Read(key.into())),
            ("PUT", &["kv", key]) => Ok(Self::Write(Command { key: key.into(), value: request.body, from })),
            ("GET", ["status"]) => Ok(Self::Status),
            ("GET", ["digest"]) => Ok(Self::Digest),
            ("GET", ["members"]) => Ok(Self::Members),
            ("POST", ["members", id]) => {
                Ok(Self::Change(Change::AddLearner(id.parse()?, required("address")?.parse()?)))
            }
            ("POST", &["members", id, "promote"]) => replace("", id),
            ("DELETE", &["members", id]) => replace(id, ""),
            ("POST", ["voters"]) => replace(required("leaving")?, required("arriving")?),
            ("POST", ["transfer", id]) => Ok(Self::Transfer(id.parse()?)),
            ("POST", ["snapshot"]) => Ok(Self::Snapshot),
            _ => Err("unknown request".into()),
        }
    }
}

fn parse_ids(list: &str) -> Checked<BTreeSet<u64>> {
    list.split_terminator(',').map(|id| Ok(id.parse()?)).collect()
}

impl Node {
    pub fn serve(&mut self, request: Request, reply: Sender<Response>) -> Fatal {
        let response = match Operation::parse(request) {
            Ok(operation) => self.begin(operation, &reply)?,
            Err(reason) => Some(Response::BadRequest(reason.to_string())),
        };

        // The client may have timed out, here and wherever a response is sent.
        if let Some(response) = response {
            let _ = reply.send(response);
        }
        Ok(())
    }

    /// Returns `None` if the response must wait for Raft.
    fn begin(&mut self, operation: Operation, reply: &Sender<Response>) -> Fatal<Option<Response>> {
        let refusal = |begun: Checked| begun.err().map(|reason| Response::Refused(reason.to_string()));
        let json = |value: Value| Some(Response::Ok(value.to_string()));

        Ok(match operation {
            Operation::Status => json(self.status()),
            Operation::Digest => json(self.digest()?),
            Operation::Members => json(members::list(&self.store)),
            Operation::Snapshot => {
                self.take_snapshot()?;
                Some(Response::done())
            }
            Operation::Transfer(id) => {
                self.raft.transfer_leader(id);
                Some(Response::done())
            }
            Operation::Read(key) => refusal(self.read(key, reply)),
            Operation::Write(command) => refusal(self.write(&command, reply)),
            Operation::Change(change) => refusal(self.change_members(&change, reply)),
        })
    }

    fn status(&self) -> Value {
        let log = &self.raft.raft.raft_log;
        json!({ "commit": log.committed, "applied": self.store.applied, "last": log.last_index() })
    }

    fn digest(&self) -> Fatal<Value> {
        let digest = crc32fast::hash(&serde_json::to_vec(&self.store.data)?);
        Ok(json!({ "index": self.store.applied, "digest": digest }))
    }

    fn read(&mut self, key: String, reply: &Sender<Response>) -> Checked {
        self.require_known_leader()?;

        let id = self.pending.next_id();
        self.raft.read_index(id.clone());
        self.pending.reads.insert(id, Read { client: Client::new(reply), key, index: None });
        Ok(())
    }

    fn write(&mut self, command: &Command, reply: &Sender<Response>) -> Checked {
        self.require_known_leader()?;

        let id = self.pending.next_id();
        self.raft.propose(id.clone(), serde_json::to_vec(command)?)?;
        self.pending.proposals.insert(id, Client::new(reply));
        Ok(())
    }

    /// The client gets its response when the joint configuration is applied, before the final one.
    fn change_members(&mut self, change: &Change, reply: &Sender<Response>) -> Checked {
        // Only the leader can check the change against the latest configuration.
        if self.raft.raft.state != StateRole::Leader {
            return Err("not the leader".into());
        }
        // The library would silently turn the proposal into an empty entry.
        if self.raft.raft.has_pending_conf() || !self.store.configuration.voters_outgoing.is_empty() {
            return Err("a change is in progress".into());
        }

        let id = self.pending.next_id();
        self.raft.propose_conf_change(id.clone(), change.encode(&self.store.configuration)?)?;
        self.pending.proposals.insert(id, Client::new(reply));
        Ok(())
    }

    fn require_known_leader(&self) -> Checked {
        if self.raft.raft.leader_id == raft::INVALID_ID { Err("no leader".into()) } else { Ok(()) }
    }
}

/// The requests that wait for Raft.
pub struct Pending {
    /// IDs must be unique among all nodes and all their starts. Otherwise an old entry or an old read index
    /// could answer a new request.
    id_prefix: String,
    id_count: u64,
    proposals: BTreeMap<RequestId, Client>,
    reads: BTreeMap<RequestId, Read>,
}

struct Client {
    reply: Sender<Response>,
    since: Instant,
}

struct Read {
    client: Client,
    key: String,
    /// The leader's commit index, once a quorum has confirmed the leader.
    index: Option<u64>,
}

impl Client {
    fn new(reply: &Sender<Response>) -> Self {
        Self { reply: reply.clone(), since: Instant::now() }
    }
}

impl Pending {
    pub fn new(node_id: u64) -> Fatal<Self> {
        let id_prefix = format!("{node_id}-{}", SystemTime::UNIX_EPOCH.elapsed()?.as_nanos());
        Ok(Self { id_prefix, id_count: 0, proposals: BTreeMap::new(), reads: BTreeMap::new() })
    }

    fn next_id(&mut self) -> RequestId {
        self.id_count += 1;
        format!("{}-{}", self.id_prefix, self.id_count).into()
    }

    pub fn answer_proposal(&mut self, id: &[u8], outcome: Outcome) {
        let Some(client) = self.proposals.remove(id) else { return };
        let _ = client.reply.send(match outcome {
            Outcome::Done => Response::done(),
            Outcome::Refused => Response::Conflict,
        });
    }

    pub fn confirm_read(&mut self, state: &ReadState) {
        if let Some(read) = self.reads.get_mut(&state.request_ctx) {
            read.index = Some(state.index);
        }
    }

    /// A store that has applied a read's index contains every write that was acknowledged before the read.
    pub fn answer_reads(&mut self, store: &Store) {
        let is_due = |_: &RequestId, read: &mut Read| read.index.is_some_and(|index| index <= store.applied);
        for (_, read) in self.reads.extract_if(.., is_due) {
            let value = store.data.values.get(&read.key).cloned();
            let _ = read.client.reply.send(value.map_or(Response::NotFound, Response::Ok));
        }
    }

    pub fn drop_expired(&mut self) {
        self.proposals.retain(|_, client| client.since.elapsed() < REQUEST_TIMEOUT);
        self.reads.retain(|_, read| read.client.since.elapsed() < REQUEST_TIMEOUT);
    }

    /// The library drops a read without notice, for example until a new leader has committed an entry.
    pub fn retry_reads(&mut self, raft: &mut RawNode<Log>) {
        let is_lost = |_: &RequestId, read: &mut Read| {
            read.index.is_none() && read.client.since.elapsed() > READ_RETRY_DELAY
        };
        let lost: Vec<_> = self.reads.extract_if(.., is_lost).collect();

        // Under a new ID, so that responses to the earlier request cannot confirm this one.
        for (_, read) in lost {
            let id = self.next_id();
            raft.read_index(id.clone());
            self.reads.insert(id, read);
        }
    }
}
