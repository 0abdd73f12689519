//! The adapter for raft-kv, the Raft key-value store of this project. Each node of raft-kv runs a hidden subcommand of
//! the harness.

use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::Command;

use checkers::history::OpKind;
use raft_kv::bugs::BUGS;
use raft_kv::failpoint::{EXIT_FAILPOINT, FAILPOINTS, Failpoint, USUAL};
use raft_kv::rules::{Paper, Rules};

use crate::error::{Error, Result};
use crate::etcd::gateway::{self, EtcdGateway};
use crate::etcd::members::EtcdMembers;
use crate::names;
use crate::program::Program;
use crate::settings::{Reads, Settings};
use crate::{
    Client, ClientEndpoint, ClientOptions, ConnectClient, Facts, NodeSpec, Observe, ObserveNode, Points,
    Removed, StartNode, System,
};

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// Returns the protocol rules of raft-kv with this planted bug. If `bug` is `None`, returns the rules of the Raft
/// paper.
pub fn rules(bug: Option<&str>) -> Result<&'static dyn Rules> {
    match bug {
        None => Ok(&Paper),
        Some(name) => Ok(names::find("bug", name, BUGS.iter().copied(), |bug| bug.name)?.rules),
    }
}

fn reads(reads: Reads) -> &'static str {
    match reads {
        // Clients request serializable reads themselves, so the nodes keep their default setting for reads.
        Reads::ReadIndex | Reads::Serializable => "read-index",
        Reads::Lease => "lease",
    }
}

const ALL_POINTS: [&str; FAILPOINTS.len()] = point_names(FAILPOINTS);
const USUAL_POINTS: [&str; USUAL.len()] = point_names(USUAL);

const fn point_names<const N: usize>(points: &[&'static Failpoint]) -> [&'static str; N] {
    let mut names = [""; N];
    let mut at = 0;
    while at < N {
        names[at] = points[at].name;
        at += 1;
    }
    names
}

/// The adapter for raft-kv.
pub struct RaftKv;

impl System for RaftKv {
    fn name(&self) -> &'static str {
        "raft-kv"
    }

    fn facts(&self) -> Facts {
        Facts {
            about: "this project's Raft key-value store, in which bugs can be planted by name",
            // An old leader steps down within two election timeouts. A follower then becomes candidate within two more
            // election timeouts. The last two election timeouts allow for one election that ends in a split vote.
            elects_within: Some(6),
            aborts_on_disk_error: false,
            client_endpoint: Some(ClientEndpoint::Http(CLIENT_PORT)),
            failpoints: Some(Points { all: &ALL_POINTS, usual: &USUAL_POINTS, exit_status: EXIT_FAILPOINT }),
            members: Some(&EtcdMembers {
                client_port: CLIENT_PORT,
                peer_port: PEER_PORT,
                removed: Removed::GoesOn,
            }),
            ..Facts::default()
        }
    }
}

impl StartNode for RaftKv {
    fn settings(&self) -> Settings {
        Settings::default()
    }

    fn check(&self, _nodes: u16, _program: Option<&Program>, settings: &Settings) -> Result<()> {
        if settings.unsafe_no_fsync {
            return Err(
                Error::usage("--unsafe-no-fsync: raft-kv has no such setting").help("use --bug no-fsync")
            );
        }
        if settings.wait_replicas > 0 {
            return Err(Error::usage(
                "--wait-replicas: raft-kv always waits for a majority before it acknowledges a write",
            ));
        }
        rules(settings.bug.as_deref()).map(|_| ())
    }

    fn adapt(&self, _settings: &mut Settings) {}

    fn launch(&self, node: &NodeSpec, settings: &Settings) -> io::Result<Vec<Command>> {
        let on_off = |on: bool| if on { "on" } else { "off" };
        let peers = node
            .members
            .iter()
            .map(|(id, address)| format!("{}={address}:{PEER_PORT}", id.0))
            .collect::<Vec<_>>()
            .join(",");
        // `/proc/self/exe` is the binary of the running process, even if a build has replaced the file in the meantime.
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("harness")
            .arg("raft-kv")
            .args(["--id", &node.id.0.to_string(), "--peers", &peers])
            .args(["--listen-client", &format!("{}:{CLIENT_PORT}", node.address)])
            .arg("--data-dir")
            .arg(&node.data_dir)
            .arg("--trace")
            .arg(&node.trace)
            .args(["--pre-vote", on_off(settings.has_pre_vote())])
            .args(["--check-quorum", on_off(settings.has_check_quorum())])
            .args(["--heartbeat-ms", &settings.heartbeat_ms.to_string()])
            .args(["--election-ms", &settings.election_ms.to_string()])
            .args(["--snapshot-entries", &settings.snapshot_entries.to_string()])
            .args(["--reads", reads(settings.reads)])
            .args(["--lease-margin", &format!("{:.2}", f64::from(settings.lease_margin_percent) / 100.0)])
            .args(["--seed", &node.seed.to_string()])
            .args(settings.tuning.options());
        if let Some(path) = &node.failpoints {
            command.arg("--failpoints").arg(path);
        }
        if node.joins {
            command.arg("--join");
        }
        if let Some(bug) = &settings.bug {
            command.args(["--bug", bug]);
        }
        Ok(vec![command])
    }
}

impl ConnectClient for RaftKv {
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

impl ObserveNode for RaftKv {
    fn observe(&self, node: &NodeSpec) -> Observe {
        Observe::Trace(node.trace.clone())
    }
}
