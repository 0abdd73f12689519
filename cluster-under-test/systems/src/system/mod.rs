//! The trait that the adapter of a system under test implements, and the facts that it states about the system.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use checkers::TraceCoverage;
use checkers::history::{NodeId, Op, OpKind};
use checkers::trace::LogIndex;
use nemesis::cluster::Suffrage;
use nemesis::faults::Fault;

use crate::description::DescriptionFile;
use crate::error::{Error, Result};
use crate::names;
use crate::node::NodeSpec;
use crate::node::observe::{Observe, StateDigest};
use crate::node::package::Package;
use crate::node::parameters::{Assignments, Parameter, Parameters};
use crate::node::program::Program;
use crate::node::settings::Settings;
use crate::node::version::VersionChanges;
use crate::protocol::{Client, ClientOptions};

mod maintenance;

pub use maintenance::{AskSettings, Backups, Compaction};

/// A system under test.
pub trait System: Sync {
    /// Returns the name that selects the system on the command line.
    fn name(&self) -> &'static str;
    /// Returns facts about the system that do not depend on a running node. An adapter states only the facts that
    /// differ from [`Facts::default`].
    fn facts(&self) -> Facts;

    /// Rejects settings that the system does not support, before the harness boots the nodes. `program` is the program
    /// that the nodes will run.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the option of the rejected setting.
    fn check(&self, nodes: u16, program: Option<&Program>, settings: &Settings) -> Result<()>;
    /// Returns the default settings of the nodes, which command-line options override.
    fn settings(&self) -> Settings {
        Settings::default()
    }
    /// Adapts settings that the harness has drawn at random: replaces each value that the system does not support by a
    /// supported value.
    fn adapt(&self, _settings: &mut Settings) {}
    /// Writes the files that the node reads when it starts, and returns the commands that start the processes of the
    /// node. The first command starts the main process of the node. The other commands start helper processes, which
    /// the harness starts and kills together with the main process. The harness calls `launch` before each start of the
    /// node. The caller sets up the network of the node, and redirects the standard output and the standard error of
    /// the processes.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written. The error names this file.
    fn launch(&self, node: &NodeSpec, settings: &Settings) -> io::Result<Vec<Command>>;

    /// Creates the client of one logical process for this node. The client must not retry operations.
    fn client(&self, node: &NodeSpec, options: ClientOptions) -> Box<dyn Client>;
    /// Returns whether the clients of this system support this kind of operation.
    fn supports(&self, kind: OpKind) -> bool;
    /// Returns shell commands with which a user can try out the node at this address. `program` is the program of the
    /// nodes, because client tools may be installed in the same directory.
    fn examples(&self, address: SocketAddr, program: Option<&Program>) -> Vec<String>;

    /// Returns the source from which the harness reads the roles and terms of this node.
    fn observe(&self, node: &NodeSpec) -> Observe {
        Observe::Trace(node.trace.clone())
    }
    /// Returns the committed operations in the system's own log on this node, with their positions. The list is empty if
    /// the adapter cannot read the log of this system. An error contains the reason.
    fn logged(&self, _node: &NodeSpec) -> Result<Vec<(LogIndex, Op)>, String> {
        Ok(Vec::new())
    }
}

/// A function that runs a program to get its version. If the file is not a program of the system, the error explains
/// why.
pub type VersionOf = fn(&Path) -> Result<String, String>;
/// A function that requests a digest of the state from each node. If a node does not respond, the error explains why.
pub type AskStates = fn(&[&NodeSpec]) -> Result<Vec<StateDigest>, String>;

/// Facts about a system that do not depend on a running node.
#[derive(Clone, Copy)]
pub struct Facts {
    /// A description of the system in one line.
    pub about: &'static str,
    /// The versions of the system that can be downloaded, beginning with the newest, which is the default.
    pub packages: &'static [Package],
    /// Gets the version of a program of this system. `None` for systems that are part of the harness or that a
    /// description file defines.
    pub version_of: Option<VersionOf>,
    /// The file that describes the system, or `None` for a built-in system in [`SYSTEMS`](crate::SYSTEMS).
    pub described: Option<&'static DescriptionFile>,
    /// The settings that only this system has, which the user sets with `--param`.
    pub parameters: &'static Parameters,
    /// Whether each node starts only when the previous node serves clients. Nodes must start in order if each node
    /// joins the nodes that already run. If `starts_in_order` is `false`, all nodes start at the same time.
    pub starts_in_order: bool,
    /// Whether the harness, like a service manager, restarts a node that exited by itself.
    pub restarts: bool,
    /// The exit status of the node's program after a panic, for example 101 for Rust programs.
    pub panic_status: i32,
    /// A pattern for the line that a node logs when one of its threads panics.
    pub panic_pattern: &'static str,
    /// Whether a node may stop on purpose by a panic or an abort, after its disk has returned an error.
    pub aborts_on_disk_error: bool,
    /// The time limit for the boot: the boot fails if a node does not serve clients within this time.
    pub boot_limit: Duration,
    /// The number of election timeouts within which a connected majority elects a leader and serves clients. `None` if
    /// the system does not guarantee such a time limit for elections.
    pub elects_within: Option<u64>,
    /// The events about leaders, terms and logs that the traces of the nodes contain.
    pub trace_coverage: TraceCoverage,
    /// Whether the harness can observe which node leads, so that faults can target the leader.
    pub shows_leader: bool,
    /// Whether the nodes keep exactly to the heartbeat interval and the election timeout of their settings.
    pub has_exact_timers: bool,
    /// Gets a digest of the state of every node, all at the same index. `None` if the nodes cannot report a digest of
    /// their state.
    pub states: Option<AskStates>,
    /// Whether clients can hold locks that expire with a lease.
    pub has_leases: bool,
    /// Whether the condition of a transaction can apply to a range of keys.
    pub compares_ranges: bool,
    /// Whether clients can update a list or a counter with one request that has no condition.
    pub has_unguarded_updates: bool,
    /// The port to which a user can send requests by hand. `None` if the adapter does not know such a port.
    pub client_endpoint: Option<ClientEndpoint>,
    /// The failpoints at which a node can be made to crash, if the system has failpoints.
    pub failpoints: Option<Points>,
    /// Changes the members and the leader of the cluster. `None` if the harness cannot change the members of this
    /// system.
    pub members: Option<&'static dyn MemberAdmin>,
    /// Gets the settings of the cluster from a node. `None` if the nodes do not report their settings.
    pub reported_settings: Option<AskSettings>,
    /// Discards old revisions. `None` if the harness cannot request a compaction from this system.
    pub compaction: Option<&'static dyn Compaction>,
    /// Takes and restores backups. `None` if the harness does not know the procedure of this system.
    pub backups: Option<&'static dyn Backups>,
    /// The changes of version that a running cluster supports.
    pub version_changes: VersionChanges,
    /// Returns the reason why a fault is opt-in for this system: this system is known not to tolerate the fault,
    /// although other systems do. The harness injects an opt-in fault only if the user names the fault.
    pub opt_in_reason: fn(&Fault) -> Option<&'static str>,
    /// The faults that the harness never injects into this system, not even if the user names them. The system cannot
    /// recover from an excluded fault without an operator. Each key is the name of a fault, and its value is the reason
    /// for the exclusion.
    pub excluded_faults: &'static BTreeMap<String, String>,
}

static NO_PARAMETERS: Parameters = Parameters::new();
static NO_FAULTS: BTreeMap<String, String> = BTreeMap::new();

impl Default for Facts {
    fn default() -> Self {
        Self {
            about: "",
            packages: &[],
            version_of: None,
            described: None,
            parameters: &NO_PARAMETERS,
            starts_in_order: false,
            restarts: false,
            panic_status: 101,
            // Rust, Go, and Java or Python.
            panic_pattern: r"thread '.*' (\(\d+\) )?panicked at |The application panicked|^(panic|fatal error): |http: panic serving |^Exception in thread ",
            aborts_on_disk_error: true,
            boot_limit: Duration::from_secs(30),
            elects_within: None,
            trace_coverage: TraceCoverage::Everything,
            shows_leader: true,
            has_exact_timers: false,
            states: None,
            has_leases: false,
            compares_ranges: false,
            has_unguarded_updates: true,
            client_endpoint: None,
            failpoints: None,
            members: None,
            reported_settings: None,
            compaction: None,
            backups: None,
            version_changes: VersionChanges::Upgrades,
            opt_in_reason: |_| None,
            excluded_faults: &NO_FAULTS,
        }
    }
}

/// A port of a node to which a user can send requests by hand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientEndpoint {
    /// A port for HTTP requests, for example with `curl`.
    Http(u16),
    /// A port for the system's own protocol and its command-line client.
    Tcp(u16),
}

impl ClientEndpoint {
    /// Returns the port number.
    pub fn port(self) -> u16 {
        match self {
            Self::Http(port) | Self::Tcp(port) => port,
        }
    }

    /// Returns the address of this endpoint in the form in which a user types it.
    pub fn written(self, address: SocketAddr) -> String {
        match self {
            Self::Http(_) => format!("http://{address}"),
            Self::Tcp(_) => address.to_string(),
        }
    }
}

/// The failpoints of a node. If the failpoint file of a node contains the line `NAME=crash@NTH`, the node crashes when
/// it reaches the failpoint `NAME` for the `NTH` time.
#[derive(Clone, Copy, Debug)]
pub struct Points {
    /// All failpoints.
    pub all: &'static [&'static str],
    /// The failpoints that a node reaches repeatedly in normal operation.
    pub usual: &'static [&'static str],
    /// The exit status of a node that crashes at a failpoint.
    pub exit_status: i32,
}

/// Changes the members and the leader of the cluster. In all methods, `asked` is the node that receives the request.
pub trait MemberAdmin: Sync {
    /// Returns what a node does after it was removed.
    fn removed(&self) -> Removed;
    /// Returns the members that the node `asked` reports. If the request fails, the error explains why.
    fn list(&self, asked: &NodeSpec) -> Result<BTreeMap<NodeId, Suffrage>, String>;
    /// Requests that the cluster adds, promotes or removes `node`, or transfers the leadership to `node`. Even if this
    /// method returns an error, the cluster may have made the change.
    fn change(&self, asked: &NodeSpec, change: OperatorChange, node: &NodeSpec) -> Result<(), String>;
}

/// What a node does after it was removed from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removed {
    /// The removed node keeps running, and can be added again with its data.
    GoesOn,
    /// The removed node exits. To return to the cluster, the node is first added as a new member, and is then started
    /// with an empty disk.
    Ends {
        /// The exit statuses of a node that is not a member, because it was removed or was not added yet.
        statuses: &'static [i32],
    },
}

/// A change of members or leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorChange {
    /// Adds the node as a learner, that is, a member without a vote.
    Add,
    /// Promotes the learner to a voter.
    Promote,
    /// Removes the node from the cluster.
    Remove,
    /// Transfers leadership to the node.
    Transfer,
}

impl Assignments {
    /// Checks the values for a cluster of this system and size.
    ///
    /// # Errors
    ///
    /// Returns a usage error if the system lacks a parameter or does not accept its value.
    pub fn check(&self, system: &dyn System, nodes: u16) -> Result<()> {
        let facts = system.facts();
        for (name, value) in &self.over(&Self::defaults(facts.parameters)).0 {
            let option = format!("--param {name}={}", value.0);
            let Some(Parameter { values, .. }) = facts.parameters.get(name) else {
                let known = facts.parameters.keys().map(String::as_str);
                let selector = facts.described.map_or(system.name().to_owned(), DescriptionFile::selector);
                let list = format!("harness list parameters --system {selector}");
                let message = format!("{option}: {} has no parameter `{name}`", system.name());
                return Err(Error { message, ..names::unknown("parameter", name, known, &list) });
            };
            if values.resolve(value, nodes.into()).is_none() {
                return Err(Error::usage(format!("{option}: choose {values}")));
            }
        }
        Ok(())
    }
}
