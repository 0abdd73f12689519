//! The plan of a run: all random choices, drawn from the seed before the nodes start.
//!
//! ```text
//! RunSpec ─ consent ─ config ─ draw ─ Plan
//! ```
//!
//! A plan from a file passes the same checks as the command line.

mod config;
pub mod consent;
mod draw;
mod machine;
mod maintenance;
mod swarm;
mod tactics;
mod validate;

use std::path::Path;
use std::time::Duration;

use checkers::history::NodeId;
use checkers::model::Object;
use checkers::text::count;
use checkers::{Expectations, ExpectedFault, MajorityService, RaftSettings};
pub(crate) use config::OPERATION_TIMEOUT_MS;
pub use config::{RunConfig, Variety};
pub use draw::plan;
pub(crate) use draw::plan_with;
use nemesis::actor::Failover;
use nemesis::net::Tcp;
use nemesis::schedule::trigger::{Condition, Otherwise, Trigger};
use nemesis::schedule::{BASIC_FAULTS, Schedule, Step};
use serde::{Deserialize, Serialize};
use systems::program::Program;
use systems::{ClientOptions, DescriptionFile, Guard, Padding, Settings, System, file, shell};

use crate::error::{Error, Result};
use crate::spec::RunSpec;
use crate::spec::left_out::LeftOut;
use crate::workload::{self};

/// The version of the format of plans.
pub const FORMAT: u32 = 1;

/// About the real time for which a tactic waits until a fault is injected and healed.
const INJECTION_TIME: Duration = Duration::from_millis(100);
/// One week.
const OVERTIME_MAX_MS: u64 = 7 * 86_400_000;
/// The rate at which clients write large values.
const LARGE_BYTES_PER_S: u64 = 1_000_000;

/// The plan of a run. Saved as `plan.json` in the run directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The version of the format, [`FORMAT`].
    pub format: u32,
    /// The version of harness that drew the plan.
    pub harness: String,
    /// The seed from which all random choices come.
    pub seed: u64,
    /// The specification from which the plan was drawn. The specification is only for information, and the run does not
    /// use it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<RunSpec>,
    /// Name of the system.
    pub system: String,
    /// The description file of the system, if a user has described the system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub described: Option<DescriptionFile>,
    /// The program that the nodes run, if the system is not built into harness.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub program: Option<Program>,
    /// The program to which the fault `change-version` changes a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_program: Option<Program>,
    /// Number of nodes.
    pub nodes: u16,
    /// Name of the workload.
    pub workload: String,
    /// Name of the scenario from which the schedule comes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// The settings of the nodes.
    pub settings: Settings,
    /// Number of clients.
    pub concurrency: u32,
    /// Operations per second, of all clients together.
    pub rate: u32,
    /// The size of the large values of registers, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_bytes: Option<u32>,
    /// The length of the periods in which all clients are idle, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u64>,
    /// Duration of the drive phase, in which clients send requests and the nemesis injects faults.
    pub time_limit_ms: u64,
    /// The longest extension of the drive phase for faults that had to wait for a successor, or until the nodes served again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overtime_ms: Option<u64>,
    /// Time after which a client stops waiting for a response.
    pub operation_timeout_ms: u64,
    /// The timeout of the impatient clients, if there are any: see [`Patience`](crate::workload::Patience).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub short_timeout_ms: Option<u64>,
    /// Maximum time from the end of the last fault until every node serves requests again.
    pub recovery_limit_ms: u64,
    /// The TCP parameters of nodes and clients.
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub simulation: Option<Environment>,
}

/// The seeds of the random choices, with one seed for each purpose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

impl Plan {
    /// Reads a plan from a file.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the file and the invalid field.
    pub fn read(path: &Path) -> Result<Self> {
        let text = file::read(path)?;
        let mut plan: Self = serde_json::from_str(&text)
            .map_err(|error| Error::usage(format!("{}: not a plan: {error}", path.display())))?;
        if plan.format != FORMAT {
            return Err(Error::usage(format!(
                "{}: unknown format {}; this version of harness reads format {FORMAT}",
                path.display(),
                plan.format,
            )));
        }
        // A plan without a description uses the bundled one of this build.
        plan.described =
            plan.described.or_else(|| systems::find(&plan.system).ok()?.facts().described.cloned());
        plan.check(path)?;
        Ok(plan)
    }

    /// The same plan for this simulated environment, or for real processes, with the settings for the checkers of timers.
    #[must_use]
    pub fn in_environment(mut self, simulation: Option<Environment>) -> Self {
        self.simulation = simulation;
        self.expectations.speed = self.expectations.speed.filter(|_| simulation.is_none());
        let system = systems::of(&self.system, self.described.as_ref());
        self.expectations.raft = Some(RaftSettings {
            heartbeat_ms: self.settings.heartbeat_ms,
            election_ms: self.settings.election_ms,
            pre_vote: self.settings.has_pre_vote(),
            check_quorum: self.settings.has_check_quorum(),
            simulated: simulation.is_some(),
            approximate: !system.is_ok_and(|system| system.facts().has_exact_timers),
        });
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
            _ if self.simulation.is_some() => format!("{} (simulated)", self.system),
            Some(program) => format!("{}@{}", self.system, program.version),
            None => self.system.clone(),
        }
    }

    /// How many times faster than real time the clocks of the nodes run. All times of a plan are those of the nodes.
    pub fn speed(&self) -> u32 {
        self.expectations.speed.unwrap_or(1)
    }

    /// The same plan at another speed.
    #[must_use]
    pub fn at_speed(mut self, speed: u32) -> Self {
        self.expectations.speed = Some(speed).filter(|speed| *speed > 1);
        self
    }

    /// Whether the schedule consists of tactics. Its times then give only the order of its events.
    pub fn has_tactics(&self) -> bool {
        self.schedule.tactic_starts().next().is_some()
    }

    /// The plan with the times of the harness and its clients in real time. The nemesis converts the schedule itself.
    #[must_use]
    pub fn in_real_time(&self) -> Self {
        let (speed, expectations) = (self.speed().max(1), self.expectations.clone().in_real_time());
        let real = |time_ms: u64| time_ms.div_ceil(speed.into());
        Self {
            time_limit_ms: real(self.time_limit_ms),
            overtime_ms: self.overtime_ms.map(real),
            idle_ms: self.idle_ms.map(real),
            // A faster clock does not make a program answer sooner.
            operation_timeout_ms: real(self.operation_timeout_ms).max(self.operation_timeout_ms.min(1000)),
            short_timeout_ms: self.short_timeout_ms.map(real),
            recovery_limit_ms: Expectations {
                recovery_limit_ms: self.recovery_limit_ms,
                ..self.expectations.clone()
            }
            .in_real_time()
            .recovery_limit_ms,
            tcp: Tcp { rto_min_ms: self.tcp.rto_min_ms.div_ceil(speed), ..self.tcp.clone() },
            expectations,
            ..self.clone()
        }
    }

    /// The real time for which clients and faults are expected to run.
    pub fn duration(&self) -> Duration {
        let waits_ms =
            tactics::expected_ms(&self.schedule, self.settings.election_ms) - self.schedule.end_ms();
        let injections = if self.has_tactics() {
            INJECTION_TIME * self.schedule.steps.len() as u32
        } else {
            Duration::ZERO
        };
        Duration::from_millis(self.time_limit_ms + waits_ms) / self.speed().max(1) + injections
    }

    /// Gives the plan a schedule of tactics, the time that it needs, and the faults that it must then inject: half of its
    /// kills, pauses and partitions. Any other fault may find no occasion.
    pub(crate) fn set_tactics(&mut self, schedule: Schedule) {
        self.time_limit_ms = schedule.end_ms().max(4 * self.idle_ms.unwrap_or(1));
        let expected = |name: &str| ExpectedFault {
            name: name.to_owned(),
            times: schedule.steps.iter().filter(|step| step.fault == name).count().div_ceil(2) as u64,
        };
        let mut faults =
            Vec::from_iter(BASIC_FAULTS.into_iter().map(expected).filter(|fault| fault.times > 0));
        faults.extend(schedule.steps.first().filter(|_| faults.is_empty()).map(|step| expected(&step.fault)));
        // The waits have their own limits, but each injection takes time too.
        let waits_ms = schedule.waits.iter().map(|wait| wait.within_ms).sum::<u64>();
        self.overtime_ms = Some(waits_ms + schedule.steps.len() as u64 * 1000 * u64::from(self.speed()));
        (self.expectations.faults, self.expectations.successor) = (faults, false);
        let last_ms = schedule.tactic_starts().last().map_or(0, |(_, at_ms)| at_ms);
        self.expectations.last_tactic = schedule.steps.iter().position(|step| step.at_ms >= last_ms);
        (self.expectations.ok_operations_min, self.schedule) = (self.ok_operations_min() / 4, schedule);
    }

    /// The time by which all faults are healed, apart from waits for failovers. Without tactics, it is at most twice the time limit.
    pub fn nemesis_limit(&self) -> Duration {
        let overtime_max_ms = if self.has_tactics() { OVERTIME_MAX_MS } else { self.time_limit_ms };
        Duration::from_millis(self.time_limit_ms + self.overtime_ms.unwrap_or(0).min(overtime_max_ms))
    }

    /// How long faults wait for a failover, in a plan in real time whose boot took `boot`. A scenario states its own times.
    pub(crate) fn failover(&self, boot: Duration) -> Option<Failover> {
        let MajorityService::Required(times) = self.expectations.majority_service else { return None };
        // A client of the old leader may hold the lock that all others need.
        if self.scenario.is_some() || matches!(self.client_options().object, Object::Lock | Object::Election)
        {
            return None;
        }
        // The checker extends its limit for delays and for a node that boots. The last request shows nothing until its timeout.
        let limit_ms = self.expectations.unavailable_max_ms.unwrap_or(times.limit_ms);
        let limit_ms =
            limit_ms.saturating_mul(2).saturating_add(times.operation_timeout_ms).min(OVERTIME_MAX_MS);
        Some(Failover {
            election: Duration::from_millis(times.answer_ms),
            limit: Duration::from_millis(limit_ms) + boot,
        })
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

    /// Minimum number of successful operations: a tenth of the planned requests. With fewer successful operations, the
    /// verdict is unknown, because the run has tested too little.
    pub(crate) fn ok_operations_min(&self) -> u64 {
        u64::from(self.rate) * self.time_limit_ms / 10_000
    }

    /// The IDs of the nodes.
    pub fn node_ids(&self) -> Vec<NodeId> {
        (1..=self.nodes).map(NodeId).collect()
    }

    /// The default settings of the system.
    pub fn default_settings(&self) -> Settings {
        systems::of(&self.system, self.described.as_ref())
            .map_or_else(|_| Settings::default(), System::settings)
    }

    /// Whether the system bears many clients with short timeouts.
    pub(crate) fn is_dense(&self) -> bool {
        systems::of(&self.system, self.described.as_ref()).is_ok_and(|system| system.facts().is_dense)
    }

    /// Whether the clients can make values large: only those of registers, and not with every protocol.
    pub(crate) fn takes_large_values(&self) -> bool {
        let system = systems::of(&self.system, self.described.as_ref());
        self.client_options().object == Object::Register
            && system.is_ok_and(|system| system.facts().takes_large_values)
    }

    /// The options of the clients.
    pub fn client_options(&self) -> ClientOptions {
        ClientOptions {
            timeout: Duration::from_millis(self.operation_timeout_ms),
            reads: self.settings.reads,
            object: workload::find(&self.workload).map_or(Object::Register, |workload| workload.object),
            guard: workload::find(&self.workload).map_or(Guard::Revision, |workload| workload.guard),
            lease: workload::find(&self.workload).ok().and_then(|workload| workload.lease),
            padding: self.value_bytes.map_or_else(Padding::default, |bytes| Padding {
                bytes: bytes as usize,
                // About half of the operations write.
                one_in: (u64::from(bytes) * u64::from(self.rate) / (2 * LARGE_BYTES_PER_S))
                    .clamp(1, self.ok_operations_min().max(1)),
            }),
        }
    }

    /// The steps in one line, or the tactics if there are any.
    pub fn faults_in_words(&self) -> String {
        let steps = self.schedule.steps.iter().map(|step| {
            let params = if step.params.is_empty() { String::new() } else { format!(" ({})", step.params) };
            format!(
                "{} of {}{params} at {} ms for {} ms",
                step.fault, step.target, step.at_ms, step.duration_ms
            )
        });
        let mut steps = steps.collect::<Vec<_>>();
        if self.has_tactics() {
            let names = Vec::from_iter(self.schedule.tactic_starts().map(|(name, _)| name));
            let repeated = names.chunk_by(PartialEq::eq);
            steps = repeated
                .map(|same| {
                    if same.len() > 1 { format!("{} × {}", same.len(), same[0]) } else { same[0].to_owned() }
                })
                .collect();
        }
        if steps.is_empty() { "no faults".to_owned() } else { steps.join(", then ") }
    }

    /// A summary in one line: nodes, clients, duration and faults.
    pub fn summary(&self) -> String {
        let steps = self.faults_in_words();
        format!(
            "{}, {}, {} s: {steps}",
            count(self.nodes.into(), "node"),
            count(self.concurrency as usize, "client"),
            self.duration().as_millis().div_ceil(1000)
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

/// The speed of the simulated machines and links while no fault affects them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

/// Returns the time for which a client must wait if its operation is due at this time of the run.
pub(crate) fn idle_time(idle_ms: Option<u64>, due: Duration) -> Duration {
    let Some(idle_ms) = idle_ms else { return Duration::ZERO };
    let left_ms = 4 * idle_ms - due.as_millis() as u64 % (4 * idle_ms);
    Duration::from_millis(if left_ms <= idle_ms { left_ms } else { 0 })
}
