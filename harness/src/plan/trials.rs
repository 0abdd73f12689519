//! Plans the short runs of the [calibration](super::Calibration).

use std::sync::{Arc, LazyLock};

use evidence::Observable;
use nemesis::faults::{FAULTS, Needs};
use nemesis::script::Schedule;
use systems::error::{Error, Result};

use super::consent::Admitted;
use super::options::{FaultSource, RATE_PER_ELECTION, recovery_limit_ms, resolve};
use super::{Calibration, Plan, Planner, Trial};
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

impl Plan {
    /// Turns a stepped trial into a short run in real time. Its long limits cost nothing only if they are
    /// stepped.
    pub(crate) fn boot_in_real_time(&self) -> Self {
        let given = self.spec.as_ref().and_then(|spec| spec.recovery_limit);
        let mut plan = Self { stepped: false, schedule: Schedule::default(), ..self.clone() };
        plan.time_limit_ms = TRIAL_MS;
        plan.recovery_limit_ms = given.map_or_else(|| recovery_limit_ms(self), |time| time.0);
        plan.expectations.recovery_limit_ms = plan.recovery_limit_ms;
        plan
    }
}

impl Planner {
    /// Returns the plan of a calibration run, or why it is not possible. A size is tried in the `mode`.
    ///
    /// It uses the defaults of the description, so that one stored result serves all commands. It takes only
    /// those of the user's options that identify the system, its timers and its guarantees.
    pub(crate) fn trial(&self, trial: Trial, mode: Mode) -> Result<Admitted<Plan>> {
        self.trial_plan(trial, mode, true)
    }

    /// Returns the plan of [`Trial::Stepping`] without the measurement of the timers.
    pub(crate) fn unmeasured_trial(&self) -> Result<Admitted<Plan>> {
        self.trial_plan(Trial::Stepping, Mode::Stepped, false)
    }

    fn trial_plan(&self, trial: Trial, mode: Mode, may_measure: bool) -> Result<Admitted<Plan>> {
        let system = self.base.system();
        let mut spec = RunSpec::with(|spec| {
            spec.cluster.system.clone_from(&self.given.cluster.system);
            spec.cluster.binary.clone_from(&self.given.cluster.binary);
            spec.cluster.election_timeout = self.given.cluster.election_timeout;
            spec.cluster.heartbeat = self.given.cluster.heartbeat;
            spec.cluster.param = self.base.options().cluster.param;
            spec.cluster.nodes = trial.nodes().or(self.given.cluster.nodes).or(Some(self.trial_nodes()));
            spec.recovery_limit = self.given.recovery_limit;
            // With a single client, the stale reads that some systems allow do not fail the calibration.
            spec.concurrency = Some(1);
            spec.rate = Some(RATE_PER_ELECTION as u32);
            spec.time_limit = Some(Span(TRIAL_MS));
            if !self.base.checks_durations() {
                spec.workload.clone_from(&self.given.workload);
                spec.consistency.clone_from(&self.given.consistency);
            }
        });
        let programs =
            self.base.admit(Plan { calibration: Calibration::default(), ..Plan::clone(&self.base) })?;

        let mut measuring = None;
        match trial {
            Trial::RealTime => {}
            Trial::Stepping => {
                self.supports(Needs::Steps)?;
                system.defaults.not_stepped.as_ref().map_or(Ok(()), |reason| Err(Error::usage(reason)))?;
                spec.mode = Some(Mode::Stepped);
                measuring = self.measuring_plan(&programs, &spec).filter(|_| may_measure);

                let length_ms = STEPPED_TRIAL_TIMEOUTS * spec.cluster.settings(system).election_ms;
                spec.rate = Some((RATE_PER_ELECTION * TRIAL_MS).div_ceil(length_ms) as u32);
                spec.time_limit = Some(Span(length_ms));
            }
            Trial::OneNode | Trial::TwoNodes => {
                self.check_small_cluster()?;
                spec.mode = (mode == Mode::Stepped).then_some(mode);
            }
        }

        let mut plan = if let Some(plan) = measuring {
            plan
        } else {
            let source = FaultSource::NONE;
            let mut plan = resolve(&programs, &spec, &RunSpec::default(), &source)?.with_raft_settings();
            plan.set_schedule(Schedule::default(), &source);
            plan
        };

        // Faulty disks make a run slower and need more CPU, and any run of a search may get them.
        let context = self.context(&plan);
        let mut disk_faults = FAULTS.iter().filter(|fault| fault.needs == Needs::Disks);
        plan.measures_disks =
            self.source.may_use(Needs::Disks) && disk_faults.any(|fault| context.suits_any_script(fault));

        // The question is whether the system serves at all, and the recovery stage shows that.
        plan.expectations.ok_operations_min = 1;
        plan.expectations.operation_kinds.clear();
        self.base.admit(plan)
    }

    /// The size of a calibration run: three nodes, unless the description requires another number. A smaller
    /// cluster of Raft has a trial of its own. Any other system may be meant to run only at the planned size.
    fn trial_nodes(&self) -> u16 {
        let Plan { nodes, program, .. } = &*self.base;
        let system = self.base.system();
        let is_possible =
            |&size: &u16| system.check(size, program.as_ref(), &system.default_settings).is_ok();
        let largest = if system.shown.contains(Observable::Role) { 3.max(*nodes) } else { *nodes };
        (3..=largest).find(is_possible).unwrap_or(*nodes)
    }

    /// Returns the plan that measures the timers with the options of a trial; `None` if the logs show no Raft
    /// elections, or if the system allows no step commands.
    fn measuring_plan(&self, programs: &Admitted<Plan>, trial: &RunSpec) -> Option<Plan> {
        let spec = RunSpec { rate: Some(1), time_limit: None, ..trial.clone() };
        let source = FaultSource::Named(MEASUREMENT.clone());
        let mut plan = Self::for_programs(programs, &spec, source, self.support).ok()?.plan(1).ok()?;
        if !plan.is_measurable() {
            return None;
        }

        // The run has no faults of its own to prove, and a measurement that fails only has no result.
        plan.expectations.faults.clear();
        plan.expectations.every_step = false;
        plan.expectations.last_scenario = None;
        // The timeouts may be several times as long as the description says.
        plan.recovery_limit_ms = plan.recovery_limit_ms.max(plan.boot_limit().as_millis() as u64 * 2);
        plan.expectations.recovery_limit_ms = plan.recovery_limit_ms;
        Some(plan.with_raft_settings())
    }

    /// Fails unless the logs show Raft elections. Other protocols may not support a cluster of one or two
    /// nodes.
    pub(crate) fn check_small_cluster(&self) -> Result<()> {
        if self.base.expectations.shown.contains(Observable::Role) {
            return Ok(());
        }
        Err(Error::usage("only Raft is known to work with fewer than three nodes"))
    }
}
