//! Draws the plan of a seed.
//!
//! The [`Planner`] resolves the user's options once, into a base plan without faults. For each seed, it
//! copies that plan and draws a schedule. Options that the user has set are binding, and an impossible one is
//! an error. Options that a scenario or the caller only prefers are dropped if they are impossible.
//!
//! The same options, calibration, date and seed give the same plan, byte for byte, whatever has run before. A
//! planted bug does not change the schedule, so a run gets the same faults with and without `--bug`.

use evidence::text::joined;
use nemesis::faults::{FAULTS, Needs, Params};
use nemesis::script::Schedule;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use systems::{Settings, fetch};

use super::consent::Admitted;
use super::context::{ChosenBy, FaultSupport, ScheduleContext};
use super::expectations::{self, SchedulePurpose};
use super::options::{FaultSource, resolve};
use super::validate::check_script;
use super::{Calibration, Plan, Trial, endings, maintenance, random, scenarios};
use crate::spec::faults::this_machine;
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::{Mode, RunSpec, Span};

/// The heartbeats per election timeout if the harness chooses to step; etcd allows no fewer. Heartbeats are
/// most of the messages, and so most of the cost, of such a run. Few are enough, because machine load cannot
/// delay them in stepped time.
const STEPPED_HEARTBEATS: u64 = 5;

/// An election timeout within which both ends of a reset connection can wait out a back-off of a second.
const LONG_TIMEOUT_MS: u64 = 4000;
/// One of which several pass before a call with a deadline of a second or two expires.
const SHORT_TIMEOUT_MS: u64 = 300;

/// The election timeout of a run, compared to the one that its options give.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Timeout {
    #[default]
    Usual,
    /// Many calls expire after a fixed time, and a late answer must come several timeouts after its request.
    Short,
    /// A loss resets connections, and a node may then drop messages for a fixed time. If that time is close
    /// to the timeout, CheckQuorum deposes a leader before it can reach its follower again.
    Long,
}

/// Draws the plans for one set of options.
#[derive(Clone)]
pub struct Planner {
    /// The plan with only the user's options and their defaults, and no faults. Drawn plans have its
    /// programs, so they are [admitted](Admitted::admit) through it.
    pub base: Admitted<Plan>,
    pub(crate) source: FaultSource,
    pub(crate) given: RunSpec,
    /// True if the runs must end with a look at each node that they have damaged. A series sets this for its
    /// tests. The same steps under `--scenario` have the same expectations, but not that ending.
    pub(crate) is_for_test: bool,
    /// See [`prefer`](Self::prefer).
    preferred: RunSpec,
    pub(super) support: FaultSupport,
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
            is_for_test: false,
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

    /// Fails with the reason why the machine lacks a capability.
    pub(super) fn supports(&self, needs: Needs) -> Result<()> {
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
        self.plan_for(&SchedulePurpose::Ordinary, seed)
    }

    /// Like [`plan`](Self::plan), for a run with another purpose.
    pub(crate) fn plan_for(&self, purpose: &SchedulePurpose, seed: u64) -> Result<Plan> {
        self.plan_among(&[self], seed, purpose)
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
    pub(crate) fn plan_among(&self, sides: &[&Self], seed: u64, purpose: &SchedulePurpose) -> Result<Plan> {
        let plan = self.without_faults(seed);
        let mut plans = vec![plan.clone()];
        if sides.len() > 1 {
            plans = sides.iter().map(|side| side.without_faults(seed)).collect();
        }
        let mut context = ScheduleContext::new(&plans, self.support);
        let schedule = match &self.source {
            FaultSource::Tour => scenarios::draw_tour(&mut context)?,
            FaultSource::Named(scenarios) => {
                let mut schedule = scenarios::draw_in_order(&mut context, scenarios, ChosenBy::Name)?;
                if self.is_for_test {
                    endings::end_test(&mut context, &mut schedule);
                }
                schedule
            }
            FaultSource::Random(choices) => random::draw_schedule(&mut context, choices)?,
            FaultSource::Supplied => Schedule::default(),
        };
        self.complete(plan, schedule, purpose, &context.left_out)
    }

    /// Validates a schedule, stores it in the plan, and records everything that the run leaves out.
    pub(crate) fn complete(
        &self,
        mut plan: Plan,
        schedule: Schedule,
        purpose: &SchedulePurpose,
        left_out: &LeftOut,
    ) -> Result<Plan> {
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
        Ok(with_schedule(plan, schedule, &self.source, purpose))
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

    pub(super) fn without_faults(&self, seed: u64) -> Plan {
        let mut plan = Plan { seed, ..Plan::clone(&self.base) };
        if let FaultSource::Named(scenarios) = &self.source {
            plan.scenario =
                Some(joined(&scenarios.iter().map(|scenario| &scenario.name).collect::<Vec<_>>(), ","));
        }
        plan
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

    /// The same runs with another election timeout; `None` if they have such a timeout already, if they are
    /// not stepped, or if the user or the description has fixed the timeout.
    pub(crate) fn with_timeout(&self, timeout: Timeout) -> Option<Self> {
        let Settings { heartbeat_ms, election_ms, .. } = self.base.settings;
        let system = self.base.system();
        let is_free = system.passes("election_ms") && self.given.cluster.election_timeout.is_none();
        let other_ms = match timeout {
            Timeout::Usual => election_ms,
            Timeout::Short => SHORT_TIMEOUT_MS.min(election_ms),
            Timeout::Long => LONG_TIMEOUT_MS.max(election_ms),
        };
        if !self.base.stepped || !is_free || other_ms == election_ms {
            return None;
        }

        let mut planner = self.clone();
        let cluster = &mut planner.given.cluster;
        cluster.election_timeout = Some(Span(other_ms));
        if system.passes("heartbeat_ms") {
            cluster.heartbeat.get_or_insert(Span((heartbeat_ms * other_ms / election_ms).max(1)));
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

/// Completes a plan without faults: it gets its schedule, the time for that, and its expectations.
pub(super) fn with_schedule(
    mut plan: Plan,
    schedule: Schedule,
    source: &FaultSource,
    purpose: &SchedulePurpose,
) -> Plan {
    match source {
        FaultSource::Tour | FaultSource::Named(_) => {
            plan.time_limit_ms = plan.time_limit_ms.max(schedule.length_ms(0));
        }
        FaultSource::Random(_) => plan.deadline_ms = Some(2 * plan.time_limit_ms),
        FaultSource::Supplied => plan.time_limit_ms = schedule.length_ms(0).max(1),
    }
    plan.schedule = schedule;

    let mut left_out = std::mem::take(&mut plan.left_out);
    let expectations = expectations::of_run(&plan, source, purpose, &mut left_out);
    Plan { expectations, left_out, ..plan }
}
