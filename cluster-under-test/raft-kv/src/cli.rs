//! The command line of a node: parses the options, opens the sockets, and reports errors with an exit status.
//!
//! | exit status | meaning |
//! |---|---|
//! | 0 | stopped by SIGTERM or SIGINT |
//! | 1 | could not start; the message contains the reason and a solution |
//! | 2 | invalid usage |
//! | 74 | disk failure (`EX_IOERR`); after a failed sync a node must not continue |
//! | 86 | crashed at a failpoint |
//! | 101 | panic: a defect of raft-kv |

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use tokio::net::TcpListener;

use crate::bugs::{self, BUGS, Bug};
use crate::hash::Hasher;
use crate::node::process::{self, Paths};
use crate::node::{NodeError, RaftKvSettings, TICK, Tuning};
use crate::raft::NodeId;
use crate::storage::{StorageError, describe};
use crate::transport::PeerAddresses;

/// The exit status after a disk failure.
const EXIT_DISK: u8 = 74;

/// A node of raft-kv, a replicated key-value store with etcd's v3 JSON API.
#[derive(Debug, Parser)]
#[command(name = "raft-kv", version)]
struct NodeCli {
    #[command(flatten)]
    node: NodeArgs,
    /// The address at which to listen for peers, if a proxy forwards the one in --peers
    #[arg(long, value_name = "ADDRESS")]
    listen_peer: Option<SocketAddr>,
    /// The initial members of the cluster, if not all of --peers. Other nodes wait until they are added. Use
    /// the same value for all nodes
    #[arg(long, value_name = "N,…", value_delimiter = ',')]
    founders: Vec<NodeId>,
    /// Wait until this node is added, even if it is an initial member. Use this for a node that has lost its
    /// disk. It has an effect only while the data directory is empty
    #[arg(long)]
    join: bool,

    /// The directory for the log and the snapshots
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,

    /// File that lists the points at which this node crashes (see the documentation of `failpoint`)
    #[arg(long, value_name = "FILE", hide = true)]
    failpoints: Option<PathBuf>,
    /// Ask for support before entering a new term, so that a node that returns does not depose the leader
    #[arg(long, value_name = "on|off", default_value = "on", hide_possible_values = true)]
    pre_vote: Toggle,
    /// Leaders without a quorum step down, and nodes that receive messages from a leader do not vote
    #[arg(long, value_name = "on|off", default_value = "on", hide_possible_values = true)]
    check_quorum: Toggle,
    /// Confirm each read with a majority (read-index), or rely on a lease after the last confirmation. Leases
    /// give stale reads if the nodes' clocks run at different speeds. Use the same value for all nodes
    #[arg(long, value_name = "read-index|lease", default_value = "read-index", hide_possible_values = true)]
    reads: ReadsOption,
    /// The duration of a lease as a fraction of the election timeout
    #[arg(long, value_name = "SHARE", default_value_t = 0.9)]
    lease_margin: f64,
    /// Time between two heartbeats of a leader, rounded down to ticks of 10 ms
    #[arg(long, value_name = "MS", default_value_t = 100)]
    heartbeat_ms: u32,
    /// Minimum time without a message from a leader after which a follower campaigns. The actual timeout is
    /// up to twice as long
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    election_ms: u32,
    /// Number of applied entries between two snapshots
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    snapshot_entries: u64,
    /// Seed of the random part of the election timeouts
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Activate a planted bug: one decision that deviates from the Raft paper
    #[arg(long, value_name = "NAME")]
    bug: Option<String>,
    #[command(flatten)]
    tuning: Tuning,
}

/// The options that nodes of raft-kv and Bully nodes share.
#[derive(Debug, clap::Args)]
pub(crate) struct NodeArgs {
    /// This node's number
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) id: NodeId,
    /// All nodes, including this one, with the addresses at which they listen for each other
    #[arg(long, value_name = "N=ADDRESS,…", value_delimiter = ',', value_parser = parse_peer, required = true)]
    pub(crate) peers: Vec<(NodeId, SocketAddr)>,
    /// The address at which to listen for clients
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen_client: SocketAddr,
    /// File to which events are written, one JSON line per event. Do not put it in the data directory
    #[arg(long, value_name = "FILE")]
    pub(crate) trace: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Toggle {
    On,
    Off,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ReadsOption {
    ReadIndex,
    Lease,
}

/// An error message for the user, with a solution.
#[derive(Debug, PartialEq, Eq)]
struct CliError {
    what: String,
    help: String,
}

/// Runs a node with the command line `args`, which begins with the program's name. Returns when the node has
/// stopped. A panic of any thread ends the process.
pub fn main_from(args: impl Iterator<Item = OsString>) -> ExitCode {
    let cli = NodeCli::parse_from(args);
    let settings = match settings(&cli) {
        Ok(settings) => settings,
        Err(cli_error) => return print_error(&cli_error, 2),
    };
    exit_on_panic();
    let level = std::env::var("RAFT_KV_LOG").ok().and_then(|level| level.parse().ok());
    tracing_subscriber::fmt()
        .with_max_level(level.unwrap_or(tracing::Level::INFO))
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_target(false)
        .init();
    let paths = Paths { data_dir: cli.data_dir, trace: cli.node.trace, failpoints: cli.failpoints };
    match run(settings, paths, cli.node.listen_client, cli.listen_peer) {
        Ok(()) => ExitCode::SUCCESS,
        Err((cli_error, status)) => print_error(&cli_error, status),
    }
}

/// Ends the process when any thread panics. The async runtime catches panics of its tasks, so a node could
/// otherwise continue without its transport.
pub(crate) fn exit_on_panic() {
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);
        std::process::exit(101);
    }));
}

fn print_error(cli_error: &CliError, status: u8) -> ExitCode {
    eprintln!("error: {}", cli_error.what);
    if !cli_error.help.is_empty() {
        eprintln!("  help: {}", cli_error.help);
    }
    ExitCode::from(status)
}

fn run(
    settings: RaftKvSettings,
    paths: Paths,
    listen_client: SocketAddr,
    listen_peer: Option<SocketAddr>,
) -> Result<(), (CliError, u8)> {
    let id = settings.membership.id;
    let listen_peers = listen_peer.unwrap_or(settings.membership.peers[&id]);
    let data_dir = paths.data_dir.display().to_string();

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| {
        let what = format!("failed to start n{id}: start the runtime: {}", describe(&error));
        (CliError { what, help: "raise the limit of open files (ulimit -n)".into() }, 1)
    })?;

    runtime.block_on(async {
        let peers = listen(id, "peers", listen_peers, "--peers").await.map_err(|error| (error, 1))?;
        let clients =
            listen(id, "clients", listen_client, "--listen-client").await.map_err(|error| (error, 1))?;
        let bug = settings.bug.map_or(String::new(), |bug| format!(", with the planted bug {}", bug.name));
        tracing::info!(
            "n{id} serves clients on {listen_client} and peers on {listen_peers}, data in {data_dir}{bug}"
        );

        // Run the node as a task. The runtime would wake a future that runs directly in `block_on` through
        // the kernel, which is slower.
        let node = tokio::spawn(process::run(settings, paths, clients, peers));
        node.await.expect("a panic ends the process").map_err(|error| {
            let what = format!("n{id} has to stop: {error}");
            let (help, status) = help(&error);
            (CliError { what, help: help.into() }, status)
        })
    })
}

async fn listen(id: NodeId, purpose: &str, address: SocketAddr, flag: &str) -> Result<TcpListener, CliError> {
    TcpListener::bind(address).await.map_err(|error| {
        let what = format!("failed to start n{id}: listen for {purpose} on {address}: {}", describe(&error));
        let help = match error.kind() {
            io::ErrorKind::AddrInUse => {
                format!("another program has this address: stop it, or choose another one with {flag}")
            }
            io::ErrorKind::PermissionDenied => {
                format!("ports below 1024 need privileges: choose another one with {flag}")
            }
            io::ErrorKind::AddrNotAvailable => {
                format!("no interface of this machine has this address: correct {flag}")
            }
            _ => format!("correct {flag}"),
        };
        CliError { what, help }
    })
}

fn help(error: &NodeError) -> (&'static str, u8) {
    let of_io = |source: &io::Error| match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            ("free some space and start it again", EXIT_DISK)
        }
        io::ErrorKind::PermissionDenied => ("give this user access to it, or choose another directory", 1),
        io::ErrorKind::NotFound => ("create its parent directory", 1),
        _ => ("check the disk and the kernel's log; the other nodes have all acknowledged writes", EXIT_DISK),
    };
    match error {
        NodeError::Storage(StorageError::Io { source, .. }) | NodeError::Trace { source, .. } => {
            of_io(source)
        }
        // The messages of these errors already contain a solution.
        NodeError::Storage(_) => ("", 1),
        NodeError::Restore { .. } => ("start the version of raft-kv that wrote it", 1),
        NodeError::Runtime { .. } => ("raise the limits of this process (ulimit -a)", 1),
    }
}

fn settings(cli: &NodeCli) -> Result<RaftKvSettings, CliError> {
    let require = |holds: bool, what: String, help: &str| {
        holds.then_some(()).ok_or(CliError { what, help: help.into() })
    };

    let NodeArgs { id, .. } = cli.node;
    let mut peers = BTreeMap::new();
    for (id, address) in &cli.node.peers {
        let is_new = peers.values().all(|other| other != address);
        require(is_new, format!("--peers: {address} is listed twice"), "give each node its own address")?;
        let is_new = peers.insert(*id, *address).is_none();
        require(is_new, format!("--peers: node {id} is listed twice"), "give each node its own number")?;
    }

    let what = format!("--id {id}: no such node in --peers");
    require(peers.contains_key(&id), what, "list all nodes in --peers, including this one")?;
    for founder in &cli.founders {
        let what = format!("--founders: there is no node {founder} in --peers");
        require(peers.contains_key(founder), what, "add it to --peers, with its address")?;
    }
    let founders: BTreeSet<NodeId> = match cli.founders.as_slice() {
        [] => peers.keys().copied().collect(),
        founders => founders.iter().copied().collect(),
    };

    let tick_ms = TICK.subsec_millis();
    let NodeCli { heartbeat_ms, election_ms, lease_margin, .. } = cli;
    let what = format!("--heartbeat-ms {heartbeat_ms}: shorter than a tick of {tick_ms} ms");
    require(*heartbeat_ms >= tick_ms, what, "choose 10 or more")?;
    let what = format!("--election-ms {election_ms}: less than two heartbeats of {heartbeat_ms} ms");
    let help = "otherwise one lost heartbeat starts an election; ten heartbeats are usual";
    require(election_ms / 2 >= *heartbeat_ms, what, help)?;

    let lease_margin = (cli.reads == ReadsOption::Lease).then_some(*lease_margin);
    if let Some(margin) = lease_margin {
        let what = "--reads lease: leases need CheckQuorum, which prevents votes against a working leader";
        require(cli.check_quorum == Toggle::On, what.into(), "leave --check-quorum on")?;
        let what = format!("--lease-margin {margin}: not a valid fraction");
        require(margin > 0.0 && margin <= 1.0, what, "choose a value above 0 and up to 1")?;
    }

    Ok(RaftKvSettings {
        joins: cli.join,
        logs: true,
        pre_vote: cli.pre_vote == Toggle::On,
        check_quorum: cli.check_quorum == Toggle::On,
        lease_margin,
        heartbeat_ms: cli.heartbeat_ms,
        election_ms: cli.election_ms,
        snapshot_entries: cli.snapshot_entries,
        seed: cli.seed,
        tuning: cli.tuning,
        bug: cli.bug.as_deref().map(find_bug).transpose()?,
        membership: PeerAddresses { id, cluster: cluster_id(&peers, &founders), peers, founders },
    })
}

/// Calculates the cluster id from the founders (the initial members) and their addresses. Nodes that join
/// later do not change the cluster id.
fn cluster_id(peers: &BTreeMap<NodeId, SocketAddr>, founders: &BTreeSet<NodeId>) -> u64 {
    peers
        .iter()
        .filter(|(id, _)| founders.contains(id))
        .fold(Hasher::default(), |hasher, (id, address)| {
            hasher.number(*id).field(address.to_string().as_bytes())
        })
        .finish()
}

fn find_bug(name: &str) -> Result<&'static Bug, CliError> {
    bugs::find(name).ok_or_else(|| {
        let nearest = BUGS.iter().find(|bug| strsim::damerau_levenshtein(bug.name, name) <= 2);
        let hint = nearest.map(|bug| format!("; did you mean {}?", bug.name)).unwrap_or_default();
        let names: Vec<&str> = BUGS.iter().map(|bug| bug.name).collect();
        CliError {
            what: format!("--bug {name}: no such bug{hint}"),
            help: format!("the bugs are {}", names.join(", ")),
        }
    })
}

fn parse_peer(text: &str) -> Result<(NodeId, SocketAddr), String> {
    let (id, address) = text.split_once('=').ok_or("expected N=ADDRESS, such as 1=10.0.0.1:2380")?;
    let id: NodeId = id.parse().map_err(|error| format!("node id {id:?}: {error}"))?;
    if id == 0 {
        return Err("node ids start at 1".into());
    }
    let address =
        address.parse().map_err(|error| format!("address {address:?}: {error}, expected IP:PORT"))?;
    Ok((id, address))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "--id 1 --peers 1=127.0.0.1:1,2=127.0.0.1:2 --listen-client 127.0.0.1:3 --data-dir d";

    fn parse(args: &str) -> Result<RaftKvSettings, String> {
        let args = std::iter::once("raft-kv").chain(args.split(' '));
        let cli = NodeCli::try_parse_from(args).map_err(|error| error.to_string())?;
        settings(&cli).map_err(|cli_error| cli_error.what)
    }

    #[test]
    fn the_defaults_are_a_heartbeat_of_100_ms_and_an_election_timeout_of_1_s() {
        let settings = parse(GOOD).expect("good usage");
        assert_eq!((settings.raft().heartbeat_ticks, settings.raft().election_ticks), (10, 100));
        assert!(settings.raft().pre_vote && settings.raft().check_quorum);
        assert_eq!(settings.raft().voters, [1, 2]);
        assert_eq!(settings.raft().lease_ms, None);
        let leases = |more: &str| {
            parse(&format!("{GOOD} --reads lease{more}")).map(|settings| settings.raft().lease_ms)
        };
        assert_eq!(leases(""), Ok(Some(891)), "0.9 of the election timeout less a tick");
        assert!(leases(" --check-quorum off").is_err() && leases(" --lease-margin 1.5").is_err());
        assert!(!parse(&format!("{GOOD} --pre-vote off")).expect("good usage").raft().pre_vote);
    }

    #[test]
    fn invalid_options_are_reported() {
        let unknown = format!("{GOOD} --founders 1,7");
        let error = |args: &str| parse(args).err().expect("bad usage is refused");
        let same_id = GOOD.replace("2=", "1=");
        assert_eq!(error(&unknown), "--founders: there is no node 7 in --peers");
        assert_eq!(error(&same_id), "--peers: node 1 is listed twice");
        assert_eq!(error(&GOOD.replace("0.1:2", "0.1:1")), "--peers: 127.0.0.1:1 is listed twice");
        assert_eq!(error(&GOOD.replace("--id 1", "--id 3")), "--id 3: no such node in --peers");
        assert_eq!(
            error(&format!("{GOOD} --election-ms 150")),
            "--election-ms 150: less than two heartbeats of 100 ms"
        );
        assert_eq!(
            error(&format!("{GOOD} --heartbeat-ms 9")),
            "--heartbeat-ms 9: shorter than a tick of 10 ms"
        );
        assert!(error(&GOOD.replace("2=127.0.0.1", "2=localhost")).contains("expected IP:PORT"));
        assert_eq!(
            error(&format!("{GOOD} --bug stale-raed")),
            "--bug stale-raed: no such bug; did you mean stale-read?"
        );
    }

    #[test]
    fn the_cluster_id_depends_on_the_founders() {
        let cluster = |args: &str| parse(args).expect("good usage").membership.cluster;
        assert_eq!(cluster(GOOD), cluster(&GOOD.replace("--id 1", "--id 2")));
        assert_ne!(cluster(GOOD), cluster(&GOOD.replace("0.1:2", "0.1:9")));
        let joining = GOOD.replace("2=127.0.0.1:2", "2=127.0.0.1:2,3=127.0.0.1:9 --founders 1,2");
        assert_eq!(cluster(GOOD), cluster(&joining), "nodes that join later do not change the cluster id");
    }
}
