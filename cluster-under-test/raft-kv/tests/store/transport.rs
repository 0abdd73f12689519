//! Tests of the transport over real sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft_kv::raft::{Envelope, Message, NodeId};
use raft_kv::transport::{PeerAddresses, Transport};
use rand::SeedableRng;
use rand_pcg::Pcg64;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::Receiver;
use tokio::time::{interval, timeout};

const DEADLINE: Duration = Duration::from_secs(20);

/// Returns a listener and a membership for each node. Each membership contains the addresses of all nodes.
async fn cluster(nodes: NodeId) -> (Vec<TcpListener>, Vec<PeerAddresses>) {
    let mut listeners = Vec::new();
    let mut peers = BTreeMap::new();
    for id in 1..=nodes {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        peers.insert(id, listener.local_addr().unwrap());
        listeners.push(listener);
    }
    let founders: BTreeSet<NodeId> = (1..=nodes).collect();
    let member = |id| PeerAddresses { id, peers: peers.clone(), founders: founders.clone(), cluster: 7 };
    let members = (1..=nodes).map(member).collect();
    (listeners, members)
}

fn start(membership: &PeerAddresses, listener: TcpListener) -> (Transport, Receiver<Envelope>) {
    Transport::start(
        membership,
        listener,
        Duration::from_secs(1),
        Pcg64::seed_from_u64(membership.id),
        &raft_kv::raft::rules::PAPER,
    )
}

fn message(from: NodeId, to: NodeId, term: u64) -> Envelope {
    Envelope { from, to, term, message: Message::VoteReply { granted: true } }
}

/// Sends a message repeatedly until a message arrives, because the transport may lose messages.
async fn arrives(sender: &mut Transport, receiver: &mut Receiver<Envelope>, envelope: Envelope) -> Envelope {
    let mut again = interval(Duration::from_millis(20));
    let exchange = async {
        loop {
            tokio::select! {
                _ = again.tick() => sender.send(envelope.clone()),
                received = receiver.recv() => return received.unwrap(),
            }
        }
    };
    timeout(DEADLINE, exchange).await.expect("a message arrives")
}

#[tokio::main(flavor = "current_thread")]
#[apply(case)]
async fn messages_arrive_in_order_over_one_connection() {
    let (mut listeners, members) = cluster(2).await;
    let (_second, mut received) = start(&members[1], listeners.pop().unwrap());
    let (mut first, _) = start(&members[0], listeners.pop().unwrap());
    arrives(&mut first, &mut received, message(1, 2, 0)).await;
    for term in 1..=100 {
        first.send(message(1, 2, term));
    }
    let mut terms = Vec::new();
    while terms.len() < 100 {
        let envelope = timeout(DEADLINE, received.recv()).await.unwrap().unwrap();
        terms.extend(Some(envelope.term).filter(|term| *term > 0));
    }
    assert_eq!(terms, (1..=100).collect::<Vec<_>>());
}

#[tokio::main(flavor = "current_thread")]
#[apply(case)]
async fn a_node_reconnects_to_a_restarted_peer() {
    let (mut listeners, members) = cluster(2).await;
    let address = members[1].peers[&2];
    let second = start(&members[1], listeners.pop().unwrap());
    let (mut first, _) = start(&members[0], listeners.pop().unwrap());
    let (transport, mut received) = second;
    arrives(&mut first, &mut received, message(1, 2, 1)).await;
    drop((transport, received));
    let listener = timeout(DEADLINE, async {
        loop {
            // The old listener stays open until the runtime drops its task, so the first attempts may fail.
            match TcpListener::bind(address).await {
                Ok(listener) => return listener,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    });
    let (_again, mut received) = start(&members[1], listener.await.unwrap());
    arrives(&mut first, &mut received, message(1, 2, 2)).await;
}

#[tokio::main(flavor = "current_thread")]
#[apply(case)]
async fn a_node_of_another_cluster_is_rejected() {
    let (mut listeners, members) = cluster(3).await;
    let (_third, mut received) = start(&members[2], listeners.pop().unwrap());
    let stranger = PeerAddresses { cluster: 8, ..members[1].clone() };
    let (mut stranger, _) = start(&stranger, listeners.pop().unwrap());
    let (mut friend, _) = start(&members[0], listeners.pop().unwrap());
    for _ in 0..20 {
        stranger.send(message(2, 3, 9));
        let envelope = arrives(&mut friend, &mut received, message(1, 3, 1)).await;
        assert_eq!(envelope.from, 1);
    }
}

/// A connection that sends nothing takes a file descriptor for a few seconds. Thousands of such connections
/// would use all file descriptors.
#[tokio::main(flavor = "current_thread")]
#[apply(case)]
async fn idle_connections_are_closed_when_there_are_too_many() {
    let (mut listeners, members) = cluster(1).await;
    let address = members[0].peers[&1];
    let _node = start(&members[0], listeners.pop().unwrap());
    let mut strangers = Vec::new();
    for _ in 0..100 {
        strangers.push(TcpStream::connect(address).await.unwrap());
    }
    let mut end = [0];
    let last = strangers.last_mut().unwrap().read(&mut end);
    // Without the limit on the number of connections, this connection would have 5 s to send its hello
    // message.
    let closed = timeout(Duration::from_secs(4), last).await.expect("the last connection is closed");
    assert!(matches!(closed, Ok(0) | Err(_)), "{closed:?}");
}

#[tokio::main(flavor = "current_thread")]
#[apply(case)]
async fn a_full_queue_for_an_unreachable_peer_holds_up_no_other_peer() {
    let (mut listeners, members) = cluster(3).await;
    drop(listeners.pop());
    let (_second, mut received) = start(&members[1], listeners.pop().unwrap());
    let (mut first, _) = start(&members[0], listeners.pop().unwrap());
    for term in 1..=10_000 {
        first.send(message(1, 3, term));
    }
    assert_eq!(arrives(&mut first, &mut received, message(1, 2, 0)).await, message(1, 2, 0));
}
