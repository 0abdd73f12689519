//! Requests and replies between Bully nodes, with a timeout.
//!
//! Each [`Peers`] keeps one connection to each other node. If a node does not answer a request in time, the
//! connection is closed. A late reply can therefore not be mistaken for the reply to the next request.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::BullySettings;
use super::group::{BullyNode, PeerReply, PeerRequest};
use crate::raft::NodeId;

/// The maximum size of a message in bytes. This maximum also limits the size of the store, because one
/// message must contain the complete store.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The maximum number of connections from other nodes. Each node needs two connections: one for messages
/// about the group and one for client requests. Connections beyond the maximum are closed at once.
const CONNECTIONS_MAX: usize = 64;
/// The delay after a failed attempt to accept a connection.
const PAUSE: Duration = Duration::from_millis(50);

/// The connections to the other nodes.
pub(super) struct Peers {
    reply_timeout: Duration,
    peers: BTreeMap<NodeId, Arc<BullyPeer>>,
}

struct BullyPeer {
    address: SocketAddr,
    connection: Mutex<Option<TcpStream>>,
}

impl Peers {
    pub(super) fn new(settings: &BullySettings) -> Self {
        let peer =
            |address: &SocketAddr| Arc::new(BullyPeer { address: *address, connection: Mutex::new(None) });
        let others = settings.peers.iter().filter(|(id, _)| **id != settings.id);
        Self {
            reply_timeout: settings.reply_timeout,
            peers: others.map(|(id, address)| (*id, peer(address))).collect(),
        }
    }

    /// Sends a request to one node. Returns `None` if the node does not reply in time.
    pub(super) async fn ask(&self, node: NodeId, call: &PeerRequest) -> Option<PeerReply> {
        let peer = Arc::clone(self.peers.get(&node)?);
        timeout(self.reply_timeout, peer.ask(encode(call))).await.ok()?.ok()
    }

    /// Sends a request to several nodes at once. Returns the replies that arrive in time.
    pub(super) async fn ask_all(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        call: &PeerRequest,
    ) -> BTreeMap<NodeId, PeerReply> {
        let reply_timeout = self.reply_timeout;
        let message = encode(call);
        let mut asked = JoinSet::new();
        for node in nodes {
            let peer = Arc::clone(&self.peers[&node]);
            let message = message.clone();
            asked.spawn(
                async move { Some((node, timeout(reply_timeout, peer.ask(message)).await.ok()?.ok()?)) },
            );
        }
        asked.join_all().await.into_iter().flatten().collect()
    }
}

impl BullyPeer {
    async fn ask(&self, message: Vec<u8>) -> io::Result<PeerReply> {
        let mut connection = self.connection.lock().await;
        // Take the stream out of `connection` while a request uses the stream. If the request fails or times
        // out, the stream is dropped and thereby closed.
        let mut stream = match connection.take() {
            Some(stream) => stream,
            None => connect(self.address).await?,
        };
        send(&mut stream, &message).await?;
        let answer = receive(&mut stream).await?;
        *connection = Some(stream);
        Ok(answer)
    }
}

/// Answers requests from other nodes.
pub(super) async fn serve(listener: TcpListener, node: Arc<BullyNode>) -> io::Result<()> {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let accepted = listener.accept().await;
        let opened = accepted.and_then(|(stream, _)| stream.set_nodelay(true).map(|()| stream));
        let mut stream = match opened {
            Ok(stream) => stream,
            // An error of `accept` affects only one connection or is temporary, so the server continues.
            Err(error) => {
                tracing::warn!("accept a node's connection: {error}");
                sleep(PAUSE).await;
                continue;
            }
        };
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
        let node = Arc::clone(&node);
        tokio::spawn(async move {
            let _place = place;
            // This loop ends when the other node closes the connection.
            while let Ok(call) = receive::<PeerRequest>(&mut stream).await {
                let answer = node.handle_call(call).await;
                if send(&mut stream, &encode(&answer)).await.is_err() {
                    return;
                }
            }
        });
    }
}

async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(message).expect("a message encodes into memory")
}

async fn send(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u32::try_from(message.len()).expect("a state is smaller");
    let frame = [&length.to_be_bytes(), message].concat();
    stream.write_all(&frame).await
}

async fn receive<T: DeserializeOwned>(stream: &mut TcpStream) -> io::Result<T> {
    let length = stream.read_u32().await? as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    postcard::from_bytes(&message).map_err(io::Error::other)
}
