//! Resolves the options of a run, once. Each option gets its value from the first of these layers that has one:
//!
//! 1. the command line, or the entry of a suite;
//! 2. what the seed draws in a search, or what the sides of a comparison share;
//! 3. `prefers` and `nodes` of the named scenarios, as far as the layers above and the system allow;
//! 4. `[defaults]` and `[settings]` of the description;
//! 5. the workload;
//! 6. the general defaults in this file. Those of the clients do not depend on the faults.

use std::sync::Arc;

use checkers::Expectations;
use serde_json::json;

use super::{FORMAT, Plan};
use crate::error::{Error, Result};
use crate::search::{self, Combination};
use crate::spec::scenario::Scenario;
use crate::spec::syntax::plain;
use crate::spec::{ClientTimeouts, ClusterSpec, Mode, OnOff, RunSpec, SYSTEM, Span, refuse_unused};
use crate::workload::{self, TimeoutPolicy, Workload};
use nemesis::faults::selection::{self, Choice};
use nemesis::faults::{BASIC_FAULTS, Needs};
use nemesis::net::Tcp;
use nemesis::script::Line;
use systems::System;
use systems::parameters::{Assignments, Value};

/// The scenario of plain `harness test`.
const TOUR: &str = "tour";
const WORKLOAD: &str = "register";
/// The range of the requests per second of a run in real time. Client programs always get the minimum.
const RATE_MIN: u64 = 100;
const RATE_MAX: u64 = 300;
const CONCURRENCY_MIN: u32 = 10;
pub(crate) const OPERATION_TIMEOUT_MS: u64 = 2000;
const RECOVERY_LIMIT_S: u64 = 20;
/// The time limit, in seconds or in election timeouts, whichever is longer. That is enough for about eight faults.
const TIME_LIMIT: u64 = 30;
/// If the harness chooses the scenarios, it accelerates the clocks until an election timeout takes this much real time.
const FAST_ELECTION_MS: u64 = 200;
const DEFAULT_SPEED_MAX: u64 = 10;
/// The requests per election timeout.
pub(super) const RATE_PER_ELECTION: u64 = 35;
const STEPPED_RATE_PER_ELECTION: u64 = 20;

/// The source of the scripts of a run.
#[derive(Clone, Debug)]
pub(crate) enum FaultSource {
    /// These scenarios, in order.
    Named(Vec<Arc<Scenario>>),
    /// The seed or the queue of a search chooses among these combinations.
    Drawn(Vec<Combination>),
}

impl FaultSource {
    /// Only the row of random faults, with these choices.
    pub(crate) fn random(choices: Vec<Choice>) -> Self {
        Self::Drawn(vec![Combination::overlapping(choices)])
    }

    /// The faults, if that row is the only one. The user has then asked for each of them, so each must take effect.
    pub(super) fn choices(&self) -> Option<&[Choice]> {
        match self {
            Self::Drawn(combinations) if combinations.len() == 1 => combinations[0].choices(),
            _ => None,
        }
    }

    /// Whether the user has left the choice of the faults to the harness.
    pub(super) fn is_open(&self) -> bool {
        matches!(self, Self::Drawn(_)) && self.choices().is_none()
    }

    /// Whether some of its faults may need this capability.
    pub(super) fn may_use(&self, needs: Needs) -> bool {
        let is_such =
            |line: &Line| matches!(line, Line::Inject(injection, _) if injection.fault.needs == needs);
        match self {
            Self::Named(scenarios) => {
                scenarios.iter().flat_map(|own| own.lines.iter().flatten()).any(is_such)
            }
            Self::Drawn(_) => {
                self.choices().is_none_or(|choices| choices.iter().any(|choice| choice.fault.needs == needs))
            }
        }
    }

    pub(super) fn of(spec: &RunSpec, system: &System, is_search: bool) -> Result<Self> {
        let random = |list: &str| selection::parse(list).map(Self::random).map_err(Error::usage);
        match (&spec.faults, &spec.scenario) {
            (Some(_), Some(_)) => Err(Error::usage("--scenario cannot be used with --faults")),
            (Some(list), None) => random(list),
            (None, Some(list)) => {
                let selected = search::select(list, system)?;
                if !is_search
                    && !spec.draws_scenarios()
                    && let Some(scenarios) = selected.iter().map(|named| named.scenario(None, 0)).collect()
                {
                    return Ok(Self::Named(scenarios));
                }
                Ok(Self::Drawn(selected))
            }
            (None, None) if is_search || !system.is_built_in => {
                search::select("all", system).map(Self::Drawn)
            }
            (None, None) => random(&BASIC_FAULTS.join(",")),
        }
    }
}

impl RunSpec {
    /// Selects the scenario `tour` for a plain run of raft-kv. Any option that changes the faults, the clients or the timing
    /// disables it.
    pub(crate) fn or_tour(mut self) -> Self {
        let mut rest = Self { mode: None, ..self.clone() };
        rest.cluster = ClusterSpec { bug: None, pre_vote: None, check_quorum: None, ..rest.cluster };
        rest.cluster.system.take_if(|system| system == SYSTEM);
        rest.cluster.nodes.take_if(|nodes| (3..=9).contains(nodes));
        if rest == Self::default() {
            self.scenario = Some(TOUR.to_owned());
        }
        self
    }

    /// Whether the harness chooses the scenarios: with `--scenario all`, or by default if no faults are named.
    pub(crate) fn draws_scenarios(&self) -> bool {
        if let Some(list) = &self.scenario {
            return list.split(',').any(|name| name.trim() == "all");
        }
        self.faults.is_none()
    }

    fn workloads_on<'a>(&'a self, system: &'a System) -> &'a str {
        let first = if system.workload.is_some() {
            Some(&workload::CUSTOM)
        } else {
            workload::known_to(system).next()
        };
        let usual = first.map_or(WORKLOAD, |workload| workload.name);
        self.workload.as_deref().or(system.defaults.workload.as_deref()).unwrap_or(usual)
    }
}

/// Returns a checked plan without faults. `programs` has the system, its programs, their calibration and the date. `chosen` has
/// the layers 2 and 3.
pub(super) fn resolve(
    programs: &Plan,
    given: &RunSpec,
    chosen: &RunSpec,
    source: &FaultSource,
) -> Result<Plan> {
    let system = programs.system();
    let spec = given.over(chosen);
    let workloads = spec.workloads_on(system);
    let workload = workload::find_all(workloads)?[0];
    let consistency = match &spec.consistency {
        Some(text) => {
            text.parse().map_err(|reason| Error::usage(format!("--consistency {text}: {reason}")))?
        }
        None => workload.consistency,
    };
    let recovery_s = system.defaults.recovery_limit_s.unwrap_or(RECOVERY_LIMIT_S);
    let mut plan = Plan {
        format: FORMAT,
        harness: env!("CARGO_PKG_VERSION").to_owned(),
        spec: Some(given.clone()),
        system: programs.system.clone(),
        described: programs.described.clone(),
        program: programs.program.clone(),
        other_program: programs.other_program.clone(),
        calibration: programs.calibration.clone(),
        date: programs.date,
        nodes: spec.cluster.nodes(),
        settings: spec.cluster.settings(system),
        workload: workloads.to_owned(),
        value_bytes: spec.value_bytes,
        recovery_limit_ms: spec.recovery_limit.map_or(recovery_s.saturating_mul(1000), |time| time.0),
        tcp: tcp(&spec.tcp.clone().unwrap_or_default())?,
        expectations: Expectations {
            consistency,
            unavailable_max_ms: spec.unavailable_max.map(|time| time.0),
            shown: system.shown.clone(),
            ..Expectations::default()
        },
        stepped: spec.mode == Some(Mode::Stepped),
        ..Plan::default()
    };
    plan.settings.check()?;
    plan.expectations.speed = Some(speed(&plan, &spec, source)?).filter(|speed| *speed != 1);
    set_clients(&mut plan, &spec, workload);
    let election_ms = plan.settings.election_ms;
    let stated_s = system.defaults.time_limit_s.or(workload.load.map(|load| load.time_limit_s));
    // A time limit is real time, unless the user has chosen the speed too.
    let factor = if given.speed.is_none() { u64::from(plan.speed()) } else { 1 };
    plan.time_limit_ms = match (spec.time_limit, source, stated_s) {
        (Some(limit), ..) => limit.0.saturating_mul(factor),
        // `set_schedule` extends it to the length of the scripts.
        (None, FaultSource::Named(_), _) => 1,
        (None, _, Some(limit_s)) => limit_s.saturating_mul(1000 * factor),
        (None, _, None) => TIME_LIMIT * election_ms.max(1000 * factor),
    };
    plan.check_ranges()?;
    plan.expectations.operation_kinds = plan.supported_operations()?;
    Ok(plan)
}

fn speed(plan: &Plan, spec: &RunSpec, source: &FaultSource) -> Result<u32> {
    if plan.stepped {
        refuse_unused("in a stepped run", &[("--speed", spec.speed.is_some_and(|speed| speed != 1))])?;
        return Ok(1);
    }
    if let Some(speed) = spec.speed {
        return Ok(speed);
    }
    let may_be_fast = source.is_open() && spec.recovery_limit.is_none() && plan.needs_real_time().is_none();
    Ok(if may_be_fast {
        wanted_speed(plan.system(), plan.settings.election_ms).min(plan.calibration.speed_max.unwrap_or(1))
    } else {
        1
    })
}

/// The clock speed for scenarios that the harness chooses, before the calibration limits it.
pub(super) fn wanted_speed(system: &System, election_ms: u64) -> u32 {
    system.defaults.speed.unwrap_or((election_ms / FAST_ELECTION_MS).clamp(1, DEFAULT_SPEED_MAX) as u32)
}

/// Sets the number of the clients, their rate and their timeouts.
fn set_clients(plan: &mut Plan, spec: &RunSpec, workload: &Workload) {
    let system = plan.system();
    let election_ms = plan.settings.election_ms;
    let speed = u64::from(plan.speed());
    // A client with the short timeout gives up on a stuck leader before its successor is elected, and so is free to use the
    // successor at once. A client program gets more time, because it must be restarted after a timeout.
    let short_ms = if system.client.is_program() {
        (2 * election_ms).max(1000 * speed)
    } else {
        (election_ms * 7 / 10).max(100 * speed)
    };
    let (per_node, rate_max) = if system.client.is_program() { (3, RATE_MIN) } else { (5, RATE_MAX) };
    // Requests are expensive in a stepped run, and a high rate is not needed to hit short windows of time.
    let rate = if plan.stepped {
        (STEPPED_RATE_PER_ELECTION * 1000).div_ceil(election_ms)
    } else {
        (RATE_PER_ELECTION * speed * 1000 / election_ms).clamp(RATE_MIN, rate_max)
    } as u32;
    let concurrency = (u32::from(plan.servers()) * per_node).max(CONCURRENCY_MIN);
    plan.concurrency = spec.concurrency.or(workload.load.map(|load| load.concurrency)).unwrap_or(concurrency);
    plan.rate = spec.rate.or(workload.load.map(|load| load.rate)).unwrap_or(rate);
    // The other clients wait long enough to see what a node answers after its own internal timeout. That needs some who keep
    // writing meanwhile, and a client with a lock or a watch cannot move to another node.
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

impl Plan {
    /// Returns what a scenario for this number of nodes must prefer to get the options of this plan: only what differs from the
    /// defaults.
    pub(crate) fn scenario_options(&self) -> Vec<String> {
        let all = self.options();
        let given = RunSpec::with(|spec| spec.cluster.nodes = Some(self.nodes));
        let mut needed = all.to_settings();
        for option in all.to_settings() {
            let mut fewer = needed.clone();
            fewer.retain(|other| *other != option);
            let plan = RunSpec::from_settings(&fewer.join(","))
                .and_then(|chosen| resolve(self, &given, &chosen, &FaultSource::Named(Vec::new())));
            if plan.is_ok_and(|plan| plan.options() == all) {
                needed = fewer;
            }
        }
        needed
    }

    /// Returns the options that give another run the cluster and the clients of this one. The reverse of [`resolve`].
    pub(crate) fn options(&self) -> RunSpec {
        let settings = &self.settings;
        let tcp = json!(self.tcp);
        let tcp =
            tcp.as_object().into_iter().flatten().map(|(name, value)| (name.clone(), Value(plain(value))));
        RunSpec {
            cluster: ClusterSpec {
                nodes: Some(self.nodes),
                param: (!settings.parameters.is_empty()).then(|| settings.parameters.clone()),
                pre_vote: settings.pre_vote.map(OnOff::from),
                check_quorum: settings.check_quorum.map(OnOff::from),
                heartbeat: Some(Span(settings.heartbeat_ms)),
                election_timeout: Some(Span(settings.election_ms)),
                snapshot_entries: Some(settings.snapshot_entries),
                reads: Some(settings.reads),
                unsafe_no_fsync: settings.unsafe_no_fsync,
                ..ClusterSpec::default()
            },
            speed: self.expectations.speed,
            mode: self.stepped.then_some(Mode::Stepped),
            workload: Some(self.workload.clone()),
            tcp: Some(Assignments(tcp.collect())),
            rate: Some(self.rate),
            concurrency: Some(self.concurrency),
            value_bytes: self.value_bytes,
            operation_timeout: Some(ClientTimeouts(self.operation_timeout_ms, self.short_timeout_ms)),
            consistency: Some(self.expectations.consistency.to_string()),
            recovery_limit: Some(Span(self.recovery_limit_ms)),
            unavailable_max: self.expectations.unavailable_max_ms.map(Span),
            ..RunSpec::default()
        }
    }
}
