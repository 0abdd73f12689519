//! The specification of a run: the options that a user sets, on the command line or in a file.
//!
//! The command line, a side of `compare` and an entry of a suite are all parsed into a [`RunSpec`]. Its
//! fields have the names of the options of `harness test`. Fields that the user does not set get their value
//! from the scenario, the workload, the system or a general default. The module `plan` sets these fields and
//! checks the result.

use clap::ValueEnum;
use clap::builder::NonEmptyStringValueParser;
use evidence::text::ParseError;
pub use kind::{RunKind, Searching};
use serde::{Deserialize, Serialize};
pub(crate) use span::Timeout;
pub use span::{ClientTimeouts, Span};
use systems::error::{Error, Result};
use systems::parameters::Assignments;
use systems::{Reads, Settings, System};

pub(crate) mod alternatives;
pub(crate) mod faults;
mod kind;
pub mod left_out;
mod merge;
pub mod promise;
pub mod scenario;
mod shorthand;
mod span;
pub(crate) mod syntax;
pub mod test_file;

/// The value of an option that is `on` or `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OnOff {
    /// The setting is enabled.
    On,
    /// The setting is disabled.
    Off,
}

impl From<bool> for OnOff {
    fn from(is_on: bool) -> Self {
        if is_on { Self::On } else { Self::Off }
    }
}

/// How the time of a run passes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Real processes, whose clocks stand still while any of them computes; messages arrive one at a time
    Stepped,
    /// Real processes on real clocks, with the races of their threads and the behaviour of TCP
    #[default]
    RealTime,
}

/// The cluster under test and its settings.
#[derive(Clone, Debug, Default, PartialEq, clap::Args, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct ClusterSpec {
    /// System under test, or its description file
    ///
    /// NAME or NAME@VERSION (`harness list systems`) is downloaded if necessary. FILE.toml describes your own
    /// system [default: raft-kv]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub system: Option<String>,
    /// Program file of the system, instead of a downloaded one
    #[arg(long, value_name = "PATH")]
    pub binary: Option<String>,
    /// Number of nodes [default: 5]
    ///
    /// A scenario has its own default
    #[arg(long, value_name = "N")]
    pub(crate) nodes: Option<u16>,
    /// Settings that only this system has, such as w=2,r=1
    ///
    /// `harness list parameters --system NAME` shows all
    #[arg(long, value_name = "LIST")]
    pub(crate) param: Option<Assignments>,
    /// Whether nodes use PreVote [default: on]
    ///
    /// A node asks whether it could win before it starts an election (Raft thesis, 9.6). A description has
    /// its own default
    #[arg(long, value_name = "on|off", hide_possible_values = true)]
    pub(crate) pre_vote: Option<OnOff>,
    /// CheckQuorum: a leader that receives no responses from a majority steps down (Raft thesis, 6.2)
    /// [default: on, or as in the system's description]
    #[arg(long, value_name = "on|off", hide_possible_values = true, help_heading = CLUSTER)]
    pub(crate) check_quorum: Option<OnOff>,
    /// Interval between heartbeats [default: 100ms, or as in the system's description]
    #[arg(long, value_name = "TIME", help_heading = CLUSTER)]
    pub(crate) heartbeat: Option<Timeout>,
    /// Minimum election timeout; each timeout is random, up to twice as long [default: 1s, or as in the
    /// system's description]
    #[arg(long, value_name = "TIME", help_heading = CLUSTER)]
    pub(crate) election_timeout: Option<Timeout>,
    /// Number of applied log entries between two snapshots [default: 1000, or as in the scenario]
    #[arg(long, value_name = "N", help_heading = CLUSTER)]
    pub(crate) snapshot_entries: Option<u64>,
    /// How a node serves reads: `read-index` asks a majority each time; `lease` trusts the leader's lease,
    /// which is unsafe when clocks run at different speeds; `serializable` returns local data, which may be
    /// old [default: read-index]
    #[arg(
        long,
        value_name = "read-index|lease|serializable",
        hide_possible_values = true,
        help_heading = CLUSTER
    )]
    pub(crate) reads: Option<Reads>,
    /// Start the nodes without fsync, if the system has such a setting
    #[arg(
        long,
        value_name = "true|false",
        hide_possible_values = true,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        help_heading = CLUSTER
    )]
    pub(crate) unsafe_no_fsync: Option<bool>,
    /// Planted bug of raft-kv (`harness list bugs`)
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub bug: Option<String>,
}

/// A complete run: the cluster, the client requests, the faults, and the limits that the checkers apply.
#[derive(Clone, Debug, Default, PartialEq, clap::Args, Serialize, Deserialize)]
#[serde(remote = "Self", default, rename_all = "kebab-case")]
pub struct RunSpec {
    /// The cluster.
    #[command(flatten)]
    #[serde(flatten)]
    pub cluster: ClusterSpec,
    /// Faults or groups, at random times
    ///
    /// For example `kill,pause:leader` or `all`; see `harness list faults` and `harness list groups`. Without
    /// --faults and --scenario, a single run is a short tour of the basic faults, and --budget or --runs
    /// starts a search
    #[arg(long, value_name = "LIST", value_parser = list)]
    pub faults: Option<String>,
    /// Scenarios of faults and waits
    ///
    /// Names from `harness list scenarios`, or files, which run in this order. With --budget or --runs,
    /// `all,FILE` adds your scenarios to the search
    #[arg(long, value_name = "LIST", conflicts_with = "faults", value_parser = list)]
    pub scenario: Option<String>,
    /// Requests that clients send [default: register]
    ///
    /// `harness list workloads` shows all. Several, as in `register+watch+lease`, run together on separate
    /// keys: --concurrency and --rate then apply to the first, and each other one has three clients per node
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub workload: Option<String>,
    /// Duration of faults and requests [default: 30s]
    ///
    /// With --faults, the default is at least 30 election timeouts. The tour and named scenarios take the
    /// time that they need, and repeat within this limit
    #[arg(long, value_name = "TIME")]
    pub time_limit: Option<Span>,
    /// real-time (the default) or stepped
    ///
    /// In a stepped run, all clocks stand still while any process computes, and messages arrive one at a
    /// time. A search and some scenarios choose it by themselves
    #[arg(long, value_name = "MODE", hide_possible_values = true)]
    pub mode: Option<Mode>,
    /// Version to which the fault `change-version` switches nodes, or the path of its program, which contains
    /// a slash
    #[arg(long, value_name = "VERSION|PATH", value_parser = NonEmptyStringValueParser::new(), help_heading = CLUSTER)]
    pub other_version: Option<String>,
    /// TCP parameters of nodes and clients [default:
    /// congestion=cubic,rto_min_ms=200,initial_window=10,slow_start_after_idle=true]
    #[arg(long, value_name = "LIST", help_heading = CLUSTER)]
    pub tcp: Option<Assignments>,
    /// Requests per second, of all clients together [default: as in the scenario, or else 100; if stepped, 20
    /// per election timeout]
    #[arg(long, value_name = "N", help_heading = CLIENT)]
    pub rate: Option<u32>,
    /// Number of clients; each sends one request at a time, always to the same node [default: 5 per node, 3
    /// with a client program, or as in the scenario]
    #[arg(long, value_name = "N", help_heading = CLIENT)]
    pub concurrency: Option<u32>,
    /// Size of large values, up to 64 MiB; a register workload then writes about 1 MB of them per second
    #[arg(long, value_name = "BYTES", help_heading = CLIENT)]
    pub value_bytes: Option<u32>,
    /// Time after which a client stops waiting for a response; with two times, such as 700ms..8s, some
    /// clients use each [default: 0.7 and 8 election timeouts; 2s for watches, locks and leases, or with
    /// fewer than 3 clients per node]
    #[arg(long, value_name = "TIME", help_heading = CLIENT)]
    pub operation_timeout: Option<ClientTimeouts>,
    /// Consistency that the system promises [default: linearizable, or as in the description or the workload]
    ///
    /// `linearizable`: operations take effect one at a time, in real-time order, on whichever node.
    /// `sequential`: operations take effect one at a time, and those of one client in its own order; a client
    /// may see the operations of others late. `stale-ms=N`: as `linearizable`, but a read may return a value
    /// that was overwritten at most N milliseconds before the read began (registers only). `stale`: the same
    /// without a bound, for local reads. `exclusive`: no client is elected while another one is still the
    /// leader (elections only). `at-least-once`: a queue loses no acknowledged element (workload `work-queue`
    /// only).
    #[arg(long, value_name = "LEVEL", value_parser = list, help_heading = VERDICT)]
    pub consistency: Option<String>,
    /// Time after the last fault within which every node must serve requests again [default: 20s]
    #[arg(long, value_name = "TIME", help_heading = VERDICT)]
    pub recovery_limit: Option<Span>,
    /// Time within which a connected majority must serve requests [default: a few election timeouts]
    ///
    /// With this option, the limit also applies to each node and each kind of request, while the node is
    /// connected to every node that could lead.
    #[arg(long, value_name = "TIME", help_heading = VERDICT)]
    pub unavailable_max: Option<Timeout>,
}

/// Headings of the options in `--help`. Common options have no heading and come first.
const CLUSTER: &str = "Cluster settings";

const CLIENT: &str = "Client settings";
const VERDICT: &str = "Limits and promises";

/// Parses a comma-separated list. The usual cause of an empty item is a shell variable that is not set.
///
/// # Errors
///
/// Fails if an item is empty.
pub(crate) fn list(text: &str) -> std::result::Result<String, ParseError> {
    if text.split(',').any(|item| item.trim().is_empty()) {
        return Err(ParseError("an item of the list is empty; is a shell variable not set?".to_owned()));
    }
    Ok(text.to_owned())
}

impl RunSpec {
    /// The program of the other version, if `--other-version` is a path.
    pub(crate) fn other_binary(&self) -> Option<&String> {
        self.other_version.as_ref().filter(|text| text.contains('/'))
    }
}

/// The default system.
pub(crate) const SYSTEM: &str = "raft-kv";
const NODES: u16 = 5;

impl ClusterSpec {
    /// The system with the requested version. Starts and downloads nothing.
    ///
    /// # Errors
    ///
    /// Fails if the system does not exist, or if its description is invalid.
    pub(crate) fn system(&self) -> Result<(&'static System, Option<&str>)> {
        systems::find_version(self.system.as_deref().unwrap_or(SYSTEM))
    }

    /// Number of nodes.
    pub(crate) fn nodes(&self, system: &System) -> u16 {
        self.nodes.or(system.defaults.nodes).unwrap_or(NODES)
    }

    /// The settings of the nodes. A setting that this specification does not contain has the default value of
    /// the system.
    pub(crate) fn settings(&self, system: &System) -> Settings {
        let defaults = &system.default_settings;
        let is_on = |switch: Option<OnOff>, default| switch.map(|switch| switch == OnOff::On).or(default);

        let election_ms = self.election_timeout.map_or(defaults.election_ms, |time| time.0);
        let is_derived = system.passes("heartbeat_ms") && system.settings.heartbeat_ms.is_none();
        let heartbeat_ms =
            if is_derived { Settings::usual_heartbeat_ms(election_ms) } else { defaults.heartbeat_ms };
        Settings {
            pre_vote: is_on(self.pre_vote, defaults.pre_vote),
            check_quorum: is_on(self.check_quorum, defaults.check_quorum),
            heartbeat_ms: self.heartbeat.map_or(heartbeat_ms, |time| time.0),
            election_ms,
            snapshot_entries: self.snapshot_entries.unwrap_or(defaults.snapshot_entries),
            reads: self.reads.unwrap_or(defaults.reads),
            unsafe_no_fsync: self.unsafe_no_fsync.unwrap_or(false),
            parameters: self
                .param
                .clone()
                .unwrap_or_default()
                .over(&Assignments::defaults(&system.parameters)),
            bug: self.bug.clone(),
        }
    }
}

/// Refuses the first of these options that is set, because it has no effect in this `case`.
pub(crate) fn refuse_unused(case: &str, options: &[(&str, bool)]) -> Result<()> {
    match options.iter().find(|(_, is_set)| *is_set) {
        Some((name, _)) => Err(Error::usage(format!("{name} has no effect {case}")).help("remove it")),
        None => Ok(()),
    }
}
