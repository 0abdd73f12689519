//! Replies in the JSON format of etcd's gateway. 64-bit numbers are strings, and zero, false and empty values
//! are omitted.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use evidence::trace::Role;
use hyper::StatusCode;
use serde_json::{Map, Value, json};

use super::fields::Invalid;
use super::{HeaderIds, Response, Status};
use crate::kv::{KeyValue, OpResult, Pair, TxnOutcome};
use crate::raft::{NodeId, RejectReason};

/// The version in status replies, from which clients select the version of etcd's API.
const VERSION: &str = "3.4.0-raft-kv";

/// A JSON object that omits zero, false and empty values, like etcd.
#[derive(Default)]
pub(super) struct JsonObject(pub(super) Map<String, Value>);

impl JsonObject {
    pub(super) fn number(mut self, name: &str, number: impl TryInto<i128>) -> Self {
        let number = number.try_into().ok().expect("every number of the API fits into an i128");
        if number != 0 {
            self.0.insert(name.into(), Value::String(number.to_string()));
        }
        self
    }

    fn bytes(mut self, name: &str, bytes: &[u8]) -> Self {
        if !bytes.is_empty() {
            self.0.insert(name.into(), Value::String(BASE64.encode(bytes)));
        }
        self
    }

    pub(super) fn flag(mut self, name: &str, flag: bool) -> Self {
        if flag {
            self.0.insert(name.into(), Value::Bool(true));
        }
        self
    }

    pub(super) fn value(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.insert(name.into(), value.into());
        self
    }

    fn pairs(self, name: &str, pairs: &[Pair]) -> Self {
        if pairs.is_empty() {
            return self;
        }
        self.value(name, pairs.iter().map(key_value).collect::<Vec<_>>())
    }
}

fn key_value((key, entry): &Pair) -> Value {
    let KeyValue { value, create_revision, mod_revision, version, salt: _ } = entry;
    JsonObject::default()
        .bytes("key", key)
        .number("create_revision", *create_revision)
        .number("mod_revision", *mod_revision)
        .number("version", *version)
        .bytes("value", value)
        .0
        .into()
}

/// Returns a JSON object that contains only the header of a reply.
pub(super) fn header(identity: HeaderIds, revision: i64, term: u64) -> JsonObject {
    let header = JsonObject::default()
        .number("cluster_id", identity.cluster)
        .number("member_id", identity.member)
        .number("revision", revision)
        .number("raft_term", term);
    JsonObject::default().value("header", header.0)
}

/// Returns the reply to a single operation: the header and the result of the operation.
pub(super) fn single(identity: HeaderIds, outcome: &TxnOutcome, term: u64) -> Value {
    let [result] = outcome.results.as_slice() else { panic!("one operation has one result") };
    with_result(header(identity, outcome.revision, term), result).0.into()
}

/// Returns the reply to a transaction.
pub(super) fn txn(identity: HeaderIds, outcome: &TxnOutcome, term: u64) -> Value {
    let object = header(identity, outcome.revision, term).flag("succeeded", outcome.succeeded);
    if outcome.results.is_empty() {
        return object.0.into();
    }
    let responses: Vec<Value> = outcome
        .results
        .iter()
        .map(|result| {
            let name = match result {
                OpResult::Put { .. } => "response_put",
                OpResult::Range { .. } => "response_range",
                OpResult::DeleteRange { .. } => "response_delete_range",
            };
            let header = JsonObject::default().number("revision", outcome.revision);
            let response = with_result(JsonObject::default().value("header", header.0), result);
            JsonObject::default().value(name, response.0).0.into()
        })
        .collect();
    object.value("responses", responses).0.into()
}

fn with_result(object: JsonObject, result: &OpResult) -> JsonObject {
    match result {
        OpResult::Put { prev: None } => object,
        OpResult::Put { prev: Some(pair) } => object.value("prev_kv", key_value(pair)),
        OpResult::Range { kvs, count, more } => {
            object.pairs("kvs", kvs).flag("more", *more).number("count", *count as u64)
        }
        OpResult::DeleteRange { deleted, prev } => {
            object.number("deleted", *deleted as u64).pairs("prev_kvs", prev)
        }
    }
}

fn names(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(ToString::to_string).collect()
}

/// Returns the reply to `/v3/maintenance/status`. etcd does not have the fields `hash`, `voters`, `learners`,
/// `isLeader` and `role`.
pub(super) fn status(identity: HeaderIds, status: &Status) -> Value {
    header(identity, status.revision, status.term)
        .value("version", VERSION)
        .number("dbSize", status.size_bytes as u64)
        .number("leader", status.leader.unwrap_or(0))
        .value("hash", format!("{:016x}", status.hash))
        .number("raftIndex", status.commit_index)
        .number("raftTerm", status.term)
        .number("raftAppliedIndex", status.applied_index)
        .flag("isLearner", status.members.learners().contains(&identity.member))
        .value("voters", names(&status.members.voters()))
        .value("learners", names(&status.members.learners()))
        .flag("isLeader", status.role == Role::Leader)
        .value("role", json!(status.role))
        .0
        .into()
}

/// The reason why a request failed.
#[derive(Debug)]
pub(super) enum ApiFailure {
    /// The request is invalid.
    Invalid(Invalid),
    /// The protocol rejected the request.
    Rejected(RejectReason),
    /// This node is not the leader and does not forward this kind of request.
    NotLeader,
    /// The request timed out.
    TimedOut {
        /// Whether the request may have taken effect or may still take effect.
        may_write: bool,
    },
    /// The node stopped before it answered.
    Stopping {
        /// Whether the request may have taken effect or may still take effect.
        may_write: bool,
    },
    /// There is no endpoint with this path.
    UnknownPath,
    /// The endpoint does not support this HTTP method.
    WrongMethod,
}

impl From<ApiFailure> for Response {
    fn from(failure: ApiFailure) -> Self {
        // The numbers are gRPC status codes: 3 invalid argument, 5 not found, 9 failed precondition, 12
        // unimplemented, 14 unavailable.
        let (code, may_write, message) = match failure {
            ApiFailure::Invalid(Invalid(message)) => (3, false, message),
            ApiFailure::Rejected(reason) => rejected(reason),
            ApiFailure::NotLeader => (9, false, "etcdserver: not leader".into()),
            ApiFailure::TimedOut { may_write } => (14, may_write, "etcdserver: request timed out".into()),
            ApiFailure::Stopping { may_write } => (14, may_write, "etcdserver: server stopped".into()),
            ApiFailure::UnknownPath => (5, false, "Not Found".into()),
            ApiFailure::WrongMethod => (12, false, "Method Not Allowed".into()),
        };
        let status = match code {
            5 => StatusCode::NOT_FOUND,
            12 => StatusCode::METHOD_NOT_ALLOWED,
            14 => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        let effect = if may_write { "unknown" } else { "none" };
        Self { status, body: json!({ "error": message, "message": message, "code": code, "effect": effect }) }
    }
}

/// Returns the gRPC status code, whether the request may have an effect, and the message.
fn rejected(reason: RejectReason) -> (u8, bool, String) {
    let temporary = |reason: &str| (14, false, format!("raft-kv: request rejected: {reason}"));
    // A request with one of etcd's errors would fail again if the client repeated it.
    let as_etcd = |code, words: &str| (code, false, format!("etcdserver: {words}"));
    match reason {
        RejectReason::NoLeader => temporary("no leader"),
        RejectReason::NotLeader => temporary("leader changed"),
        RejectReason::NotReady => temporary("the leader has not committed an entry in its term yet"),
        RejectReason::Busy => temporary("too many requests are waiting"),
        RejectReason::ChangePending => temporary("the previous membership change is not committed yet"),
        RejectReason::Transferring => temporary("a leadership transfer is in progress"),
        RejectReason::MemberExists => as_etcd(9, "member ID already exist"),
        RejectReason::MemberNotFound => as_etcd(5, "member not found"),
        RejectReason::NotLearner => as_etcd(9, "can only promote a learner member"),
        RejectReason::NotInSync => {
            as_etcd(9, "can only promote a learner member which is in sync with leader")
        }
        RejectReason::TooFewActive => as_etcd(9, "re-configuration failed due to not enough started members"),
        RejectReason::BadTransferee => as_etcd(9, "bad leader transferee"),
        RejectReason::TransferTimedOut => {
            (14, true, "etcdserver: request timed out, leader transfer took too long".into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: HeaderIds = HeaderIds { cluster: 9, member: 1 };

    #[test]
    fn zero_false_and_empty_values_are_omitted() {
        let outcome = TxnOutcome {
            revision: 2,
            succeeded: false,
            results: vec![OpResult::Range { kvs: vec![], count: 0, more: false }],
        };
        let expected = json!({
            "header": { "cluster_id": "9", "member_id": "1", "revision": "2", "raft_term": "3" },
            "responses": [{ "response_range": { "header": { "revision": "2" } } }],
        });
        assert_eq!(txn(IDENTITY, &outcome, 3), expected);
    }

    #[test]
    fn a_range_shows_keys_as_etcd_does() {
        let entry = KeyValue { value: b"1".into(), create_revision: 2, mod_revision: 4, version: 3, salt: 0 };
        let outcome = TxnOutcome {
            revision: 4,
            succeeded: true,
            results: vec![OpResult::Range { kvs: vec![(b"a".into(), entry)], count: 2, more: true }],
        };
        let answer = single(IDENTITY, &outcome, 3);
        let kv = json!({
            "key": "YQ==", "create_revision": "2", "mod_revision": "4", "version": "3", "value": "MQ==",
        });
        assert_eq!(answer["kvs"], json!([kv]));
        assert_eq!((&answer["count"], &answer["more"]), (&json!("2"), &json!(true)));
    }
}
