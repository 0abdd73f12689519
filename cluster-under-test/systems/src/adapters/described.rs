//! The adapter for all systems that a TOML file describes.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use evidence::TraceCoverage;
use evidence::history::{NodeId, OpKind};

use super::SYSTEMS;
use crate::description::http_kv::HttpKv;
use crate::description::lines::{LinesClient, LinesOptions};
use crate::description::values::Placeholders;
use crate::description::{
    CommandArgument, Description, DescriptionFile, MAIN_PROCESS, Protocol, bundled, fill,
};
use crate::error::{Error, Result};
use crate::node::program::Program;
use crate::node::settings::{Reads, Settings};
use crate::node::write_file;
use crate::protocol::etcd::{self as gateway, EtcdGateway};
use crate::protocol::redis::{self as redis, RedisClient};
use crate::protocol::zookeeper::{self as zookeeper, ZooKeeperClient};
use crate::{Client, ClientEndpoint, ClientOptions, Facts, NodeSpec, Observe, System};

/// The default time for a failover, in election timeouts: six for the election, and six for the nodes to reconnect.
const FAILOVER_TIMEOUTS: u64 = 12;

/// The adapter for a system that a description file defines.
struct Described {
    file: &'static DescriptionFile,
    description: &'static Description,
    facts: Facts,
}

/// Returns the system of a description that has already been read.
///
/// # Errors
///
/// Fails if the description is invalid. This error is possible only if the description comes from a plan that was
/// edited by hand.
pub(super) fn of(file: &DescriptionFile) -> Result<&'static dyn System> {
    static KNOWN: parking_lot::Mutex<Vec<&Described>> = parking_lot::Mutex::new(Vec::new());
    if let Some(known) = KNOWN.lock().iter().find(|known| known.file == file) {
        return Ok(*known);
    }
    // Leak the description, because every system must be `'static`, like the built-in systems. The leak is harmless: a
    // command reads a handful of descriptions of a few kilobytes each, and then exits.
    let file: &'static DescriptionFile = Box::leak(Box::new(file.clone()));
    let invalid = |problem: String| Error::usage(format!("{}: {problem}", file.path.display()));
    file.description.check().map_err(|problem| invalid(problem.to_string()))?;
    let name = &file.description.name;
    if SYSTEMS.iter().any(|system| system.name() == name) {
        return Err(invalid(format!("name: `{name}` is the name of a built-in system; choose another name")));
    }
    let system = Box::leak(Box::new(Described { file, description: &file.description, facts: facts(file) }));
    Ok(*KNOWN.lock().push_mut(system))
}

fn facts(file: &'static DescriptionFile) -> Facts {
    let (description, usual) = (&file.description, Facts::default());
    let Description { node, client, settings, .. } = description;
    let (uses_etcd_api, leader) = (matches!(client, Protocol::EtcdV3 { .. }), description.leader_table());
    let is_traced = description.uses_placeholder("trace");
    let has_timeout = settings.election_ms.is_some() || description.uses_placeholder("election_ms");
    let is_http = uses_etcd_api || matches!(client, Protocol::HttpKv(_));
    Facts {
        about: &description.about,
        packages: &description.download,
        described: Some(file),
        operator: Some(file),
        parameters: &description.parameters,
        starts_in_order: description.starts_in_order(),
        restarts: node.restart,
        boot_limit: Duration::from_secs(node.boot_limit_s),
        panic_status: node.panic_status.unwrap_or(usual.panic_status),

        elects_within: Some(settings.failover_timeouts.unwrap_or(FAILOVER_TIMEOUTS))
            .filter(|timeouts| has_timeout && *timeouts > 0),
        trace_coverage: match &leader {
            Some(leader) => leader.trace_coverage(),
            None if is_traced => TraceCoverage::Everything,
            None => TraceCoverage::Nothing,
        },
        shows_leader: leader.is_some() || is_traced,
        // If a server with the API of etcd has no leases, it rejects the first request, and the boot fails with its error.
        has_leases: uses_etcd_api,
        compares_ranges: uses_etcd_api,
        takes_large_values: match client {
            Protocol::HttpKv(store) => store.large_values,
            other => !matches!(other, Protocol::Lines(_)),
        },
        has_unguarded_updates: !matches!(client, Protocol::ZooKeeper { .. }),
        client_endpoint: client.port().map(if is_http { ClientEndpoint::Http } else { ClientEndpoint::Tcp }),
        starts_client_programs: matches!(client, Protocol::Lines(_)),
        is_dense: description.defaults.as_ref().is_some_and(|defaults| defaults.dense),
        version_changes: description.version_changes,
        excluded_faults: &description.excluded_faults,
        opt_in_faults: &description.opt_in_faults,
        ..usual
    }
}

impl Described {
    /// Rejects an option whose value would not reach the nodes or the clients.
    fn check_settings(&self, requested: &Settings) -> Result<()> {
        let (defaults, client) = (self.description.default_settings(), &self.description.client);
        // A client of ZooKeeper chooses how it reads.
        let needs_leases = requested.reads == Reads::Lease && !matches!(client, Protocol::ZooKeeper { .. });
        let options = [
            ("--heartbeat", "heartbeat_ms", requested.heartbeat_ms != defaults.heartbeat_ms),
            ("--election-timeout", "election_ms", requested.election_ms != defaults.election_ms),
            (
                "--snapshot-entries",
                "snapshot_entries",
                requested.snapshot_entries != defaults.snapshot_entries,
            ),
            ("--pre-vote", "pre_vote", requested.pre_vote != defaults.pre_vote),
            ("--check-quorum", "check_quorum", requested.check_quorum != defaults.check_quorum),
            ("--unsafe-no-fsync", "unsafe_no_fsync", requested.unsafe_no_fsync),
            ("--reads lease", "lease_reads", needs_leases),
        ];
        let (system, file) = (self.name(), self.file.path.display());
        if let Some((option, name, _)) =
            options.into_iter().find(|(_, name, is_set)| *is_set && !self.description.uses_placeholder(name))
        {
            return Err(Error::usage(format!("{option}: {file} does not pass this setting to the nodes"))
                .help(format!(
                    "if {system} has the setting, add {{{name}}} to node.command, node.env or node.files; \
                 otherwise omit the option, and state a fixed value under [settings]"
                )));
        }
        let has_local_reads = match client {
            Protocol::HttpKv(store) => store.local_read.is_some(),
            Protocol::Lines(_) => self.description.uses_placeholder("local_reads"),
            _ => true,
        };
        if requested.reads == Reads::Serializable && !has_local_reads {
            return Err(Error::usage(format!("--reads serializable: {system} has only one kind of read"))
                .help("add `local_read` to [client.http-kv], or pass {local_reads} to the client program"));
        }
        super::rules(requested.bug.as_deref())?;
        if requested.bug.is_some() && !self.description.uses_placeholder("bug") {
            return Err(Error::usage(format!("--bug: {system} has no planted bugs; only raft-kv has them")));
        }
        Ok(())
    }

    /// Returns the message of the first requirement that a cluster with these settings does not meet.
    fn unmet(&self, nodes: u16, program: Option<&Program>, settings: &Settings) -> Option<&String> {
        let members = (1..=nodes).map(|id| (NodeId(id), [0; 4].into())).collect();
        let node = NodeSpec {
            program: program.cloned(),
            settings: settings.clone(),
            ..NodeSpec::new(NodeId(1), members, Path::new("."))
        };
        let mut requirements = self.description.requires.iter();
        requirements
            .find(|(condition, _)| !Placeholders::new(self.file, &node).holds(condition))
            .map(|(_, message)| message)
    }
}

impl System for Described {
    fn name(&self) -> &'static str {
        &self.description.name
    }

    fn facts(&self) -> Facts {
        self.facts
    }

    fn settings(&self) -> Settings {
        self.description.default_settings()
    }

    fn adapt(&self, nodes: u16, program: Option<&Program>, settings: &mut Settings) {
        let defaults = self.description.default_settings();
        let is_fixed = |name| !self.description.uses_placeholder(name);
        if is_fixed("snapshot_entries") {
            settings.snapshot_entries = defaults.snapshot_entries;
        }
        if is_fixed("pre_vote") {
            settings.pre_vote = defaults.pre_vote;
        }
        if is_fixed("check_quorum") {
            settings.check_quorum = defaults.check_quorum;
        }
        // Not every election timeout works with every heartbeat interval.
        if is_fixed("heartbeat_ms")
            || is_fixed("election_ms")
            || self.unmet(nodes, program, settings).is_some()
        {
            (settings.heartbeat_ms, settings.election_ms) = (defaults.heartbeat_ms, defaults.election_ms);
        }
    }

    fn check(&self, nodes: u16, program: Option<&Program>, settings: &Settings) -> Result<()> {
        self.check_settings(settings)?;
        if let Some(message) = self.unmet(nodes, program, settings) {
            return Err(Error::usage(format!("{}: {message}", self.name())));
        }
        if self.file.path.is_relative() {
            bundled::write()?;
        }
        let description = self.description;
        let is_replaced = description.download.is_empty() && description.program.is_none();
        let main = Some(("node.command".to_owned(), &description.node.command[..])).filter(|_| !is_replaced);
        let client = match &description.client {
            Protocol::Lines(options) => Some(("client.lines.command".to_owned(), &options.command[..])),
            _ => None,
        };
        for (field, command) in main.into_iter().chain(client).chain(description.tools()) {
            let node = NodeSpec {
                program: program.cloned(),
                settings: settings.clone(),
                ..NodeSpec::new(NodeId(1), Vec::new(), Path::new("."))
            };
            let found = Placeholders::new(self.file, &node).program(&field, command);
            // Not every version of a downloaded system has all tools. An action that lacks one fails when it is needed.
            if description.download.is_empty() || !description.is_action(command) {
                found?;
            }
        }
        Ok(())
    }

    fn launch(&self, node: &NodeSpec) -> io::Result<Vec<(String, Command)>> {
        let (values, directory, table) =
            (Placeholders::new(self.file, node), node.files(), &self.description.node);
        std::fs::create_dir_all(&directory)?;
        if self.description.uses_placeholder("shared") {
            std::fs::create_dir_all(node.shared())?;
        }
        // `join` does not change an absolute path, such as a path that begins with `{data}`.
        let path = |path: &String| directory.join(values.fill(path));
        let missing = table.initial_files.iter().filter(|(name, _)| !path(name).exists());
        table
            .files
            .iter()
            .chain(missing)
            .try_for_each(|(name, text)| write_file(&path(name), &values.fill(text)))?;
        let mut commands = vec![(MAIN_PROCESS.to_owned(), values.prepared(values.node_command()?)?)];
        for (name, process) in &self.description.processes {
            let mut command = values.command(&format!("processes.{name}.command"), &process.command)?;
            command.envs(process.env.iter().map(|(name, text)| (name, values.fill(text))));
            commands.push((name.clone(), command));
        }
        Ok(commands)
    }

    fn client(&self, node: &NodeSpec, options: ClientOptions) -> Box<dyn Client> {
        match &self.description.client {
            Protocol::EtcdV3 { port } => Box::new(EtcdGateway::new((node.address, *port).into(), options)),
            Protocol::ZooKeeper { port, .. } => {
                Box::new(ZooKeeperClient::new((node.address, *port).into(), options))
            }
            Protocol::HttpKv(store) => Box::new(HttpKv::new(self.file, node, store, options)),
            Protocol::Redis(server) => {
                let replicas = server
                    .wait_replicas
                    .as_ref()
                    .and_then(|text| Placeholders::new(self.file, node).fill(text).parse().ok());
                Box::new(RedisClient::new(node.address, server, replicas.unwrap_or(0), options))
            }
            Protocol::Lines(lines) => {
                let (file, node) = (self.file, node.clone());
                Box::new(LinesClient::new(
                    node.address,
                    Box::new(move || client_command(Placeholders::new(file, &node), lines)),
                    options,
                ))
            }
        }
    }

    fn supports(&self, kind: OpKind) -> bool {
        match &self.description.client {
            Protocol::EtcdV3 { .. } => {
                matches!(kind, OpKind::Watch | OpKind::Renew) || gateway::supports(kind)
            }
            Protocol::ZooKeeper { .. } => !matches!(kind, OpKind::Watch | OpKind::Renew),
            Protocol::HttpKv(store) => store.supports(kind),
            Protocol::Redis(options) => {
                redis::OPERATIONS.contains(&kind)
                    && options.operations.as_ref().is_none_or(|supported| supported.contains(&kind))
            }
            // Few systems have watches or leases, so a client program must declare them.
            Protocol::Lines(options) => options
                .operations
                .as_ref()
                .map_or(!matches!(kind, OpKind::Watch | OpKind::Renew), |all| all.contains(&kind)),
        }
    }

    fn examples(&self, address: SocketAddr, program: Option<&Program>) -> Vec<String> {
        let value = |name: &str| match name {
            "address" => Some(address.ip().to_string()),
            "port" => Some(address.port().to_string()),
            _ => self.file.value(name, program),
        };
        match &self.description.client {
            Protocol::EtcdV3 { .. } => gateway::examples(address),
            Protocol::HttpKv(store) => store.examples(address),
            Protocol::ZooKeeper { examples, .. } if examples.is_empty() => zookeeper::examples(address),
            Protocol::Redis(options) if options.examples.is_empty() => redis::examples(address),
            client => client.examples().iter().map(|text| fill(text, &value)).collect(),
        }
    }

    fn observe(&self, node: &NodeSpec) -> Observe {
        self.file.observe(node)
    }
}

/// The command of a client program. Unlike a node, it has the environment of the harness.
fn client_command(
    values: Placeholders<'_>,
    LinesOptions { command, env, .. }: &LinesOptions,
) -> Result<Command, String> {
    command
        .iter()
        .flat_map(CommandArgument::texts)
        .chain(env.values())
        .try_for_each(|text| values.require(text))?;
    let mut client =
        Command::new(values.program("client.lines.command", command).map_err(|error| error.message)?);
    let log = File::options().append(true).create(true).open(values.node.client_log());
    client
        .args(values.arguments(&command[1..]))
        .envs(env.iter().map(|(name, text)| (name, values.fill(text))));
    client
        .current_dir(values.node.files())
        .stderr(log.map_err(|error| format!("cannot open client.log: {error}"))?);
    Ok(client)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_cannot_have_the_name_of_a_built_in_system() {
        let mut file = bundled::all().next().expect("an example").clone();
        file.description.name = "raft-kv".to_owned();
        assert!(of(&file).is_err_and(|error| error.message.contains("built-in system")));
    }
}
