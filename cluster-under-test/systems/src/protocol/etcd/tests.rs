//! Tests of the client with gateways that return scripted responses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;

use super::*;
use base64::engine::general_purpose::STANDARD as BASE64;

/// The responses that a test gateway will return, and the requests that the gateway has received.
#[derive(Clone, Default)]
pub(super) struct Script {
    responses: Arc<Mutex<Vec<(u16, Json)>>>,
    requests: Arc<Mutex<Vec<(String, Json)>>>,
}

impl Script {
    pub(super) fn requests(&self) -> Vec<(String, Json)> {
        self.requests.lock().expect("no handler panics").clone()
    }
}

pub(super) fn client(address: SocketAddr, object: Object, reads: Reads) -> EtcdGateway {
    let timeout = Duration::from_secs(5);
    let options = ClientOptions {
        timeout,
        reads,
        object,
        guard: crate::Guard::Revision,
        lease: None,
        padding: crate::Padding::default(),
    };
    EtcdGateway::new(address, options)
}

/// Starts a gateway that returns these responses in order, and then status 500 for every later request.
pub(super) async fn gateway(responses: &[(u16, Json)]) -> (SocketAddr, Script) {
    let script = Script::default();
    script.responses.lock().expect("no other thread has panicked").extend(responses.iter().rev().cloned());
    let shared = script.clone();
    let answer = move |head: hyper::http::request::Parts, body: String| {
        let body = serde_json::from_str(&body).expect("the client sends JSON");
        shared.requests.lock().expect("no handler panics").push((head.uri.path().to_owned(), body));
        let next = shared.responses.lock().expect("no handler panics").pop();
        let (status, body) = next.unwrap_or((500, json!({})));
        hyper::Response::builder().status(status).body(body.to_string())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("its address");
    tokio::spawn(crate::protocol::http_stub::serve(listener, answer));
    (address, script)
}

pub(super) fn list_at(revision: &str, text: &str) -> Json {
    let kv = json!({ "value": BASE64.encode(text), "mod_revision": revision });
    json!({ "header": {}, "kvs": [kv], "count": "1" })
}

fn key() -> String {
    "k".to_owned()
}

fn cas() -> Op {
    Op::Cas { key: key(), from: 1, to: 2 }
}

fn append() -> Op {
    Op::Append { key: key(), value: 3 }
}

fn is_fail(completion: &Completion) -> bool {
    matches!(completion, Completion::Fail { .. })
}

#[tokio::test]
async fn a_failed_swap_returns_the_current_value() {
    let range = list_at("4", "7");
    let answer = json!({ "header": {}, "responses": [{ "response_range": range }] });
    let (address, _) = gateway(&[(200, answer)]).await;
    let completion = client(address, Object::Register, Reads::ReadIndex).invoke(&cas()).await;
    assert_eq!(completion, Completion::Ok(Reply::NotSwapped { seen: Some(7) }));
}

#[tokio::test]
async fn an_invalid_response_is_info_for_an_update_and_fail_for_a_read() {
    let (address, _) = gateway(&[(200, json!({ "header": {} })), (200, json!({}))]).await;
    let mut client = client(address, Object::Register, Reads::ReadIndex);
    assert!(matches!(client.invoke(&cas()).await, Completion::Info { .. }));
    assert!(is_fail(&client.invoke(&Op::Read { key: key() }).await));
}

#[tokio::test]
async fn an_append_is_conditional_on_the_revision_that_was_read() {
    let done = json!({ "header": {}, "succeeded": true });
    let (address, script) = gateway(&[(200, list_at("9", "1,2")), (200, done)]).await;
    let completion = client(address, Object::List, Reads::Serializable).invoke(&append()).await;
    assert_eq!(completion, Completion::Ok(Reply::Append));
    let requests = script.requests();
    assert_eq!(requests[0], (RANGE.to_owned(), wire::range("k")), "an update reads linearizably");
    assert_eq!(requests[1].1["compare"], json!([wire::unchanged("k", 9)]));
    assert_eq!(requests[1].1["success"][0]["request_put"], wire::put("k", "1,2,3"));
}

#[tokio::test]
async fn a_false_condition_is_a_fail_without_a_retry() {
    let (address, script) = gateway(&[(200, list_at("9", "1")), (200, json!({ "header": {} }))]).await;
    let completion = client(address, Object::List, Reads::ReadIndex).invoke(&append()).await;
    assert!(is_fail(&completion), "{completion:?}");
    assert_eq!(script.requests().len(), 2);
}

#[tokio::test]
async fn a_timeout_is_fail_in_the_read_and_info_in_the_write_of_an_update() {
    let timed_out = (503, json!({ "message": "etcdserver: request timed out" }));
    let (address, _) = gateway(&[timed_out.clone(), (200, list_at("9", "1")), timed_out]).await;
    let mut client = client(address, Object::List, Reads::ReadIndex);
    assert!(is_fail(&client.invoke(&append()).await));
    assert!(matches!(client.invoke(&append()).await, Completion::Info { .. }));
}

#[tokio::test]
async fn reads_are_serializable_only_if_requested() {
    for (reads, flag) in [(Reads::ReadIndex, Json::Null), (Reads::Serializable, json!(true))] {
        let (address, script) = gateway(&[(200, json!({ "header": {} }))]).await;
        let completion = client(address, Object::Register, reads).invoke(&Op::Read { key: key() }).await;
        assert_eq!(completion, Completion::Ok(Reply::Read { value: None }));
        assert_eq!(script.requests()[0].1["serializable"], flag);
    }
}

#[tokio::test]
async fn a_transaction_reads_its_own_appends_and_is_conditional_on_all_keys_read() {
    let absent = json!({});
    let read = json!({ "header": {}, "responses": [
        { "response_range": list_at("5", "1") }, { "response_range": absent },
    ] });
    let (address, script) = gateway(&[(200, read), (200, json!({ "header": {}, "succeeded": true }))]).await;
    let look = |key: &str, values| MicroOp::Read { key: key.into(), values };
    let push = MicroOp::Append { key: "b".into(), value: 7 };
    let ops = vec![look("b", None), push.clone(), look("b", None), look("a", None)];
    let completion = client(address, Object::List, Reads::ReadIndex).invoke(&Op::Txn { ops }).await;
    let seen = vec![look("b", Some(vec![])), push, look("b", Some(vec![7])), look("a", Some(vec![1]))];
    assert_eq!(completion, Completion::Ok(Reply::Txn { ops: seen }));
    let (_, second) = &script.requests()[1];
    assert_eq!(second["compare"], json!([wire::unchanged("a", 5), wire::unchanged("b", 0)]));
    assert_eq!(second["success"], json!([{ "request_put": wire::put("b", "7") }]));
}

#[tokio::test]
async fn a_dequeue_from_an_empty_queue_does_not_write() {
    let (address, script) = gateway(&[(200, list_at("9", ""))]).await;
    let completion =
        client(address, Object::Queue, Reads::ReadIndex).invoke(&Op::Dequeue { key: key() }).await;
    assert_eq!(completion, Completion::Ok(Reply::Dequeue { value: None }));
    assert_eq!(script.requests().len(), 1);
}

#[tokio::test]
async fn a_lock_is_released_only_with_the_token_of_its_owner() {
    let done = (200, json!({ "header": {}, "succeeded": true }));
    let refused = (503, json!({ "message": "no leader", "effect": "none" }));
    let (address, script) = gateway(&[done.clone(), refused, done]).await;
    let mut client = client(address, Object::Lock, Reads::ReadIndex);
    let acquire = Op::Acquire { key: key() };
    let release = Op::Release { key: key() };
    assert!(is_fail(&client.invoke(&release).await), "the client does not hold the lock yet");
    assert_eq!(client.invoke(&acquire).await, Completion::Ok(Reply::Acquire));
    assert!(is_fail(&client.invoke(&release).await), "the gateway rejected the request");
    assert_eq!(client.invoke(&release).await, Completion::Ok(Reply::Release), "the client kept the token");
    assert!(is_fail(&client.invoke(&release).await), "the client has released the lock");
    let requests = script.requests();
    assert_eq!(requests.len(), 3, "a release without a token is not sent");
    let token = &requests[0].1["success"][0]["request_put"]["value"];
    assert_eq!(&requests[2].1["compare"][0]["value"], token);
}

#[tokio::test]
async fn a_refused_connection_is_a_fail() {
    // This port was free a moment ago, so no server listens on it.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address");
    drop(listener);
    assert!(is_fail(&client(address, Object::Register, Reads::ReadIndex).invoke(&cas()).await));
}

#[tokio::test]
async fn a_timeout_after_sending_is_info_for_a_write_and_fail_for_a_read() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("its address");
    let _server = tokio::spawn(async move {
        let mut open = Vec::new();
        loop {
            open.push(listener.accept().await);
        }
    });
    let timeout = Duration::from_millis(200);
    let options = ClientOptions {
        timeout,
        reads: Reads::ReadIndex,
        object: Object::Register,
        guard: crate::Guard::Revision,
        lease: None,
        padding: crate::Padding::default(),
    };
    let mut client = EtcdGateway::new(address, options);
    assert!(matches!(client.invoke(&cas()).await, Completion::Info { .. }));
    assert!(is_fail(&client.invoke(&Op::Read { key: key() }).await));
}

#[tokio::test]
async fn an_update_fails_only_if_the_gateway_has_not_tried_it() {
    for (status, body, fails) in [
        (400, json!({}), true),
        (408, json!({}), false),
        (500, json!({}), false),
        (503, json!({ "effect": "none" }), true),
        (503, json!({ "error": "rpc not supported for learner" }), true),
    ] {
        let (address, _) = gateway(&[(status, body)]).await;
        let completion = client(address, Object::Register, Reads::ReadIndex).invoke(&cas()).await;
        assert_eq!(is_fail(&completion), fails, "{completion:?}");
    }
}
