//! As much of HTTP/1.1 as the clients need. Paths and queries are not percent-decoded.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use crate::Fatal;
use crate::node::Event;

pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Request {
    pub method: String,
    pub path: String,
    pub query: BTreeMap<String, String>,
    pub body: String,
}

pub enum Response {
    Ok(String),
    BadRequest(String),
    NotFound,
    /// A compare-and-set has found another value.
    Conflict,
    /// The request was certainly not proposed, so a client may safely repeat it.
    Refused(String),
    /// The request may still take effect, for example under the next leader.
    Timeout,
}

/// Answers the requests of one client, in order.
pub fn serve(mut stream: &TcpStream, events: &Sender<Event>) -> Fatal {
    let mut input = BufReader::new(stream);
    loop {
        let (reply, response) = mpsc::channel();
        events.send(Event::Client(Request::read(&mut input)?, reply))?;

        let response = response.recv_timeout(REQUEST_TIMEOUT).unwrap_or(Response::Timeout);
        stream.write_all(response.encode().as_bytes())?;
    }
}

impl Request {
    fn read(input: &mut impl BufRead) -> Fatal<Self> {
        let head = read_head(input)?;
        let mut body = vec![0; content_length(&head)?];
        input.read_exact(&mut body)?;

        let (method, rest) = head.split_once(' ').ok_or("the request has no method")?;
        let (target, _) = rest.split_once(' ').ok_or("the request has no path")?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));

        Ok(Self {
            method: method.to_owned(),
            path: path.to_owned(),
            query: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            body: String::from_utf8(body)?,
        })
    }
}

fn read_head(input: &mut impl BufRead) -> Fatal<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if input.read_line(&mut head)? == 0 {
            return Err("the client has closed the connection".into());
        }
    }
    Ok(head)
}

fn content_length(head: &str) -> Fatal<usize> {
    for (name, value) in head.lines().filter_map(|line| line.split_once(':')) {
        if name.eq_ignore_ascii_case("content-length") {
            return Ok(value.trim().parse()?);
        }
    }
    Ok(0)
}

impl Response {
    pub fn done() -> Self {
        Self::Ok(String::new())
    }

    fn encode(&self) -> String {
        let (status, body) = match self {
            Self::Ok(body) => ("200 OK", body.as_str()),
            Self::BadRequest(reason) => ("400 Bad Request", reason.as_str()),
            Self::NotFound => ("404 Not Found", ""),
            Self::Conflict => ("409 Conflict", ""),
            Self::Refused(reason) => ("503 Service Unavailable", reason.as_str()),
            Self::Timeout => ("504 Gateway Timeout", "timeout"),
        };
        format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    }
}
