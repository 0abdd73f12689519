//! The adapter for clusters that elect their leader with the Bully algorithm. These clusters show what happens without
//! the rules of Raft. Each node of such a cluster runs a hidden subcommand of the harness.

use std::io;
use std::net::SocketAddr;
use std::process::Command;

use evidence::TraceCoverage;
use evidence::history::OpKind;

use super::raft_kv::{CLIENT_PORT, node_command};
use crate::description::MAIN_PROCESS;
use crate::error::{Error, Result};
use crate::node::program::Program;
use crate::node::settings::{Reads, Settings};
use crate::protocol::etcd::{self as gateway, EtcdGateway};
use crate::{Client, ClientEndpoint, ClientOptions, Facts, NodeSpec, System};

/// The adapter for clusters that use the Bully algorithm.
pub(super) struct Bully;

impl System for Bully {
    fn name(&self) -> &'static str {
        "bully"
    }

    fn facts(&self) -> Facts {
        Facts {
            about: "the running node with the highest ID leads (Garcia-Molina 1982); a partition causes two leaders",
            // The Bully algorithm has no votes and no log. A node reports the number of its group as the term.
            trace_coverage: TraceCoverage::Roles,
            client_endpoint: Some(ClientEndpoint::Http(CLIENT_PORT)),
            ..Facts::default()
        }
    }

    fn settings(&self) -> Settings {
        Settings { pre_vote: Some(false), check_quorum: Some(false), ..Settings::default() }
    }

    fn adapt(&self, _nodes: u16, _program: Option<&Program>, settings: &mut Settings) {
        (settings.pre_vote, settings.check_quorum) = (Some(false), Some(false));
    }

    fn check(&self, _nodes: u16, _program: Option<&Program>, settings: &Settings) -> Result<()> {
        let refusals = [
            (settings.has_pre_vote(), "--pre-vote on: the Bully algorithm has no votes"),
            (settings.has_check_quorum(), "--check-quorum on: the Bully algorithm has no quorum"),
            (
                settings.reads == Reads::Lease,
                "--reads lease: the Bully algorithm has no leases; each leader assumes that it is the only one",
            ),
            (settings.bug.is_some(), "--bug: Bully nodes have no planted bugs; only raft-kv has them"),
            (settings.unsafe_no_fsync, "--unsafe-no-fsync: Bully nodes do not write to disk"),
        ];
        refusals
            .iter()
            .find(|(applies, _)| *applies)
            .map_or(Ok(()), |(_, message)| Err(Error::usage(message)))
    }

    fn launch(&self, node: &NodeSpec) -> io::Result<Vec<(String, Command)>> {
        let settings = &node.settings;
        let mut command = node_command("bully", node);
        command
            .args(["--period-ms", &settings.heartbeat_ms.to_string()])
            .args(["--patience-ms", &settings.election_ms.to_string()]);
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
