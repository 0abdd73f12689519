//! Draws the plan of a seed from a configuration, with the expectations of the checkers.
//!
//! Drawing a plan is a pure function: the same configuration and seed give the same plan, byte for byte. The plan
//! defines the client requests and the faults, but not how the processes interleave, which depends on the machine.
//!
//! Each purpose (operations, faults, targets, packets, nodes) has its own stream of random numbers, so that adding a
//! fault does not change the operations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checkers::{Exception, Expectations, ExpectedFault, MajorityService, SITUATIONS, ServiceTimes};
use nemesis::draw::{DrawError, ScheduleSpec, draw, impossible};
use nemesis::faults::Needs;
use nemesis::schedule::{BASIC_FAULTS, Schedule, Step};
use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use systems::{System, names};

use super::{FORMAT, Plan, RunConfig, Streams, Variety, maintenance, swarm};
use crate::error::{Error, Result};
use crate::spec::left_out::{LeftOut, Omitted};
use crate::workload::Workload;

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
    let (system, workload, operation_kinds) = config.supported_operations()?;
    config.check_consistency()?;
    let [operations, faults, targets, packets, nodes] = [1, 2, 3, 4, 5].map(|purpose| stream(seed, purpose));
    let streams = Streams { operations, faults, targets, packets, nodes };
    let is_check_quorum_requested = config.settings.has_check_quorum();
    let mut drawn = config.clone();
    if config.variety == Variety::Swarm {
        drawn = swarm::draw(config, stream(seed, SETTINGS));
        system.adapt(config.nodes, config.program.as_ref(), &mut drawn.settings);
    }
    drawn.operation_timeout_ms = swarm::operation_timeout_ms(&drawn, stream(seed, OPERATION_TIMEOUT));
    let config = &drawn;
    let is_leader_visible = system.facts().shows_leader;
    let mut of_tactics = LeftOut::default();
    let schedule = match (schedule, &config.scenario) {
        (Some(schedule), _) => schedule.clone(),
        _ if !config.tactics.is_empty() => config.draw_tactics(streams.faults, system, &mut of_tactics)?,
        (None, Some(scenario)) => {
            scenario.schedule(config.nodes, Duration::from_millis(config.time_limit_ms))?
        }
        (None, None) => random(config, streams.faults, system)?,
    };
    if !is_leader_visible && schedule.needs_leader() {
        let (name, system) = (config.scenario.as_ref().map_or("", |scenario| &scenario.name), system.name());
        let message = format!("--scenario {name}: a step targets the leader, which {system} does not report");
        return Err(Error::usage(message)
            .help("add `library` or a [leader] section to the description of the system"));
    }
    maintenance::check(config, &schedule, system)?;
    super::validate::check_steps(&schedule, system)?;
    let is_check_quorum_drawn_off = is_check_quorum_requested && !config.settings.has_check_quorum();
    let mut left_out = left_out(config, &schedule, is_leader_visible);
    left_out.extend(&of_tactics);
    for kind in workload.operation_kinds.iter().filter(|kind| !operation_kinds.contains(kind)) {
        let reason = format!("the clients of {} do not support it", system.name());
        left_out.add(Omitted::Operation, kind.name(), reason);
    }
    let situations = required_situations(config, system)?;
    let bounds =
        config.scenario.as_ref().map(|scenario| scenario.bounds(&config.settings)).unwrap_or_default();
    let description = config.described.as_ref().map(|file| &file.description);
    let declared = description.iter().flat_map(|file| &file.exceptions);
    let mut exceptions =
        BTreeMap::from_iter(declared.map(|(exception, why)| (*exception, why.reason().to_owned())));
    let switches = [config.settings.pre_vote, config.settings.check_quorum];
    // A scenario exists to show the effect of these settings. Other faults last until the failover, and meet it by chance.
    if config.scenario.is_none() && switches.contains(&Some(false)) {
        let reason = "without PreVote or CheckQuorum, a partial partition may prevent every election";
        exceptions.entry(Exception::PartialPartition).or_insert(reason.to_owned());
    }
    let expectations = Expectations {
        nodes: config.node_ids(),
        operation_kinds,
        ok_operations_min: config.ok_operations_min(),
        faults: expected_faults(&schedule, config.scenario.is_some()),
        // A scenario states its own purpose by situations, by a lower bound, or by forbidding something altogether.
        successor: config.scenario.is_none()
            || (situations.is_empty()
                && bounds.iter().all(|bound| bound.at_least.is_none() && bound.at_most != Some(0))),
        situations,
        recovery_limit_ms: config.recovery_limit_ms,
        raft: None,
        speed: config.expectations.speed,
        last_tactic: None,
        complete: true,
        consistency: config.expectations.consistency,
        trace_coverage: system.facts().trace_coverage,
        observables: system.facts().evidence().observables,
        unavailable_max_ms: config
            .expectations
            .unavailable_max_ms
            .filter(|_| !is_check_quorum_drawn_off)
            .map(|limit_ms| limit_ms + config.idle_ms.unwrap_or(0)),
        majority_service: majority_service(config, system, workload, is_check_quorum_drawn_off),
        exceptions,
        bounds,
    };
    let mut plan = Plan {
        format: FORMAT,
        harness: env!("CARGO_PKG_VERSION").to_owned(),
        seed,
        scenario: config.scenario.as_ref().map(|scenario| scenario.name.clone()),
        overtime_ms: (config.program.is_some() && config.scenario.is_none()).then_some(config.time_limit_ms),
        streams,
        left_out,
        schedule,
        expectations,
        ..drawn.base
    };
    if plan.has_tactics() {
        plan.set_tactics(plan.schedule.clone());
    }
    Ok(plan.in_environment(None))
}

/// What the configuration leaves out, and its faults that the schedule does not contain.
fn left_out(config: &RunConfig, schedule: &Schedule, is_leader_visible: bool) -> LeftOut {
    let mut left_out = config.left_out.clone();
    if config.scenario.is_some() || !config.tactics.is_empty() {
        return left_out;
    }
    let impossible = impossible(&schedule_spec(config, is_leader_visible));
    for name in config.faults.iter().map(|choice| choice.fault.as_str()) {
        match impossible.iter().find(|(fault, _)| *fault == name) {
            Some((_, reason)) => left_out.add(Omitted::Fault, name, reason),
            None if schedule.steps.iter().any(|step| step.fault == name) => (),
            None => left_out.add(Omitted::Fault, name, "not drawn; other seeds draw other faults"),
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

fn random(config: &RunConfig, seed: u64, system: &dyn System) -> Result<Schedule> {
    let is_leader_visible = system.facts().shows_leader;
    // The usual durations suit the failover of raft-kv. That of another program may take much longer.
    let drawn = draw(&schedule_spec(config, is_leader_visible), seed).map(|schedule| match config.program {
        Some(_) => schedule.with_successor(config.time_limit_ms / 2),
        None => schedule,
    });
    let drawn = drawn.map(|schedule| match system.facts().is_dense {
        // The recovery time of a system that a user describes is not known. So each fault waits until all nodes serve
        // clients again. Without waits between the faults, the cluster could be unavailable for most of the run.
        false => schedule.between_service(config.recovery_limit_ms),
        true => schedule,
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

/// Whether a connected majority must serve requests. Without CheckQuorum, even a correct system may not. So this is not
/// judged if `--swarm` turned CheckQuorum off. If the user did, a scenario shows the effect of the setting.
fn majority_service(
    config: &RunConfig,
    system: &dyn System,
    workload: &Workload,
    is_check_quorum_drawn_off: bool,
) -> MajorityService {
    if is_check_quorum_drawn_off {
        return MajorityService::NotJudged(
            "without CheckQuorum, an old leader may keep a majority from electing another".to_owned(),
        );
    }
    if workload.lease.is_some() {
        let reason = format!("updates of {} fail without a lease, also in a healthy cluster", workload.name);
        return MajorityService::NotJudged(reason);
    }
    let stated_ms = config.described.as_ref().and_then(|file| file.description.settings.failover_ms);
    let elections_ms =
        system.facts().elects_within.map(|timeouts| config.settings.election_ms.saturating_mul(timeouts));
    let Some(failover_ms) = stated_ms.or(elections_ms).or(config.expectations.unavailable_max_ms) else {
        return MajorityService::NotJudged(
            match config
                .described
                .as_ref()
                .filter(|file| file.description.settings.failover_timeouts.is_none())
            {
                Some(_) => "the description states neither `settings.election_ms` nor `settings.failover_ms`"
                    .to_owned(),
                None => {
                    format!("{} has no documented limit for a failover; see --unavailable-max", system.name())
                }
            },
        );
    };
    // Without PreVote, a candidate that cannot win delays the one that can, and drawn faults bring that about.
    let attempts = if config.scenario.is_none() && config.settings.pre_vote == Some(false) { 2 } else { 1 };
    let unobserved_ms =
        if config.operation_timeout_ms > PROMPT_TIMEOUT_MAX_MS { config.operation_timeout_ms } else { 0 };
    MajorityService::Required(ServiceTimes {
        limit_ms: failover_ms
            .saturating_mul(attempts)
            .saturating_add(unobserved_ms + config.idle_ms.unwrap_or(0)),
        answer_ms: config.settings.election_ms,
        operation_timeout_ms: config.operation_timeout_ms,
    })
}

/// Returns the faults that the run must inject: each kind of fault in the schedule, at least once. A scenario must
/// make all its changes of version, because each one depends on the earlier ones, and every kill, pause and partition that
/// waits for no condition.
fn expected_faults(schedule: &Schedule, is_scenario: bool) -> Vec<ExpectedFault> {
    let names = schedule.steps.iter().map(|step| step.fault.clone()).collect::<BTreeSet<_>>();
    let is_required = |step: &&Step| {
        maintenance::needs(step, Needs::Versions)
            || (BASIC_FAULTS.contains(&&*step.fault) && step.trigger.is_none())
    };
    let required = || schedule.steps.iter().filter(|step| is_scenario && is_required(step));
    let times = |name: &str| required().filter(|step| step.fault == name).count().max(1) as u64;
    names.into_iter().map(|name| ExpectedFault { times: times(&name), name }).collect()
}

/// Checks the required situations: each situation must exist, and the system must record the events from which the
/// situation is detected. If the system can show no situation of a scenario, all of them stay required: the run can still
/// find a violation, but it cannot be valid.
fn required_situations(config: &RunConfig, system: &dyn System) -> Result<Vec<String>> {
    let known = |name: &String| {
        let situation =
            names::find("situation", name, SITUATIONS.iter().copied(), |situation| situation.name)?;
        let Some(fields) = situation.lacks(&system.facts().evidence()) else {
            return Ok(situation.name.to_owned());
        };
        let message =
            format!("--require-situation {name}: {} does not record the necessary events", system.name());
        Err(Error::usage(message).help(format!("the situation needs {fields} in a description")))
    };
    let mut required = config.required_situations.iter().map(known).collect::<Result<Vec<_>>>()?;
    let of_scenario =
        config.scenario.iter().flat_map(|scenario| scenario.situations(&config.settings)).collect::<Vec<_>>();
    if of_scenario.iter().all(|name| known(name).is_err()) {
        required.extend(of_scenario);
    }
    Ok(required)
}
