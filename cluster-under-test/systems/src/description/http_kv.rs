//! A client for the registers and counters of a key-value store with an HTTP or gRPC API.
//!
//! Patterns for the status and the body of a response, such as `404 no such key`, determine the completion:
//!
//! | operation | response | completion |
//! |---|---|---|
//! | any | matches `not_leader` at every node | `fail` |
//! | read | a success that matches `refused` or `expected_errors` | `fail` |
//! | read | a success with both `absent` and a `value` above 0 | `fail`: ambiguous, so the run is unknown |
//! | read | a success that matches `absent`, but has an unusual [shape](super::shape) | the same |
//! | read | matches `absent` | `ok`: the key does not exist |
//! | read | matches `value` | `ok`: the first group is the value |
//! | read | anything else, or none | `fail`: a read has no effect |
//! | compare-and-set | matches `conflict`, but is an error | as in the last three rows |
//! | compare-and-set | matches `conflict` | by value, `ok`: it differed; by revision, `fail` |
//! | update | matches `written` | `ok` |
//! | update | matches `expected_errors` | `info` |
//! | update | matches `refused`, or the request was not sent; a delete: matches `absent` | `fail` |
//! | update | anything else, or none | `info` |
//!
//! A response that no pattern matches is recorded as undeclared. So is one that [reports an
//! error](super::reported_error) which `absent`, `value` or `conflict` matches without naming it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use evidence::history::{Completion, FailureReason, NodeId, Object, Op, OpKind, Reply, Value};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio::time::Instant;

use super::pattern::{Groups, Pattern, Subject};
use super::reported_error::{is_error_field, overlooks_error, reports_error};
use super::request::{FilledRequest, RequestLine, Response, Session};
use super::shape::Shape;
use super::text::Texts;
use super::values::Placeholders;
use super::{DescriptionFile, fill};
use crate::node::NodeSpec;
use crate::node::settings::Reads;
use crate::protocol::shared_answers::SharedAnswers;
use crate::protocol::{BoxFuture, Client, ClientOptions, OpResult, RequestError, fail, info};

/// What the boot has learned, if the store reports a missing key as a success. A process performs only one
/// run.
static SHAPE: OnceLock<Shape> = OnceLock::new();

/// The requests to a store, and the patterns for its responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table with the requests of the client")]
pub struct HttpKvOptions {
    /// The client port of each node.
    pub(crate) port: u16,
    /// The `.proto` files of the calls of gRPC, relative to the description.
    pub(crate) proto: Option<Texts>,
    /// The request that reads a key.
    pub(crate) read: RequestLine,
    /// Its body.
    pub(crate) read_body: String,
    /// The request that reads the node's own copy of a key, for `--reads serializable`.
    pub(crate) local_read: Option<RequestLine>,
    /// The request that writes a key.
    pub(crate) write: RequestLine,
    /// Its body.
    pub(crate) body: String,
    /// The request that writes a key if it has the value `{from}`, or the revision `{revision}`.
    pub(crate) cas: Option<RequestLine>,
    /// The body of an addition; by default, that of a write.
    pub(crate) cas_body: Option<String>,
    /// The request that deletes a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delete: Option<RequestLine>,
    /// Its body; by default, that of a read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delete_body: Option<String>,
    /// The request that adds `{value}` to the number at a key. Unlike a write, it shows if it is applied
    /// twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) add: Option<RequestLine>,
    /// Its body; by default, that of a write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) add_body: Option<String>,
    /// The headers of all requests.
    pub(crate) headers: BTreeMap<String, String>,
    /// The value in the response to a read: a number, or a number in Base64.
    pub(crate) value: Pattern,
    /// The revision of the key in the response to a read, if a compare-and-set compares revisions.
    pub(crate) revision: Option<Pattern>,
    /// The response to a read of a key that does not exist.
    pub(crate) absent: Pattern,
    /// The response to an update that succeeded. By default, one that says nothing else.
    pub(crate) written: Option<Pattern>,
    /// The response to a compare-and-set whose condition did not hold.
    pub(crate) conflict: Pattern,
    /// A response that guarantees that the update had no effect and never will.
    pub(crate) refused: Pattern,
    /// The response with which a follower refuses any request. The client then tries the other nodes.
    pub not_leader: Option<Pattern>,
    /// The leader in a response that names it in its body: its address, name or number.
    pub(crate) redirect: Option<Pattern>,
    /// Whether `{value}` and `{from}` may have many leading zeros, which makes values large.
    pub(crate) large_values: bool,
}

impl Default for HttpKvOptions {
    fn default() -> Self {
        Self {
            port: 0,
            proto: None,
            read: RequestLine("GET /{key}".to_owned()),
            read_body: String::new(),
            local_read: None,
            write: RequestLine("PUT /{key}".to_owned()),
            body: "{value}".to_owned(),
            cas: None,
            cas_body: None,
            delete: None,
            delete_body: None,
            add: None,
            add_body: None,
            headers: BTreeMap::new(),
            value: Pattern::known(r"^200 (\d+)\s*$"),
            revision: None,
            absent: Pattern::known("^(404|NOT_FOUND) "),
            written: None,
            conflict: Pattern::known("^(409|412) "),
            refused: Pattern::known("^(405|413) "),
            not_leader: None,
            redirect: None,
            large_values: false,
        }
    }
}

impl HttpKvOptions {
    /// Returns whether there is a request for this operation. A key holds one number, so the only objects are
    /// registers and counters.
    pub(crate) fn supports(&self, object: Object, kind: OpKind) -> bool {
        match (object, kind) {
            (Object::Register, OpKind::Read | OpKind::Write) => true,
            (Object::Register, OpKind::Cas) => self.cas.is_some(),
            (Object::Register, OpKind::Delete) => self.delete.is_some(),
            (Object::Counter, OpKind::Read | OpKind::Add) => self.add.is_some(),
            _ => false,
        }
    }

    /// Returns the request that adds to a counter, with its body.
    pub(super) fn add_request(&self) -> Option<(&RequestLine, &String)> {
        Some((self.add.as_ref()?, self.add_body.as_ref().unwrap_or(&self.body)))
    }

    /// Returns the request that deletes a key, with its body.
    pub(super) fn delete_request(&self) -> Option<(&RequestLine, &String)> {
        Some((self.delete.as_ref()?, self.delete_body.as_ref().unwrap_or(&self.read_body)))
    }

    /// Returns commands that write and read a key at the node with this address.
    pub(crate) fn examples(&self, address: SocketAddr) -> Vec<String> {
        let value = |name: &str| {
            Some(["hello", "7"][["key", "value"].iter().position(|known| *known == name)?].to_owned())
        };
        let quoted = |text: &str| crate::shell::quoted(fill(text, &value));
        let headers =
            self.headers.iter().map(|(name, text)| format!(" -H {}", quoted(&format!("{name}: {text}"))));
        let headers = headers.collect::<String>();
        let command = |(line, body): (&RequestLine, &String)| {
            let (method, _, path) = line.parts().expect("the line was checked");
            let body = if body.is_empty() { String::new() } else { format!(" -d {}", quoted(body)) };
            let Some(method) = method else {
                return format!(
                    "grpcurl -plaintext{headers}{body} {address} {}",
                    path.trim_start_matches('/')
                );
            };
            format!("curl -s {} -X {method}{headers}{body}", quoted(&format!("http://{address}{path}")))
        };
        [(&self.write, &self.body), (&self.read, &self.read_body)].map(command).into()
    }

    fn is_written(&self, response: &Subject<'_>) -> bool {
        match &self.written {
            Some(written) => written.is_match(response),
            None => is_plain_success(response.text) && !self.refused.is_match(response),
        }
    }

    fn value(
        &self,
        Response { text, is_success, is_expected_error, .. }: &Response,
    ) -> OpResult<Option<Value>> {
        let response = &Subject::new(text);
        let is_declared = *is_expected_error || self.refused.is_match(response);
        if is_declared && *is_success {
            return fail(shortened(text));
        }

        let is_absent = self.absent.is_match(response);
        let groups = self.value.find(response).filter(|groups| !groups.has_part_of_number());
        let captured = groups.as_ref().and_then(Groups::first);
        let decoded = |text: &str| String::from_utf8(STANDARD.decode(text).ok()?).ok()?.parse().ok();
        let value = captured
            .filter(|captured| !overlooks_error(&self.value, text, captured))
            .and_then(|captured| captured.parse().ok().or_else(|| decoded(captured)));

        match value {
            // A loose pattern, such as `404` for `200 1404`, would make a correct read look like a lost
            // write. The value 0 is no contradiction, because many encodings send it for a field that is not
            // set.
            Some(1..) if is_absent && *is_success => {
                let help = "narrow the pattern `absent` or `value`, because both match";
                fail(FailureReason::invalid_response(&format!("{help} `{}`", shortened(text))))
            }
            _ if *is_success
                && (is_absent || value == Some(0))
                && !is_declared
                && self.has_unusual_shape(text) =>
            {
                let help = "is unlike the answers of the boot, so it proves no missing key; add it to \
                    `expected_errors`, or name its code in `absent`";
                fail(FailureReason::invalid_response(&format!("`{}` {help}", shortened(text))))
            }
            _ if is_absent && !overlooks_error(&self.absent, text, "") => Ok(None),
            _ if is_declared => fail(shortened(text)),
            _ if is_absent => fail(unnamed_error(text, "absent")),
            Some(value) => Ok(Some(value)),
            None if *is_success && !reports_error(text) => {
                let help = "none of the patterns `value`, `absent` and `refused` matches";
                fail(FailureReason::invalid_response(&format!("{help} `{}`", shortened(text))))
            }
            None => fail(undeclared_error(text)),
        }
    }

    /// Whether nothing shows that this success is an ordinary answer: neither the boot, nor a pattern that
    /// asks for more than an empty value. An answer that reports an error has a better explanation.
    fn has_unusual_shape(&self, text: &str) -> bool {
        SHAPE.get().is_some_and(|shape| !shape.fits(text))
            && !self.absent.matches_several_fields(&Subject::new(text))
            && !reports_error(text)
    }

    /// Returns the result of an update. `success` is its reply if it has taken effect.
    fn outcome(&self, response: &Response, success: Reply) -> OpResult<Reply> {
        let Response { text, is_redirect, is_success, is_expected_error, .. } = response;
        let response = &Subject::new(text);
        let is_refused = self.refused.is_match(response);
        let is_absent = success == Reply::Delete && self.absent.is_match(response);
        let is_conflict = success == Reply::Swapped && self.conflict.is_match(response);

        // `written` may match a conflict too, because it is tried later.
        if !is_conflict && !is_redirect && self.is_written(response) {
            return Ok(success);
        }
        if *is_expected_error {
            return info(shortened(text));
        }
        if is_conflict && !(is_refused && *is_success) && !overlooks_error(&self.conflict, text, "") {
            // Another write may have stored the same value, so a new revision says nothing about the value.
            return match self.revision {
                Some(_) => fail(format!("conflict: {}", shortened(text))),
                None => Ok(Reply::Mismatch),
            };
        }
        if is_refused || (is_absent && !overlooks_error(&self.absent, text, "")) {
            return fail(shortened(text));
        }

        info(if *is_redirect {
            shortened(text).into()
        } else if is_conflict {
            unnamed_error(text, "conflict")
        } else if *is_success {
            FailureReason::undeclared(format!("{} (a success must match `written`)", shortened(text)))
        } else {
            undeclared_error(text)
        })
    }
}

/// The statuses 400 and 404 usually mean a mistake in the request, but some stores use them for any error.
fn undeclared_error(text: &str) -> FailureReason {
    if text.starts_with("400 ") || text.starts_with("404 ") {
        let help = "check the request in the description; `refused` declares an answer that proves no effect";
        return FailureReason::undeclared(format!("{} ({help})", shortened(text)));
    }
    FailureReason::undeclared(shortened(text))
}

/// The reason for a response that matches the pattern in this field only by its defaults.
fn unnamed_error(response: &str, field: &str) -> FailureReason {
    FailureReason::undeclared(format!(
        "{} (`{field}` counts only if it names this error)",
        shortened(response)
    ))
}

/// Whether a response reports a success and nothing else. Many stores report a timeout or a wrong leader with
/// the status of a success, so only a description can say what any other body means. The status 202 promises
/// only an attempt.
fn is_plain_success(response: &str) -> bool {
    let Some(("200" | "201" | "204" | "OK", body)) = response.split_once(' ') else { return false };
    let is_ok = |text: &str| ["", "ok", "success", "true"].contains(&&*text.trim().to_lowercase());
    match serde_json::from_str(body) {
        Ok(Json::Object(fields)) => fields.iter().all(|(name, value)| match value {
            Json::Null => true,
            Json::Bool(value) => *value && is_ok(name),
            Json::String(text) => is_ok(text),
            Json::Array(items) => items.is_empty(),
            Json::Object(fields) => fields.is_empty() && !is_error_field(name),
            Json::Number(_) => false,
        }),
        _ => is_ok(body),
    }
}

/// Shortens a response to one line of at most 200 characters, because a response may be a whole page of HTML.
fn shortened(response: &str) -> String {
    const MAX: usize = 200;
    response.split_whitespace().take(MAX).collect::<Vec<_>>().join(" ").chars().take(MAX).collect()
}

/// A client that begins each operation at the same node.
pub(crate) struct HttpKv {
    file: &'static DescriptionFile,
    node: NodeSpec,
    store: &'static HttpKvOptions,
    options: ClientOptions,
    session: Session,
    /// Whether the node has redirected or refused an update that it may have executed. Each later update
    /// begins with a read, which can find the leader, and goes to the node that has answered it.
    reads_first: bool,
    /// The answers that the next operation shares, if it is a read.
    shared_answers: Option<SharedAnswers>,
}

type Values = Vec<(String, String)>;

impl HttpKv {
    pub(crate) fn new(
        file: &'static DescriptionFile,
        node: &NodeSpec,
        store: &'static HttpKvOptions,
        options: ClientOptions,
    ) -> Self {
        let mut session = Session::new(options.timeout);
        session.response_bytes_max = options.padding.response_bytes_max();
        Self { file, node: node.clone(), store, options, session, reads_first: false, shared_answers: None }
    }

    async fn send(
        &mut self,
        (line, body): (&RequestLine, &str),
        own: &Values,
        to: Option<SocketAddr>,
        is_read: bool,
    ) -> Result<Response, RequestError> {
        let values = Placeholders { own, ..Placeholders::new(self.file, &self.node) };
        let mut texts = self.store.headers.values().map(String::as_str).chain([&*line.0, body]);
        texts.try_for_each(|text| values.require(text)).map_err(RequestError::unsent)?;
        let request =
            FilledRequest::new(values, line, body, &BTreeMap::new()).map_err(RequestError::unsent)?;
        let response = self.session.send(values, request, to, is_read).await?;
        if response.is_not_leader && (is_read || !response.is_expected_error) {
            Err(RequestError::unsent(shortened(&response.text)))
        } else {
            Ok(response)
        }
    }

    async fn read(&mut self, own: &Values, reads: Reads) -> OpResult<(Option<Value>, Response)> {
        let store = self.store;
        let line = match &store.local_read {
            Some(local_read) if reads == Reads::Serializable => local_read,
            _ => &store.read,
        };
        let request = (line, &*store.read_body);
        let response = self.send(request, own, None, true).await.or_else(|error| fail(error.reason))?;
        Ok((store.value(&response)?, response))
    }

    /// Returns how the nodes of a healthy cluster answer for missing and for written keys. Returns nothing if
    /// the status alone shows a missing key.
    async fn sample_answers(&mut self) -> Option<Shape> {
        let servers = self.node.topology.servers();
        let members = self.node.members.clone();
        let (mut missing, mut written) = (Vec::new(), Vec::new());
        for (node, address) in members.into_iter().filter(|(node, _)| servers.contains(node)) {
            let to = (address, self.store.port).into();
            let key = format!("boot-{node}-written");
            if self.perform(&Op::Write { key: key.clone(), value: 1 }).await.is_err() {
                continue;
            }

            // Two answers show which fields vary, also on a single node.
            for nth in 1..=2 {
                // The node has served just before and after, so its answer for the missing key is no error.
                let before = self.sample(&key, to).await;
                let between = self.sample(&format!("boot-{node}-missing-{nth}"), to).await;
                let after = self.sample(&key, to).await;
                if let (Some((Some(1), _)), Some((None, between)), Some((Some(1), after))) =
                    (before, between, after)
                {
                    if !between.is_success {
                        return None;
                    }
                    missing.push(between.text);
                    written.push(after.text);
                }
            }
        }
        (!missing.is_empty()).then(|| Shape::learn(&missing, &written))
    }

    async fn sample(&mut self, key: &str, to: SocketAddr) -> Option<(Option<Value>, Response)> {
        self.session.deadline = Instant::now() + self.options.timeout;
        let store = self.store;
        let own = vec![("key".to_owned(), key.to_owned())];
        let response = self.send((&store.read, &store.read_body), &own, Some(to), true).await.ok()?;
        Some((store.value(&response).ok()?, response))
    }

    async fn perform(&mut self, op: &Op) -> OpResult<Reply> {
        self.session.deadline = Instant::now() + self.options.timeout;
        self.session.last_address = None;

        let store = self.store;
        let mut own = vec![("key".to_owned(), op.key().unwrap_or_default().to_owned())];
        let (request, value, from, success) = match op {
            Op::Read { .. } => {
                return Ok(Reply::Read { value: self.read(&own, self.options.reads).await?.0 });
            }
            Op::Write { value, .. } => ((&store.write, &*store.body), *value, None, Reply::Write),
            Op::Cas { from, to, .. } if let Some(line) = &store.cas => {
                ((line, store.cas_body.as_deref().unwrap_or(&store.body)), *to, Some(*from), Reply::Swapped)
            }
            Op::Delete { .. } if let Some((line, body)) = store.delete_request() => {
                ((line, &**body), 0, None, Reply::Delete)
            }
            Op::Add { value, .. } if let Some((line, body)) = store.add_request() => {
                ((line, &**body), *value, None, Reply::Add)
            }
            other => {
                return fail(format!("the description has no request for the operation `{}`", other.kind()));
            }
        };
        let text = |value| self.options.padding.text(op.key().unwrap_or_default(), value);
        own.extend([("value".to_owned(), text(value)), ("from".to_owned(), text(from.unwrap_or(0)))]);

        // Read first if a compare-and-swap needs the revision, or if an earlier write was redirected. The
        // write then goes to the node that has answered the read.
        let revision = if from.is_some() { store.revision.as_ref() } else { None };
        let mut to = None;
        if revision.is_some() || self.reads_first {
            let (seen, response) = self.read(&own, Reads::ReadIndex).await?;
            to = Some(response.from);
            if let Some(pattern) = revision {
                if seen != from {
                    return Ok(Reply::NotSwapped { seen });
                }
                let Some(revision) = pattern.extract(&Subject::new(&response.text)) else {
                    return fail(FailureReason::invalid_response(&format!(
                        "`{}` does not match `revision`",
                        shortened(&response.text)
                    )));
                };
                own.push(("revision".to_owned(), revision));
            }
        }

        let response = match self.send(request, &own, to, false).await {
            Ok(response) => response,
            Err(error) if error.may_have_effect => return info(error.reason),
            Err(error) => return fail(error.reason),
        };
        if response.is_not_leader {
            self.reads_first = true;
            return info(shortened(&response.text));
        }

        let outcome = store.outcome(&response, success);
        self.reads_first |= response.is_redirect && matches!(outcome, Err(Completion::Info { .. }));
        outcome
    }
}

impl Client for HttpKv {
    fn last_node(&self) -> Option<NodeId> {
        self.node.member_at(self.session.last_address?)
    }

    fn prepare(&mut self) -> BoxFuture<'_, crate::error::Result<()>> {
        Box::pin(async {
            // The default pattern matches no success.
            if SHAPE.get().is_none()
                && self.store.absent != HttpKvOptions::default().absent
                && let Some(shape) = self.sample_answers().await
            {
                SHAPE.get_or_init(|| shape);
            }
            Ok(())
        })
    }

    fn share_next_read(&mut self, answers: SharedAnswers) {
        self.shared_answers = Some(answers);
    }

    fn invoke<'a>(&'a mut self, op: &'a Op) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            self.session.share = match self.shared_answers.take() {
                Some(answers) if op.is_read_only() => Some(answers.begin().await),
                _ => None,
            };
            self.perform(op).await.map_or_else(|completion| completion, Completion::Ok)
        })
    }
}
