//! Tests of the client with a server that returns scripted responses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::session::SESSION_MS;
use super::*;

/// The numbers of the request types in ZooKeeper's protocol.
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const GET: i32 = 4;
const SET: i32 = 5;
const CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const WRITE_ALL: i32 = 14;

const NO_NODE: i32 = -101;
const BAD_VERSION: i32 = -103;
const CONNECTION_LOSS: i32 = -4;

/// The ID of every session that the test server opens.
const SESSION: [u8; 8] = [0, 0, 0, 0, 0, 0, 0, 5];

/// How the test server responds to a request.
#[derive(Clone)]
enum Response {
    Success(Vec<u8>),
    Error(i32),
    /// The response is late: the server sends it immediately before the next successful response.
    Late(Vec<u8>),
    /// The response is followed by a notification about a change.
    Notified(Vec<u8>),
    /// There is no response: the server closes the connection, and the session expires.
    Expired,
}

/// The types of the requests that the test server has received.
type Requests = Arc<Mutex<Vec<i32>>>;

async fn frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let length = stream.read_u32().await.ok()?;
    let mut frame = vec![0; length as usize];
    stream.read_exact(&mut frame).await.ok()?;
    Some(frame)
}

async fn send(stream: &mut TcpStream, parts: &[&[u8]]) {
    let frame = parts.concat();
    let length = u32::try_from(frame.len()).expect("short");
    stream
        .write_all(&[&length.to_be_bytes(), &frame[..]].concat())
        .await
        .expect("the client reads the response");
}

/// Starts a test server that returns these responses in order, over any number of sessions.
async fn server(script: Vec<Response>) -> (SocketAddr, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("its address");
    let requests = Requests::default();
    let kinds = Arc::clone(&requests);
    tokio::spawn(async move {
        let mut script = script.into_iter();
        let mut late = Vec::<(Vec<u8>, Vec<u8>)>::new();
        let mut has_expired = false;
        while let Ok((mut stream, _)) = listener.accept().await {
            let session = frame(&mut stream).await.expect("the client opens a session");
            let is_known = session[16..24] == SESSION;
            assert!(is_known || session[16..24] == [0; 8], "{session:?}");
            let timeout_ms = if is_known && std::mem::take(&mut has_expired) { 0 } else { SESSION_MS };
            let password = [&16_i32.to_be_bytes()[..], &[7; 16]].concat();
            send(&mut stream, &[&[0; 4], &timeout_ms.to_be_bytes(), &SESSION, &password, &[0]]).await;
            while let Some(request) = frame(&mut stream).await {
                let (number, rest) = request.split_at(4);
                kinds.lock().expect("no panic").push(i32::from_be_bytes(rest[..4].try_into().expect("four")));
                match script.next().expect("the script has a response") {
                    Response::Success(body) => {
                        for (number, body) in late.drain(..) {
                            send(&mut stream, &[&number, &[0; 12], &body]).await;
                        }
                        send(&mut stream, &[number, &[0; 12], &body]).await;
                    }
                    Response::Error(error) => {
                        send(&mut stream, &[number, &[0; 8], &error.to_be_bytes()]).await;
                    }
                    Response::Late(body) => late.push((number.to_vec(), body)),
                    Response::Notified(body) => {
                        send(&mut stream, &[number, &[0; 12], &body]).await;
                        send(&mut stream, &[&wire::NOTIFICATION.to_be_bytes(), &[0; 12], &[0; 12]]).await;
                    }
                    Response::Expired => {
                        has_expired = true;
                        break;
                    }
                }
            }
        }
    });
    (address, requests)
}

fn client(address: SocketAddr, reads: Reads) -> ZooKeeperClient {
    client_with_timeout(address, reads, Duration::from_secs(20))
}

fn client_with_timeout(address: SocketAddr, reads: Reads, timeout: Duration) -> ZooKeeperClient {
    ZooKeeperClient::new(
        address,
        ClientOptions {
            timeout,
            reads,
            object: Object::Register,
            guard: crate::Guard::Revision,
            lease: None,
            padding: crate::Padding::default(),
        },
    )
}

/// Returns the response to a successful transaction that consists of one check.
fn check_succeeded() -> Response {
    let (check, end) = (13_i32.to_be_bytes(), (-1_i32).to_be_bytes());
    Response::Success([&check[..], &[0], &[0; 4], &end, &[1], &end].concat())
}

/// Returns a response that contains a znode with this data and version 0.
fn node_with(data: &[u8]) -> Response {
    let length = u32::try_from(data.len()).expect("short");
    Response::Success([&length.to_be_bytes(), data, &[0; 68]].concat())
}

fn key() -> String {
    "r1".to_owned()
}

#[tokio::test]
async fn the_request_before_a_read_depends_on_the_consistency() {
    let read = Op::Read { key: key() };
    let seven = Completion::Ok(Reply::Read { value: Some(7) });
    for (reads, before) in [(Reads::ReadIndex, check_succeeded()), (Reads::Lease, node_with(b"/"))] {
        let (address, requests) = server(vec![before, node_with(b"7")]).await;
        assert_eq!(client(address, reads).invoke(&read).await, seven);
        let first = if reads == Reads::Lease { SYNC } else { WRITE_ALL };
        assert_eq!(*requests.lock().expect("no panic"), [first, GET]);
    }
    let (address, requests) = server(vec![node_with(b"7")]).await;
    assert_eq!(client(address, Reads::Serializable).invoke(&read).await, seven);
    assert_eq!(*requests.lock().expect("no panic"), [GET]);
}

#[tokio::test]
async fn a_swap_fails_if_another_client_has_changed_the_node() {
    let swap = Op::Cas { key: key(), from: 7, to: 8 };
    let (address, requests) = server(vec![
        check_succeeded(),
        node_with(b"7"),
        Response::Error(BAD_VERSION),
        check_succeeded(),
        node_with(b"9"),
    ])
    .await;
    let mut client = client(address, Reads::Serializable);
    assert!(matches!(client.invoke(&swap).await, Completion::Fail { .. }));
    assert_eq!(client.invoke(&swap).await, Completion::Ok(Reply::NotSwapped { seen: Some(9) }));
    assert_eq!(*requests.lock().expect("no panic"), [WRITE_ALL, GET, SET, WRITE_ALL, GET]);
}

#[tokio::test]
async fn a_write_creates_a_missing_node() {
    let (address, requests) = server(vec![Response::Error(NO_NODE), node_with(b"/r1")]).await;
    let write = Op::Write { key: key(), value: 7 };
    let done = client(address, Reads::ReadIndex).invoke(&write).await;
    assert_eq!(done, Completion::Ok(Reply::Write));
    assert_eq!(*requests.lock().expect("no panic"), [SET, CREATE]);
}

#[tokio::test]
async fn a_connection_loss_is_info_for_a_write_and_fail_for_a_read() {
    let (address, _) = server(vec![Response::Error(CONNECTION_LOSS), Response::Error(CONNECTION_LOSS)]).await;
    let mut client = client(address, Reads::Serializable);
    let write = Op::Write { key: key(), value: 7 };
    assert!(matches!(client.invoke(&write).await, Completion::Info { .. }));
    assert!(matches!(client.invoke(&Op::Read { key: key() }).await, Completion::Fail { .. }));
}

#[tokio::test]
async fn a_late_response_is_not_taken_for_the_next_one() {
    let (address, _) =
        server(vec![Response::Late(Vec::new()), Response::Late(Vec::new()), node_with(b"9")]).await;
    let mut client = client_with_timeout(address, Reads::Serializable, Duration::from_secs(1));
    let (write, read) = (Op::Write { key: key(), value: 7 }, Op::Read { key: key() });
    assert!(matches!(client.invoke(&write).await, Completion::Info { .. }));
    assert!(matches!(client.invoke(&read).await, Completion::Fail { .. }));
    client.options.timeout = Duration::from_secs(20);
    assert_eq!(client.invoke(&read).await, Completion::Ok(Reply::Read { value: Some(9) }));
}

fn candidate(address: SocketAddr) -> ZooKeeperClient {
    let timeout = Duration::from_secs(20);
    let object = Object::Election;
    let options = ClientOptions {
        timeout,
        reads: Reads::ReadIndex,
        object,
        guard: crate::Guard::Revision,
        lease: None,
        padding: crate::Padding::default(),
    };
    ZooKeeperClient::new(address, options)
}

fn campaign() -> Op {
    Op::Campaign { key: "e1".to_owned() }
}

/// Encodes a string as in ZooKeeper's protocol.
fn string(string: &str) -> Vec<u8> {
    [&u32::try_from(string.len()).expect("short").to_be_bytes()[..], string.as_bytes()].concat()
}

fn candidates(names: &[&str]) -> Response {
    let length = u32::try_from(names.len()).expect("few").to_be_bytes().to_vec();
    Response::Success(
        std::iter::once(length).chain(names.iter().map(|name| string(name))).flatten().collect(),
    )
}

fn number(number: u32) -> Response {
    Response::Success(string(&format!("/e1/n_{number:010}")))
}

#[tokio::test]
async fn the_candidate_with_the_lowest_number_leads_until_it_resigns() {
    let made = Response::Success(string("/e1"));
    let done = Response::Success(Vec::new());
    let script = vec![
        Response::Error(NO_NODE),
        made,
        number(7),
        candidates(&["n_0000000009", "n_0000000007"]),
        check_succeeded(),
        done,
    ];
    let (address, requests) = server(script).await;
    let mut client = candidate(address);
    let resign = Op::Resign { key: "e1".to_owned() };
    assert_eq!(client.invoke(&campaign()).await, Completion::Ok(Reply::Elected { token: 7 }));
    assert_eq!(client.invoke(&resign).await, Completion::Ok(Reply::Resigned));
    assert_eq!(*requests.lock().expect("no panic"), [CREATE, CREATE, CREATE, CHILDREN, WRITE_ALL, DELETE]);
}

#[tokio::test]
async fn a_candidate_waits_until_the_one_before_it_is_deleted() {
    let before = ["n_0000000003", "n_0000000008", "n_0000000007"];
    let Response::Success(held) = node_with(b"") else {
        unreachable!("node_with returns a successful response")
    };
    let script = vec![
        number(8),
        candidates(&before),
        Response::Notified(held),
        candidates(&["n_0000000008"]),
        check_succeeded(),
    ];
    let (address, requests) = server(script).await;
    let won = candidate(address).invoke(&campaign()).await;
    assert_eq!(won, Completion::Ok(Reply::Elected { token: 8 }));
    assert_eq!(*requests.lock().expect("no panic"), [CREATE, CHILDREN, GET, CHILDREN, WRITE_ALL]);
}

#[tokio::test]
async fn a_leader_whose_session_has_expired_is_deposed_when_it_resigns() {
    let script = vec![
        number(7),
        candidates(&["n_0000000007"]),
        check_succeeded(),
        Response::Error(wire::SESSION_EXPIRED),
    ];
    let (address, _) = server(script).await;
    let mut client = candidate(address);
    assert_eq!(client.invoke(&campaign()).await, Completion::Ok(Reply::Elected { token: 7 }));
    let resign = Op::Resign { key: "e1".to_owned() };
    assert_eq!(client.invoke(&resign).await, Completion::Ok(Reply::Deposed));
    assert!(
        matches!(client.invoke(&resign).await, Completion::Fail { .. }),
        "the client is not a candidate any more"
    );
}

#[tokio::test]
async fn a_candidate_whose_session_has_expired_becomes_a_new_candidate() {
    let script =
        vec![number(7), Response::Expired, number(12), candidates(&["n_0000000012"]), check_succeeded()];
    let (address, requests) = server(script).await;
    let mut client = candidate(address);
    assert!(matches!(client.invoke(&campaign()).await, Completion::Fail { .. }));
    assert_eq!(client.invoke(&campaign()).await, Completion::Ok(Reply::Elected { token: 12 }));
    assert_eq!(*requests.lock().expect("no panic"), [CREATE, CHILDREN, CREATE, CHILDREN, WRITE_ALL]);
}

#[tokio::test]
async fn a_refused_connection_is_a_fail() {
    // This port was free a moment ago, so no server listens on it.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address");
    drop(listener);
    let write = Op::Write { key: key(), value: 7 };
    let end = client(address, Reads::ReadIndex).invoke(&write).await;
    assert!(matches!(end, Completion::Fail { .. }), "{end:?}");
}
