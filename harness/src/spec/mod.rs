//! The specification of a run: the options that a user sets, on the command line or in a file.
//!
//! The command line, a side of `compare` and an entry of a suite are all parsed into a [`RunSpec`]. Its fields have the
//! names of the options of `harness test`. Fields that the user does not set get their value from the scenario, the
//! workload, the system or a general default. `Admitted::resolve` sets these fields, checks the specification, and returns
//! the [`RunConfig`] from which a plan is drawn. The plan also contains the complete specification.

use std::path::Path;

use clap::ValueEnum;
use clap::builder::NonEmptyStringValueParser;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use systems::parameters::Assignments;
use systems::program::Program;
use systems::{Reads, Settings, System, names, shell};

use crate::error::{Error, Result};
use crate::spec::left_out::Kind;
use crate::spec::scenario::Scenario;
use crate::workload::{self, Load};

pub(crate) use config::RATE_MAX;
pub use config::{RunConfig, Variety, parse_consistency};
pub use span::{Span, Timeout};
pub use tcp::TcpSpec;

mod config;
pub(crate) mod faults;
pub mod left_out;
pub mod scenario;
mod span;
mod tcp;

/// The value of an option that is `on` or `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Switch {
    /// The setting is enabled.
    On,
    /// The setting is disabled.
    Off,
}

impl From<bool> for Switch {
    fn from(is_on: bool) -> Self {
        if is_on { Self::On } else { Self::Off }
    }
}

/// The cluster under test and its settings.
#[derive(Clone, Debug, Default, PartialEq, clap::Args, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct ClusterSpec {
    /// System under test, or its description file
    ///
    /// NAME[@VERSION] (`harness list systems`) is downloaded if necessary. FILE.toml describes your own system [default: raft-kv]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub system: Option<String>,
    /// Program file of the system, instead of a downloaded one
    #[arg(long, value_name = "PATH")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binary: Option<String>,
    /// Number of nodes [default: 5]
    ///
    /// A scenario has its own default
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<u16>,
    /// Settings that only this system has, such as w=2,r=1
    ///
    /// `harness list parameters --system NAME` shows all
    #[arg(long, value_name = "LIST")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub param: Option<Assignments>,
    /// Whether nodes use PreVote [default: on]
    ///
    /// A node asks whether it could win before it starts an election (Raft thesis, 9.6). A description has its own default
    #[arg(long, value_name = "on|off", hide_possible_values = true)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pre_vote: Option<Switch>,
    /// CheckQuorum: a leader that receives no responses from a majority steps down (Raft thesis, 6.2) [default: on, or as in
    /// the system's description]
    #[arg(long, value_name = "on|off", hide_possible_values = true, help_heading = CLUSTER)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_quorum: Option<Switch>,
    /// Interval between heartbeats [default: 100ms, or as in the system's description]
    #[arg(long, value_name = "TIME", help_heading = CLUSTER)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Timeout>,
    /// Minimum election timeout; each timeout is random, up to twice as long [default: 1s, or as in the
    /// system's description]
    #[arg(long, value_name = "TIME", help_heading = CLUSTER)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub election_timeout: Option<Timeout>,
    /// Number of applied log entries between two snapshots [default: 1000, or as in the scenario]
    #[arg(long, value_name = "N", help_heading = CLUSTER)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_entries: Option<u64>,
    /// How a node serves reads: `read-index` asks a majority each time; `lease` trusts the leader's lease, which is unsafe
    /// when clocks run at different speeds; `serializable` returns local data, which may be old [default: read-index]
    #[arg(
        long,
        value_name = "read-index|lease|serializable",
        hide_possible_values = true,
        help_heading = CLUSTER
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads: Option<Reads>,
    /// Start the nodes without fsync, if the system has such a setting
    #[arg(long, help_heading = CLUSTER)]
    #[serde(skip_serializing_if = "is_false")]
    pub unsafe_no_fsync: bool,
    /// Planted bug of raft-kv (`harness list bugs`)
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bug: Option<String>,
}

/// A complete run: the cluster, the client requests, the faults, and the limits that the checkers apply.
#[derive(Clone, Debug, Default, PartialEq, clap::Args, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct RunSpec {
    /// The cluster.
    #[command(flatten)]
    #[serde(flatten)]
    pub cluster: ClusterSpec,
    /// Faults or groups [default: kill,pause,partition]
    ///
    /// For example `kill,pause:leader` or `all`; see `harness list faults` and `harness list groups`
    #[arg(long, value_name = "LIST", value_parser = list)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub faults: Option<String>,
    /// A fixed sequence of faults instead of random ones
    ///
    /// A name from `harness list scenarios`, or a scenario file
    #[arg(long, value_name = "NAME", conflicts_with = "faults", value_parser = NonEmptyStringValueParser::new())]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// Requests that clients send [default: register]
    ///
    /// `harness list workloads` shows all
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// Duration of faults and requests [default: 30s]
    ///
    /// The default is at least 30 election timeouts. A scenario has its own default
    #[arg(long, value_name = "TIME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_limit: Option<Span>,
    /// Simulate raft-kv in virtual time; starts no nodes
    ///
    /// With --faults or --scenario, a seed has the same plan as on real processes. Otherwise, each seed draws many overlapping
    /// faults, and also the size, settings, workload and rate that you do not set
    #[arg(long)]
    #[serde(skip_serializing_if = "is_false")]
    pub simulated: bool,
    /// In the simulation, also change the rates of clocks while nodes serve reads under leases, which makes stale reads possible
    #[arg(long, help_heading = FAULT)]
    #[serde(skip_serializing_if = "is_false")]
    pub skewed_clocks: bool,
    /// Version of the system as which the fault `change-version` restarts nodes, downloaded if necessary
    #[arg(long, value_name = "VERSION", value_parser = NonEmptyStringValueParser::new(), help_heading = FAULT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_version: Option<String>,
    /// Program file of the other version, instead of a downloaded one
    #[arg(long, value_name = "PATH", help_heading = FAULT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_binary: Option<String>,
    /// Maximum number of faults that are active at the same time [default: 2]
    #[arg(long, value_name = "N", help_heading = FAULT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_concurrent_faults: Option<usize>,
    /// Allow concurrent faults to affect so many nodes that no majority is left
    #[arg(long, help_heading = FAULT)]
    #[serde(skip_serializing_if = "is_false")]
    pub allow_quorum_loss: bool,
    /// Vary the run with the seed: omit some faults other than kill, pause and partition, and change the settings of
    /// cluster and clients
    #[arg(long, conflicts_with = "scenario", help_heading = FAULT)]
    #[serde(skip_serializing_if = "is_false")]
    pub swarm: bool,
    /// Situations that the run must reach (`harness list situations`); otherwise the verdict is UNKNOWN
    #[arg(long, value_name = "NAME,…", value_parser = list, help_heading = FAULT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub require_situation: Option<String>,
    /// Requests per second, of all clients together [default: 300, or as in the scenario]
    #[arg(long, value_name = "N", help_heading = CLIENT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    /// Number of clients; each sends one request at a time, always to the same node [default: 10, but at least 2 per node, or
    /// as in the scenario]
    #[arg(long, value_name = "N", help_heading = CLIENT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Time after which a client stops waiting for a response [default: drawn from the seed, 1s to 10s; 2s in scenarios and
    /// in runs of less than 15s]
    #[arg(long, value_name = "TIME", help_heading = CLIENT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation_timeout: Option<Timeout>,
    /// Consistency that the system promises [default: linearizable, or as in the workload]
    ///
    /// `linearizable`: operations take effect one at a time, in real-time order, on whichever node. `sequential`: operations
    /// take effect one at a time, and those of one client in its own order; a client may see the operations of others late.
    /// `stale-ms=N`: as `linearizable`, but a read may return a value that was overwritten at most N milliseconds before the
    /// read began (registers only). `exclusive`: no client is elected while another one is still the leader (elections only).
    /// `at-least-once`: a queue loses no acknowledged element (workload `work-queue` only).
    #[arg(long, value_name = "LEVEL", value_parser = consistency, help_heading = VERDICT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    /// Time after the last fault within which every node must serve requests again [default: 20s]
    #[arg(long, value_name = "TIME", help_heading = VERDICT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_limit: Option<Span>,
    /// Time within which a connected majority must serve requests [default: a few election timeouts]
    ///
    /// With this option, the limit also applies to each node and each kind of request, while the node is connected to every
    /// node that could lead.
    #[arg(long, value_name = "TIME", help_heading = VERDICT)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unavailable_max: Option<Timeout>,
    /// The TCP parameters.
    #[command(flatten)]
    #[serde(flatten)]
    pub tcp: TcpSpec,
}

/// Headings of the options in `--help`. Common options have no heading and come first.
const CLUSTER: &str = "Cluster settings";
const FAULT: &str = "Fault settings";
const CLIENT: &str = "Client settings";
const VERDICT: &str = "Limits and promises";

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_false(is_on: &bool) -> bool {
    !is_on
}

/// Parses a comma-separated list. The usual cause of an empty item is a shell variable that is not set.
///
/// # Errors
///
/// Fails if an item is empty.
pub fn list(text: &str) -> std::result::Result<String, String> {
    if text.split(',').any(|item| item.trim().is_empty()) {
        return Err("an item of the list is empty; is a shell variable not set?".to_owned());
    }
    Ok(text.to_owned())
}

fn consistency(text: &str) -> std::result::Result<String, String> {
    parse_consistency(text).map(|_| text.to_owned())
}

const SYSTEM: &str = "raft-kv";
const WORKLOAD: &str = "register";
const FAULTS: &str = "kill,pause,partition";
const NODES: u16 = 5;
const MAX_CONCURRENT_FAULTS: usize = 2;
const RATE: u32 = 300;
const TIME_LIMIT_S: u64 = 30;
/// The duration of a fault grows with the election timeout. So many timeouts leave time for about eight faults.
const TIME_LIMIT_ELECTIONS: u64 = 30;
pub(crate) const OPERATION_TIMEOUT_MS: u64 = 2000;
const RECOVERY_LIMIT_S: u64 = 20;
/// Minimum of the default number of clients. In a cluster of more than 5 nodes, the default number of clients is
/// higher: 2 clients per node.
const CONCURRENCY_MIN: u32 = 10;

impl ClusterSpec {
    /// The system with the requested version. Starts and downloads nothing.
    ///
    /// # Errors
    ///
    /// Fails if the system does not exist, or if its description is invalid.
    pub fn system(&self) -> Result<(&'static dyn System, Option<&str>)> {
        Ok(systems::find_version(self.system.as_deref().unwrap_or(SYSTEM))?)
    }

    /// Number of nodes.
    pub fn nodes(&self) -> u16 {
        self.nodes.unwrap_or(NODES)
    }

    /// The settings of the nodes. A setting that this specification does not contain has the default value of the
    /// system.
    pub fn settings(&self, system: &dyn System) -> Settings {
        let defaults = system.settings();
        let is_on = |switch: Option<Switch>, default| switch.map(|switch| switch == Switch::On).or(default);
        Settings {
            pre_vote: is_on(self.pre_vote, defaults.pre_vote),
            check_quorum: is_on(self.check_quorum, defaults.check_quorum),
            heartbeat_ms: self.heartbeat.map_or(defaults.heartbeat_ms, |time| time.0),
            election_ms: self.election_timeout.map_or(defaults.election_ms, |time| time.0),
            snapshot_entries: self.snapshot_entries.unwrap_or(defaults.snapshot_entries),
            reads: self.reads.unwrap_or(defaults.reads),
            unsafe_no_fsync: self.unsafe_no_fsync,
            parameters: self
                .param
                .clone()
                .unwrap_or_default()
                .over(&Assignments::defaults(system.facts().parameters)),
            bug: self.bug.clone(),
        }
    }

    /// A copy of this specification with the values of `nodes` and `settings`, so that all defaults are explicit.
    fn with(&self, nodes: u16, settings: &Settings) -> Self {
        Self {
            system: Some(self.system.clone().unwrap_or_else(|| SYSTEM.to_owned())),
            binary: self.binary.clone(),
            nodes: Some(nodes),
            param: Some(settings.parameters.clone()).filter(|values| !values.is_empty()),
            pre_vote: settings.pre_vote.map(Switch::from),
            check_quorum: settings.check_quorum.map(Switch::from),
            heartbeat: Some(Span(settings.heartbeat_ms)),
            election_timeout: Some(Span(settings.election_ms)),
            snapshot_entries: Some(settings.snapshot_entries),
            reads: Some(settings.reads),
            unsafe_no_fsync: settings.unsafe_no_fsync,
            bug: settings.bug.clone(),
        }
    }
}

impl RunSpec {
    /// Parses options in the format of `compare` and `vary`, for example `pre-vote=off,faults=kill,pause,param.w=2`.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid option.
    pub fn from_settings(text: &str) -> Result<Self> {
        let (known, mut settings) = (Self::names(), Vec::<String>::new());
        for item in text.split(',').filter(|item| !item.is_empty()) {
            let name = item.split(['=', '.']).next().unwrap_or_default().trim_start_matches('-');
            let is_list = |last: &&mut String| {
                ["faults=", "require-situation="].iter().any(|start| last.starts_with(start))
            };
            match settings.last_mut().filter(is_list) {
                Some(list) if !known.iter().any(|known| known == name) => *list += &format!(",{item}"),
                _ => settings.push(item.to_owned()),
            }
        }
        Self::from_options(
            settings.iter().map(|item| item.split_once('=').map_or((&**item, None), with_value)),
        )
    }

    /// Parses options in the format of the command line, for example `--faults kill --time-limit 40`.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid option.
    pub fn from_words(text: &str) -> Result<Self> {
        let mut words = text.split_whitespace().peekable();
        let mut options = Vec::new();
        while let Some(word) = words.next() {
            options.push(match word.split_once('=') {
                Some(option) => with_value(option),
                None => (word, words.next_if(|next| !next.starts_with("--"))),
            });
        }
        Self::from_options(options.into_iter())
    }

    fn from_options<'a>(options: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Result<Self> {
        let mut fields = Map::new();
        let mut parameters = Vec::new();
        for (name, value) in options {
            let name = name.trim_start_matches('-');
            if let Some(parameter) = name.strip_prefix("param.") {
                parameters.push(format!("{parameter}={}", value.unwrap_or_default()));
                continue;
            }
            if name == "param" {
                parameters.push(value.unwrap_or_default().to_owned());
                continue;
            }
            let value = match value {
                None => Json::Bool(true),
                Some(text) => text.parse::<u64>().map_or_else(|_| Json::from(text), Json::from),
            };
            fields.insert(name.to_owned(), value);
        }
        let mut spec = Self::from_table(fields)?;
        if !parameters.is_empty() {
            let parsed = parameters.join(",").parse();
            spec.cluster.param = Some(parsed.map_err(|reason| Error::usage(format!("--param: {reason}")))?);
        }
        Ok(spec)
    }

    /// Parses the fields of a table in a file. The fields have the names of the options of `harness test`.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid option.
    pub fn from_table(fields: Map<String, Json>) -> Result<Self> {
        let known = Self::names();
        if let Some(name) = fields.keys().find(|name| !known.contains(name)) {
            let known = known.iter().map(|known| format!("--{known}")).collect::<Vec<_>>();
            let known = known.iter().map(String::as_str);
            return Err(names::unknown("option", &format!("--{name}"), known, "harness test --help").into());
        }
        let spec = Self::from_fields(fields.clone()).map_err(|error| {
            // Serde does not name the invalid field. An invalid field is also invalid by itself, so parse each field
            // separately to find the invalid field.
            let parse = |(name, value): (String, Json)| Self::from_fields(Map::from_iter([(name, value)]));
            let invalid = fields.into_iter().find(|field| parse(field.clone()).is_err());
            let name = invalid.map(|(name, _)| format!("--{name}: ")).unwrap_or_default();
            Error::usage(format!("{name}{error}"))
        })?;
        spec.faults
            .iter()
            .chain(&spec.require_situation)
            .try_for_each(|text| list(text).map(drop))
            .map_err(Error::usage)?;
        Ok(spec)
    }

    /// The names of all fields, in the order of the options.
    fn names() -> Vec<String> {
        let command = <Self as clap::Args>::augment_args(clap::Command::new("run"));
        command.get_arguments().filter_map(|argument| argument.get_long().map(str::to_owned)).collect()
    }

    fn from_fields(fields: Map<String, Json>) -> serde_json::Result<Self> {
        serde_json::from_value(Json::Object(fields))
    }

    fn fields(&self) -> Map<String, Json> {
        match serde_json::to_value(self) {
            Ok(Json::Object(fields)) => fields,
            _ => unreachable!("a specification is serialized as an object"),
        }
    }

    /// A copy of this specification, in which the fields that are not set are taken from `base`. An empty value, as in
    /// `bug=`, removes the option.
    #[must_use]
    pub fn over(&self, base: &Self) -> Self {
        let mut fields = base.fields();
        fields.extend(self.fields());
        fields.retain(|_, value| *value != "");
        if let (Some(own), Some(base)) = (&self.cluster.param, &base.cluster.param) {
            fields["param"] = serde_json::json!(own.over(base));
        }
        // A specification cannot contain both faults and a scenario. If this specification contains only faults or only
        // a scenario, ignore the other field in `base`.
        if self.scenario.is_some() && self.faults.is_none() {
            fields.remove("faults");
        } else if self.faults.is_some() && self.scenario.is_none() {
            fields.remove("scenario");
        }
        Self::from_fields(fields).expect("all fields come from valid specifications")
    }

    /// Sets all missing fields and checks the result.
    pub(crate) fn complete(
        &self,
        program: Option<Program>,
        other_program: Option<Program>,
        tun: Option<&Path>,
    ) -> Result<RunConfig> {
        let (system, _) = self.cluster.system()?;
        self.refuse_unused_fault_options()?;
        let facts = system.facts();
        if self.scenario.is_some() && (self.faults.is_some() || self.swarm) {
            return Err(Error::usage("--scenario cannot be used with --faults or --swarm"));
        }
        let scenario = self.scenario.as_deref().map(scenario::find).transpose()?;
        let defaults = facts.described.and_then(|file| file.description.defaults.clone()).unwrap_or_default();
        let workload =
            workload::find(self.workload.as_deref().or(defaults.workload.as_deref()).unwrap_or(WORKLOAD))?;
        let mut spec = self.clone();
        if let Some(Scenario { nodes, time_limit_s, rate, concurrency, snapshot_entries, .. }) = &scenario {
            spec.cluster.nodes = spec.cluster.nodes.or(Some(*nodes));
            spec.cluster.snapshot_entries = spec.cluster.snapshot_entries.or(*snapshot_entries);
            spec.time_limit = spec.time_limit.or(Some(seconds(*time_limit_s)));
            (spec.rate, spec.concurrency) = (spec.rate.or(*rate), spec.concurrency.or(*concurrency));
        }
        if let Some(Scenario { heartbeat_ms, election_ms, operation_timeout_ms, .. }) = &scenario {
            spec.cluster.heartbeat = spec.cluster.heartbeat.or(heartbeat_ms.map(Span));
            spec.cluster.election_timeout = spec.cluster.election_timeout.or(election_ms.map(Span));
            spec.operation_timeout.get_or_insert(Span(operation_timeout_ms.unwrap_or(OPERATION_TIMEOUT_MS)));
        }
        spec.time_limit = spec.time_limit.or(defaults.time_limit_s.map(seconds));
        spec.recovery_limit = spec.recovery_limit.or(defaults.recovery_limit_s.map(seconds));
        if let Some(Load { concurrency, rate, time_limit_s }) = workload.load {
            spec.time_limit = spec.time_limit.or(Some(seconds(time_limit_s)));
            (spec.rate, spec.concurrency) =
                (spec.rate.or(Some(rate)), spec.concurrency.or(Some(concurrency)));
        }
        let nodes = spec.cluster.nodes();
        let settings = spec.cluster.settings(system);
        spec.cluster = spec.cluster.with(nodes, &settings);

        let faults = match &scenario {
            Some(scenario) => scenario.faults(),
            None => spec.faults.get_or_insert_with(|| FAULTS.to_owned()).clone(),
        };
        let mut chosen = faults::choose(&faults, system, tun)?;
        chosen.match_versions(&faults, other_program.is_some())?;
        let variety = match (spec.swarm, chosen.is_all) {
            (true, _) => Variety::Swarm,
            (false, true) => Variety::Mix,
            (false, false) => Variety::Every,
        };
        let situations = scenario.iter().flat_map(|known| known.situations(&settings)).collect::<Vec<_>>();
        let is_recorded = |name: &String| {
            let situation =
                checkers::situations::find(name).expect("the scenario parser checks situation names");
            facts.trace_coverage.covers(situation.needs)
        };
        let (mut required_situations, unrecorded) =
            situations.into_iter().partition::<Vec<_>, _>(is_recorded);
        let mut left_out = chosen.left_out;
        for name in &unrecorded {
            left_out.add(
                Kind::Situation,
                name,
                format!("{} does not record the necessary events", system.name()),
            );
        }
        if let Some(scenario) = &scenario {
            scenario.leave_out_unstated(&settings, &mut left_out);
        }
        required_situations.extend(
            spec.require_situation
                .iter()
                .flat_map(|names| names.split(','))
                .map(|name| name.trim().to_owned()),
        );

        let consistency = match &spec.consistency {
            Some(text) => parse_consistency(text)
                .map_err(|reason| Error::usage(format!("--consistency {text}: {reason}")))?,
            None => workload.consistency,
        };
        let time_limit_s = TIME_LIMIT_S.max(settings.election_ms.saturating_mul(TIME_LIMIT_ELECTIONS) / 1000);
        let config = RunConfig {
            system: system.name().to_owned(),
            described: facts.described.cloned(),
            program,
            other_program,
            nodes,
            workload: spec.workload.get_or_insert_with(|| workload.name.to_owned()).clone(),
            faults: chosen.faults,
            required_situations,
            variety,
            max_concurrent_faults: *spec.max_concurrent_faults.get_or_insert(MAX_CONCURRENT_FAULTS),
            allow_quorum_loss: spec.allow_quorum_loss,
            time_limit_ms: spec.time_limit.get_or_insert(seconds(time_limit_s)).0,
            rate: *spec.rate.get_or_insert(RATE),
            // Two clients per node: one client sends all kinds of requests, and the other client only reads.
            concurrency: *spec.concurrency.get_or_insert_with(|| (u32::from(nodes) * 2).max(CONCURRENCY_MIN)),
            operation_timeout_ms: spec.operation_timeout.map_or(OPERATION_TIMEOUT_MS, |time| time.0),
            draws_operation_timeout: spec.operation_timeout.is_none(),
            tcp: spec.tcp.over(scenario.as_ref().map(|scenario| scenario.tcp.clone()).unwrap_or_default()),
            recovery_limit_ms: spec.recovery_limit.get_or_insert(seconds(RECOVERY_LIMIT_S)).0,
            unavailable_max_ms: spec.unavailable_max.map(|time| time.0),
            scenario,
            consistency,
            settings,
            left_out,
            spec: Some(Box::new(spec)),
        };
        config.check()?;
        Ok(config)
    }

    /// Refuses the options that shape a schedule of faults, if the schedule of this run does not depend on them.
    fn refuse_unused_fault_options(&self) -> Result<()> {
        let is_dense = self.simulated && self.faults.is_none() && self.scenario.is_none();
        if self.skewed_clocks && !is_dense {
            return Err(Error::usage(
                "--skewed-clocks has no effect without --simulated, or with --faults or --scenario",
            ));
        }
        let has_limit = self.max_concurrent_faults.is_some_and(|limit| limit != MAX_CONCURRENT_FAULTS);
        let options = [
            ("--max-concurrent-faults", has_limit),
            ("--allow-quorum-loss", self.allow_quorum_loss),
            ("--swarm", self.swarm),
        ];
        match &self.scenario {
            Some(_) => refuse_unused("with a scenario, which has its own schedule", &options),
            None if is_dense => {
                refuse_unused("in a simulation without --faults, which draws its own schedule", &options)
            }
            None => Ok(()),
        }
    }

    /// The specification as TOML, with one line per field.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("numbers are in range, as the specification was checked")
    }

    /// The specification as options of `harness test`, quoted for a shell.
    pub fn to_options(&self) -> String {
        let mut fields = self.fields();
        let options = Self::names().into_iter().filter_map(|name| {
            Some(match fields.remove(&name)? {
                _ if name == "param" => {
                    format!("--param {}", shell::quoted(self.cluster.param.as_ref()?.to_string()))
                }
                Json::Bool(_) => format!("--{name}"),
                Json::String(text) => format!("--{name} {}", shell::quoted(text)),
                number => format!("--{name} {number}"),
            })
        });
        options.collect::<Vec<_>>().join(" ")
    }
}

/// Refuses the first of these options that is set, because it has no effect in this `case`.
pub(crate) fn refuse_unused(case: &str, options: &[(&str, bool)]) -> Result<()> {
    match options.iter().find(|(_, is_set)| *is_set) {
        Some((name, _)) => Err(Error::usage(format!("{name} has no effect {case}")).help("remove it")),
        None => Ok(()),
    }
}

fn with_value<'a>((name, value): (&'a str, &'a str)) -> (&'a str, Option<&'a str>) {
    (name, Some(value))
}

fn seconds(seconds: u64) -> Span {
    Span(seconds.saturating_mul(1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_can_be_parsed_after_formatting() {
        let words = "--system etcd@3.4.23 --nodes 3 --pre-vote off --faults kill,pause:leader --swarm";
        let spec = RunSpec::from_words(words).expect("these are options");
        assert_eq!(spec.to_options(), words);
        assert_eq!(
            (spec.cluster.nodes, spec.cluster.pre_vote, spec.swarm),
            (Some(3), Some(Switch::Off), true)
        );
        let side = RunSpec::from_settings("--pre-vote=off,nodes=3").expect("these are options");
        assert_eq!((side.cluster.nodes, side.cluster.pre_vote), (Some(3), Some(Switch::Off)));
        assert_eq!(toml::from_str::<RunSpec>(&spec.to_toml()).expect("it was just written"), spec);
    }

    #[test]
    fn errors_name_the_invalid_option() {
        let refused = |text| RunSpec::from_settings(text).expect_err("it is refused");
        let error = refused("prevote=off");
        assert_eq!(error.message, "there is no option `--prevote`");
        assert!(error.help.is_some_and(|help| help.contains("did you mean `--pre-vote`?")));
        assert!(
            refused("nodes=many").message.starts_with("--nodes: invalid type"),
            "{}",
            refused("nodes=many")
        );
        assert!(refused("pre-vote=maybe").message.starts_with("--pre-vote: unknown variant `maybe`"));
        assert!(refused("nodes=70000").message.starts_with("--nodes: "));
    }

    #[test]
    fn parameters_are_overridden_one_by_one() {
        let common = RunSpec::from_words("--param r=1,w=1 --rate 5").expect("these are options");
        let side = RunSpec::from_settings("param.w=all").expect("these are options").over(&common);
        assert_eq!(side, RunSpec::from_words("--param r=1,w=all --rate 5").expect("these are options"));
        assert_eq!(RunSpec::from_words(&side.to_options()).expect("it was just written"), side);
        assert_eq!(toml::from_str::<RunSpec>(&side.to_toml()).expect("it was just written"), side);
    }

    #[test]
    fn set_fields_override_those_of_the_base() {
        let read = |text| RunSpec::from_settings(text).expect("these are options");
        let common = read("nodes=3,election-timeout=800ms,scenario=half-split");
        let side = read("pre-vote=off,election-timeout=500ms").over(&common);
        assert_eq!(side, read("nodes=3,election-timeout=500ms,pre-vote=off,scenario=half-split"));
        assert_eq!(read("faults=kill").over(&common).scenario, None);
        assert_eq!(read("bug=").over(&read("bug=stale-read")), RunSpec::default());
        let list = read("faults=kill,delay:delay_ms=5,nodes=3");
        assert_eq!((list.faults.as_deref(), list.cluster.nodes), (Some("kill,delay:delay_ms=5"), Some(3)));
    }
}
