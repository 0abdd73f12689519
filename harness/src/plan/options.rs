//! Resolves the options of a run, once. Each option gets its value from the first of these layers that has
//! one:
//!
//! 1. the command line, or the entry of a suite;
//! 2. what the seed draws in a search, or what the sides of a comparison share;
//! 3. `prefers` and `nodes` of the named scenarios, as far as the layers above and the system allow;
//! 4. `[defaults]` and `[settings]` of the description;
//! 5. the workload;
//! 6. the general defaults in this file. Those of the clients do not depend on the faults.

use std::sync::Arc;

use nemesis::faults::Needs;
use nemesis::faults::selection::Choice;
use nemesis::script::Line;
use sandbox::net::Tcp;
use serde_json::json;
use systems::System;
use systems::error::{Error, Result};
use systems::parameters::{Assignments, Value};

use super::scenarios::TOUR;
use super::{Plan, expectations, timers, validate};
use crate::spec::scenario::Scenario;
use crate::spec::{ClientTimeouts, Mode, RunSpec};
use crate::workload::{self, TimeoutPolicy, Workload};

const WORKLOAD: &str = "register";
/// The range of the requests per second of a run in real time. Client programs always get the minimum.
const RATE_MIN: u64 = 100;
const RATE_MAX: u64 = 300;
const CONCURRENCY_MIN: u32 = 10;
pub(crate) const OPERATION_TIMEOUT_MS: u64 = 2000;
const RECOVERY_LIMIT_S: u64 = 20;
/// The time limit, in seconds or in election timeouts, whichever is longer. That is enough for about eight
/// faults.
const TIME_LIMIT: u64 = 30;
/// The requests per election timeout.
pub(crate) const RATE_PER_ELECTION: u64 = 35;
const STEPPED_RATE_PER_ELECTION: u64 = 20;

/// The source of the scripts of a run.
#[derive(Clone, Debug)]
pub(crate) enum FaultSource {
    /// The parts of `tour.toml` that are possible.
    Tour,
    /// These scenarios, in order.
    Named(Vec<Arc<Scenario>>),
    /// These faults, at random times.
    Random(Vec<Choice>),
    /// The caller chooses the scripts, and passes them to [`Planner::complete`](super::Planner::complete).
    Supplied,
}

impl FaultSource {
    /// No faults.
    pub(crate) const NONE: Self = Self::Random(Vec::new());

    /// Whether some of its faults may need this capability.
    pub(super) fn may_use(&self, needs: Needs) -> bool {
        let is_such =
            |line: &Line| matches!(line, Line::Inject(injection, _) if injection.fault.needs == needs);
        match self {
            Self::Tour => TOUR.iter().flat_map(|scenario| scenario.lines.iter().flatten()).any(is_such),
            Self::Named(scenarios) => {
                scenarios.iter().flat_map(|scenario| scenario.lines.iter().flatten()).any(is_such)
            }
            Self::Random(choices) => choices.iter().any(|choice| choice.fault.needs == needs),
            Self::Supplied => true,
        }
    }
}

/// The names of the workloads that a run with these options has on a system.
fn workloads_on<'a>(spec: &'a RunSpec, system: &'a System) -> &'a str {
    let first =
        if system.workload.is_some() { Some(&workload::CUSTOM) } else { workload::known_to(system).next() };
    let usual = first.map_or(WORKLOAD, |workload| workload.name);
    spec.workload.as_deref().or(system.defaults.workload.as_deref()).unwrap_or(usual)
}

/// Returns a checked plan without faults. `programs` has the system, its programs, their calibration and the
/// date. `chosen` has the layers 2 and 3.
pub(super) fn resolve(
    programs: &Plan,
    given: &RunSpec,
    chosen: &RunSpec,
    source: &FaultSource,
) -> Result<Plan> {
    let system = programs.system();
    let spec = given.over(chosen);
    let workloads = workloads_on(&spec, system);
    let all = workload::find_all(workloads)?;
    let workload = all[0];

    let has_reads = all.iter().any(|one| one.has_reads());
    let described = if has_reads { system.defaults.consistency.as_ref() } else { None };
    let consistency = match spec.consistency.as_ref().or(described) {
        Some(text) => {
            text.parse().map_err(|reason| Error::usage(format!("--consistency {text}: {reason}")))?
        }
        None => workload.consistency,
    };

    let mut plan = Plan {
        format: crate::formats::PLAN.number,
        harness: env!("CARGO_PKG_VERSION").to_owned(),
        spec: Some(given.clone()),
        system: programs.system.clone(),
        described: programs.described.clone(),
        program: programs.program.clone(),
        other_program: programs.other_program.clone(),
        calibration: programs.calibration.clone(),
        date: programs.date,
        nodes: spec.cluster.nodes(system),
        settings: spec.cluster.settings(system),
        workload: workloads.to_owned(),
        value_bytes: spec.value_bytes,
        tcp: tcp(&spec.tcp.clone().unwrap_or_default())?,
        expectations: expectations::stated(system, consistency, spec.unavailable_max.map(|time| time.0)),
        stepped: spec.mode == Some(Mode::Stepped),
        ..Plan::default()
    };
    plan.settings.check()?;
    plan.assumed_heartbeat_ms = timers::assume_heartbeat_ms(&plan);
    plan.recovery_limit_ms = spec.recovery_limit.map_or_else(|| recovery_limit_ms(&plan), |time| time.0);
    set_clients(&mut plan, &spec, workload);

    let election_ms = plan.election_ms();
    let stated_s = system.defaults.time_limit_s.or(workload.load.map(|load| load.time_limit_s));
    plan.time_limit_ms = match (spec.time_limit, source, stated_s) {
        (Some(limit), ..) => limit.0,
        // The planner extends this limit to the length of the scripts.
        (None, FaultSource::Tour | FaultSource::Named(_), _) => 1,
        (None, _, Some(limit_s)) => limit_s.saturating_mul(1000),
        (None, _, None) => TIME_LIMIT * election_ms.max(1000),
    };

    validate::check_ranges(&plan)?;
    let operation_kinds = validate::supported_operations(&plan)?;
    Ok(Plan { expectations: expectations::of_options(&plan, operation_kinds), ..plan })
}

/// The default of `--recovery-limit`. One that the description states is meant for its own election timeout.
pub(super) fn recovery_limit_ms(plan: &Plan) -> u64 {
    let system = plan.system();
    let Some(stated_s) = system.defaults.recovery_limit_s else {
        return timers::service_limit_ms(plan, RECOVERY_LIMIT_S * 1000);
    };
    let stated_ms = stated_s.saturating_mul(1000);
    stated_ms.max(stated_ms.saturating_mul(plan.election_ms()) / system.default_settings.election_ms.max(1))
}

/// Sets the number of the clients, their rate and their timeouts.
fn set_clients(plan: &mut Plan, spec: &RunSpec, workload: &Workload) {
    let system = plan.system();
    let election_ms = plan.election_ms();

    // A client with the short timeout gives up on a stuck leader before its successor is elected, and so is
    // free to use the successor at once. A client program gets more time, because it must be restarted after
    // a timeout.
    let short_ms = if system.client.is_program() {
        (2 * election_ms).max(1000)
    } else {
        (election_ms * 7 / 10).max(100)
    };

    let (per_node, rate_max) = if system.client.is_program() { (3, RATE_MIN) } else { (5, RATE_MAX) };
    // Requests are expensive in a stepped run, and a high rate is not needed to hit short windows of time.
    let rate = if plan.stepped {
        (STEPPED_RATE_PER_ELECTION * 1000).div_ceil(election_ms)
    } else {
        (RATE_PER_ELECTION * 1000 / election_ms).clamp(RATE_MIN, rate_max)
    } as u32;
    let concurrency = (u32::from(plan.servers()) * per_node).max(CONCURRENCY_MIN);
    plan.concurrency = spec.concurrency.or(workload.load.map(|load| load.concurrency)).unwrap_or(concurrency);
    plan.rate = spec.rate.or(workload.load.map(|load| load.rate)).unwrap_or(rate);

    // The other clients wait long enough to see what a node answers after its own internal timeout. That
    // needs some who keep writing meanwhile, and a client with a lock or a watch cannot move to another node.
    let timeouts = if workload.is_plain() && TimeoutPolicy::are_all_used(plan.concurrency, plan.servers()) {
        ClientTimeouts((8 * election_ms).clamp(OPERATION_TIMEOUT_MS, systems::TIMEOUT_MAX_MS), Some(short_ms))
    } else {
        ClientTimeouts(OPERATION_TIMEOUT_MS, None)
    };
    ClientTimeouts(plan.operation_timeout_ms, plan.short_timeout_ms) =
        spec.operation_timeout.unwrap_or(timeouts);
}

fn tcp(given: &Assignments) -> Result<Tcp> {
    let typed = given.0.iter().map(|(name, Value(text))| (name.clone(), text.parse().unwrap_or(json!(text))));
    serde_json::from_value(typed.collect()).map_err(|error| Error::usage(format!("--tcp: {error}")))
}

/// Returns what a scenario for this number of nodes must prefer to get the options of this plan: only
/// what differs from the defaults.
pub(crate) fn scenario_options(plan: &Plan) -> Vec<String> {
    if let Some(outline) = &plan.outline {
        return outline.scenario_options.clone();
    }

    let all = plan.options();
    let given = RunSpec::with(|spec| spec.cluster.nodes = Some(plan.nodes));
    let mut needed = all.to_settings();
    for option in all.to_settings() {
        let mut fewer = needed.clone();
        fewer.retain(|other| *other != option);
        let other = RunSpec::from_settings(&fewer.join(","))
            .and_then(|chosen| resolve(plan, &given, &chosen, &FaultSource::Named(Vec::new())));
        if other.is_ok_and(|other| other.options() == all) {
            needed = fewer;
        }
    }
    needed
}
