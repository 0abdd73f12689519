//! HTTP and gRPC requests as they are written in a description, for clients and for commands.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::Duration;

use evidence::text::ParseError;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request, Uri, Version};
use iri_string::types::{UriAbsoluteStr, UriReferenceStr};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::pattern::Subject;
use super::text::fill;
use super::values::Placeholders;
use crate::protocol::grpc::{self, Call};
use crate::protocol::http::Connection;
use crate::protocol::shared_answers::{Question, Share};
use crate::protocol::{RESPONSE_BYTES_MAX, RequestError};

/// The maximum number of redirects of one request. Two nodes may name each other as the leader.
const REDIRECTS_MAX: usize = 3;

/// A method, an optional port and a path: `PUT /{key}` or `GET :8080/status`. A call of gRPC has no method:
/// `KV/Put` or `:9000/KV/Put`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct RequestLine(pub(crate) String);

impl RequestLine {
    pub(super) fn parts(&self) -> Option<(Option<Method>, Option<u16>, &str)> {
        let (method, rest) = match self.0.split_once(' ') {
            Some((method, rest)) => (Some(method.parse().ok()?), rest.trim()),
            None => (None, &*self.0),
        };
        let Some(rest) = rest.strip_prefix(':') else { return Some((method, None, rest)) };
        let (port, path) = rest.split_at(rest.find('/')?);
        Some((method, Some(port.parse().ok()?), path))
    }

    /// The service and the method, if this is a call of gRPC.
    pub(super) fn grpc_method(&self) -> Option<&str> {
        let (None, _, path) = self.parts()? else { return None };
        Some(path.trim_start_matches('/'))
    }
}

impl TryFrom<String> for RequestLine {
    type Error = ParseError;

    fn try_from(text: String) -> Result<Self, ParseError> {
        let line = Self(text);
        let is_path = |path: &str| {
            path.starts_with('/') && fill(path, &|_| Some("1".to_owned())).parse::<Uri>().is_ok()
        };
        match line.parts() {
            Some((Some(_), _, path)) if is_path(path) => Ok(line),
            _ if line.0.contains("https://") => Err(ParseError(format!(
                "`{}`: the built-in clients have no TLS; use a client program, as in examples/tls/tls.toml, or a table with `command`",
                line.0
            ))),
            Some((None, _, name)) if !name.contains('{') => Ok(line),
            _ => Err(ParseError(format!(
                "`{}` is not an HTTP method and a path; write for example `GET /{{key}}` or `GET :8080/status`, or for gRPC `KV/Get`",
                line.0
            ))),
        }
    }
}

/// The last response to a request.
pub(super) struct Response {
    /// The status and the body, such as `404 no such key`.
    pub(super) text: String,
    /// Whether the status is 2xx or `OK`, and the response does not match `not_leader`.
    pub(super) is_success: bool,
    /// The node that has answered.
    pub(super) from: SocketAddr,
    /// Whether the response is a redirect that was not followed.
    pub(super) is_redirect: bool,
    /// Whether it matches `not_leader`.
    pub(super) is_not_leader: bool,
    /// Whether it matches `expected_errors`. The request may then have taken effect, whatever else matches.
    pub(super) is_expected_error: bool,
}

/// A request whose placeholders are filled.
pub(super) struct FilledRequest {
    method: Method,
    port: u16,
    path: String,
    headers: BTreeMap<String, String>,
    body: Bytes,
    call: Option<Call>,
}

impl FilledRequest {
    pub(super) fn new(
        values: Placeholders<'_>,
        line: &RequestLine,
        body: &str,
        headers: &BTreeMap<String, String>,
    ) -> Result<Self, grpc::GrpcError> {
        let client = &values.file.description.client;
        let (method, port, path) = line.parts().expect("the line was checked");

        // A startup command may precede the one that saves the token of the clients.
        let inherited = client
            .store()
            .into_iter()
            .flat_map(|store| &store.headers)
            .filter(|(_, text)| values.require(text).is_ok());
        let mut request = Self {
            method: method.unwrap_or(Method::POST),
            port: port.or(client.port()).expect("a request has a port, or the clients have one"),
            path: values.fill(path),
            headers: inherited
                .chain(headers)
                .map(|(name, text)| (name.to_lowercase(), values.fill(text)))
                .collect(),
            body: values.fill(body).into(),
            call: values.file.call(line)?,
        };

        // A gRPC call has its own path, additional headers and an encoded body.
        if let Some(call) = &request.call {
            request.path = format!("/{}", call.name());
            request.headers.extend(grpc::HEADERS.map(|(name, text)| (name.to_owned(), text.to_owned())));
            request.body = call.encode(&values.fill(body))?.into();
        }
        Ok(request)
    }

    fn question_to(&self, node: SocketAddr) -> Question {
        Question { node, path: self.path.clone(), headers: self.headers.clone(), body: self.body.clone() }
    }

    fn to(&self, node: SocketAddr) -> hyper::http::Result<Request<Full<Bytes>>> {
        let mut request = Request::builder().method(&self.method).uri(&self.path);
        if self.call.is_some() {
            request = request.version(Version::HTTP_2).uri(format!("http://{node}{}", self.path));
        } else if !self.headers.contains_key("host") {
            request = request.header("host", node.to_string());
        }
        for (name, text) in &self.headers {
            request = request.header(name, text);
        }
        request.body(Full::new(self.body.clone()))
    }
}

/// The connections of one client to the nodes.
pub(super) struct Session {
    connections: HashMap<SocketAddr, Connection>,
    pub(super) deadline: Instant,
    pub(super) response_bytes_max: usize,
    /// Whether another node may answer instead of the one that is asked.
    pub(super) follows_redirects: bool,
    /// The position of the member at which the search for the leader begins.
    guess: usize,
    /// Where the result of the last request has come from.
    pub(super) last_address: Option<SocketAddr>,
    /// Set during a read whose answers are shared with other clients.
    pub(super) share: Option<Share>,
}

impl Session {
    pub(super) fn new(limit: Duration) -> Self {
        Self {
            connections: HashMap::new(),
            deadline: Instant::now() + limit,
            response_bytes_max: RESPONSE_BYTES_MAX,
            follows_redirects: true,
            guess: 0,
            last_address: None,
            share: None,
        }
    }

    /// Sends a request to `first`, or else to the node of `values`. If it is not the leader and names none,
    /// tries the other nodes. The next request begins at the same node again, so an old leader is asked for
    /// as long as it answers.
    pub(super) async fn send(
        &mut self,
        values: Placeholders<'_>,
        mut request: FilledRequest,
        first: Option<SocketAddr>,
        may_repeat: bool,
    ) -> Result<Response, RequestError> {
        let first = first.unwrap_or((values.node.address, request.port).into());
        let own = self.follow(values, &mut request, first, may_repeat).await?;
        let may_go_on =
            |response: &Response| response.is_not_leader && (may_repeat || !response.is_expected_error);
        if !may_go_on(&own) || !self.follows_redirects {
            return Ok(own);
        }

        // After a success, `guess` stays at the node that has answered, so the next search begins there.
        let servers = values.node.topology.servers();
        let members: Vec<_> = values.node.members.iter().filter(|(id, _)| servers.contains(id)).collect();
        for _ in &members {
            let to = (members[self.guess % members.len()].1, request.port).into();
            self.guess += 1;
            if to == first {
                continue;
            }
            match self.follow(values, &mut request, to, may_repeat).await {
                Ok(response) if !may_go_on(&response) => {
                    self.guess -= usize::from(response.is_success);
                    return Ok(response);
                }
                Err(error) if error.may_have_effect || Instant::now() >= self.deadline => return Err(error),
                _ => {}
            }
        }

        self.last_address = Some(own.from);
        Ok(own)
    }

    /// Sends a request, and follows redirects to other nodes.
    ///
    /// A node may redirect a request that it has already forwarded. So a request that must not take effect
    /// twice follows only a redirect that the description calls `refused` or `not_leader`, and not an
    /// expected error.
    async fn follow(
        &mut self,
        values: Placeholders<'_>,
        request: &mut FilledRequest,
        mut to: SocketAddr,
        may_repeat: bool,
    ) -> Result<Response, RequestError> {
        let store = values.file.description.client.store();
        for redirects in 0.. {
            self.last_address = Some(to);
            let connection =
                self.connections.entry(to).or_insert_with(|| Connection::new(to, self.response_bytes_max));
            let ask = connection.ask(request.to(to).map_err(RequestError::unsent)?, self.deadline);
            let (head, bytes) = match &self.share {
                Some(share) => share.answer(request.question_to(to), ask).await?,
                None => ask.await?,
            };
            let (is_success, text) = match &request.call {
                Some(call) => call.decode(&head, &bytes).map_err(RequestError::undecodable)?,
                None => (
                    head.status.is_success(),
                    format!("{} {}", head.status.as_u16(), String::from_utf8_lossy(&bytes)),
                ),
            };

            // Find out whether the node has refused the request, and which host the response names instead.
            let subject = Subject::new(&text);
            let location = if head.status.is_redirection() { head.headers.get("location") } else { None };
            let location = location.and_then(|location| resolve(location.as_bytes(), to, &request.path));
            let is_to_itself = location.as_ref().and_then(Uri::host) == Some(&to.ip().to_string());
            let mut host = location.as_ref().and_then(Uri::host).map(str::to_owned);
            let expected_errors = values.file.description.expected_errors.as_ref();
            let is_expected_error = expected_errors.is_some_and(|errors| errors.is_match(&subject));
            let mut is_not_leader = false;
            let mut is_refused = false;
            if let Some(store) = store {
                // The status of a follower may look like its refusal.
                if self.follows_redirects
                    && let Some(pattern) = &store.not_leader
                {
                    is_not_leader = pattern.is_match(&subject);
                }
                is_refused = is_not_leader || store.refused.is_match(&subject);
                // A success may name the leader too.
                if (host.is_none() || is_to_itself)
                    && (is_refused || !is_success)
                    && let Some(pattern) = &store.redirect
                {
                    host = pattern.extract(&subject).or(host);
                }
            }

            let node = match host {
                Some(host) if self.follows_redirects || host == to.ip().to_string() => {
                    values.node.member_in(&host)
                }
                _ => None,
            };
            let may_follow = (may_repeat || (is_refused && !is_expected_error)) && redirects < REDIRECTS_MAX;
            let address = match node {
                Some((_, address)) if may_follow => address,
                _ => {
                    let is_redirect = node.is_some();
                    let is_success = is_success && !is_not_leader;
                    return Ok(Response {
                        is_redirect,
                        from: to,
                        text,
                        is_success,
                        is_not_leader,
                        is_expected_error,
                    });
                }
            };

            to = (address, location.as_ref().and_then(Uri::port_u16).unwrap_or(request.port)).into();
            if let Some(path) = location.as_ref().and_then(Uri::path_and_query) {
                request.path = path.to_string();
            }
        }
        unreachable!("the number of redirects is limited")
    }
}

/// Returns the target of a redirect, whose `location` may be relative to the request (RFC 9110, 10.2.2).
fn resolve(location: &[u8], node: SocketAddr, path: &str) -> Option<Uri> {
    // Servers accept and repeat these characters, although a URI must not contain them.
    const FORBIDDEN: &AsciiSet = &CONTROLS
        .add(b' ')
        .add(b'"')
        .add(b'<')
        .add(b'>')
        .add(b'[')
        .add(b']')
        .add(b'^')
        .add(b'{')
        .add(b'|')
        .add(b'}');

    let base = format!("http://{node}{}", percent_encode(path.as_bytes(), FORBIDDEN));
    let location = percent_encode(location, FORBIDDEN).to_string();
    let target = UriReferenceStr::new(&location).ok()?.resolve_against(UriAbsoluteStr::new(&base).ok()?);
    target.to_string().parse().ok()
}
