//! The adapter for Redis and its fork Valkey with Sentinel, which runs the unmodified binaries of Debian.
//!
//! Each node runs a Redis server and a sentinel. One server is the master, and the other servers replicate the master.
//! When the master fails, the sentinels elect one of themselves, and the elected sentinel promotes another server to
//! master. Redis replicates asynchronously, so acknowledged writes may be lost when the master fails. The checkers are
//! therefore expected to find violations in Redis.
//!
//! The options of the harness are mapped to settings of Redis as follows:
//!
//! | setting | Redis |
//! |---|---|
//! | `--election-timeout` | `down-after-milliseconds`; `failover-timeout` is three times this value |
//! | `--pre-vote off` | `quorum` 1: a sentinel starts a failover even if no other sentinel considers the master to be down |
//! | `--check-quorum on` | `min-replicas-to-write`: a master that is not connected to a majority of the nodes rejects writes |
//! | `--unsafe-no-fsync` | `appendfsync no` instead of `always` |
//! | `--param wait_replicas=N` | clients send `WAIT N` after each write |
//! | `--reads serializable` | clients read from the server of their node |

use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use checkers::TraceCoverage;
use checkers::history::OpKind;

use crate::error::{Error, Result};
use crate::node::package::Package;
use crate::node::parameters::{Parameter, Parameters};
use crate::node::program::Program;
use crate::node::settings::{Reads, Settings};
use crate::node::version::VersionChanges;
use crate::node::write_file;
use crate::protocol::redis::{self as client, RedisClient, SERVER_PORT, Server};
use crate::{Client, ClientEndpoint, ClientOptions, Facts, NodeSpec, Observe, System};
use log::RedisLog;

mod files;
mod log;

static REDIS_PACKAGES: LazyLock<Vec<Package>> = LazyLock::new(|| {
    let debian = |version, suite| Package::debian(version, "usr/bin/redis-server", suite, &["redis-server"]);
    vec![debian("8.0.6", "sid"), debian("8.0.2", "trixie"), debian("7.0.15", "bookworm")]
});

static VALKEY_PACKAGES: LazyLock<Vec<Package>> = LazyLock::new(|| {
    let debian =
        |version, suite| Package::debian(version, "usr/bin/valkey-server", suite, &["valkey-server"]);
    vec![debian("9.1.2", "sid"), debian("8.1.1", "trixie")]
});

static PARAMETERS: LazyLock<Parameters> = LazyLock::new(|| {
    let log =
        Parameter::choice("a server logs its writes, so that a restart does not lose them", &["yes", "no"]);
    let wait = Parameter::number("the number of replicas that must confirm a write (WAIT)", [0, 98], 0);
    [("appendonly".to_owned(), log), ("wait_replicas".to_owned(), wait)].into()
});

/// Redis with Sentinel.
pub const REDIS: Redis = Redis {
    name: "redis",
    about: "unmodified Redis with Sentinel: a server and a sentinel on each node",
    packages: &REDIS_PACKAGES,
    configuration: "",
};

/// Valkey with Sentinel.
pub const VALKEY: Redis = Redis {
    name: "valkey",
    about: "unmodified Valkey with Sentinel: a server and a sentinel on each node",
    packages: &VALKEY_PACKAGES,
    // By default, the log hides the name of the sentinel that promotes a server.
    configuration: "hide-user-data-from-log no\n",
};

/// The adapter for Redis or a fork of Redis, with Sentinel.
pub struct Redis {
    name: &'static str,
    about: &'static str,
    packages: &'static LazyLock<Vec<Package>>,
    /// Additional lines for the configuration file of the server.
    configuration: &'static str,
}

impl System for Redis {
    fn name(&self) -> &'static str {
        self.name
    }

    fn facts(&self) -> Facts {
        Facts {
            about: self.about,
            packages: self.packages,
            // A replica cannot load the RDB file of a newer master, and a failover can make any node the master.
            version_changes: VersionChanges::SameMinor,
            version_of: Some(version_of),
            trace_coverage: TraceCoverage::Roles,
            client_endpoint: Some(ClientEndpoint::Tcp(SERVER_PORT)),
            parameters: &PARAMETERS,
            ..Facts::default()
        }
    }

    fn settings(&self) -> Settings {
        Settings { check_quorum: Some(false), ..Settings::default() }
    }

    fn adapt(&self, settings: &mut Settings) {
        let defaults = self.settings();
        settings.heartbeat_ms = defaults.heartbeat_ms;
        settings.snapshot_entries = defaults.snapshot_entries;
    }

    fn check(&self, nodes: u16, program: Option<&Program>, settings: &Settings) -> Result<()> {
        let defaults = self.settings();
        let refuse = |option: &str, reason: &str| Err(Error::usage(format!("{option}: {reason}")));
        if program.is_none() {
            return refuse(
                &format!("--system {}", self.name),
                "no program to run; specify a version or --binary PATH",
            );
        }
        if settings.bug.is_some() {
            return refuse("--bug", "Redis has no planted bugs; only raft-kv has them");
        }
        if settings.reads == Reads::Lease {
            return refuse(
                "--reads lease",
                "Redis has no lease reads; its master always serves reads locally",
            );
        }
        if settings.heartbeat_ms != defaults.heartbeat_ms {
            return refuse("--heartbeat", "Redis has no setting for the ping interval of sentinels");
        }
        if settings.snapshot_entries != defaults.snapshot_entries {
            return refuse("--snapshot-entries", "Redis has no Raft log, so it has no snapshot threshold");
        }
        if settings.parameters.get("wait_replicas") >= Some(nodes) {
            return refuse(
                "--param wait_replicas",
                "the value must be smaller than the number of nodes, because the master is not a replica",
            );
        }
        Ok(())
    }

    fn launch(&self, node: &NodeSpec, settings: &Settings) -> io::Result<Vec<Command>> {
        let files = [
            (files::SERVER, files::server(node, settings) + self.configuration),
            (files::SENTINEL, files::sentinel(node, settings)),
        ];
        for (name, text) in files {
            let path = node.data_dir.join(name);
            // The server and the sentinel store their state in their configuration files, so a restart must not
            // overwrite these files.
            if !path.exists() {
                write_file(&path, &text)?;
            }
        }
        let (mut server, mut sentinel) = (node_command(node, SERVER), node_command(node, "redis-sentinel"));
        server.arg(node.data_dir.join(files::SERVER));
        sentinel.arg(node.data_dir.join(files::SENTINEL)).arg("--sentinel");
        Ok(vec![server, sentinel])
    }

    fn client(&self, node: &NodeSpec, options: ClientOptions) -> Box<dyn Client> {
        Box::new(RedisClient::new(node.address, Server::Master, options))
    }

    fn supports(&self, kind: OpKind) -> bool {
        client::OPERATIONS.contains(&kind)
    }

    fn examples(&self, address: SocketAddr, program: Option<&Program>) -> Vec<String> {
        let own = program.map(|program| program.path.with_file_name(format!("{}-cli", self.name)));
        let own = own.filter(|path| path.is_file()).map(crate::shell::quoted);
        client::examples(address, own.as_deref().unwrap_or(client::COMMAND_LINE))
    }

    fn observe(&self, node: &NodeSpec) -> Observe {
        // The server and the sentinel of a node write to the same log. Each line of the log shows which of them wrote
        // the line.
        Observe::Log { log: node.stdout(), translator: Box::new(RedisLog::new(node)) }
    }
}

fn version_of(program: &Path) -> Result<String, String> {
    let output = redis(program, SERVER)
        .arg("--version")
        .output()
        .map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    // The program prints `Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0 …`.
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.split(' ').find_map(|word| word.strip_prefix("v="));
    version.map(ToOwned::to_owned).ok_or_else(|| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        format!("{} is not redis-server: {}", program.display(), stderr.trim())
    })
}

const SERVER: &str = "redis-server";

/// Creates a command that runs the Redis program under this name. The name determines whether the program acts as a
/// server or as a sentinel.
fn redis(program: &Path, name: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().arg0(name);
    command
}

/// Creates the command that starts the server or the sentinel of a node. The time zone of the command is UTC, because
/// the translator of the log expects timestamps in UTC.
fn node_command(node: &NodeSpec, name: &str) -> Command {
    let program = node.program.as_ref().expect("the plan of a run specifies the program");
    let mut command = redis(&program.path, name);
    command.env("TZ", "UTC");
    command
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn rejected_option(nodes: u16, change: impl FnOnce(&mut Settings)) -> Option<String> {
        let program =
            Program { version: "7.0.15".into(), path: PathBuf::from("redis"), ..Program::default() };
        let mut settings = REDIS.settings();
        change(&mut settings);
        let message = REDIS.check(nodes, Some(&program), &settings).err()?.message;
        Some(message.split(':').next().expect("a message is not empty").to_owned())
    }

    #[test]
    fn settings_that_redis_does_not_support_are_rejected() {
        assert_eq!(rejected_option(3, |_| ()), None);
        assert!(REDIS.check(3, None, &REDIS.settings()).is_err(), "without a program");
        let check = |option: &str, change: fn(&mut Settings)| {
            assert_eq!(rejected_option(3, change).as_deref(), Some(option));
        };
        check("--bug", |settings| settings.bug = Some("no-fsync".to_owned()));
        check("--reads lease", |settings| settings.reads = Reads::Lease);
        check("--heartbeat", |settings| settings.heartbeat_ms = 50);
        check("--snapshot-entries", |settings| settings.snapshot_entries = 20);
        check("--param wait_replicas", |settings| settings.parameters.set("wait_replicas", 3));
    }
}
