//! Calls between peers: one line of JSON over TCP for the request, and one for the response.

use std::io;
use std::time::Duration;

use openraft::alias::VoteOf;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::store::{Data, Snapshot, State};
use crate::{PEER_PORT, Raft, Types};

/// Limits how long a connection that a partition has broken delays the recovery. The library
/// suggests the heartbeat interval, which a single slow fsync on the follower would exceed.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Frees the connections of peers that have disappeared without closing them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

type Connection = BufReader<TcpStream>;
type Reply<T> = Result<T, RPCError<Types>>;

#[derive(Serialize, Deserialize)]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, State),
    Transfer(TransferLeaderRequest<Types>),
}

pub struct Network;

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, _id: u64, node: &BasicNode) -> Peer {
        Peer { address: node.addr.clone(), connection: None }
    }
}

/// The library runs each `Peer` in its own task, so a slow peer delays no other.
pub struct Peer {
    address: String,
    connection: Option<Connection>,
}

impl Peer {
    async fn call<T: DeserializeOwned>(&mut self, request: Request, limit: Duration) -> Reply<T> {
        let exchange = async {
            // The connection is put back only after a complete exchange. Otherwise the next call
            // could read the response to one that was cancelled.
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => prepare(TcpStream::connect((self.address.as_str(), PEER_PORT)).await?)?,
            };
            send(&mut connection, &request).await?;
            let response = receive(&mut connection).await?;
            self.connection = Some(connection);
            io::Result::Ok(response)
        };
        let result = timeout(limit, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.map_err(|error| Unreachable::new(&error).into())
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Data;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Reply<AppendResult<Types>> {
        // This form can be serialized. It lacks the hint about a conflict, so the leader searches for it.
        let result: StreamAppendResult<Types> = self.call(Request::Append(rpc), CALL_TIMEOUT).await?;
        Ok(result.map_err(Into::into))
    }

    async fn vote(&mut self, rpc: VoteRequest<Types>, _: RPCOption) -> Reply<VoteResponse<Types>> {
        self.call(Request::Vote(rpc), CALL_TIMEOUT).await
    }

    /// The default implementation grants every PreVote without asking the peer.
    async fn pre_vote(&mut self, rpc: VoteRequest<Types>, _: RPCOption) -> Reply<VoteResponse<Types>> {
        self.call(Request::PreVote(rpc), CALL_TIMEOUT).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let request = Request::Snapshot(vote, State { meta: snapshot.meta, data: snapshot.snapshot });
        tokio::select! {
            response = self.call(request, option.hard_ttl()) => Ok(response?),
            closed = cancel => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Reply<TransferLeaderResponse<Types>> {
        self.call(Request::Transfer(rpc), CALL_TIMEOUT).await
    }
}

pub async fn serve(listener: TcpListener, raft: Raft) -> io::Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        // An error closes the connection, which the caller reports.
        tokio::spawn(answer(stream, raft.clone()));
    }
}

async fn answer(stream: TcpStream, raft: Raft) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let connection = &mut prepare(stream)?;
    loop {
        match timeout(IDLE_TIMEOUT, receive(connection)).await?? {
            Request::Append(rpc) => {
                let result: StreamAppendResult<Types> = raft.append_entries(rpc).await?.map_err(Into::into);
                send(connection, &result).await?;
            }
            Request::Vote(rpc) => send(connection, &raft.vote(rpc).await?).await?,
            Request::PreVote(rpc) => send(connection, &raft.pre_vote(rpc).await?).await?,
            Request::Snapshot(vote, state) => {
                send(connection, &raft.install_full_snapshot(vote, state.into()).await?).await?;
            }
            Request::Transfer(rpc) => send(connection, &raft.handle_transfer_leader(rpc).await?).await?,
        }
    }
}

fn prepare(stream: TcpStream) -> io::Result<Connection> {
    stream.set_nodelay(true)?;
    Ok(BufReader::new(stream))
}

async fn send(connection: &mut Connection, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    connection.write_all(&line).await
}

async fn receive<T: DeserializeOwned>(connection: &mut Connection) -> io::Result<T> {
    let mut line = String::new();
    if connection.read_line(&mut line).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(serde_json::from_str(&line)?)
}
