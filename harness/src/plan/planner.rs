//! Draws the plan of a seed.
//!
//! The [`Planner`] resolves the user's options once, into a base plan without faults. For each seed, it copies that plan and
//! draws a schedule. Options that the user has set are binding, and an impossible one is an error. Options that a scenario or
//! the search only prefers are dropped if they are impossible.
//!
//! The same options, calibration, date and seed give the same plan, byte for byte, whatever has run before. A planted bug does
//! not change the schedule, so a run and its control get the same faults. The plans of a search have their visits as a further
//! input (see `batch.rs`).

use std::sync::OnceLock;

use checkers::Observable;
use checkers::text::joined;
use nemesis::faults::{FAULTS, Needs, Params};
use nemesis::script::Schedule;
use systems::{Action, Settings, fetch};

use super::batch::{Cache, Space};
use super::consent::Admitted;
use super::context::{FaultSupport, ScheduleContext};
use super::options::{FaultSource, RATE_PER_ELECTION, resolve, wanted_speed};
use super::validate::check_script;
use super::{Calibration, Plan, Trial, maintenance};
use crate::error::{Error, Result};
use crate::search;
use crate::spec::faults::this_machine;
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::{Mode, RunSpec, Span};

/// The length of a run in a search, in election timeouts. Short runs have more combinations of settings, and shrink sooner.
pub(super) const SEARCH_TIMEOUTS: u64 = 60;

/// The length of a calibration run, in milliseconds of real time. A stepped one has a quarter of [`SEARCH_TIMEOUTS`] instead.
const TRIAL_MS: u64 = 2000;

/// The heartbeats per election timeout in the stepped runs of a search; etcd allows no fewer. Heartbeats are most of the
/// messages, and so most of the cost, of such a run. Few are enough, because machine load cannot delay them in stepped time.
const STEPPED_HEARTBEATS: u64 = 5;

/// Draws the plans for one set of options.
pub struct Planner {
    /// The plan with only the user's options and their defaults, and no faults. Drawn plans have its programs, so they are
    /// [admitted](Admitted::admit) through it.
    pub base: Admitted<Plan>,
    pub(crate) source: FaultSource,
    pub(super) given: RunSpec,
    /// See [`prefer`](Self::prefer).
    preferred: RunSpec,
    pub(super) is_search: bool,
    /// The non-default options under which the system is still expected to be correct (`defaults.vary` in its description).
    pub(super) variations: Vec<RunSpec>,
    /// The possible combinations of a search. Computed on first use, since that takes up to a second, and reset by a
    /// calibration.
    pub(super) space: OnceLock<Space>,
    pub(super) cache: Cache,
    pub(super) support: FaultSupport,
    /// See [`omitting`](Self::omitting).
    pub(super) omitted: Vec<&'static str>,
}

impl Planner {
    /// Checks the options, and downloads the programs or starts them to learn their versions. A search takes its plans
    /// from [`plan_batch`](Self::plan_batch), and also draws some of the options that the user has not set.
    ///
    /// # Errors
    ///
    /// Fails if an option is invalid or the system is not available. A usage error names the invalid option.
    pub fn new(given: &Admitted<RunSpec>, is_search: bool) -> Result<Self> {
        Self::with_support(given, is_search, this_machine)
    }

    /// Like [`new`](Self::new), but `support` decides which faults can be injected, instead of a probe of this machine.
    ///
    /// # Errors
    ///
    /// As for [`new`](Self::new).
    pub fn with_support(given: &Admitted<RunSpec>, is_search: bool, support: FaultSupport) -> Result<Self> {
        let (system, _) = given.cluster.system()?;
        let source = FaultSource::of(given, system, is_search)?;
        // A download can take minutes, so first report the mistakes that do not depend on its files.
        if !system.download.is_empty() && given.cluster.binary.is_none() {
            let placeholders = given.programs(fetch::placeholder)?;
            Self::of(&placeholders, given, source.clone(), is_search, support)?.check_named_faults()?;
        }
        Self::of(&given.programs(fetch::program)?, given, source, is_search, support)
    }

    /// Fails if the user has named faults or scenarios that are not possible. Some are possible only with some seeds.
    fn check_named_faults(&self) -> Result<()> {
        const SEEDS: u64 = 20;
        let are_named = self.given.faults.is_some() || matches!(self.source, FaultSource::Named(_));
        if !are_named || (1..SEEDS).any(|seed| self.plan(seed).is_ok()) {
            return Ok(());
        }
        self.plan(0).map(drop)
    }

    /// Like [`new`](Self::new), for options of `harness test` such as `--nodes 3 --bug stale-read`.
    ///
    /// # Errors
    ///
    /// As for [`new`](Self::new).
    pub fn from_words(options: &str) -> Result<Self> {
        Self::new(&Admitted::spec(RunSpec::from_words(options)?, false)?, false)
    }

    /// A planner for the system and the programs of another plan.
    pub(crate) fn with_programs(
        programs: &Admitted<Plan>,
        given: &RunSpec,
        source: FaultSource,
    ) -> Result<Self> {
        Self::of(programs, given, source, false, this_machine)
    }

    pub(super) fn of(
        programs: &Admitted<Plan>,
        given: &RunSpec,
        source: FaultSource,
        is_search: bool,
        support: FaultSupport,
    ) -> Result<Self> {
        let parse = |text: &String| {
            RunSpec::from_settings(text).map_err(|error| error.within(format!("defaults.vary: {text}")))
        };
        let mut planner = Self {
            base: programs.clone(),
            source,
            given: given.clone(),
            preferred: RunSpec::default(),
            is_search,
            variations: programs.system().defaults.vary.iter().map(parse).collect::<Result<_>>()?,
            space: OnceLock::new(),
            cache: Cache::default(),
            support,
            omitted: Vec::new(),
        };
        planner.prefer(&RunSpec::default())?;
        Ok(planner)
    }

    /// Resolves the user's options over these, and over the preferences of the named scenarios. A preference that is not
    /// possible is left out, and the plan says so.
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
        for scenario in scenarios.iter().filter(|_| self.given.cluster.nodes.is_none()) {
            if let Some(fewest) = scenario.nodes.iter().min().filter(|&&fewest| plan.nodes < fewest) {
                let message = format!(
                    "--scenario: {} needs {fewest} nodes, but the run would have {}",
                    scenario.name, plan.nodes
                );
                return Err(Error::usage(message).help("run the scenarios separately, or set --nodes"));
            }
        }
        self.base = self.base.admit(Plan { left_out, ..plan })?;
        self.space.take();
        self.cache = Cache::default();
        Ok(())
    }

    /// Returns a planner for the same search, whose batches and endings have none of these faults.
    pub(crate) fn omitting(&self, omitted: Vec<&'static str>) -> Result<Self> {
        let planner = Self::of(&self.base, &self.given, self.source.clone(), self.is_search, self.support)?;
        Ok(Self { base: self.base.clone(), space: self.space()?.clone().into(), omitted, ..planner })
    }

    /// Sets the limits within which the planner chooses.
    pub(crate) fn calibrate(&mut self, calibration: Calibration) -> Result<()> {
        self.base = self.base.admit(Plan { calibration, ..Plan::clone(&self.base) })?;
        self.prefer(&RunSpec::default())
    }

    /// The calibration runs that are needed to choose the options that the user has not set.
    pub(crate) fn open_trials(&self) -> Vec<Trial> {
        let FaultSource::Drawn(combinations) = &self.source else { return Vec::new() };
        let is_open = |trial: &Trial| match trial.nodes() {
            None if *trial == Trial::Speed => self.given.speed.is_none() && !self.base.stepped,
            None => self.is_search && self.given.mode.is_none(),
            Some(nodes) => {
                self.is_search
                    && self.given.cluster.nodes.is_none()
                    && combinations.iter().any(|combination| combination.sizes().contains(&nodes))
            }
        };
        Trial::ALL.into_iter().filter(|trial| self.source.is_open() && is_open(trial)).collect()
    }

    /// Returns the plan of a calibration run, or why it is not possible. It uses the defaults of the description, so that one
    /// stored result serves all commands. It takes only those of the user's options that identify the system, its timers and its
    /// guarantees.
    pub(crate) fn trial(&self, trial: Trial) -> Result<Admitted<Plan>> {
        let system = self.base.system();
        let election_ms = self.given.cluster.settings(system).election_ms;
        let mut spec = RunSpec::with(|spec| {
            spec.cluster.system.clone_from(&self.given.cluster.system);
            spec.cluster.binary.clone_from(&self.given.cluster.binary);
            spec.cluster.election_timeout = self.given.cluster.election_timeout;
            spec.cluster.heartbeat = self.given.cluster.heartbeat;
            spec.cluster.param = self.base.options().cluster.param;
            spec.cluster.nodes = trial.nodes().or(self.given.cluster.nodes).or(Some(if self.is_search {
                3
            } else {
                self.base.nodes
            }));
            spec.recovery_limit = self.given.recovery_limit;
            // With a single client, the stale reads that some systems allow do not fail the calibration.
            spec.concurrency = Some(1);
            spec.rate = Some(RATE_PER_ELECTION as u32);
            spec.time_limit = Some(Span(TRIAL_MS));
            if self.base.needs_real_time().is_none() {
                spec.workload.clone_from(&self.given.workload);
                spec.consistency.clone_from(&self.given.consistency);
            }
        });
        match trial {
            Trial::Speed if self.supports(Needs::Clocks).is_ok() => {
                let speed = wanted_speed(system, election_ms);
                spec.speed = Some(speed);
                spec.rate = spec.rate.map(|rate| rate * speed);
                spec.time_limit = Some(Span(TRIAL_MS * u64::from(speed)));
            }
            Trial::Speed => {}
            Trial::Stepping => {
                self.supports(Needs::Steps)?;
                system.defaults.not_stepped.as_ref().map_or(Ok(()), |reason| Err(Error::usage(reason)))?;
                spec.mode = Some(Mode::Stepped);
                spec.rate = spec.rate.map(|rate| {
                    (u64::from(rate) * TRIAL_MS).div_ceil(SEARCH_TIMEOUTS / 4 * election_ms) as u32
                });
                spec.time_limit = Some(Span(SEARCH_TIMEOUTS / 4 * election_ms));
            }
            Trial::OneNode | Trial::TwoNodes => self.check_small_cluster()?,
        }
        let source = FaultSource::random(Vec::new());
        let mut plan = resolve(&self.base, &spec, &RunSpec::default(), &source)?.with_raft_settings();
        plan.set_schedule(Schedule::default(), &source);
        // Faulty disks make a run slower and need more CPU, and any run of a search may get them.
        let context = ScheduleContext::new(std::slice::from_ref(&plan), self.support);
        let mut disk_faults = FAULTS.iter().filter(|fault| fault.needs == Needs::Disks);
        plan.measures_disks =
            self.source.may_use(Needs::Disks) && disk_faults.any(|fault| context.suits_any_script(fault));
        // The question is whether the system serves at all, and the recovery stage shows that.
        plan.expectations.ok_operations_min = 1;
        plan.expectations.operation_kinds.clear();
        self.base.admit(plan)
    }

    /// Fails unless the logs show Raft elections. Other protocols may not support a cluster of one or two nodes.
    pub(super) fn check_small_cluster(&self) -> Result<()> {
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
        if !matches!(self.source, FaultSource::Named(_)) {
            spec.time_limit = Some(Span(self.base.time_limit_ms));
        }
        spec.to_toml()
    }

    /// Draws the plan of a single run.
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
                source.is_open(),
                given.faults.clone(),
                given.scenario.clone(),
                given.cluster.nodes,
                given.time_limit,
            )
        };
        !self.is_search && inputs(self) == inputs(other)
    }

    /// Draws a plan with the schedule that all `sides` get for this seed, from the faults that each of them allows.
    pub(crate) fn plan_among(&self, sides: &[&Self], seed: u64) -> Result<Plan> {
        let plan = self.without_faults(seed);
        let mut plans = vec![plan.clone()];
        if sides.len() > 1 {
            plans = sides.iter().map(|side| side.without_faults(seed)).collect();
        }
        let mut context = ScheduleContext::new(&plans, self.support);
        let schedule = match &self.source {
            FaultSource::Named(scenarios) => context.in_order(scenarios)?,
            FaultSource::Drawn(combinations) => match self.source.choices() {
                Some(choices) => context.random(choices)?,
                None => context.drawn_visits(combinations)?,
            },
        };
        self.complete(plan, schedule, &context.left_out)
    }

    /// Validates a schedule, stores it in the plan, and records everything that the run leaves out.
    pub(super) fn complete(&self, mut plan: Plan, schedule: Schedule, left_out: &LeftOut) -> Result<Plan> {
        self.check(&plan, &schedule)?;
        plan.left_out.extend(left_out);
        for trial in Trial::ALL {
            if let Some(reason) = plan.calibration.obstacle(trial) {
                plan.left_out.add(Omitted::Preference, &trial.to_string(), reason);
            }
        }
        if plan.system().client.store().is_some_and(|store| store.not_leader.is_some())
            && !plan.system().file.has(Action::Status)
        {
            plan.left_out.add(
                Omitted::Bound,
                "recovery of followers",
                "`not_leader` counts as an answer; add `actions.status`",
            );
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
        // `kill:before=boot` works only in the first script. That is an error if the user has named the scenarios; otherwise
        // the fault is skipped.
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
            FaultSource::Named(_)
                if self.given.time_limit.is_some() && schedule.length_ms(0) > plan.time_limit_ms =>
            {
                let needs_s = schedule.length_ms(0).div_ceil(1000);
                return Err(Error::usage(format!("--time-limit: the scenario needs at least {needs_s} s"))
                    .help("raise or remove it"));
            }
            FaultSource::Named(scenarios) if scenarios.len() > 1 => {
                if let Some(scenario) = scenarios.iter().find(|scenario| scenario.has_assertions()) {
                    let message = format!("--scenario: {} has assertions about its whole run", scenario.name);
                    return Err(Error::usage(message).help("run it alone"));
                }
            }
            // Even if this schedule has no change of version, that of another seed may.
            FaultSource::Drawn(_) => {
                changes_version = self
                    .source
                    .choices()
                    .is_none_or(|choices| choices.iter().any(|choice| choice.fault.needs == Needs::Versions));
            }
            FaultSource::Named(_) => {}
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
                Some(joined(&Vec::from_iter(scenarios.iter().map(|scenario| &scenario.name)), ","));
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

    /// Whether the system is expected to be correct under an option, so that the harness may choose it. Another kind of reads,
    /// a special workload, or any workload other than the description's default must be listed in `defaults.vary`: a system
    /// with its own workload may not offer the guarantees that others check, and a client protocol may have leases or watches
    /// that the server lacks.
    pub(super) fn is_promised(&self, option: &RunSpec) -> bool {
        let own = self.base.system().defaults.workload.as_deref();
        let is_other = |name: &str| own.map_or(search::options::is_special(name), |own| own != name);
        let needs_promise =
            option.cluster.reads.is_some() || option.workload.as_deref().is_some_and(is_other);
        !needs_promise || self.variations.contains(option)
    }

    /// Adds to `chosen` those `options` that the user's options, the system, the machine and `check` allow. Later ones override
    /// earlier ones. Also returns the refused options, each with its reason.
    pub(super) fn allowed(
        &self,
        mut chosen: RunSpec,
        options: &[RunSpec],
        check: &dyn Fn(&Plan) -> Result<()>,
    ) -> (RunSpec, LeftOut) {
        let attempt = |options: &RunSpec| check(&self.try_options(options)?);
        let mut refused = LeftOut::default();
        // Try all at once first: some options are possible only together, such as a heartbeat and an election timeout.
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
    pub(super) fn try_options(&self, chosen: &RunSpec) -> Result<Plan> {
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
