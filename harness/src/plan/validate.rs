//! Checks the values of configurations and plans. An error names the option of the command line that sets the value.

use std::path::Path;

use checkers::Consistency;
use checkers::history::OpKind;
use checkers::model::Object;
use nemesis::faults::NAMED_PROCESS;
use nemesis::schedule::{Schedule, Step};
use systems::names::is_plain_name;
use systems::{Action, Guard, MAIN_PROCESS, System, TIMEOUT_MAX_MS};

use super::{Plan, RunConfig, maintenance};
use crate::error::{Error, Result};
use crate::spec::Span;
use crate::workload::{self, Workload};

/// Maximum number of faults that are active at the same time. The effects of more concurrent faults could not be
/// distinguished.
const CONCURRENT_FAULTS_MAX: u64 = 10;
/// Maximum number of nodes. The sandbox has no IP addresses for more nodes.
const NODES_MAX: u16 = 99;
/// Maximum number of clients. Each client needs its own ports at the IP address of harness.
const PROCESSES_MAX: u32 = 10_000;
/// Maximum rate of operations per second. No cluster can serve a higher rate.
pub(crate) const RATE_MAX: u32 = 1_000_000;
/// Maximum duration of a phase of the run: one day.
const PHASE_MAX_S: u64 = 86_400;
/// Limits of the TCP parameters. The kernel limits each retransmission timeout to 120 s and each name to 15 bytes.
const TCP_RTO_MIN_MAX_MS: u64 = 60_000;
const TCP_WINDOW_MAX: u64 = 5000;
const TCP_NAME_BYTES_MAX: usize = 15;

impl RunConfig {
    /// Checks that all values are in range.
    pub fn check(&self) -> Result<()> {
        self.check_ranges()?;
        within("--max-concurrent-faults", self.max_concurrent_faults as u64, CONCURRENT_FAULTS_MAX)
    }
}

impl Plan {
    /// Checks the values of the plan like options of the command line, because a plan may have been edited. Does not
    /// check whether this machine and the system can run the plan, because some commands read a plan without starting
    /// nodes (see [`System::check`]).
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid field and the file at `path`, from which the plan was read.
    pub fn check(&self, path: &Path) -> Result<()> {
        let check = || {
            self.check_ranges()?;
            self.check_consistency()?;
            if workload::find(&self.workload)?.lease.is_some() && self.speed() > 1 {
                return Err(Error::usage("--speed: the clients of this workload renew leases in real time"));
            }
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
            if self.program.is_some() && self.described.is_none() {
                return Err(Error::usage(format!("program: {name} is built into harness")));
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
        check().map_err(|error| error.within(path.display()))
    }

    /// Checks that the system supports the settings and the workload of the plan.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the corresponding option of the command line.
    pub fn check_system(&self) -> Result<()> {
        let system = self.supported_operations()?.0;
        check_steps(&self.schedule, system)?;
        maintenance::check(self, &self.schedule, system)
    }

    /// Checks that all values are in range.
    pub(super) fn check_ranges(&self) -> Result<()> {
        self.settings.check()?;
        if self.described.is_none() {
            self.settings.check_timing()?;
        }
        // The version is used as the name of a directory, so it must not contain path separators.
        if let Some(program) =
            self.program.iter().chain(&self.other_program).find(|program| !is_plain_name(&program.version))
        {
            return Err(Error::usage(format!("`{}` is not a version of {}", program.version, self.system)));
        }
        if !(1..=NODES_MAX).contains(&self.nodes) {
            return Err(Error::usage(format!("--nodes {}: choose 1 to {NODES_MAX} nodes", self.nodes)));
        }
        let time_within = |option: &str, ms: u64, max_ms: u64| {
            let too_long = |_| Error::usage(format!("{option} must be 1ms to {}", Span::<false>(max_ms)));
            within(option, ms, max_ms).map_err(too_long)
        };
        within("--concurrency", self.concurrency.into(), PROCESSES_MAX.into())?;
        within("--speed", self.speed().into(), nemesis::clock::SPEED_MAX.into())?;
        within("--rate", self.rate.into(), RATE_MAX.into())?;
        time_within("--operation-timeout", self.operation_timeout_ms, TIMEOUT_MAX_MS)?;
        self.idle_ms.map_or(Ok(()), |idle_ms| time_within("--idle", idle_ms, self.time_limit_ms / 4))?;
        if let Some(bytes) = self.value_bytes {
            within("--value-bytes", bytes.into(), 64 << 20)?;
            if !self.takes_large_values() {
                return Err(Error::usage("--value-bytes: these clients cannot make values large")
                    .help("choose --workload register; [client.http-kv] needs `large_values = true`"));
            }
        }
        time_within("--tcp-rto-min", self.tcp.rto_min_ms.into(), TCP_RTO_MIN_MAX_MS)?;
        within("--tcp-initial-window", self.tcp.initial_window.into(), TCP_WINDOW_MAX)?;
        if !is_plain_name(&self.tcp.congestion) || self.tcp.congestion.len() > TCP_NAME_BYTES_MAX {
            return Err(Error::usage(
                "--tcp-congestion must be the name of an algorithm, such as cubic or reno",
            ));
        }
        for (option, ms) in [
            ("--time-limit", self.time_limit_ms),
            ("--recovery-limit", self.recovery_limit_ms.max(self.expectations.recovery_limit_ms)),
            ("--unavailable-max", self.expectations.unavailable_max_ms.unwrap_or(1)),
        ] {
            time_within(option, ms, PHASE_MAX_S * 1000)?;
        }
        if let Consistency::StaleWithinMs(bound_ms) = self.expectations.consistency
            && bound_ms > PHASE_MAX_S * 1000
        {
            let message =
                format!("--consistency stale-ms={bound_ms}: the maximum is {} ms", PHASE_MAX_S * 1000);
            return Err(Error::usage(message));
        }
        Ok(())
    }

    /// Returns the system, the workload, and those operations of the workload that the clients of the system support. Fails
    /// if the system does not support the settings or the workload.
    pub(super) fn supported_operations(
        &self,
    ) -> Result<(&'static dyn System, &'static Workload, Vec<OpKind>)> {
        let system = systems::of(&self.system, self.described.as_ref())?;
        self.settings.parameters.check(system, self.nodes)?;
        system.check(self.nodes, self.program.as_ref(), &self.settings)?;
        let workload = workload::find(&self.workload)?;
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

    /// Refuses a consistency level that no checker supports for the workload, because every verdict would be unknown.
    pub(super) fn check_consistency(&self) -> Result<()> {
        let &Workload { name, object, consistency: usual, .. } = workload::find(&self.workload)?;
        let refuse = |message: String, help: &str| Err(Error::usage(message).help(help));
        match self.expectations.consistency {
            Consistency::Exclusive if object != Object::Election => refuse(
                format!("--consistency exclusive: the workload {name} has no elections"),
                "choose --workload election",
            ),
            Consistency::AtLeastOnce if usual != Consistency::AtLeastOnce => refuse(
                format!("--consistency at-least-once: the workload {name} does not wait for redeliveries"),
                "choose --workload work-queue",
            ),
            Consistency::Isolation(level) if !matches!(object, Object::Register | Object::List) => refuse(
                format!("--consistency {level}: the workload {name} has neither registers nor lists"),
                "choose --workload txn, append or register",
            ),
            Consistency::StaleWithinMs(_) if object != Object::Register => refuse(
                format!(
                    "--consistency stale-ms: the age of a read can be checked only for registers, not for {name}"
                ),
                "choose --workload register, or --consistency sequential",
            ),
            _ => Ok(()),
        }
    }
}

/// Checks that the system has each process, action and failpoint that a step names.
pub(super) fn check_steps(schedule: &Schedule, system: &dyn System) -> Result<()> {
    let (facts, name) = (system.facts(), system.name());
    let further = facts
        .described
        .iter()
        .flat_map(|file| file.description.processes.keys().map(String::as_str))
        .collect::<Vec<_>>();
    for Step { fault, params, .. } in &schedule.steps {
        let is_known =
            |process: &&str| further.contains(process) || *process == MAIN_PROCESS && !further.is_empty();
        if let Some(process) = params.optional_word(NAMED_PROCESS.name).filter(|process| !is_known(process)) {
            let help = match further[..] {
                [] => "remove the setting: without [processes] in a description, a node is a single unit"
                    .to_owned(),
                _ => format!("its processes are {MAIN_PROCESS}, {}", further.join(", ")),
            };
            return Err(Error::usage(format!("{fault}: {name} has no process `{process}`")).help(help));
        }
        if params.has_word("stay", "learner") && facts.action(Action::Promote).is_none() {
            return Err(Error::usage(format!("{fault}: the harness cannot promote a learner of {name}"))
                .help("add `actions.add` and `actions.promote` to its description"));
        }
    }
    let Some(points) = system.facts().failpoints else { return Ok(()) };
    let mut named = schedule.steps.iter().filter_map(|step| nemesis::faults::failpoint(&step.params));
    let Some(unknown) = named.find(|point| !points.all.contains(point)) else { return Ok(()) };
    Err(Error::usage(format!("crash-at: {} has no failpoint `{unknown}`", system.name()))
        .help(format!("its failpoints are {}", points.all.join(", "))))
}

fn within(option: &str, value: u64, max: u64) -> Result<()> {
    if (1..=max).contains(&value) {
        Ok(())
    } else {
        Err(Error::usage(format!("{option} must be 1 to {max}")))
    }
}
