//! Draws the plan of a seed.
//!
//! The [`Planner`] resolves the user's options once, into a base plan without faults. For each seed, it
//! copies that plan and draws a schedule. Options that the user has set are binding, and an impossible one is
//! an error. Options that a scenario or the caller only prefers are dropped if they are impossible.
//!
//! The same options, calibration, date and seed give the same plan, byte for byte, whatever has run before. A
//! planted bug does not change the schedule, so a run and its control get the same faults.

use std::sync::{Arc, LazyLock};

use evidence::Observable;
use evidence::text::joined;
use nemesis::faults::{FAULTS, Needs, Params};
use nemesis::script::{Schedule, Script};
use systems::error::{Error, Result};
use systems::{Settings, fetch};

use super::consent::Admitted;
use super::context::{ChosenBy, FaultSupport, ScheduleContext};
use super::options::{FaultSource, RATE_PER_ELECTION, resolve};
use super::validate::check_script;
use super::{Calibration, Plan, Trial, maintenance};
use crate::spec::faults::this_machine;
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::scenario::{self, Scenario};
use crate::spec::{Mode, RunSpec, Span};

/// The length of a calibration run in real time, and of a stepped one in election timeouts.
const TRIAL_MS: u64 = 2000;
const STEPPED_TRIAL_TIMEOUTS: u64 = 15;

/// The heartbeats per election timeout if the harness chooses to step; etcd allows no fewer. Heartbeats are
/// most of the messages, and so most of the cost, of such a run. Few are enough, because machine load cannot
/// delay them in stepped time.
const STEPPED_HEARTBEATS: u64 = 5;

/// An election timeout within which both ends of a reset connection can wait out a back-off of a second.
const LONG_TIMEOUT_MS: u64 = 4000;

/// The scenario that measures the timers.
static MEASUREMENT: LazyLock<Vec<Arc<Scenario>>> = LazyLock::new(|| {
    scenario::read("calibration.toml", include_str!("../../suites/scenarios/calibration.toml"))
        .expect("each test of a suite parses it")
});

/// Draws the plans for one set of options.
#[derive(Clone)]
pub struct Planner {
    /// The plan with only the user's options and their defaults, and no faults. Drawn plans have its
    /// programs, so they are [admitted](Admitted::admit) through it.
    pub base: Admitted<Plan>,
    pub(crate) source: FaultSource,
    pub(crate) given: RunSpec,
    /// See [`prefer`](Self::prefer).
    preferred: RunSpec,
    support: FaultSupport,
}

impl Planner {
    /// Checks the options, and downloads the programs or starts them to learn their versions.
    ///
    /// # Errors
    ///
    /// Fails if an option is invalid or the system is not available. A usage error names the invalid option.
    pub(crate) fn new(given: &Admitted<RunSpec>, source: FaultSource, support: FaultSupport) -> Result<Self> {
        let (system, _) = given.cluster.system()?;
        // A download can take minutes, so first report the mistakes that do not depend on its files.
        if !system.download.is_empty() && given.cluster.binary.is_none() {
            Self::check_offline(given, source.clone(), support)?;
        }
        Self::for_programs(&given.programs(fetch::program)?, given, source, support)
    }

    /// Checks the options without a download.
    pub(crate) fn check_offline(
        given: &Admitted<RunSpec>,
        source: FaultSource,
        support: FaultSupport,
    ) -> Result<()> {
        Self::for_programs(&given.programs(fetch::placeholder)?, given, source, support)?.plan(1).map(drop)
    }

    /// Like [`new`](Self::new), for a run without faults.
    pub(crate) fn faultless(given: &Admitted<RunSpec>) -> Result<Self> {
        Self::new(given, FaultSource::NONE, this_machine)
    }

    /// Begins to check or draw the scripts for a plan.
    pub(crate) fn context<'a>(&self, plan: &'a Plan) -> ScheduleContext<'a> {
        ScheduleContext::new(std::slice::from_ref(plan), self.support)
    }

    /// A planner for the system and the programs of another plan.
    pub(crate) fn with_programs(
        programs: &Admitted<Plan>,
        given: &RunSpec,
        source: FaultSource,
    ) -> Result<Self> {
        Self::for_programs(programs, given, source, this_machine)
    }

    pub(crate) fn for_programs(
        programs: &Admitted<Plan>,
        given: &RunSpec,
        source: FaultSource,
        support: FaultSupport,
    ) -> Result<Self> {
        let mut planner = Self {
            base: programs.clone(),
            source,
            given: given.clone(),
            preferred: RunSpec::default(),
            support,
        };
        planner.prefer(&RunSpec::default())?;
        Ok(planner)
    }

    /// Resolves the user's options over these, and over the preferences of the named scenarios. A preference
    /// that is not possible is left out, and the plan says so.
    pub(crate) fn prefer(&mut self, options: &RunSpec) -> Result<()> {
        let scenarios = if let FaultSource::Named(scenarios) = &self.source { &scenarios[..] } else { &[] };
        self.preferred = options.over(&self.preferred);
        let mut preferred = self.preferred.clone();
        for scenario in scenarios {
            preferred = preferred.over(&scenario.prefers);
            preferred.cluster.nodes = preferred.cluster.nodes.or(scenario.nodes.first().copied());
        }
        let (allowed, left_out) = self.allowed(RunSpec::default(), &preferred.split(), &|_| Ok(()));
        let plan = resolve(&self.base, &self.given, &allowed, &self.source)?;
        for scenario in scenarios {
            if self.given.cluster.nodes.is_none()
                && let Some(&fewest) = scenario.nodes.iter().min()
                && plan.nodes < fewest
            {
                let message = format!(
                    "--scenario: {} needs {fewest} nodes, but the run would have {}",
                    scenario.name, plan.nodes
                );
                return Err(Error::usage(message).help("run the scenarios separately, or set --nodes"));
            }
        }
        self.base = self.base.admit(Plan { left_out, ..plan })?;
        Ok(())
    }

    /// Sets the limits within which the planner chooses.
    pub(crate) fn calibrate(&mut self, calibration: Calibration) -> Result<()> {
        self.base = self.base.admit(Plan { calibration, ..Plan::clone(&self.base) })?;
        self.prefer(&RunSpec::default())
    }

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

    /// The size of a calibration run: three nodes, unless the runs have fewer or the description requires
    /// more.
    fn trial_nodes(&self) -> u16 {
        let Plan { nodes, program, .. } = &*self.base;
        let system = self.base.system();
        let is_possible =
            |&size: &u16| system.check(size, program.as_ref(), &system.default_settings).is_ok();
        (3..*nodes).find(is_possible).unwrap_or(*nodes)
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

    /// Fails with the reason why the machine lacks a capability.
    fn supports(&self, needs: Needs) -> Result<()> {
        let fault = FAULTS.iter().find(|fault| fault.needs == needs).expect("each capability has a fault");
        (self.support)(fault, &Params::default())
    }

    /// The options with all their defaults, as TOML.
    pub(crate) fn to_toml(&self) -> String {
        let mut spec = self.given.over(&self.base.options());
        spec.cluster.system.get_or_insert_with(|| self.base.system.clone());
        if matches!(self.source, FaultSource::Random(_)) {
            spec.time_limit = Some(Span(self.base.time_limit_ms));
        }
        spec.to_toml()
    }

    /// Draws the plan of a seed. If the caller supplies the scripts, this plan has none.
    ///
    /// # Errors
    ///
    /// Fails if a fault or a scenario is not possible, for example because the time limit is too short.
    pub fn plan(&self, seed: u64) -> Result<Plan> {
        self.plan_among(&[self], seed)
    }

    /// Whether the options of two planners ask for the same faults, so that their runs can have one schedule.
    pub(crate) fn has_same_faults(&self, other: &Self) -> bool {
        let inputs = |Self { given, source, .. }: &Self| {
            (
                std::mem::discriminant(source),
                given.faults.clone(),
                given.scenario.clone(),
                given.cluster.nodes,
                given.time_limit,
            )
        };
        inputs(self) == inputs(other)
    }

    /// Draws a plan with the schedule that all `sides` get for this seed, from the faults that each of them
    /// allows.
    pub(crate) fn plan_among(&self, sides: &[&Self], seed: u64) -> Result<Plan> {
        let plan = self.without_faults(seed);
        let mut plans = vec![plan.clone()];
        if sides.len() > 1 {
            plans = sides.iter().map(|side| side.without_faults(seed)).collect();
        }
        let mut context = ScheduleContext::new(&plans, self.support);
        let schedule = match &self.source {
            FaultSource::Tour => context.tour()?,
            FaultSource::Named(scenarios) => context.in_order(scenarios, ChosenBy::Name)?,
            FaultSource::Random(choices) => context.random(choices)?,
            FaultSource::Supplied => Schedule::default(),
        };
        self.complete(plan, schedule, &context.left_out)
    }

    /// Validates a schedule, stores it in the plan, and records everything that the run leaves out.
    pub(crate) fn complete(
        &self,
        mut plan: Plan,
        mut schedule: Schedule,
        left_out: &LeftOut,
    ) -> Result<Plan> {
        schedule.0.iter_mut().for_each(Script::fit_origins);
        self.check(&plan, &schedule)?;
        plan.left_out.extend(left_out);
        for trial in Trial::ALL {
            if let Some(reason) = plan.calibration.obstacle(trial) {
                plan.left_out.add(Omitted::Preference, &trial.to_string(), reason);
            }
        }
        for kind in plan.workloads().iter().flat_map(|workload| workload.operation_kinds) {
            if !plan.expectations.operation_kinds.contains(kind) {
                plan.left_out.add(
                    Omitted::Operation,
                    kind.name(),
                    format!("the clients of {} do not support it", plan.system),
                );
            }
        }
        plan.set_schedule(schedule, &self.source);
        Ok(plan)
    }

    fn check(&self, plan: &Plan, schedule: &Schedule) -> Result<()> {
        for script in &schedule.0 {
            check_script(script, &plan.topology())?;
        }

        // `kill:before=boot` works only in the first script. That is an error if the user has named the
        // scenarios; otherwise the fault is skipped.
        if let FaultSource::Named(_) = self.source
            && let Some(script) = schedule.0.iter().skip(1).find(|script| script.late_founder().is_some())
        {
            return Err(Error::usage(format!(
                "--scenario: {} begins with the boot of the cluster",
                script.name
            ))
            .help("name it first, and do not repeat it"));
        }

        let mut changes_version = schedule.needs(Needs::Versions);
        match &self.source {
            FaultSource::Tour | FaultSource::Named(_)
                if self.given.time_limit.is_some() && schedule.length_ms(0) > plan.time_limit_ms =>
            {
                let needs_s = schedule.length_ms(0).div_ceil(1000);
                return Err(Error::usage(format!("--time-limit: the faults need at least {needs_s} s"))
                    .help("raise or remove it"));
            }
            FaultSource::Named(scenarios) if scenarios.len() > 1 => {
                if let Some(scenario) = scenarios.iter().find(|scenario| scenario.has_assertions()) {
                    let message = format!("--scenario: {} has assertions about its whole run", scenario.name);
                    return Err(Error::usage(message).help("run it alone"));
                }
            }
            // Even if this schedule has no change of version, that of another seed may.
            FaultSource::Random(_) | FaultSource::Supplied => {
                changes_version = self.source.may_use(Needs::Versions);
            }
            FaultSource::Tour | FaultSource::Named(_) => {}
        }

        if self.given.other_version.is_some() && !changes_version {
            return Err(Error::usage("--other-version: no fault of the run changes the version")
                .help("add change-version to --faults, or use --scenario rolling-upgrade"));
        }

        maintenance::check(plan, schedule, plan.system())
    }

    fn without_faults(&self, seed: u64) -> Plan {
        let mut plan = Plan { seed, ..Plan::clone(&self.base) };
        if let FaultSource::Named(scenarios) = &self.source {
            plan.scenario =
                Some(joined(&scenarios.iter().map(|scenario| &scenario.name).collect::<Vec<_>>(), ","));
        }
        plan.with_raft_settings()
    }

    /// The options that the harness adds when it chooses the stepped mode itself.
    pub(crate) fn stepping(&self) -> RunSpec {
        let Settings { heartbeat_ms, election_ms, .. } = self.base.settings;
        let heartbeat = Span(heartbeat_ms.max(election_ms / STEPPED_HEARTBEATS));
        RunSpec::with(|spec| {
            spec.mode = Some(Mode::Stepped);
            spec.cluster.heartbeat = self.base.system().passes("heartbeat_ms").then_some(heartbeat);
        })
    }

    /// The same runs with a long election timeout; `None` if they are not stepped, or if the user or the
    /// description has fixed the timeout.
    ///
    /// A loss resets connections, and a node may then drop messages for a fixed time. If that time is close
    /// to the timeout, CheckQuorum deposes a leader before it can reach its follower again.
    pub(crate) fn with_long_timeout(&self) -> Option<Self> {
        let Settings { heartbeat_ms, election_ms, .. } = self.base.settings;
        let system = self.base.system();
        let is_free = system.passes("election_ms") && self.given.cluster.election_timeout.is_none();
        if !self.base.stepped || !is_free || election_ms >= LONG_TIMEOUT_MS {
            return None;
        }

        let mut planner = self.clone();
        let cluster = &mut planner.given.cluster;
        cluster.election_timeout = Some(Span(LONG_TIMEOUT_MS));
        if system.passes("heartbeat_ms") {
            cluster.heartbeat.get_or_insert(Span(heartbeat_ms * LONG_TIMEOUT_MS / election_ms));
        }
        planner.prefer(&RunSpec::default()).ok()?;
        Some(planner)
    }

    /// Adds to `chosen` those `options` that the user's options, the system, the machine and `check` allow.
    /// Later ones override earlier ones. Also returns the refused options, each with its reason.
    pub(crate) fn allowed(
        &self,
        mut chosen: RunSpec,
        options: &[RunSpec],
        check: &dyn Fn(&Plan) -> Result<()>,
    ) -> (RunSpec, LeftOut) {
        let attempt = |options: &RunSpec| check(&self.with_options(options)?);
        let mut refused = LeftOut::default();
        // Try all at once first: some options are possible only together, such as a heartbeat and an election
        // timeout.
        let all = options.iter().fold(chosen.clone(), |all, option| option.over(&all));
        if options.is_empty() || attempt(&all).is_ok() {
            return (all, refused);
        }
        for option in options {
            let more = option.over(&chosen);
            match attempt(&more) {
                Ok(()) => chosen = more,
                Err(error) => {
                    refused.add(Omitted::Preference, &option.to_settings().join(","), error.message);
                }
            }
        }
        (chosen, refused)
    }

    /// Resolves the user's options over `chosen`, or fails with the reason why no run can have them.
    pub(crate) fn with_options(&self, chosen: &RunSpec) -> Result<Plan> {
        let plan = resolve(&self.base, &self.given, chosen, &self.source)?;
        if chosen.tcp.is_some() {
            self.supports(Needs::Packets)?;
        }
        if plan.stepped && self.given.mode.is_none() {
            self.supports(Needs::Steps)?;
            plan.calibration.obstacle(Trial::Stepping).map_or(Ok(()), |reason| Err(Error::usage(reason)))?;
        }
        Ok(plan)
    }
}
