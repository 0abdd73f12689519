//! Validates plans, whether they come from the command line or from a file that a user may have edited.
//!
//! An error names the option of the command line that sets the invalid value.

use std::path::Path;

use evidence::history::{Object, OpKind};
use evidence::{Consistency, Topology};
use nemesis::faults::{BEFORE, Fault, NAMED_PROCESS, Needs, Params};
use nemesis::script::{Injection, Instruction, Script};
use nemesis::targets::{Target, TargetError};
use raft_kv::bugs::BUGS;
use raft_kv::raft::rules::{PAPER, Rules};
use systems::error::{Error, Result};
use systems::names::is_plain_name;
use systems::{Action, Guard, MAIN_PROCESS, NODES_MAX, TIMEOUT_MAX_MS};

use super::{Plan, Trial, maintenance};
use crate::spec::faults::check_learners;
use crate::spec::{Span, refuse_unused};
use crate::workload::{self, Workload};

/// Maximum number of clients. Each client needs its own ports at the IP address of harness.
const PROCESSES_MAX: u32 = 10_000;
/// Maximum rate of operations per second. No cluster can serve a higher rate.
pub(crate) const RATE_MAX: u32 = 1_000_000;
/// Maximum duration of a stage of the run: one day.
const STAGE_MAX_S: u64 = 86_400;
/// Limits of the TCP parameters. The kernel limits each retransmission timeout to 120 s and each name to 15
/// bytes.
const TCP_RTO_MIN_MAX_MS: u64 = 60_000;
const TCP_WINDOW_MAX: u64 = 5000;
const TCP_NAME_BYTES_MAX: usize = 15;

/// Returns the rules of raft-kv with this planted bug, or without one, those of the Raft paper.
///
/// # Errors
///
/// Fails if there is no such bug.
pub fn raft_kv_rules(bug: Option<&str>) -> Result<&'static Rules> {
    match bug {
        None => Ok(&PAPER),
        Some(name) => Ok(&systems::names::find("bug", name, BUGS.iter().copied(), |bug| bug.name)?.rules),
    }
}

impl Plan {
    /// Checks the values of the plan like options of the command line, because a plan may have been edited.
    /// Does not check whether this machine and the system can run the plan, because some commands read a plan
    /// without starting nodes (see [`systems::System::check`]).
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid field and the file at `path`, from which the plan was
    /// read.
    pub(crate) fn check(&self, path: &Path) -> Result<()> {
        self.check_fields().map_err(|error| error.within(path.display()))
    }

    fn check_fields(&self) -> Result<()> {
        if self.seed > super::SEED_MAX {
            return Err(Error::usage(format!("seed: it must be at most {}", super::SEED_MAX)));
        }

        self.check_expectations()?;
        // The rest of a published plan is checked when it gets its description.
        if self.outline.is_none() {
            self.check_with_description()?;
        }
        self.schedule.0.iter().try_for_each(|script| check_script(script, &self.topology()))
    }

    /// Checks what the checkers take from a plan.
    pub(super) fn check_expectations(&self) -> Result<()> {
        let expected = &self.expectations;
        self.check_size()?;
        if let Some(node) = expected.nodes.iter().find(|node| !(1..=self.nodes).contains(&node.0)) {
            return Err(Error::usage(format!("expectations.nodes: {node} does not exist")));
        }
        let mut grouped = expected.groups.iter().flat_map(|group| &group.nodes);
        if let Some(node) = grouped.find(|node| !(1..=NODES_MAX).contains(&node.0)) {
            return Err(Error::usage(format!("expectations.groups: {node} does not exist")));
        }

        time_within("--recovery-limit", expected.recovery_limit_ms.max(1), STAGE_MAX_S * 1000)?;
        time_within("--unavailable-max", expected.unavailable_max_ms.unwrap_or(1), STAGE_MAX_S * 1000)?;
        if let Consistency::StaleWithinMs(bound_ms) = expected.consistency
            && bound_ms > STAGE_MAX_S * 1000
        {
            let message =
                format!("--consistency stale-ms={bound_ms}: the maximum is {} ms", STAGE_MAX_S * 1000);
            return Err(Error::usage(message));
        }
        Ok(())
    }

    fn check_size(&self) -> Result<()> {
        if (1..=NODES_MAX).contains(&self.nodes) {
            return Ok(());
        }
        Err(Error::usage(format!("--nodes {}: choose 1 to {NODES_MAX} nodes", self.nodes)))
    }

    fn check_with_description(&self) -> Result<()> {
        // The names of the system and of the bug must be known, because they are used as names of
        // directories.
        let name = &systems::resolve(&self.system, self.described.as_ref())?.name;
        raft_kv_rules(self.settings.bug.as_deref())?;
        self.check_ranges()?;
        if *name != self.system {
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
        Ok(())
    }

    /// Checks that the system supports the settings and the workload of the plan.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the corresponding option of the command line.
    pub fn check_system(&self) -> Result<()> {
        let system = self.system();
        self.supported_operations()?;
        for injection in self.schedule.injections() {
            self.check_injection(injection.fault, &injection.params)
                .map_err(|error| error.within(injection.fault.name))?;
        }
        maintenance::check(self, &self.schedule, system)
    }

    /// Checks that all values are in range.
    pub(super) fn check_ranges(&self) -> Result<()> {
        self.settings.check()?;
        self.calibration.measured.iter().try_for_each(super::Measured::check)?;
        within("assumed_heartbeat_ms", self.heartbeat_ms(), TIMEOUT_MAX_MS)?;
        self.check_consistency()?;

        // The version is used as the name of a directory, so it must not contain path separators.
        if let Some(program) = self
            .program
            .iter()
            .chain(&self.other_program)
            .find(|program| !program.version.is_empty() && !is_plain_name(&program.version))
        {
            return Err(Error::usage(format!("`{}` is not a version of {}", program.version, self.system)));
        }

        self.check_size()?;
        let topology = self.topology();
        if topology.0[0].nodes.is_empty() {
            return Err(Error::usage(format!(
                "--nodes {}: that counts the voters of all groups, and leaves no node for [node]",
                self.nodes
            )));
        }
        if topology.all().len() > NODES_MAX.into() {
            return Err(Error::usage(format!(
                "--nodes {}: with all groups, that makes more than {NODES_MAX} nodes",
                self.nodes
            )));
        }
        self.settings.parameters.check(self.system(), self.nodes)?;

        within("--concurrency", self.concurrency.into(), PROCESSES_MAX.into())?;
        within("--rate", self.rate.into(), RATE_MAX.into())?;
        time_within("--operation-timeout", self.operation_timeout_ms, TIMEOUT_MAX_MS)?;
        time_within("--operation-timeout", self.short_timeout_ms.unwrap_or(1), TIMEOUT_MAX_MS)?;

        if let Some(bytes) = self.value_bytes {
            // raft-kv refuses a larger request, so the cluster would seem not to serve.
            within(
                "--value-bytes",
                bytes.into(),
                if self.system().is_built_in { 1 << 20 } else { 64 << 20 },
            )?;
            if self.client_options().object != Object::Register || !self.system().client.takes_large_values()
            {
                return Err(Error::usage("--value-bytes: these clients cannot make values large")
                    .help("choose --workload register; the client's table needs `large_values = true`"));
            }
        }

        time_within("--tcp rto_min_ms", self.tcp.rto_min_ms.into(), TCP_RTO_MIN_MAX_MS)?;
        within("--tcp initial_window", self.tcp.initial_window.into(), TCP_WINDOW_MAX)?;
        if !is_plain_name(&self.tcp.congestion) || self.tcp.congestion.len() > TCP_NAME_BYTES_MAX {
            return Err(Error::usage(
                "--tcp congestion must be the name of an algorithm, such as cubic or reno",
            ));
        }

        time_within("--time-limit", self.time_limit_ms, STAGE_MAX_S * 1000)?;
        time_within("--recovery-limit", self.recovery_limit_ms, STAGE_MAX_S * 1000)?;
        self.check_expectations()
    }

    /// Whether the run checks a promise about time: a lease, the age of a read, or a stated outage limit.
    pub(super) fn checks_durations(&self) -> bool {
        self.workloads().into_iter().any(Workload::has_leases)
            || matches!(self.expectations.consistency, Consistency::StaleWithinMs(_))
            || self.expectations.unavailable_max_ms.is_some()
    }

    /// Returns those operations of the workload that the clients of the system support. Fails
    /// if the system does not support the settings or the workload.
    pub(super) fn supported_operations(&self) -> Result<Vec<OpKind>> {
        let system = self.system();
        refuse_unused("in a stepped run", &[("--tcp", self.stepped && !self.tcp.is_default())])?;
        raft_kv_rules(self.settings.bug.as_deref())?;
        system.check(self.nodes, self.program.as_ref(), &self.settings)?;
        let mut kinds = Vec::new();
        for workload in self.workloads() {
            for kind in self.operations_of(workload)? {
                if !kinds.contains(&kind) {
                    kinds.push(kind);
                }
            }
        }
        Ok(kinds)
    }

    fn operations_of(&self, workload: &Workload) -> Result<Vec<OpKind>> {
        let system = self.system();
        let refuse = |reason: &str, others: &str| {
            let message = format!("--workload {}: {} {reason}", workload.name, system.name);
            Err(Error::usage(message).help(format!("choose --system etcd, or --workload {others}")))
        };
        if workload.lease.is_some() && !system.client.has_leases() {
            return refuse("has no leases", "lock");
        }
        if workload.guard == Guard::Unguarded && !system.client.has_unguarded_updates() {
            return refuse("has a client that guards every update of a list or counter", "append or counter");
        }
        if workload.operation_kinds.contains(&OpKind::Watch)
            && !system.supports(workload.object, OpKind::Watch)
        {
            return refuse("has no client that watches from a revision", "register");
        }
        if workload.guard == Guard::Range && !system.client.has_leases() {
            return refuse("has no transactions that compare ranges of keys", "register");
        }
        workload::operation_kinds(workload, system)
    }

    /// Refuses a consistency level that no checker supports for the workload, because every verdict would be
    /// unknown.
    pub(super) fn check_consistency(&self) -> Result<()> {
        workload::find_all(&self.workload)?
            .into_iter()
            .try_for_each(|workload| self.check_consistency_of(workload))
    }

    fn check_consistency_of(&self, workload: &Workload) -> Result<()> {
        let &Workload { name, object, consistency: usual, .. } = workload;
        let refuse = |message: String, help: &str| Err(Error::usage(message).help(help));
        match self.expectations.consistency {
            level if object == Object::Custom && level != usual => refuse(
                format!("--consistency has no effect on the workload {name}"),
                "your program `workload.check` decides what is correct",
            ),
            Consistency::Exclusive if object != Object::Election => refuse(
                format!("--consistency exclusive: the workload {name} has no elections"),
                "choose --workload election",
            ),
            Consistency::AtLeastOnce if usual != Consistency::AtLeastOnce => refuse(
                format!("--consistency at-least-once: the workload {name} does not wait for redeliveries"),
                "choose --workload work-queue",
            ),
            Consistency::Isolation(level) if object != Object::List => refuse(
                format!("--consistency {level}: the workload {name} has no lists"),
                "choose --workload txn or append",
            ),
            level @ (Consistency::Stale | Consistency::StaleWithinMs(_)) if object != Object::Register => {
                refuse(
                    format!(
                        "--consistency {level}: the age of a read can be checked only for registers, not for {name}"
                    ),
                    "choose --workload register, or --consistency sequential",
                )
            }
            _ => Ok(()),
        }
    }

    /// Checks that a script may hold messages and advance single clocks.
    fn check_step_commands(&self) -> Result<()> {
        let system = self.system();
        let has_sessions = self.workloads().iter().any(|workload| workload.object == Object::Election);
        if let Some(reason) = self.calibration.obstacle(Trial::Stepping).filter(|_| !self.stepped) {
            return Err(Error::usage(format!(
                "it needs a stepped run, which is not possible here: {reason}"
            )));
        }
        let (reason, help) = if !self.stepped {
            ("it needs a stepped run", "add --mode stepped")
        } else if !system.shows_leader {
            ("the system does not show its leader", "add `library` or a [leader] section to its description")
        } else if self.expectations.unavailable_max_ms.is_some() {
            ("held messages would count towards the limit of an outage", "leave out --unavailable-max")
        } else if !self.main_workload().is_plain() || has_sessions || self.checks_durations() {
            ("the promises of this workload rely on clocks", "choose --workload register")
        } else {
            return Ok(());
        };
        Err(Error::usage(reason).help(help))
    }

    /// Checks that the system has the process, the action and the failpoint that the settings of a fault
    /// name.
    pub(super) fn check_injection(&self, fault: &Fault, params: &Params) -> Result<()> {
        let name = &self.system;
        let is_late = is_before_boot(params);
        if self.stepped && fault.needs == Needs::Packets {
            return Err(Error::usage("it acts through TCP's timers, which cannot be stepped")
                .help("choose --mode real-time"));
        }
        if fault.needs == Needs::Steps {
            self.check_step_commands()?;
        }
        if fault.needs == Needs::Threads && !self.stepped {
            return Err(Error::usage("it needs a stepped run").help("add --mode stepped"));
        }

        if let Some(process) = params.optional_word(NAMED_PROCESS.name) {
            let further: Vec<_> = self
                .system()
                .of_each_group()
                .flat_map(|group| group.processes.keys())
                .map(String::as_str)
                .collect();
            let error = Error::usage(format!("{name} has no process `{process}`"));
            if further.is_empty() {
                return Err(error.help(
                    "remove the setting: without [processes] in a description, a node is a single unit",
                ));
            }
            if process != MAIN_PROCESS && !further.contains(&process) {
                return Err(error.help(format!("its processes are {MAIN_PROCESS}, {}", further.join(", "))));
            }
        }

        let system = self.system();
        if is_late
            && (!system.file.has(Action::Members) || system.starts_in_order() || !system.steps.is_empty())
        {
            return Err(Error::usage(format!(
                "the harness cannot verify that {name} has a member that has never run"
            ))
            .help("it needs `actions.members`, and nodes that get all members on their command line"));
        }
        if is_late && system.prepares_data() {
            return Err(Error::usage(format!("a fault in the first boot of {name} would hit the preparation of its data"))
                .help("the node must start in an empty {data}: without `prepare`, `initial_files`, or a file or directory there"));
        }
        if is_late && params.optional_word(NAMED_PROCESS.name).is_some() {
            return Err(Error::usage("`before=boot` applies to a whole node").help("remove `process`"));
        }

        check_learners(params, system)?;
        if let Some(point) = nemesis::faults::failpoint(params)
            && let Some(points) = &self.system().failpoints
            && !points.all().contains(&point)
        {
            return Err(Error::usage(format!("{name} has no failpoint `{point}`"))
                .help(format!("its failpoints are {}", points.all().join(", "))));
        }
        Ok(())
    }
}

/// Checks each line of a script for this cluster.
pub(super) fn check_script(script: &Script, topology: &Topology) -> Result<()> {
    if let Some(step) = script.step_command_without_hold() {
        return Err(
            Error::usage(format!("`{step}`: no `hold` is in force")).help("write `hold all` before it")
        );
    }
    let is_late = |injection: &&Injection| is_before_boot(&injection.params);
    if script.injections().filter(is_late).count() > usize::from(script.late_founder().is_some()) {
        return Err(Error::usage(
            "`kill:before=boot` must be the first line of the first scenario, and name one node, such as n3",
        ));
    }
    check_targets(script, topology)
}

/// Checks that the cluster has the nodes that a script needs.
pub(super) fn check_targets(script: &Script, topology: &Topology) -> Result<()> {
    let nodes = topology.all().len() as u16;
    if script.late_founder().is_some() && topology.members().len() < 3 {
        return Err(
            Error::usage("`kill:before=boot`: the other nodes must be a majority").help("raise --nodes")
        );
    }

    let mut faults = 0;
    for step in &script.steps {
        script.check(step, faults, nodes).map_err(|error| Error::usage(format!("`{step}`: {error}")))?;
        faults += usize::from(matches!(step, Instruction::Inject(_)));
    }

    for injection in script.injections() {
        let target = match &injection.target {
            Target::Role(name) => &script.roles[name],
            target => target,
        };
        let refuse = |error| Error::usage(format!("`{} {target}`: {error}", injection.fault.name));
        target.check_in(topology).map_err(refuse)?;
        let is_outside = matches!(target, Target::InGroup(_, name) if topology.named(name).is_some_and(|group| !group.is_member));
        if is_outside && injection.fault.needs.is_of_members() {
            return Err(refuse(TargetError::NoMember));
        }
    }

    Ok(())
}

fn is_before_boot(params: &Params) -> bool {
    params.optional_word(BEFORE.name).is_some()
}

fn time_within(option: &str, ms: u64, max_ms: u64) -> Result<()> {
    let too_long = |_| Error::usage(format!("{option} must be 1ms to {}", Span::<false>(max_ms)));
    within(option, ms, max_ms).map_err(too_long)
}

fn within(option: &str, value: u64, max: u64) -> Result<()> {
    if (1..=max).contains(&value) {
        Ok(())
    } else {
        Err(Error::usage(format!("{option} must be 1 to {max}")))
    }
}
