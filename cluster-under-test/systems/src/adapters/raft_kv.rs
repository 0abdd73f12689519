//! The adapter for raft-kv, the Raft key-value store of this project. Each node of raft-kv runs a hidden subcommand of
//! the harness.

use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::LazyLock;

use evidence::history::OpKind;
use raft_kv::bugs::BUGS;
use raft_kv::failpoint::{EXIT_FAILPOINT, FAILPOINTS, USUAL};
use raft_kv::node::Tuning;
use raft_kv::raft::rules::{PAPER, Rules};

use crate::description::DescriptionFile;
use crate::description::MAIN_PROCESS;
use crate::error::{Error, Result};
use crate::node::parameters::{Parameter, Parameters};
use crate::node::program::Program;
use crate::node::settings::{Reads, Settings};
use crate::protocol::etcd::{self as gateway, EtcdGateway};
use crate::{Client, ClientEndpoint, ClientOptions, Facts, NodeSpec, Points, System, names};

pub(super) const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
const LEASE_PERCENT: u64 = 90;

/// With small sizes, rare events such as a new segment happen often.
static PARAMETERS: LazyLock<Parameters> = LazyLock::new(|| {
    let size = |about, default| Parameter::number(about, [1, u32::MAX.into()], default);
    let lease = "the duration of a read lease, in percent of the election timeout";
    let retry = "nodes propose unanswered writes again, and skip duplicates";
    let parameters = [
        ("segment_bytes", size("the size at which the write-ahead log starts a new segment", 8 << 20)),
        ("snapshot_chunk_bytes", size("the size of the chunks in which a leader sends a snapshot", 64 << 10)),
        ("append_entries_max", size("the maximum number of entries in one message to a follower", 128)),
        ("pipeline_max", size("the maximum number of unanswered messages with entries to one follower", 16)),
        ("request_timeout_ms", size("the time after which a node answers a request with a timeout", 5000)),
        ("retry_writes", Parameter::choice(retry, &["off", "on"])),
        ("lease_margin", Parameter::number(lease, [1, 100], LEASE_PERCENT)),
    ];
    parameters.map(|(name, parameter)| (name.to_owned(), parameter)).into()
});

/// The requests with which an operator changes the members and the leader.
static OPERATOR: LazyLock<DescriptionFile> = LazyLock::new(|| {
    DescriptionFile::parse("raft_kv.toml".as_ref(), include_str!("raft_kv.toml"))
        .expect("the description is valid")
});

/// Returns the protocol rules of raft-kv with this planted bug. If `bug` is `None`, returns the rules of the Raft
/// paper.
pub fn rules(bug: Option<&str>) -> Result<&'static Rules> {
    match bug {
        None => Ok(&PAPER),
        Some(name) => Ok(&names::find("bug", name, BUGS.iter().copied(), |bug| bug.name)?.rules),
    }
}

static ALL_POINTS: LazyLock<Vec<&str>> =
    LazyLock::new(|| FAILPOINTS.iter().map(|point| point.name).collect());
static USUAL_POINTS: LazyLock<Vec<&str>> = LazyLock::new(|| USUAL.iter().map(|point| point.name).collect());

/// The adapter for raft-kv.
pub struct RaftKv;

impl RaftKv {
    /// Returns the parameters in the form in which a node takes them.
    pub fn tuning(Settings { parameters, .. }: &Settings) -> Tuning {
        Tuning {
            segment_bytes: parameters.get("segment_bytes"),
            snapshot_chunk_bytes: parameters.get("snapshot_chunk_bytes"),
            append_entries_max: parameters.get("append_entries_max"),
            pipeline_max: parameters.get("pipeline_max"),
            request_timeout_ms: parameters.get("request_timeout_ms"),
            retry_writes: parameters.get::<String>("retry_writes").is_some_and(|value| value == "on"),
        }
    }

    /// Returns the duration of a read lease as a fraction of the election timeout.
    pub fn lease_margin(settings: &Settings) -> f64 {
        settings.parameters.get("lease_margin").unwrap_or(LEASE_PERCENT) as f64 / 100.0
    }
}

impl System for RaftKv {
    fn name(&self) -> &'static str {
        "raft-kv"
    }

    fn facts(&self) -> Facts {
        Facts {
            about: "this project's Raft key-value store, in which bugs can be planted by name",
            has_exact_timers: true,
            // An old leader steps down within two election timeouts. A follower then becomes candidate within two more
            // election timeouts. The last two election timeouts allow for one election that ends in a split vote.
            elects_within: Some(6),
            aborts_on_disk_error: false,
            parameters: &PARAMETERS,
            client_endpoint: Some(ClientEndpoint::Http(CLIENT_PORT)),
            proxied_ports: &[CLIENT_PORT, PEER_PORT],
            failpoints: Some(Points { all: &ALL_POINTS, usual: &USUAL_POINTS, exit_status: EXIT_FAILPOINT }),
            operator: Some(&OPERATOR),
            ..Facts::default()
        }
    }

    fn check(&self, _nodes: u16, _program: Option<&Program>, settings: &Settings) -> Result<()> {
        if settings.unsafe_no_fsync {
            return Err(
                Error::usage("--unsafe-no-fsync: raft-kv has no such setting").help("use --bug no-fsync")
            );
        }
        let lease_percent = settings.parameters.get::<u64>("lease_margin");
        if settings.reads != Reads::Lease && lease_percent.is_some_and(|percent| percent != LEASE_PERCENT) {
            return Err(Error::usage("--param lease_margin has no effect without --reads lease"));
        }
        rules(settings.bug.as_deref()).map(|_| ())
    }

    fn launch(&self, node: &NodeSpec) -> io::Result<Vec<(String, Command)>> {
        let settings = &node.settings;
        let on_off = |on: bool| if on { "on" } else { "off" };
        let mut command = node_command("raft-kv", node);
        command
            .args(["--listen-peer", &format!("{}:{PEER_PORT}", node.listen_address)])
            .arg("--data-dir")
            .arg(&node.data_dir)
            .args(["--pre-vote", on_off(settings.has_pre_vote())])
            .args(["--check-quorum", on_off(settings.has_check_quorum())])
            .args(["--heartbeat-ms", &settings.heartbeat_ms.to_string()])
            .args(["--election-ms", &settings.election_ms.to_string()])
            .args(["--snapshot-entries", &settings.snapshot_entries.to_string()])
            // Clients request serializable reads themselves, so the nodes keep their default setting for reads.
            .args(["--reads", if settings.reads == Reads::Lease { "lease" } else { "read-index" }])
            .args(["--lease-margin", &format!("{:.2}", Self::lease_margin(settings))])
            .args(["--seed", &node.seed.to_string()]);
        // The parameters that contain sizes and times are options of the node.
        for name in PARAMETERS.keys().filter(|name| *name != "lease_margin") {
            let number = settings.parameters.get::<u32>(name);
            command.args(number.map(|number| format!("--{}={number}", name.replace('_', "-"))));
        }
        command.args(Self::tuning(settings).retry_writes.then_some("--retry-writes"));
        if let Some(path) = &node.failpoints {
            command.arg("--failpoints").arg(path);
        }
        command.args(node.joins.then_some("--join"));
        if let Some(bug) = &settings.bug {
            command.args(["--bug", bug]);
        }
        Ok(vec![(MAIN_PROCESS.to_owned(), command)])
    }

    fn client(&self, node: &NodeSpec, options: ClientOptions) -> Box<dyn Client> {
        Box::new(EtcdGateway::new((node.address, CLIENT_PORT).into(), options))
    }

    fn supports(&self, kind: OpKind) -> bool {
        gateway::supports(kind)
    }

    fn examples(&self, address: SocketAddr, _program: Option<&Program>) -> Vec<String> {
        gateway::examples(address)
    }
}

/// Returns the command for a node that is a hidden subcommand of the harness.
pub(super) fn node_command(subcommand: &str, node: &NodeSpec) -> Command {
    let peers = node.members.iter().map(|(id, address)| format!("{}={address}:{PEER_PORT}", id.0));
    // `/proc/self/exe` is the binary of the running process, even if a build has replaced the file in the meantime.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("harness")
        .arg(subcommand)
        .args(["--id", &node.id.0.to_string(), "--peers", &peers.collect::<Vec<_>>().join(",")])
        .args(["--listen-client", &format!("{}:{CLIENT_PORT}", node.listen_address)])
        .arg("--trace")
        .arg(&node.trace);
    command
}
