//! The JSON format of etcd's v3 gateway. The gateway encodes byte strings as base64 and 64-bit numbers as
//! strings. It omits fields whose value is zero, false or empty.
//!
//! In this module, functions that parse a response return `None` if the response is invalid.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use evidence::history::{Revision, Value};
use serde_json::{Value as Json, json};

fn encode(text: &str) -> String {
    BASE64.encode(text)
}

pub(super) fn decode(bytes: Option<&Json>) -> Option<String> {
    let Some(bytes) = bytes else { return Some(String::new()) };
    String::from_utf8(BASE64.decode(bytes.as_str()?).ok()?).ok()
}

/// Parses a revision.
pub(crate) fn revision(number: &Json) -> Option<Revision> {
    number.as_str()?.parse().ok()
}

/// Returns a request that reads one key.
pub(super) fn range(key: &str) -> Json {
    json!({ "key": encode(key) })
}

/// Returns a request that reads all elements of a set. The function [`element`] defines the keys of the
/// elements.
pub(super) fn range_of_set(key: &str) -> Json {
    // The range of keys ends before the character `0`, which follows the slash in ASCII.
    json!({ "key": encode(&format!("{key}/")), "range_end": encode(&format!("{key}0")) })
}

/// Returns the key of an element of a set. Each element has its own key, so a request that adds an element
/// needs no condition.
pub(super) fn element(key: &str, value: Value) -> String {
    format!("{key}/{value}")
}

/// Makes a range request serializable: the node responds from its local state.
pub(super) fn serializable(mut range: Json) -> Json {
    range["serializable"] = json!(true);
    range
}

/// Returns a request that writes one key.
pub(super) fn put(key: &str, text: &str) -> Json {
    json!({ "key": encode(key), "value": encode(text) })
}

/// Converts a request to an operation in a transaction.
pub(super) fn request_op(kind: &str, request: Json) -> Json {
    Json::Object([(kind.to_owned(), request)].into_iter().collect())
}

/// Returns the condition that the key was last modified at this revision. Revision 0 means that the key does
/// not exist.
pub(super) fn unchanged(key: &str, revision: i64) -> Json {
    json!({ "key": encode(key), "target": "MOD", "result": "EQUAL", "mod_revision": revision.to_string() })
}

/// Returns the condition that the key was created at this revision. Revision 0 means that the key does not
/// exist.
pub(super) fn created_at(key: &str, revision: i64) -> Json {
    json!({ "key": encode(key), "target": "CREATE", "result": "EQUAL", "create_revision": revision.to_string() })
}

/// Returns the condition that the key exists and has this value.
pub(super) fn holds(key: &str, text: &str) -> Json {
    json!({ "key": encode(key), "target": "VALUE", "result": "EQUAL", "value": encode(text) })
}

/// The number of guard keys in the condition of a guarded write.
const GUARDS: usize = 1000;
/// The number of guard keys that one transaction creates. By default, etcd allows at most 128 operations in a
/// transaction.
const OPS_PER_TXN: usize = 100;

fn guard(number: usize) -> String {
    format!("guard/{number:04}")
}

/// Returns the transactions that create the guard keys, each as a list of operations.
pub(super) fn guards() -> impl Iterator<Item = Vec<Json>> {
    let made = |number| request_op("request_put", put(&guard(number), "here"));
    (0..GUARDS)
        .step_by(OPS_PER_TXN)
        .map(move |first| (first..GUARDS.min(first + OPS_PER_TXN)).map(made).collect())
}

/// Returns the condition that every guard key exists.
pub(super) fn guards_exist() -> Json {
    let mut condition = range_of_set("guard");
    condition["target"] = json!("VERSION");
    condition["result"] = json!("GREATER");
    condition["version"] = json!("0");
    condition
}

/// The value and the revision of a key in a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredValue {
    /// The value, or `None` if the key did not exist.
    pub(super) text: Option<String>,
    /// The revision of the last modification; 0 if the key did not exist.
    pub(super) revision: i64,
}

impl StoredValue {
    /// Parses the value as a decimal number.
    #[expect(clippy::option_option, reason = "a missing key is not an invalid value")]
    pub(super) fn number(&self) -> Option<Option<Value>> {
        self.text.as_deref().map_or(Some(None), |text| text.parse().ok().map(Some))
    }

    /// Parses the value as a list of decimal numbers. A missing key counts as an empty list.
    pub(super) fn list(&self) -> Option<Vec<Value>> {
        match self.text.as_deref() {
            None | Some("") => Some(Vec::new()),
            Some(text) => text.split(',').map(|element| element.parse().ok()).collect(),
        }
    }
}

/// Formats a list as the value of a key.
pub(super) fn list(elements: &[Value]) -> String {
    elements.iter().map(Value::to_string).collect::<Vec<_>>().join(",")
}

/// Parses the response to a request for one key.
pub(super) fn held(range: &Json) -> Option<StoredValue> {
    match range.get("kvs").and_then(|kvs| kvs.get(0)) {
        None => Some(StoredValue { text: None, revision: 0 }),
        Some(kv) => {
            let revision = kv.get("mod_revision")?.as_str()?.parse().ok()?;
            Some(StoredValue { text: Some(decode(kv.get("value"))?), revision })
        }
    }
}

/// Parses the response to a request for a set.
pub(super) fn elements(range: &Json) -> Option<Vec<Value>> {
    let Some(kvs) = range.get("kvs") else { return Some(Vec::new()) };
    kvs.as_array()?.iter().map(|kv| decode(kv.get("value"))?.parse().ok()).collect()
}

/// Returns the responses to the range requests in a transaction, in order.
pub(super) fn ranges(txn: &Json) -> Option<Vec<&Json>> {
    let Some(responses) = txn.get("responses") else { return Some(Vec::new()) };
    responses.as_array()?.iter().map(|response| response.get("response_range")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_key_has_no_value_and_revision_zero() {
        let held = held(&json!({ "header": { "revision": "2" } })).expect("the response is valid");
        assert_eq!((held.number(), held.list(), held.revision), (Some(None), Some(vec![]), 0));
    }

    #[test]
    fn lists_are_the_same_after_writing_and_reading() {
        for elements in [vec![], vec![7], vec![1, 20, 3]] {
            // If the value of a key is empty, the gateway omits the field `value`.
            let mut kv = json!({ "mod_revision": "9" });
            if !elements.is_empty() {
                kv["value"] = json!(encode(&list(&elements)));
            }
            let held = held(&json!({ "kvs": [kv] })).expect("the response is valid");
            assert_eq!((held.list(), held.revision), (Some(elements), 9));
        }
    }

    #[test]
    fn every_guard_is_created_once_and_is_in_the_condition() {
        let made = guards()
            .flatten()
            .map(|request_op| decode(request_op["request_put"].get("key")).expect("base64"));
        let made = made.collect::<std::collections::BTreeSet<_>>();
        assert_eq!(made.len(), GUARDS);
        assert!(guards().all(|ops| ops.len() <= 128));
        let condition = guards_exist();
        let text = |field: &str| decode(condition.get(field)).expect("base64");
        assert!(made.iter().all(|key| text("key") <= *key && *key < text("range_end")));
    }

    #[test]
    fn invalid_numbers_are_rejected() {
        let held = |text: &str| StoredValue { text: Some(text.into()), revision: 1 };
        assert_eq!(held("1,x").list(), None);
        assert_eq!(held("x").number(), None);
        assert_eq!(elements(&json!({ "kvs": [{ "value": encode("x") }] })), None);
    }

    #[test]
    fn the_range_of_a_set_contains_only_its_own_elements() {
        let bounds = range_of_set("s1");
        let text = |field: &str| decode(bounds.get(field)).expect("base64");
        let first = text("key");
        let end = text("range_end");
        let inside = |key: String| first <= key && key < end;
        assert!(inside(element("s1", 0)) && inside(element("s1", u64::MAX)));
        assert!(!inside(element("s10", 5)) && !inside(element("s2", 5)) && !inside("s1".to_owned()));
    }
}
