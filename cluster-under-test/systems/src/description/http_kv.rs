//! A client for key-value stores with an HTTP API. The client supports only registers, and sends one request for each
//! read and each write.
//!
//! Key-value stores differ in their responses. So the client joins the status and the body of a response into one text,
//! such as `404 no such key`. Regular expressions for this text determine the completion of the operation:
//!
//! | operation | response | completion |
//! |---|---|---|
//! | read | matches `absent` | `ok`: the key does not exist |
//! | read | matches `value` | `ok`: the first group is the value |
//! | read | anything else, or none | `fail`: a read has no effect |
//! | write | matches `written` | `ok` |
//! | write | matches `refused`, or the request was not sent | `fail` |
//! | write | anything else, or none | `info` |

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use checkers::history::{Completion, FailureReason, Op, OpKind, Reply};
use checkers::log_lines::is_error;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request, Uri};
use regex::Regex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::leader::capturing;
use super::{fill, pattern, unknown};
use crate::protocol::http::Connection;
use crate::protocol::{BoxFuture, Client, ClientOptions};

/// The operations that the client for HTTP key-value stores supports.
pub(crate) const OPERATIONS: &[OpKind] = &[OpKind::Read, OpKind::Write];

/// The requests to a store, and the patterns for its responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "the table [client.http-kv]")]
pub struct HttpKvOptions {
    /// The client port of each node.
    pub port: u16,
    /// The request that reads a key: method and path.
    pub read: String,
    /// The request that writes a key: method and path.
    pub write: String,
    /// The body of a write request.
    pub body: String,
    /// The headers of read requests and write requests.
    pub headers: BTreeMap<String, String>,
    /// The pattern for the response to a read of an existing key. The first capture group is the value.
    pub value: String,
    /// The pattern for the response to a read of a key that does not exist.
    pub absent: String,
    /// The pattern for the response to a write that succeeded.
    pub written: String,
    /// The pattern for a response that guarantees that the write had no effect and never will.
    pub refused: String,
}

impl Default for HttpKvOptions {
    fn default() -> Self {
        Self {
            port: 0,
            headers: BTreeMap::new(),
            read: "GET /{key}".to_owned(),
            write: "PUT /{key}".to_owned(),
            body: "{value}".to_owned(),
            value: r"^200 (\d+)\s*$".to_owned(),
            absent: "^404 ".to_owned(),
            written: r"^2\d\d ".to_owned(),
            refused: "^(400|404|405|413) ".to_owned(),
        }
    }
}

/// The options of the client, with parsed requests and compiled patterns.
#[derive(Clone, Debug)]
pub(crate) struct HttpKvRequests {
    options: HttpKvOptions,
    read: (Method, String),
    write: (Method, String),
    value: Regex,
    absent: Regex,
    written: Regex,
    refused: Regex,
}

impl HttpKvOptions {
    /// Checks and compiles the options. An error message begins with the name of the invalid field.
    pub(crate) fn compile(&self) -> Result<HttpKvRequests, String> {
        if self.port == 0 {
            return Err("client.http-kv: missing field `port`".to_owned());
        }
        let value = capturing("client.http-kv.value", &self.value, "value", r"^200 (\d+)")?;
        if let Some(problem) = unknown(&self.body, &["key", "value"]) {
            return Err(format!("client.http-kv.body: {problem}"));
        }
        let compiled = HttpKvRequests {
            options: self.clone(),
            read: request_line("client.http-kv.read", &self.read, &["key"])?,
            write: request_line("client.http-kv.write", &self.write, &["key", "value"])?,
            value,
            absent: pattern("client.http-kv.absent", &self.absent)?,
            written: pattern("client.http-kv.written", &self.written)?,
            refused: pattern("client.http-kv.refused", &self.refused)?,
        };
        // Build a sample request to check the headers.
        compiled
            .request(&compiled.read, "host", "k", None)
            .map_err(|problem| format!("client.http-kv.headers: {problem}"))?;
        Ok(compiled)
    }
}

/// Parses a method and a path, such as `PUT /{key}`.
fn request_line(field: &str, text: &str, placeholders: &[&str]) -> Result<(Method, String), String> {
    if let Some(problem) = unknown(text, placeholders) {
        return Err(format!("{field}: {problem}"));
    }
    let parts = text.split_once(' ').and_then(|(method, path)| Some((method.parse().ok()?, path.trim())));
    let sample = |path: &str| fill(path, |_| Some("1".to_owned())).parse::<Uri>().is_ok();
    match parts {
        Some((method, path)) if path.starts_with('/') && sample(path) => Ok((method, path.to_owned())),
        _ => Err(format!(
            "{field}: `{text}` is not an HTTP method and a path; write for example `GET /{{key}}`"
        )),
    }
}

impl HttpKvRequests {
    /// Returns `curl` commands that write and read a key at the node with this address.
    pub(crate) fn examples(&self, address: SocketAddr) -> Vec<String> {
        let filled = |text: &str| {
            fill(text, |name| Some(if name == "key" { "hello".to_owned() } else { "7".to_owned() }))
        };
        let headers = self.options.headers.iter().map(|(name, text)| format!(" -H '{name}: {text}'"));
        let headers = headers.collect::<String>();
        let [write, read] = [&self.write, &self.read].map(|(method, path)| {
            let path = filled(path);
            // Quote a path that contains `?` or `&`, because the shell would interpret these characters.
            let path = if path.contains(['?', '&']) { format!("'{path}'") } else { path };
            format!("curl -s http://{address}{path} -X {method}{headers}")
        });
        vec![format!("{write} -d '{}'", filled(&self.options.body)), read]
    }

    fn request(
        &self,
        (method, path): &(Method, String),
        host: &str,
        key: &str,
        value: Option<u64>,
    ) -> Result<Request<Full<Bytes>>, hyper::http::Error> {
        let filled = |text: &str| {
            fill(text, |name| match name {
                "key" => Some(key.to_owned()),
                "value" => value.map(|value| value.to_string()),
                _ => None,
            })
        };
        let body = value.map(|_| filled(&self.options.body)).unwrap_or_default();
        let mut request = Request::builder().method(method).uri(filled(path)).header("host", host);
        for (name, text) in &self.options.headers {
            request = request.header(name, text);
        }
        request.body(Full::new(Bytes::from(body)))
    }

    fn read(&self, response: &str) -> Completion {
        if self.absent.is_match(response) {
            return Completion::Ok(Reply::Read { value: None });
        }
        let value = self.value.captures(response).and_then(|found| found.get(1)?.as_str().parse().ok());
        match value {
            Some(value) => Completion::Ok(Reply::Read { value: Some(value) }),
            // Some servers report errors with the status 200.
            None if response.starts_with('2') && !is_error(response) && !self.refused.is_match(response) => {
                let help = "matches none of the patterns `value`, `absent` and `refused`";
                Completion::Fail {
                    reason: FailureReason::invalid_response(&format!("`{}` {help}", shortened(response))),
                }
            }
            None => Completion::Fail { reason: shortened(response).into() },
        }
    }

    fn written(&self, response: &str) -> Completion {
        if self.written.is_match(response) {
            Completion::Ok(Reply::Write)
        } else if self.refused.is_match(response) {
            Completion::Fail { reason: shortened(response).into() }
        } else {
            Completion::Info { reason: shortened(response).into() }
        }
    }
}

/// Shortens a response to one line of at most 200 characters, because a response may be a whole page of HTML.
fn shortened(response: &str) -> String {
    const MAX: usize = 200;
    response.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX).collect()
}

/// A client that sends all requests to one node of the key-value store.
pub(crate) struct HttpKv {
    connection: Connection,
    requests: HttpKvRequests,
    options: ClientOptions,
}

impl HttpKv {
    pub(crate) fn new(address: Ipv4Addr, requests: HttpKvRequests, options: ClientOptions) -> Self {
        let connection = Connection::new((address, requests.options.port).into());
        Self { connection, requests, options }
    }

    async fn perform(&mut self, op: &Op) -> Completion {
        let (key, value) = match op {
            Op::Read { key } => (key, None),
            Op::Write { key, value } => (key, Some(*value)),
            other => {
                let reason = format!("[client.http-kv] has no request for the operation `{}`", other.kind());
                return Completion::Fail { reason: reason.into() };
            }
        };
        let requests = &self.requests;
        let line = if value.is_some() { &requests.write } else { &requests.read };
        let request = match requests.request(line, &self.connection.host(), key, value) {
            Ok(request) => request,
            Err(error) => return Completion::Fail { reason: error.to_string().into() },
        };
        let deadline = Instant::now() + self.options.timeout;
        match self.connection.ask(request, deadline).await {
            Ok((status, body)) => {
                let response = format!("{status} {}", String::from_utf8_lossy(&body));
                if value.is_some() { self.requests.written(&response) } else { self.requests.read(&response) }
            }
            Err(error) if value.is_some() && error.may_have_effect => {
                Completion::Info { reason: error.reason.into() }
            }
            Err(error) => Completion::Fail { reason: error.reason.into() },
        }
    }
}

impl Client for HttpKv {
    fn invoke<'a>(&'a mut self, op: &'a Op) -> BoxFuture<'a, Completion> {
        Box::pin(self.perform(op))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::Router;
    use axum::http::StatusCode;
    use checkers::model::Object;

    use super::*;
    use crate::node::settings::Reads;

    fn options(text: &str) -> HttpKvOptions {
        toml::from_str(text).expect("the options can be parsed")
    }

    /// Returns the completions of a write and a read as text. The store returns the same `status` and `body` for both
    /// requests.
    async fn completions(status: u16, body: &'static str, text: &str) -> String {
        let response = move || async move { (StatusCode::from_u16(status).expect("a status"), body) };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("its address").port();
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(response)).await });
        let requests = options(&format!("port = {port}\n{text}")).compile().expect("the options are valid");
        let timeout = Duration::from_secs(5);
        let client = ClientOptions {
            timeout,
            reads: Reads::ReadIndex,
            object: Object::Register,
            guard: crate::Guard::Revision,
            lease: None,
            wait_replicas: 0,
        };
        let mut store = HttpKv::new(Ipv4Addr::LOCALHOST, requests, client);
        let write = store.invoke(&Op::Write { key: "k".to_owned(), value: 7 }).await;
        let read = store.invoke(&Op::Read { key: "k".to_owned() }).await;
        format!("{} {}", summary(&write), summary(&read))
    }

    fn summary(completion: &Completion) -> String {
        match completion {
            Completion::Ok(Reply::Read { value }) => format!("{value:?}"),
            Completion::Ok(_) => "ok".to_owned(),
            Completion::Fail { .. } => "fail".to_owned(),
            Completion::Info { .. } => "info".to_owned(),
        }
    }

    #[tokio::test]
    async fn the_default_patterns_recognise_common_responses() {
        assert_eq!(completions(200, "7\n", "").await, "ok Some(7)");
        assert_eq!(completions(404, "", "").await, "fail None");
        assert_eq!(completions(200, "seven", "").await, "ok fail");
        // After status 503, the outcome of a write is unknown, because the node may have forwarded the write to a
        // leader.
        assert_eq!(completions(503, "no leader", "").await, "info fail");
        assert_eq!(completions(307, "ask n2", "").await, "info fail");
    }

    #[tokio::test]
    async fn patterns_of_the_file_replace_the_defaults() {
        let text = "written = '^200 done'\nabsent = 'no rows'\nrefused = 'not leader'";
        assert_eq!(completions(200, "Error: no rows in result set", text).await, "info None");
        assert_eq!(completions(200, "done", text).await, "ok fail");
        assert_eq!(completions(200, "not leader", text).await, "fail fail");
        assert_eq!(completions(200, r#"{"v": 12}"#, r#"value = '"v": (\d+)'"#).await, "ok Some(12)");
    }

    #[test]
    fn a_successful_read_without_a_value_is_an_invalid_response() {
        let requests = options("port = 1\nrefused = 'busy'").compile().expect("the options are valid");
        let is_invalid = |response| matches!(requests.read(response), Completion::Fail { reason } if reason.invalid_response);
        assert!(["200 ", "200 -17", "200 99999999999999999999999"].into_iter().all(is_invalid));
        assert!(!["200 Error: locked", "200 busy", "503 no leader"].into_iter().any(is_invalid));
    }

    #[test]
    fn requests_have_the_method_path_body_and_headers_of_the_file() {
        let text = "port = 1\nwrite = 'POST /set?k={key}'\nbody = '{\"v\": {value}}'\nheaders = { a = 'b' }";
        let requests = options(text).compile().expect("the options are valid");
        let request = requests.request(&requests.write, "n1", "r3", Some(5)).expect("the request is valid");
        assert_eq!((request.method(), request.uri().to_string().as_str()), (&Method::POST, "/set?k=r3"));
        assert_eq!(request.headers()["a"], "b");
        assert_eq!(format!("{:?}", request.body()), format!("{:?}", Full::new(Bytes::from(r#"{"v": 5}"#))));
    }

    #[test]
    fn errors_name_the_field() {
        let problem = |text: &str| options(&format!("port = 1\n{text}")).compile().expect_err(text);
        assert!(
            problem("read = '/{key}'")
                .starts_with("client.http-kv.read: `/{key}` is not an HTTP method and a path")
        );
        assert!(
            problem("write = 'PUT /{kee}'").starts_with("client.http-kv.write: unknown placeholder {kee}")
        );
        assert!(problem("value = '7'").starts_with("client.http-kv.value: `7` has no capture group"));
        assert!(problem("absent = '('").starts_with("client.http-kv.absent: "));
        assert!(problem("headers = { 'a b' = 'c' }").starts_with("client.http-kv.headers: "));
    }
}
