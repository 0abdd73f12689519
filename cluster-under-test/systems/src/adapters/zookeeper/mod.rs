//! The adapter for ZooKeeper, which runs the unmodified packages of Debian with the Java installation of this machine.
//!
//! ZooKeeper uses the protocol Zab instead of Raft, and the harness reports the epochs of Zab as terms. ZooKeeper's log
//! contains too little data about votes and entries, so the checkers for votes and entries are skipped.
//!
//! | setting | in ZooKeeper |
//! |---|---|
//! | heartbeat interval | half of `tickTime`: a leader pings its followers twice per tick |
//! | election timeout | half of `syncLimit`, see below |
//! | snapshots | `snapCount` |
//! | reads | see [`crate::protocol::zookeeper`] |
//!
//! In Raft, a follower waits between one and two election timeouts for its leader. A ZooKeeper server always waits for
//! `syncLimit`, which the harness sets to two election timeouts. After `syncLimit` without a message from its leader, a
//! follower looks for another leader. After `syncLimit` without a quorum, a leader steps down.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use checkers::TraceCoverage;
use checkers::history::OpKind;

use crate::error::{Error, Result};
use crate::node::package::Package;
use crate::node::program::Program;
use crate::node::settings::Settings;
use crate::node::write_file;
use crate::protocol::zookeeper::{self as client, SESSION_MS, ZooKeeperClient};
use crate::{Client, ClientEndpoint, ClientOptions, Facts, NodeSpec, Observe, System};
use log::ZooKeeperLog;

mod log;

const CLIENT_PORT: u16 = 2181;
const FOLLOWERS_PORT: u16 = 2888;
const ELECTION_PORT: u16 = 3888;

/// The names of the files on the class path, as in Debian. All these files are in the directory of `zookeeper.jar`. The
/// library `slf4j-simple.jar` writes the log.
const JARS: [&str; 11] = [
    "zookeeper.jar",
    "zookeeper-jute.jar",
    "netty-buffer.jar",
    "netty-common.jar",
    "netty-handler.jar",
    "netty-transport.jar",
    "commons-io.jar",
    "metrics-core.jar",
    "snappy-java.jar",
    "slf4j-api.jar",
    "slf4j-simple.jar",
];

static PACKAGES: LazyLock<Vec<Package>> = LazyLock::new(|| {
    let common = [
        "libzookeeper-java",
        "libnetty-java",
        "libdropwizard-metrics-java",
        "libsnappy-java",
        "libslf4j-java",
        "libcommons-cli-java",
        "libcommons-io-java",
    ];
    // The declared dependencies amount to more than 200 MB of libraries that a server does not load.
    let debian = |version, suite, more: &[&str]| {
        Package::debian(version, "usr/share/java/zookeeper.jar", suite, &[&common, more].concat())
            .without_dependencies()
    };
    vec![
        debian("3.9.6", "sid", &["libnetty-common-java", "libnetty-buffer-java"]),
        debian("3.9.3", "trixie", &[]),
        debian("3.8.0", "bookworm", &[]),
    ]
});

const SNAPSHOT_ENTRIES_MIN: u64 = 2;

/// The time within which a new leader and its followers must connect and synchronize, in milliseconds. The necessary
/// time depends on the machine and on the amount of data, but not on the heartbeat interval.
const INIT_MS: u64 = 5000;

/// The adapter for ZooKeeper.
pub struct ZooKeeper;

impl System for ZooKeeper {
    fn name(&self) -> &'static str {
        "zookeeper"
    }

    fn facts(&self) -> Facts {
        Facts {
            about: "unmodified ZooKeeper; its epochs are reported as terms",
            packages: &PACKAGES,
            version_of: Some(version_of),
            // On a busy machine, three Java virtual machines can need 30 s to start.
            boot_limit: Duration::from_secs(60),
            // ZooKeeper's election algorithm waits longer after each round without a quorum. After the election, the
            // followers must also synchronize with the leader.
            elects_within: Some(20),
            trace_coverage: TraceCoverage::Leaders,
            has_unguarded_updates: false,
            client_endpoint: Some(ClientEndpoint::Tcp(CLIENT_PORT)),
            opt_in_reason: |fault| {
                let reason = "ZooKeeper does not sync the directory after it renames its epoch file";
                fault.loses_unsynced.then_some(reason)
            },
            ..Facts::default()
        }
    }

    fn adapt(&self, settings: &mut Settings) {
        settings.pre_vote = Some(true);
        settings.check_quorum = Some(true);
        settings.election_ms = settings.election_ms.next_multiple_of(settings.heartbeat_ms);
    }

    fn check(&self, nodes: u16, program: Option<&Program>, settings: &Settings) -> Result<()> {
        let refuse = |option: &str, reason: &str| Err(Error::usage(format!("{option}: {reason}")));
        if program.is_none() {
            return refuse("--system zookeeper", "no program to run; specify a version or --binary PATH");
        }
        java().map_err(|reason| Error::usage(format!("--system zookeeper: {reason}")))?;
        if nodes < 2 {
            return refuse("--nodes 1", "a single ZooKeeper server has no leader");
        }
        if settings.bug.is_some() {
            return refuse("--bug", "ZooKeeper has no planted bugs; only raft-kv has them");
        }
        if !settings.has_pre_vote() {
            return refuse(
                "--pre-vote off",
                "a ZooKeeper server always looks for an existing leader before an election",
            );
        }
        if !settings.has_check_quorum() {
            return refuse("--check-quorum off", "a ZooKeeper leader always steps down without a quorum");
        }
        if settings.snapshot_entries < SNAPSHOT_ENTRIES_MIN {
            return refuse("--snapshot-entries 1", "ZooKeeper needs at least two");
        }
        if !settings.election_ms.is_multiple_of(settings.heartbeat_ms) {
            return refuse("--election-timeout", "ZooKeeper needs a multiple of --heartbeat");
        }
        Ok(())
    }

    fn launch(&self, node: &NodeSpec, settings: &Settings) -> io::Result<Vec<Command>> {
        write_file(&config_file(node), &configuration(node, settings))?;
        // A ZooKeeper server reads its ID from the file `myid` in its data directory.
        let id = node.data_dir.join("myid");
        if !id.exists() {
            write_file(&id, &node.id.0.to_string())?;
        }
        let program = node.program.as_ref().expect("the plan of a run specifies the program");
        // Java and all libraries existed when the run was planned. If one of them has been removed since then, the node
        // does not start, and the boot reports the error.
        let java = java().unwrap_or_else(|_| "java".into());
        let class_path = class_path(&program.path).unwrap_or_default();
        let mut command = Command::new(java);
        command
            .env_clear()
            .env("TZ", "UTC")
            .args(["-Xmx96m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"])
            // Without this option, each killed node would leave a file with performance data in `/tmp`.
            .arg("-XX:-UsePerfData")
            .arg("-Djava.net.preferIPv4Stack=true")
            .arg(format!("-Dzookeeper.snapCount={}", settings.snapshot_entries))
            .arg(format!("-Dzookeeper.preAllocSize={LOG_KIB}"))
            .arg(format!("-Dzookeeper.forceSync={}", if settings.unsafe_no_fsync { "no" } else { "yes" }))
            .args(LOG_FORMAT)
            .arg("-cp")
            .arg(class_path)
            .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
            .arg(config_file(node));
        Ok(vec![command])
    }

    fn client(&self, node: &NodeSpec, options: ClientOptions) -> Box<dyn Client> {
        Box::new(ZooKeeperClient::new((node.address, CLIENT_PORT).into(), options))
    }

    fn supports(&self, kind: OpKind) -> bool {
        kind != OpKind::Watch
    }

    fn examples(&self, address: SocketAddr, program: Option<&Program>) -> Vec<String> {
        let own = program.and_then(|program| command_line(&program.path));
        client::examples(address, own.as_deref().unwrap_or(client::COMMAND_LINE))
    }

    fn observe(&self, node: &NodeSpec) -> Observe {
        Observe::Log { log: node.stderr(), translator: Box::new(ZooKeeperLog::default()) }
    }
}

/// Gets the version of `zookeeper.jar`. The libraries that ZooKeeper needs must be in the same directory.
fn version_of(program: &Path) -> Result<String, String> {
    let output = Command::new(java()?)
        .arg("-cp")
        .arg(class_path(program)?)
        .arg("org.apache.zookeeper.version.VersionInfoMain")
        .output()
        .map_err(|error| format!("cannot run java: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.split_once("ZooKeeper, version ").and_then(|(_, rest)| rest.split([' ', '-']).next());
    version.map(str::to_owned).ok_or_else(|| format!("{} is not ZooKeeper", program.display()))
}

/// The size by which ZooKeeper extends a file of its transaction log, in KiB. ZooKeeper's default of 64 MiB would fill
/// the small disks that the harness uses for disk faults.
const LOG_KIB: u32 = 1024;
/// These options of Java give each line of the log the format `2026-11-24T18:43:27.899Z INFO Leader - message`.
const LOG_FORMAT: [&str; 5] = [
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=yyyy-MM-dd'T'HH:mm:ss.SSS'Z'",
    "-Dorg.slf4j.simpleLogger.showThreadName=false",
    "-Dorg.slf4j.simpleLogger.showShortLogName=true",
    // Without this option, ZooKeeper logs a long message for every client that connects while there is no leader.
    "-Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.NIOServerCnxn=error",
];

fn config_file(node: &NodeSpec) -> PathBuf {
    node.trace.with_file_name("zoo.cfg")
}

fn configuration(node: &NodeSpec, settings: &Settings) -> String {
    let tick_ms = 2 * settings.heartbeat_ms;
    let mut lines = vec![
        format!("tickTime={tick_ms}"),
        format!("initLimit={}", INIT_MS.div_ceil(tick_ms)),
        format!("syncLimit={}", 2 * settings.election_ms / tick_ms),
        format!("dataDir={}", node.data_dir.display()),
        format!("clientPort={CLIENT_PORT}"),
        format!("clientPortAddress={}", node.address),
        format!("maxSessionTimeout={SESSION_MS}"),
        "maxClientCnxns=0".to_owned(),
        "admin.enableServer=false".to_owned(),
    ];
    let server = |(id, address): &(checkers::history::NodeId, std::net::Ipv4Addr)| {
        format!("server.{}={address}:{FOLLOWERS_PORT}:{ELECTION_PORT}", id.0)
    };
    lines.extend(node.members.iter().map(server));
    lines.join("\n") + "\n"
}

/// Finds `java` on `PATH`.
fn java() -> Result<PathBuf, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join("java")).find(|java| java.is_file());
    found.ok_or_else(|| {
        "ZooKeeper needs Java, but there is no java on PATH; install it (Debian: default-jre-headless)"
            .to_owned()
    })
}

/// Returns the class path, which consists of `zookeeper.jar` and the libraries in its directory.
fn class_path(program: &Path) -> Result<String, String> {
    let dir = program.parent().unwrap_or(Path::new(""));
    let jar = |name: &str| {
        let jar = dir.join(name);
        if jar.is_file() {
            return Ok(jar.display().to_string());
        }
        Err(format!(
            "{} does not exist; it must be in the same directory as zookeeper.jar, as in Debian's /usr/share/java",
            jar.display()
        ))
    };
    Ok(JARS.iter().map(|name| jar(name)).collect::<Result<Vec<_>, _>>()?.join(":"))
}

/// Returns the shell command that starts ZooKeeper's command-line client directly with Java, without `zkCli.sh`.
/// Returns `None` if a library that this client needs is not in the directory of `zookeeper.jar`.
fn command_line(program: &Path) -> Option<String> {
    const JARS: &str = "zookeeper.jar:zookeeper-jute.jar:commons-cli.jar:slf4j-api.jar:slf4j-nop.jar";
    let dir = program.parent()?;
    let is_complete = JARS.split(':').all(|jar| dir.join(jar).is_file());
    is_complete
        .then(|| format!("env -C {} java -cp {JARS} org.apache.zookeeper.ZooKeeperMain", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapters::recorded::node;
    use crate::node::settings::Reads;

    #[test]
    fn times_are_converted_to_ticks_of_two_heartbeats() {
        let written = configuration(&node(2), &Settings::default());
        for line in ["tickTime=200", "syncLimit=10", "initLimit=25", "server.3=10.77.0.3:2888:3888"] {
            assert!(written.lines().any(|written| written == line), "{line} is not in\n{written}");
        }
    }

    #[test]
    fn unsupported_settings_are_rejected_and_random_settings_are_adapted() {
        let program = Program {
            version: "3.8.0".to_owned(),
            path: PathBuf::from("zookeeper.jar"),
            ..Program::default()
        };
        let rejection = |nodes: u16, settings: &Settings| {
            ZooKeeper.check(nodes, Some(&program), settings).err().map(|error| error.message)
        };
        let defaults = Settings::default;
        let rejection_with_three_nodes = |settings: &Settings| rejection(3, settings).unwrap_or_default();
        if java().is_err() {
            assert!(rejection_with_three_nodes(&defaults()).contains("there is no java on PATH"));
            return;
        }
        assert_eq!(rejection(3, &defaults()), None);
        assert_eq!(rejection(3, &Settings { reads: Reads::Lease, ..defaults() }), None);
        assert!(rejection(1, &defaults()).is_some_and(|message| message.starts_with("--nodes 1")));
        let mut random = Settings {
            pre_vote: Some(false),
            check_quorum: Some(false),
            heartbeat_ms: 150,
            election_ms: 1000,
            ..defaults()
        };
        assert!(rejection_with_three_nodes(&random).starts_with("--pre-vote off"));
        ZooKeeper.adapt(&mut random);
        assert_eq!((rejection(3, &random), random.election_ms), (None, 1050));
    }
}
