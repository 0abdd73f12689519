//! A replicated key-value server built on openraft.

mod disk;
mod http;
mod log;
mod network;
mod store;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, Config, SnapshotPolicy};
use tokio::net::TcpListener;
use tracing_subscriber::EnvFilter;

use crate::log::LogStore;
use crate::store::{Command, Outcome, Store};

const CLIENT_PORT: u16 = 8080;
const PEER_PORT: u16 = 8081;

/// Used if `RUST_LOG` is not set. The heartbeat worker would report every failed heartbeat.
/// Adding `openraft[truncate_logs]=debug` shows truncations, but also two lines for every append.
const LOG_FILTER: &str = "info,openraft::core::heartbeat=error";

openraft::declare_raft_types!(
    pub Types:
        D = Command,
        R = Outcome,
        // Standard Raft. The library's default allows several leaders in one term.
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

type Raft = openraft::Raft<Types, Store>;

struct Options {
    id: u64,
    address: String,
    peers: BTreeMap<u64, BasicNode>,
    data: PathBuf,
    election_ms: u64,
    heartbeat_ms: u64,
    snapshot_entries: u64,
    batch: u64,
    pre_vote: bool,
    join: bool,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn Error>> {
    let options = Options::parse()?;
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(LOG_FILTER));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();

    disk::create_directory(&options.data)?;
    let store = Store::open(&options.data)?;
    let log = LogStore::open(&options.data)?;
    let raft = Raft::new(options.id, options.config()?, network::Network, log, store.clone()).await?;
    // Before the peer port opens: a node that has voted can no longer be initialized.
    if !options.join && !raft.is_initialized().await? {
        raft.initialize(options.peers).await?;
    }

    let peers = TcpListener::bind((options.address.as_str(), PEER_PORT)).await?;
    let clients = TcpListener::bind((options.address.as_str(), CLIENT_PORT)).await?;
    tokio::select! {
        result = network::serve(peers, raft.clone()) => Ok(result?),
        result = axum::serve(clients, http::routes(raft.clone(), store)) => Ok(result?),
        error = stopped(&raft) => Err(error),
    }
}

/// Waits for a fatal error in the library, after which the process would only refuse requests.
async fn stopped(raft: &Raft) -> Box<dyn Error> {
    let mut metrics = raft.server_metrics();
    while metrics.changed().await.is_ok() {}
    format!("Raft has stopped: {:?}", raft.metrics().borrow_watched().running_state).into()
}

/// Ends the process on a storage error. After a failed write or fsync the contents of the disk are
/// unknown, so a node that continues could acknowledge entries that it has not stored.
fn or_exit<T>(result: Result<T, impl Display>) -> T {
    result.unwrap_or_else(|error| {
        eprintln!("kv: fatal: {error}");
        std::process::exit(1)
    })
}

impl Options {
    fn parse() -> Result<Self, Box<dyn Error>> {
        let mut given = BTreeMap::new();
        for argument in std::env::args().skip(1) {
            let (name, value) = argument.split_once('=').ok_or(format!("{argument} is not --name=value"))?;
            given.insert(name.to_owned(), value.to_owned());
        }
        let mut take = |name: &str| given.remove(name).ok_or(format!("{name} is required"));
        let mut peers = BTreeMap::new();
        for peer in take("--peers").unwrap_or_default().split_terminator(',') {
            let (id, address) = peer.split_once('=').ok_or(format!("{peer} is not ID=IP"))?;
            peers.insert(id.parse()?, BasicNode::new(address));
        }
        let options = Self {
            id: take("--id")?.parse()?,
            address: take("--address")?,
            peers,
            data: take("--data")?.into(),
            election_ms: take("--election-ms").map_or(Ok(1000), |value| value.parse())?,
            heartbeat_ms: take("--heartbeat-ms").map_or(Ok(100), |value| value.parse())?,
            snapshot_entries: take("--snapshot-entries").map_or(Ok(1000), |value| value.parse())?,
            batch: take("--batch").map_or(Ok(300), |value| value.parse())?,
            pre_vote: take("--pre-vote").map_or(Ok(true), |value| value.parse())?,
            join: take("--join").map_or(Ok(false), |value| value.parse())?,
        };
        match given.keys().next() {
            Some(name) => Err(format!("unknown option {name}").into()),
            None => Ok(options),
        }
    }

    fn config(&self) -> Result<Arc<Config>, Box<dyn Error>> {
        let config = Config {
            // A follower waits for the leader's lease, which equals the maximum, and then for its
            // election timeout. A failover therefore starts after 1.5 to 2 times `election_ms`.
            election_timeout_min: self.election_ms / 2,
            election_timeout_max: self.election_ms,
            heartbeat_interval: self.heartbeat_ms,
            enable_pre_vote: Some(self.pre_vote),
            // A leader without a quorum does not step down. With this setting it pauses its
            // heartbeats, so that followers which still receive them can elect another leader.
            quorum_loss_probe_interval: Some(2 * self.election_ms),
            // By default a restarted leader resumes its term. Because the commit index is not
            // stored, it could then answer reads from an old state.
            enable_leader_restore: Some(false),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            max_in_snapshot_log_to_keep: self.snapshot_entries / 10,
            max_payload_entries: self.batch,
            install_snapshot_timeout: 5000,
            ..Config::default()
        };
        Ok(Arc::new(config.validate()?))
    }
}
