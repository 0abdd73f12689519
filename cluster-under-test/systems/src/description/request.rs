//! HTTP requests as a description writes them, for clients and for steps.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request, Uri};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Protocol;
use super::pattern::Subject;
use super::text::fill;
use super::values::Placeholders;
use crate::protocol::RequestError;
use crate::protocol::http::Connection;

/// The maximum number of redirects of one request. Two nodes may name each other as the leader.
const REDIRECTS_MAX: usize = 3;

/// A method, an optional port and a path: `PUT /{key}` or `GET :8080/status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct RequestLine(pub(crate) String);

impl RequestLine {
    pub(super) fn parts(&self) -> Option<(Method, Option<u16>, &str)> {
        let (method, rest) = self.0.split_once(' ')?;
        let (port, path) = rest.trim().split_at(rest.trim().find('/')?);
        let port = if port.is_empty() { None } else { Some(port.strip_prefix(':')?.parse().ok()?) };
        Some((method.parse().ok()?, port, path))
    }
}

impl TryFrom<String> for RequestLine {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let line = Self(text);
        match line.parts() {
            Some((_, _, path)) if fill(path, &|_| Some("1".to_owned())).parse::<Uri>().is_ok() => Ok(line),
            _ => Err(format!(
                "`{}` is not an HTTP method and a path; write for example `GET /{{key}}` or `GET :8080/status`",
                line.0
            )),
        }
    }
}

/// The last response to a request.
pub(super) struct Response {
    /// The status and the body, such as `404 no such key`.
    pub(super) text: String,
    /// Whether the status is 2xx.
    pub(super) is_success: bool,
    /// The node that has answered.
    pub(super) from: SocketAddr,
    /// Whether the response is a redirect that was not followed.
    pub(super) is_redirect: bool,
}

/// The connections of one client to the nodes.
pub(super) struct Session {
    connections: HashMap<SocketAddr, Connection>,
    pub(super) deadline: Instant,
    /// Whether another node may answer instead of the one that is asked.
    pub(super) follows_redirects: bool,
}

impl Session {
    pub(super) fn new(limit: Duration) -> Self {
        Self { connections: HashMap::new(), deadline: Instant::now() + limit, follows_redirects: true }
    }

    /// Sends a request to `first`, or else to the node of `values`, and follows redirects to other nodes.
    ///
    /// A node may redirect a request that it has already forwarded. So a request that must not take effect twice follows
    /// only a redirect that the description calls `refused`.
    pub(super) async fn follow(
        &mut self,
        values: Placeholders<'_>,
        line: &RequestLine,
        (body, headers): (&str, &BTreeMap<String, String>),
        first: Option<SocketAddr>,
        may_repeat: bool,
    ) -> Result<Response, RequestError> {
        let unsent = |reason: String| RequestError { may_have_effect: false, reason };
        let client = &values.file.description.client;
        let options = if let Protocol::HttpKv(options) = client { Some(options) } else { None };
        let (method, port, path) = line.parts().expect("the line was checked");
        let port = port.or(client.port()).expect("a request has a port, or the clients have one");
        let mut to = first.unwrap_or((values.node.address, port).into());
        let mut path = values.fill(path);
        // A step may precede the one that saves the token of the clients.
        let inherited = options
            .iter()
            .flat_map(|options| &options.headers)
            .filter(|(_, text)| values.require(text).is_ok());
        let headers = inherited.chain(headers).map(|(name, text)| (name.to_lowercase(), values.fill(text)));
        let headers = headers.collect::<BTreeMap<_, _>>();
        let body = Bytes::from(values.fill(body));
        for redirects in 0.. {
            let mut request = Request::builder().method(&method).uri(&path);
            if !headers.contains_key("host") {
                request = request.header("host", to.to_string());
            }
            for (name, text) in &headers {
                request = request.header(name, text);
            }
            let request = request.body(Full::new(body.clone())).map_err(|error| unsent(error.to_string()))?;
            let connection = self.connections.entry(to).or_insert_with(|| Connection::new(to));
            let (head, bytes) = connection.ask(request, self.deadline).await?;
            let text = format!("{} {}", head.status.as_u16(), String::from_utf8_lossy(&bytes));

            let subject = Subject::new(&text);
            let location = head.headers.get("location").filter(|_| head.status.is_redirection());
            let location = location.and_then(|location| location.to_str().ok()?.parse::<Uri>().ok());
            let is_refused = options.is_some_and(|options| options.refused.is_match(&subject));
            // A success may name the leader too.
            let named = || {
                options
                    .filter(|_| is_refused || !head.status.is_success())?
                    .redirect
                    .as_ref()?
                    .extract(&subject)
            };
            let host = location.as_ref().and_then(|uri| Some(uri.host()?.to_owned())).or_else(named);
            let node = host.and_then(|host| values.node.member_in(&host)).filter(|_| self.follows_redirects);
            let Some((_, address)) = node.filter(|_| (may_repeat || is_refused) && redirects < REDIRECTS_MAX)
            else {
                return Ok(Response {
                    is_redirect: node.is_some(),
                    from: to,
                    text,
                    is_success: head.status.is_success(),
                });
            };
            to = (address, location.as_ref().and_then(Uri::port_u16).unwrap_or(port)).into();
            path = location.and_then(|uri| Some(uri.path_and_query()?.to_string())).unwrap_or(path);
        }
        unreachable!("the number of redirects is limited")
    }
}
