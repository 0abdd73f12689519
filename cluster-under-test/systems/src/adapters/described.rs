//! The adapter for all systems that a TOML file describes. With a description file, a system can be tested without its
//! own adapter in Rust.
//!
//! The description file specifies how a node is started, where the leader can be observed, and which built-in protocol
//! the clients use. Without data about leaders, faults cannot target the leader, and the report lists the checkers for
//! elections as not checked.

use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use checkers::TraceCoverage;
use checkers::history::{Op, OpKind};
use checkers::trace::LogIndex;

use super::{SYSTEMS, ZooKeeper};
use crate::description::http_kv::{self, HttpKv, HttpKvRequests};
use crate::description::leader::{LeaderTable, Patterns};
use crate::description::lines::{LinesClient, LinesOptions, Start};
use crate::description::values::Placeholders;
use crate::description::{Description, DescriptionFile, Protocol, bundled, fill};
use crate::error::{Error, Result};
use crate::node::program::Program;
use crate::node::settings::{Reads, Settings};
use crate::node::write_file;
use crate::protocol::etcd::{self as gateway, EtcdGateway};
use crate::protocol::redis::{self as redis, RedisClient, RedisOptions, Server};
use crate::protocol::zookeeper::{self as zookeeper, ZooKeeperClient};
use crate::{Client, ClientEndpoint, ClientOptions, Facts, NodeSpec, Observe, System};

/// The adapter for a system that a description file defines.
pub(super) struct Described {
    file: &'static DescriptionFile,
    description: &'static Description,
    leader: Option<Patterns>,
    client: &'static Protocol,
    /// The compiled options, if the protocol is `http-kv`.
    requests: Option<HttpKvRequests>,
}

/// Returns the system of a description that has already been read.
///
/// # Errors
///
/// Fails if the description is invalid. This error is possible only if the description comes from a plan that was
/// edited by hand.
pub(super) fn of(file: &DescriptionFile) -> Result<&'static dyn System> {
    // Leak the description, because every system must be `'static`, like the built-in systems. The leak is harmless: a
    // command reads a handful of descriptions of a few kilobytes each, and then exits.
    let file: &'static DescriptionFile = Box::leak(Box::new(file.clone()));
    let invalid = |problem| Error::usage(format!("{}: {problem}", file.path.display()));
    file.description.check().map_err(invalid)?;
    let name = &file.description.name;
    if SYSTEMS.iter().any(|system| system.name() == name) {
        return Err(invalid(format!("name: `{name}` is the name of a built-in system; choose another name")));
    }
    let client = &file.description.client;
    let requests = if let Protocol::HttpKv(options) = client { options.compile().ok() } else { None };
    let leader = file.description.leader.as_ref().map(LeaderTable::compile).transpose().map_err(invalid)?;
    Ok(Box::leak(Box::new(Described { file, description: &file.description, leader, client, requests })))
}

impl Described {
    fn requests(&self) -> &HttpKvRequests {
        self.requests.as_ref().expect("the options of http-kv were checked")
    }

    fn trace_coverage(&self) -> TraceCoverage {
        match &self.leader {
            _ if self.description.uses_placeholder("trace") => TraceCoverage::Everything,
            Some(leader) => leader.trace_coverage(),
            None => TraceCoverage::Nothing,
        }
    }

    fn client_endpoint(&self) -> Option<ClientEndpoint> {
        match self.client {
            Protocol::EtcdV3 { port } => Some(ClientEndpoint::Http(*port)),
            Protocol::ZooKeeper { port } => Some(ClientEndpoint::Tcp(*port)),
            Protocol::HttpKv(options) => Some(ClientEndpoint::Http(options.port)),
            Protocol::Redis(options) => Some(ClientEndpoint::Tcp(options.port)),
            Protocol::Lines(options) => options.port.map(ClientEndpoint::Tcp),
        }
    }

    fn refuse<T>(&self, option: &str, reason: &str) -> Result<T> {
        Err(Error::usage(format!("{option}: {} {reason}", self.name())))
    }

    /// Rejects a command-line option if the description file does not pass the value of this option to the nodes.
    fn check_settings(&self, requested: &Settings) -> Result<()> {
        let defaults = self.description.default_settings();
        let settings = [
            ("heartbeat_ms", requested.heartbeat_ms == defaults.heartbeat_ms),
            ("election_ms", requested.election_ms == defaults.election_ms),
            ("snapshot_entries", requested.snapshot_entries == defaults.snapshot_entries),
            ("pre_vote", requested.pre_vote == defaults.pre_vote),
            ("check_quorum", requested.check_quorum == defaults.check_quorum),
        ];
        let ignored = settings
            .into_iter()
            .find(|(name, is_default)| !is_default && !self.description.uses_placeholder(name));
        let Some((name, _)) = ignored else { return Ok(()) };
        let (option, file) = (name.replace('_', "-"), self.file.path.display());
        Err(Error::usage(format!("--{option}: {file} does not pass this setting to the nodes")).help(
            format!(
                "add {{{name}}} to node.command, node.env or node.files; if the nodes have a fixed value, \
             omit --{option} and write the value as {name} under [settings]"
            ),
        ))
    }
}

impl System for Described {
    fn name(&self) -> &'static str {
        &self.description.name
    }

    fn facts(&self) -> Facts {
        let node = &self.description.node;
        let uses_etcd_api = matches!(self.client, Protocol::EtcdV3 { .. });
        let trace_coverage = self.trace_coverage();
        let has_timeout = self.description.settings.election_ms.is_some()
            || self.description.uses_placeholder("election_ms");
        Facts {
            about: &self.description.about,
            packages: &self.description.download,
            described: Some(self.file),
            parameters: &self.description.parameters,
            starts_in_order: self.description.uses_placeholder("earlier"),
            restarts: node.restart,
            boot_limit: Duration::from_secs(node.boot_limit_s),
            panic_pattern: node.panic.as_deref().unwrap_or(Facts::default().panic_pattern),
            // Six for the election, and six for the nodes to reconnect.
            elects_within: has_timeout.then_some(12),
            trace_coverage,
            shows_leader: self.leader.is_some() || trace_coverage != TraceCoverage::Nothing,
            // The API of etcd has leases. If a server with this API does not support leases, it rejects the first lease
            // request, and the boot fails with its error.
            has_leases: uses_etcd_api,
            compares_ranges: uses_etcd_api,
            has_unguarded_updates: !matches!(self.client, Protocol::ZooKeeper { .. }),
            client_endpoint: self.client_endpoint(),
            excluded_faults: &self.description.excluded_faults,
            ..Facts::default()
        }
    }

    fn settings(&self) -> Settings {
        self.description.default_settings()
    }

    fn adapt(&self, settings: &mut Settings) {
        let defaults = self.description.default_settings();
        let is_configurable = |name| self.description.uses_placeholder(name);
        // If the heartbeat interval or the election timeout is fixed, use the default values of both. Not every
        // election timeout works with every heartbeat interval.
        if !is_configurable("heartbeat_ms") || !is_configurable("election_ms") {
            (settings.heartbeat_ms, settings.election_ms) = (defaults.heartbeat_ms, defaults.election_ms);
        }
        if !is_configurable("snapshot_entries") {
            settings.snapshot_entries = defaults.snapshot_entries;
        }
        if !is_configurable("pre_vote") {
            settings.pre_vote = defaults.pre_vote;
        }
        if !is_configurable("check_quorum") {
            settings.check_quorum = defaults.check_quorum;
        }
    }

    fn check(&self, _nodes: u16, program: Option<&Program>, settings: &Settings) -> Result<()> {
        if settings.bug.is_some() {
            return self.refuse("--bug", "has no planted bugs; only raft-kv has them");
        }
        if settings.unsafe_no_fsync {
            return self.refuse(
                "--unsafe-no-fsync",
                "is started as its description file specifies; turn off fsync in node.command, node.env or node.files",
            );
        }
        if settings.reads == Reads::Lease {
            return self.refuse(
                "--reads lease",
                "is started as its description file specifies; turn on lease reads in node.command, node.env or node.files",
            );
        }
        let has_serializable_reads =
            matches!(self.client, Protocol::EtcdV3 { .. } | Protocol::ZooKeeper { .. });
        if settings.reads == Reads::Serializable && !has_serializable_reads {
            return self.refuse(
                "--reads serializable",
                "has only one kind of read; this option needs [client.etcd-v3] or [client.zookeeper]",
            );
        }
        if self.file.path.is_relative() {
            bundled::write()?;
        }
        if !self.description.download.is_empty() {
            self.file.find("node.command", &self.description.node.command, program)?;
        }
        if let Protocol::Lines(options) = self.client {
            self.file.find("client.lines.command", &options.command, program)?;
        }
        for (field, command) in self.description.tools() {
            self.file.find(field, command, program)?;
        }
        self.check_settings(settings)
    }

    fn launch(&self, node: &NodeSpec, settings: &Settings) -> io::Result<Vec<Command>> {
        let values = Placeholders { file: self.file, node, settings: Some(settings) };
        let directory = node.files();
        std::fs::create_dir_all(&directory)?;
        for (path, text) in &self.description.node.files {
            // `join` does not change an absolute path, such as a path that begins with `{data}`.
            let path = directory.join(values.fill(path));
            write_file(&path, &values.fill(text))?;
        }
        if let Some(leader) = &self.leader {
            leader.mark_start(node)?;
        }
        Ok(vec![values.prepared(values.node_command()?)?])
    }

    fn client(&self, node: &NodeSpec, options: ClientOptions) -> Box<dyn Client> {
        match self.client {
            Protocol::EtcdV3 { port } => Box::new(EtcdGateway::new((node.address, *port).into(), options)),
            Protocol::ZooKeeper { port } => {
                Box::new(ZooKeeperClient::new((node.address, *port).into(), options))
            }
            Protocol::HttpKv(_) => Box::new(HttpKv::new(node.address, self.requests().clone(), options)),
            Protocol::Redis(RedisOptions { port, .. }) => {
                Box::new(RedisClient::new(node.address, Server::Own(*port), options))
            }
            Protocol::Lines(LinesOptions { command, env, .. }) => {
                let values = Placeholders { file: self.file, node, settings: None };
                let program = self.file.find("client.lines.command", command, node.program.as_ref());
                let start = Start {
                    program: program.unwrap_or_default(),
                    arguments: values.arguments(&command[1..]),
                    env: env.iter().map(|(name, text)| (name.clone(), values.fill(text))).collect(),
                    directory: node.files(),
                    log: node.client_log(),
                };
                Box::new(LinesClient::new(start, options))
            }
        }
    }

    fn supports(&self, kind: OpKind) -> bool {
        match self.client {
            Protocol::EtcdV3 { .. } => gateway::supports(kind),
            Protocol::ZooKeeper { .. } => ZooKeeper.supports(kind),
            Protocol::HttpKv(_) => http_kv::OPERATIONS.contains(&kind),
            Protocol::Redis(options) => {
                redis::OPERATIONS.contains(&kind)
                    && options.operations.as_ref().is_none_or(|supported| supported.contains(&kind))
            }
            Protocol::Lines(options) => {
                // Few systems have watches, so a client program must declare them.
                options.operations.as_ref().map_or(kind != OpKind::Watch, |all| all.contains(&kind))
            }
        }
    }

    fn examples(&self, address: SocketAddr, program: Option<&Program>) -> Vec<String> {
        match self.client {
            Protocol::EtcdV3 { .. } => gateway::examples(address),
            Protocol::ZooKeeper { .. } => zookeeper::examples(address, zookeeper::COMMAND_LINE),
            Protocol::HttpKv(_) => self.requests().examples(address),
            Protocol::Redis(_) => redis::examples(address, redis::COMMAND_LINE),
            Protocol::Lines(options) => {
                let value = |name: &str| match name {
                    "address" => Some(address.ip().to_string()),
                    "port" => Some(address.port().to_string()),
                    _ => self.file.value(name, program),
                };
                options.examples.iter().map(|text| fill(text, value)).collect()
            }
        }
    }

    fn logged(&self, node: &NodeSpec) -> Result<Vec<(LogIndex, Op)>, String> {
        let Some(log) = &self.description.log else { return Ok(Vec::new()) };
        log.read(Placeholders { file: self.file, node, settings: None })
            .map_err(|error| format!("log.command: {error}"))
    }

    fn observe(&self, node: &NodeSpec) -> Observe {
        // If the node does not write a trace file, the harness observes no events.
        self.leader.as_ref().map_or(Observe::Trace(node.trace.clone()), |leader| leader.observe(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_cannot_have_the_name_of_a_built_in_system() {
        let mut file = bundled::DESCRIPTIONS[0].clone();
        file.description.name = "etcd".to_owned();
        assert!(of(&file).is_err_and(|error| error.message.contains("built-in system")));
    }
}
