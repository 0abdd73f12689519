//! The trait that the adapter of a system under test implements, and the facts that it states about the system.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use evidence::history::OpKind;
use evidence::{Expectations, TraceCoverage};

use crate::description::actions::Action;
use crate::description::{DescriptionFile, RunDefaults};
use crate::error::{Error, Result};
use crate::names;
use crate::node::NodeSpec;
use crate::node::observe::Observe;
use crate::node::package::Package;
use crate::node::parameters::{Assignments, Parameter, Parameters};
use crate::node::program::Program;
use crate::node::settings::Settings;
use crate::node::version::VersionChanges;
use crate::protocol::{Client, ClientOptions};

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
    fn adapt(&self, _nodes: u16, _program: Option<&Program>, _settings: &mut Settings) {}
    /// Writes the files that the node reads when it starts, and returns the name and the command of each of its processes,
    /// beginning with the main process. The caller sets up the network, and redirects the output of the processes.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written. The error names this file.
    fn launch(&self, node: &NodeSpec) -> io::Result<Vec<(String, Command)>>;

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
}

/// Facts about a system that do not depend on a running node.
#[derive(Clone, Copy)]
pub struct Facts {
    /// A description of the system in one line.
    pub about: &'static str,
    /// The versions of the system that can be downloaded, beginning with the newest, which is the default.
    pub packages: &'static [Package],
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
    /// Whether clients can hold locks that expire with a lease.
    pub has_leases: bool,
    /// Whether the condition of a transaction can apply to a range of keys.
    pub compares_ranges: bool,
    /// Whether the clients can make values large.
    pub takes_large_values: bool,
    /// Whether clients can update a list or a counter with one request that has no condition.
    pub has_unguarded_updates: bool,
    /// The port to which a user can send requests by hand. `None` if the adapter does not know such a port.
    pub client_endpoint: Option<ClientEndpoint>,
    /// The ports of a node, if it can listen at another address than its own. Such a system needs no seccomp notifications.
    pub proxied_ports: &'static [u16],
    /// The failpoints at which a node can be made to crash, if the system has failpoints.
    pub failpoints: Option<Points>,
    /// The description with the actions of an operator. A built-in system may have one only for this purpose.
    pub operator: Option<&'static DescriptionFile>,
    /// Whether faults may follow each other closely, and many clients with short timeouts are no problem.
    pub is_dense: bool,
    /// Whether each client is a process, which a timeout may restart.
    pub starts_client_programs: bool,
    /// The faults that this system is known not to tolerate, although other systems do, each with the reason. The harness
    /// injects them only if the user names them.
    pub opt_in_faults: &'static BTreeMap<String, String>,
    /// The changes of version that a running cluster supports.
    pub version_changes: VersionChanges,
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
            described: None,
            parameters: &NO_PARAMETERS,
            starts_in_order: false,
            restarts: false,
            panic_status: 101,
            aborts_on_disk_error: true,
            boot_limit: Duration::from_secs(30),
            elects_within: None,
            trace_coverage: TraceCoverage::Everything,
            shows_leader: true,
            has_exact_timers: false,
            has_leases: false,
            compares_ranges: false,
            takes_large_values: true,
            has_unguarded_updates: true,
            client_endpoint: None,
            proxied_ports: &[],
            failpoints: None,
            version_changes: VersionChanges::Upgrades,
            excluded_faults: &NO_FAULTS,
            opt_in_faults: &NO_FAULTS,
            operator: None,
            is_dense: true,
            starts_client_programs: false,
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

impl Facts {
    /// Returns the description with this action, if the system has it.
    pub fn action(&self, action: Action) -> Option<&'static DescriptionFile> {
        self.operator.filter(|file| file.has(action))
    }

    /// Returns the table `[defaults]` of the description, or an empty one.
    pub fn defaults(&self) -> RunDefaults {
        self.described.and_then(|file| file.description.defaults.clone()).unwrap_or_default()
    }

    /// Returns what the runs of this system show to the checkers, with defaults for all other expectations.
    pub fn evidence(&self) -> Expectations {
        let observables = self.described.map(|file| file.description.observables()).unwrap_or_default();
        Expectations { trace_coverage: self.trace_coverage, observables, ..Expectations::default() }
    }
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
