//! The command line of a node that uses the Bully algorithm.

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use tokio::net::TcpListener;

use super::{BullySettings, run};
use crate::cli::{NodeArgs, exit_on_panic};

/// A node of a cluster that elects its leader with the Bully algorithm, with etcd's v3 JSON API. The running
/// node with the highest number is the leader.
#[derive(Debug, Parser)]
#[command(name = "bully", version)]
struct BullyCli {
    #[command(flatten)]
    node: NodeArgs,
    /// Time between two checks of the group
    #[arg(long, value_name = "MS", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    period_ms: u64,
    /// Time without a reply after which a node is considered failed
    #[arg(long, value_name = "MS", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    patience_ms: u64,
}

/// Runs a node with the command line `args`, which begins with the program's name. Returns when the node has
/// stopped.
pub fn main_from(args: impl Iterator<Item = OsString>) -> ExitCode {
    let cli = BullyCli::parse_from(args);
    exit_on_panic();
    tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).with_target(false).init();
    let id = cli.node.id;
    match start(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: n{id} has to stop: {error}");
            ExitCode::FAILURE
        }
    }
}

fn start(cli: BullyCli) -> io::Result<()> {
    let settings = BullySettings {
        id: cli.node.id,
        peers: cli.node.peers.into_iter().collect(),
        period: Duration::from_millis(cli.period_ms),
        reply_timeout: Duration::from_millis(cli.patience_ms),
        trace: cli.node.trace,
    };
    let listen_peers = settings.peers.get(&cli.node.id).copied();
    let listen_peers = listen_peers.ok_or_else(|| io::Error::other("--peers does not contain this node"))?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let clients = TcpListener::bind(cli.node.listen_client).await?;
        let peers = TcpListener::bind(listen_peers).await?;
        run(settings, clients, peers).await
    })
}
