//! Counters and lists whose updates are plain puts.
//!
//! The `version` of a key is the number of puts that were applied to it, so a read shows a put that was
//! applied twice. A counter is the version of its key. A list has one key per element, and the revisions give
//! the order.

use evidence::history::Object;
use evidence::history::{Reply, Value};

use super::{EtcdGateway, OpResult, PUT, RANGE, fail, wire};
use serde_json::Value as Json;

/// A read reports an element at most this many times, so that a corrupt version cannot exhaust the memory.
const COPIES_MAX: u64 = 16;

impl EtcdGateway {
    pub(super) async fn add_unguarded(&mut self, key: &str, value: Value) -> OpResult<Reply> {
        if value != 1 {
            return fail("a put increments the version of a key only by 1");
        }
        self.update(PUT, wire::put(key, "1"), |_| Some(Reply::Add)).await
    }

    pub(super) async fn append_unguarded(&mut self, key: &str, value: Value) -> OpResult<Reply> {
        let body = wire::put(&wire::element(key, value), &value.to_string());
        self.update(PUT, body, |_| Some(Reply::Append)).await
    }

    pub(super) async fn read_unguarded(&mut self, key: &str) -> OpResult<Reply> {
        if self.options.object == Object::Counter {
            self.ask(RANGE, self.with_consistency(wire::range(key)), counter).await
        } else {
            self.ask(RANGE, self.with_consistency(wire::range_of_set(key)), list).await
        }
    }
}

fn counter(range: &Json) -> Option<Reply> {
    let value = match keys(range)?.first() {
        Some(kv) => Some(number(kv, "version")?),
        None => None,
    };
    Some(Reply::Read { value })
}

/// A key stores only the revisions of its first and its last put. So all repetitions of an element appear at
/// the position of the last one.
fn list(range: &Json) -> Option<Reply> {
    let mut puts = Vec::new();
    for kv in keys(range)? {
        let element: Value = wire::decode(kv.get("value"))?.parse().ok()?;
        puts.push((number(kv, "create_revision")?, element));
        for _ in 1..number(kv, "version")?.min(COPIES_MAX) {
            puts.push((number(kv, "mod_revision")?, element));
        }
    }
    puts.sort_unstable();
    Some(Reply::ReadList { values: puts.into_iter().map(|(_, element)| element).collect() })
}

fn keys(range: &Json) -> Option<&[Json]> {
    range.get("kvs").map_or(Some(&[]), |kvs| kvs.as_array().map(Vec::as_slice))
}

fn number(kv: &Json, field: &str) -> Option<u64> {
    kv.get(field)?.as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn kv(element: &str, created: &str, modified: &str, version: &str) -> Json {
        let value = &wire::put("k", element)["value"];
        json!({ "value": value, "create_revision": created, "mod_revision": modified, "version": version })
    }

    #[test]
    fn a_counter_is_the_version_of_its_key() {
        assert_eq!(counter(&json!({})), Some(Reply::Read { value: None }));
        assert_eq!(
            counter(&json!({ "kvs": [kv("1", "2", "9", "3")] })),
            Some(Reply::Read { value: Some(3) })
        );
        assert_eq!(counter(&json!({ "kvs": [{}] })), None, "a server without versions");
    }

    #[test]
    fn a_list_is_ordered_by_revision_and_repeats_an_element_that_was_put_twice() {
        let range =
            json!({ "kvs": [kv("1", "10", "10", "1"), kv("2", "9", "11", "2"), kv("3", "8", "8", "1")] });
        assert_eq!(list(&range), Some(Reply::ReadList { values: vec![3, 2, 1, 2] }));
    }
}
