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

/// Checks the values of the plan like options of the command line, because a plan may have been edited.
/// Does not check whether this machine and the system can run the plan, because some commands read a plan
/// without starting nodes (see [`systems::System::check`]).
///
/// # Errors
///
/// Returns a usage error that names the invalid field and the file at `path`, from which the plan was
/// read.
pub(crate) fn check(plan: &Plan, path: &Path) -> Result<()> {
    check_fields(plan).map_err(|error| error.within(path.display()))
}

fn check_fields(plan: &Plan) -> Result<()> {
    if plan.seed > super::SEED_MAX {
        return Err(Error::usage(format!("seed: it must be at most {}", super::SEED_MAX)));
    }

    check_expectations(plan)?;
    // The rest of a published plan is checked when it gets its description.
    if plan.outline.is_none() {
        check_with_description(plan)?;
    }
    plan.schedule.0.iter().try_for_each(|script| check_script(script, &plan.topology()))
}

/// Checks what the checkers take from a plan.
pub(super) fn check_expectations(plan: &Plan) -> Result<()> {
    let expected = &plan.expectations;
    check_size(plan)?;
    if let Some(node) = expected.nodes.iter().find(|node| !(1..=plan.nodes).contains(&node.0)) {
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
        let message = format!("--consistency stale-ms={bound_ms}: the maximum is {} ms", STAGE_MAX_S * 1000);
        return Err(Error::usage(message));
    }
    Ok(())
}

fn check_size(plan: &Plan) -> Result<()> {
    if (1..=NODES_MAX).contains(&plan.nodes) {
        return Ok(());
    }
    Err(Error::usage(format!("--nodes {}: choose 1 to {NODES_MAX} nodes", plan.nodes)))
}

fn check_with_description(plan: &Plan) -> Result<()> {
    // The names of the system and of the bug must be known, because they are used as names of
    // directories.
    let name = &systems::resolve(&plan.system, plan.described.as_ref())?.name;
    raft_kv_rules(plan.settings.bug.as_deref())?;
    check_ranges(plan)?;
    if *name != plan.system {
        let message = format!("system: `{}` differs from the name {name} in its description", plan.system);
        return Err(Error::usage(message));
    }

    if plan.program.is_some() && plan.described.is_none() {
        return Err(Error::usage(format!("program: {name} is built into harness")));
    }
    if plan.described.is_some() && plan.program.is_none() {
        return Err(Error::usage(format!("program: the program of {name} is missing")));
    }
    if plan.other_program.is_some() && plan.program.is_none() {
        return Err(Error::usage("other_program: the plan has no first program"));
    }
    Ok(())
}

/// Checks that the system supports the settings and the workload of the plan.
///
/// # Errors
///
/// Returns a usage error that names the corresponding option of the command line.
pub fn check_system(plan: &Plan) -> Result<()> {
    let system = plan.system();
    supported_operations(plan)?;
    for injection in plan.schedule.injections() {
        check_injection(plan, injection.fault, &injection.params)
            .map_err(|error| error.within(injection.fault.name))?;
    }
    maintenance::check(plan, &plan.schedule, system)
}

/// Checks that all values are in range.
pub(super) fn check_ranges(plan: &Plan) -> Result<()> {
    plan.settings.check()?;
    plan.calibration.measured.iter().try_for_each(super::Measured::check)?;
    within("assumed_heartbeat_ms", plan.heartbeat_ms(), TIMEOUT_MAX_MS)?;
    check_consistency(plan)?;

    // The version is used as the name of a directory, so it must not contain path separators.
    if let Some(program) = plan
        .program
        .iter()
        .chain(&plan.other_program)
        .find(|program| !program.version.is_empty() && !is_plain_name(&program.version))
    {
        return Err(Error::usage(format!("`{}` is not a version of {}", program.version, plan.system)));
    }

    check_size(plan)?;
    let topology = plan.topology();
    if topology.0[0].nodes.is_empty() {
        return Err(Error::usage(format!(
            "--nodes {}: that counts the voters of all groups, and leaves no node for [node]",
            plan.nodes
        )));
    }
    if topology.all().len() > NODES_MAX.into() {
        return Err(Error::usage(format!(
            "--nodes {}: with all groups, that makes more than {NODES_MAX} nodes",
            plan.nodes
        )));
    }
    plan.settings.parameters.check(plan.system(), plan.nodes)?;

    within("--concurrency", plan.concurrency.into(), PROCESSES_MAX.into())?;
    within("--rate", plan.rate.into(), RATE_MAX.into())?;
    time_within("--operation-timeout", plan.operation_timeout_ms, TIMEOUT_MAX_MS)?;
    time_within("--operation-timeout", plan.short_timeout_ms.unwrap_or(1), TIMEOUT_MAX_MS)?;

    if let Some(bytes) = plan.value_bytes {
        // raft-kv refuses a larger request, so the cluster would seem not to serve.
        within("--value-bytes", bytes.into(), if plan.system().is_built_in { 1 << 20 } else { 64 << 20 })?;
        if plan.client_options().object != Object::Register || !plan.system().client.takes_large_values() {
            return Err(Error::usage("--value-bytes: these clients cannot make values large")
                .help("choose --workload register; the client's table needs `large_values = true`"));
        }
    }

    time_within("--tcp rto_min_ms", plan.tcp.rto_min_ms.into(), TCP_RTO_MIN_MAX_MS)?;
    within("--tcp initial_window", plan.tcp.initial_window.into(), TCP_WINDOW_MAX)?;
    if !is_plain_name(&plan.tcp.congestion) || plan.tcp.congestion.len() > TCP_NAME_BYTES_MAX {
        return Err(Error::usage("--tcp congestion must be the name of an algorithm, such as cubic or reno"));
    }

    time_within("--time-limit", plan.time_limit_ms, STAGE_MAX_S * 1000)?;
    time_within("--recovery-limit", plan.recovery_limit_ms, STAGE_MAX_S * 1000)?;
    check_expectations(plan)
}

/// Whether the run checks a promise about time: a lease, the age of a read, or a stated outage limit.
pub(super) fn checks_durations(plan: &Plan) -> bool {
    plan.workloads().into_iter().any(Workload::has_leases)
        || matches!(plan.expectations.consistency, Consistency::StaleWithinMs(_))
        || plan.expectations.unavailable_max_ms.is_some()
}

/// Returns those operations of the workload that the clients of the system support. Fails
/// if the system does not support the settings or the workload.
pub(super) fn supported_operations(plan: &Plan) -> Result<Vec<OpKind>> {
    let system = plan.system();
    refuse_unused("in a stepped run", &[("--tcp", plan.stepped && !plan.tcp.is_default())])?;
    raft_kv_rules(plan.settings.bug.as_deref())?;
    system.check(plan.nodes, plan.program.as_ref(), &plan.settings)?;
    let mut kinds = Vec::new();
    for workload in plan.workloads() {
        for kind in operations_of(plan, workload)? {
            if !kinds.contains(&kind) {
                kinds.push(kind);
            }
        }
    }
    Ok(kinds)
}

fn operations_of(plan: &Plan, workload: &Workload) -> Result<Vec<OpKind>> {
    let system = plan.system();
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
    if workload.operation_kinds.contains(&OpKind::Watch) && !system.supports(workload.object, OpKind::Watch) {
        return refuse("has no client that watches from a revision", "register");
    }
    if workload.guard == Guard::Range && !system.client.has_leases() {
        return refuse("has no transactions that compare ranges of keys", "register");
    }
    workload::operation_kinds(workload, system)
}

/// Refuses a consistency level that no checker supports for the workload, because every verdict would be
/// unknown.
pub(super) fn check_consistency(plan: &Plan) -> Result<()> {
    workload::find_all(&plan.workload)?
        .into_iter()
        .try_for_each(|workload| check_consistency_of(plan, workload))
}

fn check_consistency_of(plan: &Plan, workload: &Workload) -> Result<()> {
    let &Workload { name, object, consistency: usual, .. } = workload;
    let refuse = |message: String, help: &str| Err(Error::usage(message).help(help));
    match plan.expectations.consistency {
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
        level @ (Consistency::Stale | Consistency::StaleWithinMs(_)) if object != Object::Register => refuse(
            format!(
                "--consistency {level}: the age of a read can be checked only for registers, not for {name}"
            ),
            "choose --workload register, or --consistency sequential",
        ),
        _ => Ok(()),
    }
}

/// Checks that a script may hold messages and advance single clocks.
fn check_step_commands(plan: &Plan) -> Result<()> {
    let system = plan.system();
    let has_sessions = plan.workloads().iter().any(|workload| workload.object == Object::Election);
    if let Some(reason) = plan.calibration.obstacle(Trial::Stepping).filter(|_| !plan.stepped) {
        return Err(Error::usage(format!("it needs a stepped run, which is not possible here: {reason}")));
    }
    let (reason, help) = if !plan.stepped {
        ("it needs a stepped run", "add --mode stepped")
    } else if !system.shows_leader {
        ("the system does not show its leader", "add `library` or a [leader] section to its description")
    } else if plan.expectations.unavailable_max_ms.is_some() {
        ("held messages would count towards the limit of an outage", "leave out --unavailable-max")
    } else if !plan.main_workload().is_plain() || has_sessions || checks_durations(plan) {
        ("the promises of this workload rely on clocks", "choose --workload register")
    } else {
        return Ok(());
    };
    Err(Error::usage(reason).help(help))
}

/// Checks that the system has the process, the action and the failpoint that the settings of a fault
/// name.
pub(super) fn check_injection(plan: &Plan, fault: &Fault, params: &Params) -> Result<()> {
    let name = &plan.system;
    let is_late = is_before_boot(params);
    if plan.stepped && fault.needs == Needs::Packets {
        return Err(Error::usage("it acts through TCP's timers, which cannot be stepped")
            .help("choose --mode real-time"));
    }
    if fault.needs == Needs::Steps {
        check_step_commands(plan)?;
    }
    if fault.needs == Needs::Threads && !plan.stepped {
        return Err(Error::usage("it needs a stepped run").help("add --mode stepped"));
    }

    if let Some(process) = params.optional_word(NAMED_PROCESS.name) {
        let further: Vec<_> = plan
            .system()
            .of_each_group()
            .flat_map(|group| group.processes.keys())
            .map(String::as_str)
            .collect();
        let error = Error::usage(format!("{name} has no process `{process}`"));
        if further.is_empty() {
            return Err(error
                .help("remove the setting: without [processes] in a description, a node is a single unit"));
        }
        if process != MAIN_PROCESS && !further.contains(&process) {
            return Err(error.help(format!("its processes are {MAIN_PROCESS}, {}", further.join(", "))));
        }
    }

    let system = plan.system();
    if is_late && (!system.file.has(Action::Members) || system.starts_in_order() || !system.steps.is_empty())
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
        && let Some(points) = &plan.system().failpoints
        && !points.all().contains(&point)
    {
        return Err(Error::usage(format!("{name} has no failpoint `{point}`"))
            .help(format!("its failpoints are {}", points.all().join(", "))));
    }
    Ok(())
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
    for step in &script.written() {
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
