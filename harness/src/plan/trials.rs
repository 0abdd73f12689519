//! Plans the short runs of the [calibration](super::Calibration).

use std::sync::{Arc, LazyLock};

use evidence::Observable;
use nemesis::faults::{FAULTS, Needs};
use nemesis::script::Schedule;
use systems::error::{Error, Result};

use super::consent::Admitted;
use super::expectations::{SchedulePurpose, recorded};
use super::options::{FaultSource, RATE_PER_ELECTION, recovery_limit_ms, resolve};
use super::planner::with_schedule;
use super::{Calibration, Plan, Planner, Trial, timers, validate};
use crate::spec::scenario::{self, Scenario};
use crate::spec::{Mode, RunSpec, Span};

/// The length of a calibration run in real time, and of a stepped one in election timeouts.
const TRIAL_MS: u64 = 2000;
const STEPPED_TRIAL_TIMEOUTS: u64 = 15;

/// The scenario that measures the timers.
static MEASUREMENT: LazyLock<Vec<Arc<Scenario>>> = LazyLock::new(|| {
    scenario::read("calibration.toml", include_str!("../../suites/scenarios/calibration.toml"))
        .expect("each test of a suite parses it")
});

/// Turns a stepped trial into a short run in real time. The long limits of the trial cost nothing only in
/// stepped time.
pub(crate) fn boot_in_real_time(trial: &Plan) -> Plan {
    let given = trial.spec.as_ref().and_then(|spec| spec.recovery_limit);
    let limit_ms = given.map_or_else(|| recovery_limit_ms(trial), |time| time.0);
    let plan =
        Plan { stepped: false, schedule: Schedule::default(), time_limit_ms: TRIAL_MS, ..trial.clone() };
    recorded::with_recovery_limit(plan, limit_ms)
}

/// Returns the plan of a calibration run, or why it is not possible. A size is tried in the `mode`.
///
/// The run uses the defaults of the description, so that one stored result serves all commands. It takes only
/// those of the user's options that identify the system, its timers and its guarantees.
pub(crate) fn plan(planner: &Planner, trial: Trial, mode: Mode) -> Result<Admitted<Plan>> {
    trial_plan(planner, trial, mode, true)
}

/// Returns the plan of [`Trial::Stepping`] without the measurement of the timers.
pub(crate) fn unmeasured_plan(planner: &Planner) -> Result<Admitted<Plan>> {
    trial_plan(planner, Trial::Stepping, Mode::Stepped, false)
}

fn trial_plan(planner: &Planner, trial: Trial, mode: Mode, may_measure: bool) -> Result<Admitted<Plan>> {
    let system = planner.base.system();
    let mut spec = RunSpec::with(|spec| {
        spec.cluster.system.clone_from(&planner.given.cluster.system);
        spec.cluster.binary.clone_from(&planner.given.cluster.binary);
        spec.cluster.election_timeout = planner.given.cluster.election_timeout;
        spec.cluster.heartbeat = planner.given.cluster.heartbeat;
        spec.cluster.param = planner.base.options().cluster.param;
        spec.cluster.nodes = trial.nodes().or(planner.given.cluster.nodes).or(Some(size(planner)));
        spec.recovery_limit = planner.given.recovery_limit;
        // With a single client, the stale reads that some systems allow do not fail the calibration.
        spec.concurrency = Some(1);
        spec.rate = Some(RATE_PER_ELECTION as u32);
        spec.time_limit = Some(Span(TRIAL_MS));
        if !validate::checks_durations(&planner.base) {
            spec.workload.clone_from(&planner.given.workload);
            spec.consistency.clone_from(&planner.given.consistency);
        }
    });
    let programs =
        planner.base.admit(Plan { calibration: Calibration::default(), ..Plan::clone(&planner.base) })?;

    let mut measuring = None;
    match trial {
        Trial::RealTime => {}
        Trial::Stepping => {
            planner.supports(Needs::Steps)?;
            system.defaults.not_stepped.as_ref().map_or(Ok(()), |reason| Err(Error::usage(reason)))?;
            spec.mode = Some(Mode::Stepped);
            measuring = measuring_plan(planner, &programs, &spec).filter(|_| may_measure);

            let length_ms = STEPPED_TRIAL_TIMEOUTS * spec.cluster.settings(system).election_ms;
            spec.rate = Some((RATE_PER_ELECTION * TRIAL_MS).div_ceil(length_ms) as u32);
            spec.time_limit = Some(Span(length_ms));
        }
        Trial::OneNode | Trial::TwoNodes => {
            check_small_cluster(planner)?;
            spec.mode = (mode == Mode::Stepped).then_some(mode);
        }
    }

    let mut plan = if let Some(plan) = measuring {
        plan
    } else {
        let source = FaultSource::NONE;
        let plan = resolve(&programs, &spec, &RunSpec::default(), &source)?;
        with_schedule(plan, Schedule::default(), &source, &SchedulePurpose::Calibration)
    };

    // Faulty disks make a run in real time need more CPU, and any run of a search may get them. The other
    // trials do without, so that tests with and without disk faults can share their results.
    let context = planner.context(&plan);
    let mut disk_faults = FAULTS.iter().filter(|fault| fault.needs == Needs::Disks);
    plan.measures_disks = trial == Trial::RealTime
        && planner.source.may_use(Needs::Disks)
        && disk_faults.any(|fault| context.suits_any_script(fault));
    planner.base.admit(plan)
}

/// The size of a calibration run: three nodes, unless the description requires another number. A smaller
/// cluster of Raft has a trial of its own. Any other system may be meant to run only at the planned size.
fn size(planner: &Planner) -> u16 {
    let Plan { nodes, program, .. } = &*planner.base;
    let system = planner.base.system();
    let is_possible = |&size: &u16| system.check(size, program.as_ref(), &system.default_settings).is_ok();
    let largest = if system.shown.contains(Observable::Role) { 3.max(*nodes) } else { *nodes };
    (3..=largest).find(is_possible).unwrap_or(*nodes)
}

/// Returns the plan that measures the timers with the options of a trial; `None` if the logs show no Raft
/// elections, or if the system allows no step commands.
fn measuring_plan(planner: &Planner, programs: &Admitted<Plan>, trial: &RunSpec) -> Option<Plan> {
    let spec = RunSpec { rate: Some(1), time_limit: None, ..trial.clone() };
    let source = FaultSource::Named(MEASUREMENT.clone());
    let planner = Planner::for_programs(programs, &spec, source, planner.support).ok()?;
    let plan = planner.plan_for(&SchedulePurpose::Calibration, 1).ok()?;

    // The timeouts may be several times as long as the description says.
    let limit_ms = plan.recovery_limit_ms.max(timers::boot_limit(&plan).as_millis() as u64 * 2);
    timers::is_measurable(&plan).then(|| recorded::with_recovery_limit(plan, limit_ms))
}

/// Fails unless the logs show Raft elections. Other protocols may not support a cluster of one or two
/// nodes.
pub(crate) fn check_small_cluster(planner: &Planner) -> Result<()> {
    if planner.base.expectations.shown.contains(Observable::Role) {
        return Ok(());
    }
    Err(Error::usage("only Raft is known to work with fewer than three nodes"))
}
