//! The plan of a run: all random choices, drawn from the seed before the nodes start.
//!
//! Drawing a plan is a pure function: the same configuration and seed give the same plan, byte for byte. The plan
//! defines the client requests and the faults. The plan does not define how the processes interleave, because the
//! interleaving depends on the machine.
//!
//! Each purpose (operations, faults, targets, packets, nodes) has its own stream of random numbers, so that adding a
//! fault does not change the operations.

pub mod consent;
mod maintenance;
mod swarm;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use checkers::history::{NodeId, OpKind};
use checkers::model::Object;
use checkers::text::count;
use checkers::{
    Consistency, Expectations, ExpectedFault, MajorityService, RaftSettings, SITUATIONS, ServiceTimes,
};
use nemesis::draw::{DrawError, ScheduleSpec, draw, impossible};
use nemesis::faults::Needs;
use nemesis::net::Tcp;
use nemesis::schedule::trigger::{Condition, Otherwise, Trigger};
use nemesis::schedule::{Schedule, Step};
use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use systems::program::Program;
use systems::{ClientOptions, DescriptionFile, Guard, RaftKv, Settings, System, file, names, shell};

use crate::error::{Error, Result};
use crate::spec::left_out::{Kind, LeftOut};
use crate::spec::{RunConfig, RunSpec, Variety};
use crate::workload::{self, Workload};

/// The version of the format of plans.
pub const FORMAT: u32 = 1;

/// The plan of a run. Saved as `plan.json` in the run directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The version of the format, [`FORMAT`].
    pub format: u32,
    /// The version of harness that drew the plan.
    pub harness: String,
    /// The seed from which all random choices come.
    pub seed: u64,
    /// The specification from which the plan was drawn. The specification is only for information, and the run does not
    /// use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<RunSpec>,
    /// Name of the system.
    pub system: String,
    /// The description file of the system, if a user has described the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub described: Option<DescriptionFile>,
    /// The program that the nodes run, if the system is not built into harness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<Program>,
    /// The program to which the fault `change-version` changes a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_program: Option<Program>,
    /// Number of nodes.
    pub nodes: u16,
    /// Name of the workload.
    pub workload: String,
    /// Name of the scenario from which the schedule comes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// The settings of the nodes.
    pub settings: Settings,
    /// Number of clients.
    pub concurrency: u32,
    /// Operations per second, of all clients together.
    pub rate: u32,
    /// Duration of the drive phase, in which clients send requests and the nemesis injects faults.
    pub time_limit_ms: u64,
    /// The longest extension of the drive phase for faults that had to wait for a successor, or until the nodes served again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overtime_ms: Option<u64>,
    /// Time after which a client stops waiting for a response.
    pub operation_timeout_ms: u64,
    /// Maximum time from the end of the last fault until every node serves requests again.
    pub recovery_limit_ms: u64,
    /// The TCP parameters of nodes and clients.
    #[serde(default)]
    pub tcp: Tcp,
    /// The seeds of the random streams.
    pub streams: Streams,
    /// The faults, with their times and triggers.
    pub schedule: Schedule,
    /// What the checkers require of the run.
    pub expectations: Expectations,
    /// What was requested, but is not part of this run.
    #[serde(default, skip_serializing_if = "LeftOut::is_empty")]
    pub left_out: LeftOut,
    /// The environment of a simulated run; `None` for a run on real processes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub simulation: Option<Environment>,
}

/// The seeds of the random choices, with one seed for each purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Streams {
    /// The seed for the operations of the clients.
    pub operations: u64,
    /// The seed for the kinds, times and durations of the faults.
    pub faults: u64,
    /// The seed for the selection of nodes when a fault with a target such as `minority` begins.
    pub targets: u64,
    /// The seed for the selection of packets that the network switch drops, delays, duplicates or corrupts.
    pub packets: u64,
    /// The seed for the election timeouts of the nodes.
    pub nodes: u64,
}

impl Streams {
    fn draw(seed: u64) -> Self {
        Self {
            operations: stream(seed, 1),
            faults: stream(seed, 2),
            targets: stream(seed, 3),
            packets: stream(seed, 4),
            nodes: stream(seed, 5),
        }
    }
}

impl Plan {
    /// Reads a plan from a file.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the file and the invalid field.
    pub fn read(path: &Path) -> Result<Self> {
        let text = file::read(path)?;
        let plan: Self = serde_json::from_str(&text)
            .map_err(|error| Error::usage(format!("{}: not a plan: {error}", path.display())))?;
        if plan.format != FORMAT {
            return Err(Error::usage(format!(
                "{}: unknown format {}; this version of harness reads format {FORMAT}",
                path.display(),
                plan.format,
            )));
        }
        plan.check(path)?;
        Ok(plan)
    }

    /// Checks the values of the plan like options of the command line, because a plan may have been edited. Does not
    /// check whether this machine and the system can run the plan, because some commands read a plan without starting
    /// nodes (see [`System::check`]).
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid field and the file at `path`, from which the plan was read.
    pub fn check(&self, path: &Path) -> Result<()> {
        let check = || {
            let config = self.config();
            config.check()?;
            check_consistency(&config)?;
            workload::find(&self.workload)?;
            systems::rules(self.settings.bug.as_deref())?;
            // The names of the system and of the bug must be known, because they are used as names of directories.
            let system = systems::of(&self.system, self.described.as_ref())?;
            self.settings.parameters.check(system, self.nodes)?;
            let name = system.name();
            if name != self.system {
                let message =
                    format!("system: `{}` differs from the name {name} in its description", self.system);
                return Err(Error::usage(message));
            }
            if self.program.is_some() && self.described.is_none() && system.facts().packages.is_empty() {
                return Err(Error::usage(format!("program: {name} is built into harness")));
            }
            if self.described.is_none() && system.facts().described.is_some() {
                return Err(Error::usage(format!("described: the description of {name} is missing")));
            }
            if self.described.is_some() && self.program.is_none() {
                return Err(Error::usage(format!("program: the program of {name} is missing")));
            }
            if self.other_program.is_some() && self.program.is_none() {
                return Err(Error::usage("other_program: the plan has no first program"));
            }
            let mut nodes = self.expectations.nodes.iter();
            if let Some(node) = nodes.find(|node| !(1..=self.nodes).contains(&node.0)) {
                return Err(Error::usage(format!("expectations.nodes: {node} does not exist")));
            }
            self.schedule.check(usize::from(self.nodes)).map_err(Error::usage)
        };
        check().map_err(|error| Error { message: format!("{}: {}", path.display(), error.message), ..error })
    }

    /// A configuration with the values of this plan, but without its faults and required situations. This configuration
    /// is used to check the values of the plan.
    pub fn config(&self) -> RunConfig {
        RunConfig {
            described: self.described.clone(),
            program: self.program.clone(),
            other_program: self.other_program.clone(),
            workload: self.workload.clone(),
            time_limit_ms: self.time_limit_ms,
            rate: self.rate,
            concurrency: self.concurrency,
            operation_timeout_ms: self.operation_timeout_ms,
            tcp: self.tcp.clone(),
            recovery_limit_ms: self.recovery_limit_ms.max(self.expectations.recovery_limit_ms),
            unavailable_max_ms: self.expectations.unavailable_max_ms,
            consistency: self.expectations.consistency,
            ..RunConfig::idle(&self.system, self.nodes, self.settings.clone())
        }
    }

    /// The same plan for this simulated environment, or for real processes.
    #[must_use]
    pub fn in_environment(mut self, simulation: Option<Environment>) -> Self {
        self.simulation = simulation;
        self.expectations.raft = Some(raft_settings(&self.system, &self.settings, simulation.is_some()));
        self
    }

    /// The same plan with other election timeouts and latencies. Number 0 is this plan itself.
    #[must_use]
    pub fn interleaving(&self, number: u64) -> Self {
        let (nodes, packets) =
            (self.streams.nodes.wrapping_add(number), self.streams.packets.wrapping_add(number));
        Self { streams: Streams { nodes, packets, ..self.streams }, ..self.clone() }
    }

    /// The system with its version, in the format of `--system`, for example `etcd@3.4.23`.
    pub fn system_label(&self) -> String {
        match &self.program {
            Some(program) => format!("{}@{}", self.system, program.version),
            None if self.simulation.is_some() => format!("{} (simulated)", self.system),
            None => self.system.clone(),
        }
    }

    /// Checks that the system supports the settings and the workload of the plan.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the corresponding option of the command line.
    pub fn check_system(&self) -> Result<()> {
        let config = self.config();
        let (system, ..) = check_system(&config)?;
        maintenance::check(&config, &self.schedule, system)
    }

    /// The time by which all faults are healed. It is at most twice the time limit.
    pub fn nemesis_limit(&self) -> Duration {
        Duration::from_millis(self.time_limit_ms + self.overtime_ms.unwrap_or(0).min(self.time_limit_ms))
    }

    /// Returns the minimum time limit with which every step lasts as long as planned. The minimum is the end of the last
    /// step plus the longest wait for a condition. In a plan with overtime, the overtime covers the waits for service.
    pub fn needs_ms(&self) -> u64 {
        let schedule = &self.schedule;
        let is_overtime =
            |trigger: &Trigger| self.overtime_ms.is_some() && trigger.otherwise == Otherwise::Skip;
        let longest_wait_ms = |step: &Step| {
            let trigger = step
                .trigger
                .as_ref()
                .filter(|trigger| trigger.when != Condition::LeaderKnown && !is_overtime(trigger));
            let until_ms = step.until.as_ref().map_or(0, |until| until.within_ms);
            trigger.map_or(0, |trigger| trigger.within_ms) + until_ms
        };
        let ends_ms = schedule.steps.iter().map(Step::end_ms).max().unwrap_or(0);
        ends_ms + schedule.steps.iter().map(longest_wait_ms).max().unwrap_or(0)
    }

    /// The default settings of the system.
    pub fn default_settings(&self) -> Settings {
        systems::of(&self.system, self.described.as_ref())
            .map_or_else(|_| Settings::default(), System::settings)
    }

    /// The options of the clients.
    pub fn client_options(&self) -> ClientOptions {
        ClientOptions {
            timeout: Duration::from_millis(self.operation_timeout_ms),
            reads: self.settings.reads,
            object: Object::of_workload(&self.workload),
            guard: workload::find(&self.workload).map_or(Guard::Revision, |workload| workload.guard),
            lease: workload::find(&self.workload).ok().and_then(|workload| workload.lease),
            wait_replicas: self.settings.parameters.get("wait_replicas").unwrap_or(0),
        }
    }

    /// A summary in one line: nodes, clients, duration and faults.
    pub fn summary(&self) -> String {
        let steps = self.schedule.steps.iter().map(|step| {
            let params = if step.params.is_empty() { String::new() } else { format!(" ({})", step.params) };
            format!(
                "{} of {}{params} at {} ms for {} ms",
                step.fault, step.target, step.at_ms, step.duration_ms
            )
        });
        let steps = steps.collect::<Vec<_>>();
        let steps = if steps.is_empty() { "no faults".to_owned() } else { steps.join(", then ") };
        format!(
            "{}, {}, {} s: {steps}",
            count(self.nodes.into(), "node"),
            count(self.concurrency as usize, "client"),
            self.time_limit_ms.div_ceil(1000)
        )
    }

    /// The commands that the plan starts, and the configuration files that the harness writes for these commands. Empty
    /// if the system is built into harness.
    pub fn commands(&self) -> Vec<String> {
        let Some(program) = &self.program else { return Vec::new() };
        let mut commands = match &self.described {
            Some(file) => file.commands(&program.path),
            None => vec![format!("each node runs {}", shell::quoted(&program.path))],
        };
        let other = self.other_program.iter().map(|other| shell::quoted(&other.path));
        commands.extend(other.map(|path| format!("after a change of version, the program is {path}")));
        commands
    }

    /// Saves the plan.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<()> {
        crate::os::write(path, &self.to_json())
    }

    /// The text of `plan.json`.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a plan has only string keys") + "\n"
    }
}

/// The number of the random stream for the settings that `--swarm` changes. The stream for settings is used only to
/// draw the plan, so the plan does not contain the seed of this stream.
const SETTINGS: u64 = 6;
/// The number of the random stream for the timeout of the clients.
const OPERATION_TIMEOUT: u64 = 7;
/// With a longer timeout, waiting clients send so few requests that two short outages can look like one long outage.
const PROMPT_TIMEOUT_MAX_MS: u64 = 5000;

/// Derives the seed of a random stream from the seed of the run and the number of the stream. A new stream does not
/// change the seeds of existing streams.
fn stream(seed: u64, purpose: u64) -> u64 {
    Pcg64Mcg::seed_from_u64(seed ^ purpose.wrapping_mul(0x9e37_79b9_7f4a_7c15)).next_u64()
}

/// Draws the plan of a run.
///
/// # Errors
///
/// Returns a usage error, for example if a name is unknown, or if the time limit is too short for the selected faults.
pub fn plan(config: &RunConfig, seed: u64) -> Result<Plan> {
    plan_with(config, seed, None)
}

/// Like [`plan`], but with the given schedule, if there is one.
pub(crate) fn plan_with(config: &RunConfig, seed: u64, schedule: Option<&Schedule>) -> Result<Plan> {
    config.check()?;
    let (system, workload, operation_kinds) = check_system(config)?;
    check_consistency(config)?;
    let streams = Streams::draw(seed);
    let is_check_quorum_requested = config.settings.has_check_quorum();
    let mut drawn = config.clone();
    if config.variety == Variety::Swarm {
        drawn = swarm::draw(config, stream(seed, SETTINGS));
        system.adapt(&mut drawn.settings);
    }
    drawn.operation_timeout_ms = swarm::operation_timeout_ms(&drawn, stream(seed, OPERATION_TIMEOUT));
    let config = &drawn;
    let is_leader_visible = system.facts().shows_leader;
    let schedule = match (schedule, &config.scenario) {
        (Some(schedule), _) => schedule.clone(),
        (None, Some(scenario)) => {
            scenario.schedule(config.nodes, Duration::from_millis(config.time_limit_ms))?
        }
        (None, None) => random(config, streams.faults, is_leader_visible)?,
    };
    if !is_leader_visible && schedule.needs_leader() {
        let (name, system) = (config.scenario.as_ref().map_or("", |scenario| &scenario.name), system.name());
        let message = format!("--scenario {name}: a step targets the leader, which {system} does not report");
        return Err(Error::usage(message).help("add a [leader] section to the description of the system"));
    }
    maintenance::check(config, &schedule, system)?;
    check_failpoints(&schedule, system)?;
    let is_check_quorum_drawn_off = is_check_quorum_requested && !config.settings.has_check_quorum();
    let mut left_out = left_out(config, &schedule, is_leader_visible);
    for kind in workload.operation_kinds.iter().filter(|kind| !operation_kinds.contains(kind)) {
        left_out.add(
            Kind::Operation,
            kind.name(),
            format!("the clients of {} do not support it", system.name()),
        );
    }
    let situations = required_situations(config, system)?;
    let bounds =
        config.scenario.as_ref().map(|scenario| scenario.bounds(&config.settings)).unwrap_or_default();
    let expectations = Expectations {
        nodes: (1..=config.nodes).map(NodeId).collect(),
        operation_kinds,
        ok_operations_min: ok_operations_min(config),
        faults: expected_faults(&schedule, config.scenario.is_some()),
        // A scenario states its own purpose by situations, by a lower bound, or by forbidding something altogether.
        successor: config.scenario.is_none()
            || (situations.is_empty()
                && bounds.iter().all(|bound| bound.at_least.is_none() && bound.at_most != Some(0))),
        situations,
        recovery_limit_ms: config.recovery_limit_ms,
        raft: Some(raft_settings(&config.system, &config.settings, false)),
        complete: true,
        consistency: config.consistency,
        trace_coverage: system.facts().trace_coverage,
        unavailable_max_ms: config.unavailable_max_ms.filter(|_| !is_check_quorum_drawn_off),
        majority_service: majority_service(config, &schedule, system, workload, is_check_quorum_drawn_off),
        known_limits: config
            .described
            .iter()
            .flat_map(|file| file.description.known_limits.clone())
            .collect(),
        bounds,
    };
    Ok(Plan {
        format: FORMAT,
        harness: env!("CARGO_PKG_VERSION").to_owned(),
        seed,
        spec: config.spec.as_deref().cloned(),
        system: config.system.clone(),
        described: config.described.clone(),
        program: config.program.clone(),
        other_program: config.other_program.clone(),
        nodes: config.nodes,
        workload: config.workload.clone(),
        scenario: config.scenario.as_ref().map(|scenario| scenario.name.clone()),
        settings: config.settings.clone(),
        concurrency: config.concurrency,
        rate: config.rate,
        time_limit_ms: config.time_limit_ms,
        overtime_ms: (config.program.is_some() && config.scenario.is_none()).then_some(config.time_limit_ms),
        operation_timeout_ms: config.operation_timeout_ms,
        recovery_limit_ms: config.recovery_limit_ms,
        tcp: config.tcp.clone(),
        streams,
        left_out,
        schedule,
        expectations,
        simulation: None,
    })
}

/// The settings for the checkers of timers and messages. Only the timers of raft-kv are known exactly.
fn raft_settings(system: &str, settings: &Settings, punctual: bool) -> RaftSettings {
    RaftSettings {
        heartbeat_ms: settings.heartbeat_ms,
        election_ms: settings.election_ms,
        pre_vote: settings.has_pre_vote(),
        check_quorum: settings.has_check_quorum(),
        punctual,
        approximate: system != RaftKv.name(),
    }
}

/// Returns the system, the workload, and those operations of the workload that the clients of the system support. Fails
/// if the system does not support the settings or the workload.
fn check_system(config: &RunConfig) -> Result<(&'static dyn System, &'static Workload, Vec<OpKind>)> {
    let system = systems::of(&config.system, config.described.as_ref())?;
    config.settings.parameters.check(system, config.nodes)?;
    system.check(config.nodes, config.program.as_ref(), &config.settings)?;
    let workload = workload::find(&config.workload)?;
    let facts = system.facts();
    let refuse = |reason: &str, others: &str| {
        let message = format!("--workload {}: {} {reason}", workload.name, system.name());
        Err(Error::usage(message).help(format!("choose --system etcd, or --workload {others}")))
    };
    if workload.lease.is_some() && !facts.has_leases {
        return refuse("has no leases", "lock");
    }
    if workload.guard == Guard::Unguarded && !facts.has_unguarded_updates {
        return refuse("has a client that guards every update of a list or counter", "append or counter");
    }
    if workload.operation_kinds.contains(&OpKind::Watch) && !system.supports(OpKind::Watch) {
        return refuse("has no client that watches from a revision", "register");
    }
    if workload.guard == Guard::Range && !facts.compares_ranges {
        return refuse("has no transactions that compare ranges of keys", "register");
    }
    Ok((system, workload, workload::operation_kinds(workload, system)?))
}

/// What the configuration leaves out, and its faults that the schedule does not contain.
fn left_out(config: &RunConfig, schedule: &Schedule, is_leader_visible: bool) -> LeftOut {
    let mut left_out = config.left_out.clone();
    if config.scenario.is_some() {
        return left_out;
    }
    let impossible = impossible(&schedule_spec(config, is_leader_visible));
    for name in config.faults.iter().map(|choice| choice.fault.as_str()) {
        match impossible.iter().find(|(fault, _)| *fault == name) {
            Some((_, reason)) => left_out.add(Kind::Fault, name, reason),
            None if schedule.steps.iter().any(|step| step.fault == name) => (),
            None => left_out.add(Kind::Fault, name, "not drawn; other seeds draw other faults"),
        }
    }
    left_out
}

fn schedule_spec(config: &RunConfig, is_leader_visible: bool) -> ScheduleSpec<'_> {
    ScheduleSpec {
        faults: &config.faults,
        mix: config.variety != Variety::Every,
        time_limit_ms: config.time_limit_ms,
        nodes: config.nodes,
        election_ms: config.settings.election_ms,
        max_concurrent_faults: config.max_concurrent_faults,
        allow_quorum_loss: config.allow_quorum_loss,
        is_leader_seen: is_leader_visible,
    }
}

fn random(config: &RunConfig, seed: u64, is_leader_visible: bool) -> Result<Schedule> {
    // The usual durations suit the failover of raft-kv. That of another program may take much longer.
    let drawn = draw(&schedule_spec(config, is_leader_visible), seed).map(|schedule| match config.program {
        Some(_) => schedule.with_successor(config.time_limit_ms / 2),
        None => schedule,
    });
    let drawn = drawn.map(|schedule| match &config.described {
        // The recovery time of a system that a user describes is not known. So each fault waits until all nodes serve
        // clients again. Without waits between the faults, the cluster could be unavailable for most of the run.
        Some(_) => schedule.between_service(config.recovery_limit_ms),
        None => schedule,
    });
    drawn.map_err(|error| {
        let usage = Error::usage(&error);
        match error {
            DrawError::Impossible { .. } if !is_leader_visible => usage.help(
                "choose other faults with --faults, or add a [leader] section to the description of the system",
            ),
            DrawError::Impossible { .. } => usage.help("choose other faults with --faults, or raise --nodes"),
            DrawError::Unknown(_) | DrawError::TooShort { .. } | DrawError::TooLong { .. } => usage,
        }
    })
}

/// Refuses a consistency level that no checker supports for the workload, because every verdict would be unknown.
fn check_consistency(config: &RunConfig) -> Result<()> {
    let object = Object::of_workload(&config.workload);
    if config.consistency == Consistency::Exclusive && object != Object::Election {
        let message = format!("--consistency exclusive: the workload {} has no elections", config.workload);
        return Err(Error::usage(message).help("choose --workload election"));
    }
    if config.consistency == Consistency::AtLeastOnce
        && workload::find(&config.workload)?.consistency != config.consistency
    {
        let message = format!(
            "--consistency at-least-once: the workload {} does not wait for redeliveries",
            config.workload
        );
        return Err(Error::usage(message).help("choose --workload work-queue"));
    }
    let has_age_limit = matches!(config.consistency, Consistency::StaleWithinMs(_));
    if has_age_limit && object != Object::Register {
        return Err(Error::usage(format!(
            "--consistency stale-ms: the age of a read can be checked only for registers, not for {}",
            config.workload
        ))
        .help("choose --workload register, or --consistency sequential"));
    }
    Ok(())
}

/// Whether the checkers require that a connected majority serves requests. Without CheckQuorum, even a correct system
/// may stop serving requests. So if `--swarm` turned CheckQuorum off, the checkers do not judge whether a majority
/// serves requests. If the user turned CheckQuorum off, the majority must still serve requests, and a violation shows
/// the effect of the setting.
fn majority_service(
    config: &RunConfig,
    schedule: &Schedule,
    system: &dyn System,
    workload: &Workload,
    is_check_quorum_drawn_off: bool,
) -> MajorityService {
    if is_check_quorum_drawn_off {
        return MajorityService::NotJudged(
            "--swarm turned CheckQuorum off, so an old leader may keep a majority from electing another"
                .to_owned(),
        );
    }
    if workload.lease.is_some() {
        let reason = format!("updates of {} fail without a lease, also in a healthy cluster", workload.name);
        return MajorityService::NotJudged(reason);
    }
    let stated_ms = config.described.as_ref().and_then(|file| file.description.settings.failover_ms);
    let elections_ms =
        system.facts().elects_within.map(|timeouts| config.settings.election_ms.saturating_mul(timeouts));
    let Some(failover_ms) = stated_ms.or(elections_ms).or(config.unavailable_max_ms) else {
        return MajorityService::NotJudged(match config.described {
            Some(_) => {
                "the description states neither `settings.election_ms` nor `settings.failover_ms`".to_owned()
            }
            None => {
                format!("{} has no documented limit for a failover; see --unavailable-max", system.name())
            }
        });
    };
    let unobserved_ms =
        if config.operation_timeout_ms > PROMPT_TIMEOUT_MAX_MS { config.operation_timeout_ms } else { 0 };
    MajorityService::Required(ServiceTimes {
        limit_ms: failover_ms.saturating_add(schedule.packet_delay_ms() + unobserved_ms),
        answer_ms: config.settings.election_ms,
        operation_timeout_ms: config.operation_timeout_ms,
    })
}

/// Returns the faults that the run must inject: each kind of fault in the schedule, at least once. A scenario must
/// make all its changes of version, because each one depends on the earlier ones.
fn expected_faults(schedule: &Schedule, is_scenario: bool) -> Vec<ExpectedFault> {
    let names = schedule.steps.iter().map(|step| step.fault.clone()).collect::<BTreeSet<_>>();
    let changes =
        || schedule.steps.iter().filter(|step| is_scenario && maintenance::needs(step, Needs::Versions));
    let times = |name: &str| changes().filter(|step| step.fault == name).count().max(1) as u64;
    names.into_iter().map(|name| ExpectedFault { times: times(&name), name }).collect()
}

/// Checks that the system has each failpoint that a step names.
fn check_failpoints(schedule: &Schedule, system: &dyn System) -> Result<()> {
    let Some(points) = system.facts().failpoints else { return Ok(()) };
    let mut named = schedule.steps.iter().filter_map(|step| nemesis::faults::failpoint(&step.params));
    let Some(unknown) = named.find(|point| !points.all.contains(point)) else { return Ok(()) };
    Err(Error::usage(format!("crash-at: {} has no failpoint `{unknown}`", system.name()))
        .help(format!("its failpoints are {}", points.all.join(", "))))
}

/// Checks the required situations: each situation must exist, and the system must record the events from which the
/// situation is detected. If the system can show no situation of a scenario, all of them stay required: the run can still
/// find a violation, but it cannot be valid.
fn required_situations(config: &RunConfig, system: &dyn System) -> Result<Vec<String>> {
    let known = |name: &String| {
        let situation =
            names::find("situation", name, SITUATIONS.iter().copied(), |situation| situation.name)?;
        if system.facts().trace_coverage.covers(situation.needs) {
            return Ok(situation.name.to_owned());
        }
        let system = system.name();
        Err(Error::usage(format!(
            "--require-situation {name}: {system} does not record the necessary events"
        )))
    };
    let mut required = config.required_situations.iter().map(known).collect::<Result<Vec<_>>>()?;
    let of_scenario =
        config.scenario.iter().flat_map(|scenario| scenario.situations(&config.settings)).collect::<Vec<_>>();
    if of_scenario.iter().all(|name| known(name).is_err()) {
        required.extend(of_scenario);
    }
    Ok(required)
}

/// Minimum number of successful operations: a tenth of the planned requests. With fewer successful operations, the
/// verdict is unknown, because the run has tested too little.
fn ok_operations_min(config: &RunConfig) -> u64 {
    u64::from(config.rate) * config.time_limit_ms / 10_000
}

/// The speed of the simulated machines and links while no fault affects them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Environment {
    /// The maximum time of a message between two nodes. The minimum is a quarter of this time.
    pub latency_us: u32,
    /// The maximum time of a sync. The minimum is a quarter of this time.
    pub sync_us: u32,
    /// The time of one step of a node.
    pub step_us: u32,
    /// Whether faults lose, duplicate and reorder messages. Otherwise, they only delay them, as with TCP.
    pub datagrams: bool,
}

impl Default for Environment {
    /// An environment like that of a real run.
    fn default() -> Self {
        Self { latency_us: 400, sync_us: 1500, step_us: 50, datagrams: false }
    }
}
