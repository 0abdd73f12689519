//! Watches the keys of the workload `watch`, which begin with `w`. The gateway responds with an endless
//! stream of JSON lines.
//!
//! The stream stays open between operations, and also after a timeout, so that it lasts through partitions
//! and snapshots. The client opens a new stream if the old one broke, or if an operation does not continue
//! where the last one ended. The client neither sorts nor filters events, because this would hide errors of
//! the node.

use std::time::Duration;

use evidence::history::{FailureReason, Reply, Revision, WatchEvent};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, timeout_at};

use super::connection::{GatewayConnection, request};
use super::{EtcdGateway, OpResult, fail, wire};
use crate::protocol::RequestError;

/// The time for which an operation collects further events after its first one.
const LINGER: Duration = Duration::from_millis(5);

/// An open watch.
pub(super) struct Stream {
    body: Incoming,
    /// Bytes that were received but not yet parsed.
    buffer: Vec<u8>,
    /// The maximum size of a message.
    bytes_max: usize,
    /// The revision after the last event that an operation has returned.
    next: Revision,
}

impl EtcdGateway {
    pub(super) async fn watch(&mut self, from: Revision) -> OpResult<Reply> {
        let mut stream = match self.stream.take().filter(|stream| stream.next == from) {
            Some(stream) => stream,
            None => self.open(from).await?,
        };
        let mut events = Vec::new();
        let mut deadline = self.deadline;
        while let Ok(message) = timeout_at(deadline, stream.message()).await {
            match message {
                Ok(Reply::Events { events: more }) => events.extend(more),
                Err(reason) if reason.invalid_response => return fail(reason),
                ended if events.is_empty() => return ended.or_else(fail),
                // The stream has ended. The next operation opens a new one and gets the reason, if it still
                // applies.
                _ => return Ok(Reply::Events { events }),
            }
            if !events.is_empty() {
                deadline = deadline.min(Instant::now() + LINGER);
            }
        }
        stream.next = events.last().map_or(from, |last| last.revision.saturating_add(1));
        self.stream = Some(stream);
        if events.is_empty() { fail("no event before the timeout") } else { Ok(Reply::Events { events }) }
    }

    async fn open(&mut self, from: Revision) -> OpResult<Stream> {
        let GatewayConnection::Http(connection) = &self.connection else {
            return fail("the simulation has no watches");
        };
        // The range from `w` to `x`, in base64.
        let create =
            json!({ "create_request": { "key": "dw==", "range_end": "eA==", "start_revision": from } });
        let body = connection
            .stream(request(connection, "/v3/watch", &create), self.deadline)
            .await
            .or_else(fail)?;
        Ok(Stream {
            body,
            buffer: Vec::new(),
            next: from,
            bytes_max: self.options.padding.response_bytes_max(),
        })
    }
}

impl Stream {
    /// Returns the next message. No data is lost if the future is dropped.
    async fn message(&mut self) -> Result<Reply, FailureReason> {
        loop {
            if let Some(end) = self.buffer.iter().position(|&byte| byte == b'\n') {
                let line = self.buffer.drain(..=end).collect::<Vec<_>>();
                return parse(&line).ok_or_else(|| failure(String::from_utf8_lossy(&line).trim()));
            }
            if self.buffer.len() > self.bytes_max {
                return Err(RequestError::too_large(self.bytes_max).reason);
            }
            let frame = self.body.frame().await.ok_or("the node closed the watch")?;
            self.buffer.extend(frame.map_err(|error| error.to_string())?.into_data().unwrap_or_default());
        }
    }
}

/// Returns the reason for a message that [`parse`] refuses.
fn failure(message: &str) -> FailureReason {
    match serde_json::from_str::<Json>(message) {
        Ok(json) if json["result"]["events"].is_array() => FailureReason::invalid_response(message),
        _ => FailureReason::undeclared(format!("the watch ended: {message}")),
    }
}

/// Parses one message. Returns `None` if it is invalid, or if it ends the watch for another reason than a
/// compaction.
fn parse(line: &[u8]) -> Option<Reply> {
    let message: Json = serde_json::from_slice(line).ok()?;
    let result = message.get("result")?;
    if result["canceled"] == true {
        return Some(Reply::Compacted { revision: wire::revision(&result["compact_revision"])? });
    }
    let event = |event: &Json| {
        let kv = &event["kv"];
        let value =
            if event["type"] == "DELETE" { None } else { Some(wire::decode(kv.get("value"))?.parse().ok()?) };
        Some(WatchEvent {
            revision: wire::revision(&kv["mod_revision"])?,
            key: wire::decode(kv.get("key"))?,
            value,
        })
    };
    let events = result["events"].as_array().into_iter().flatten().map(event).collect::<Option<_>>()?;
    Some(Reply::Events { events })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_compactions_and_errors_are_distinguished() {
        let line = br#"{"result":{"events":[{"kv":{"key":"eA==","mod_revision":"2","value":"Nw=="}},
                       {"type":"DELETE","kv":{"key":"eA==","mod_revision":"3"}}]}}"#;
        let event = |revision, value| WatchEvent { revision, key: "x".to_owned(), value };
        assert_eq!(parse(line), Some(Reply::Events { events: vec![event(2, Some(7)), event(3, None)] }));
        assert_eq!(parse(br#"{"result":{"created":true}}"#), Some(Reply::Events { events: Vec::new() }));
        let compacted = br#"{"result":{"canceled":true,"compact_revision":"9"}}"#;
        assert_eq!(parse(compacted), Some(Reply::Compacted { revision: 9 }));
        assert_eq!(parse(br#"{"result":{"canceled":true}}"#), None);
        assert_eq!(parse(br#"{"error":{"message":"transport is closing"}}"#), None);
    }
}
