//! Draws the plan of a seed. The same options, calibration, date and seed give the same plan, byte for byte, whatever has run
//! before it, and whatever bug is planted.

use std::sync::{Arc, OnceLock};

use checkers::TraceCoverage;
use checkers::text::joined;
use nemesis::faults::{FAULTS, Needs, Params};
use nemesis::script::Schedule;
use systems::{Action, Settings};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::agenda::{Agenda, Batch, Setup, Turn, repetitions_per_turn};
use super::consent::Admitted;
use super::options::{FaultSource, RATE_PER_ELECTION, resolve, wanted_speed};
use super::search;
use super::stage::{ChosenBy, FaultSupport, Stage};
use super::validate::check_script;
use super::{Calibration, Plan, Trial, maintenance};
use crate::error::{Error, Result};
use crate::spec::faults::this_machine;
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::scenario::Scenario;
use crate::spec::{Mode, RunSpec, Span};

/// The length of a run in a search, in election timeouts. Short runs have more combinations of settings, and shrink sooner.
const SEARCH_TIMEOUTS: u64 = 60;

/// The length of a trial, in milliseconds of real time. A stepped trial has a quarter of the length of a run in a search.
const TRIAL_MS: u64 = 2000;

/// The heartbeats per election timeout in the stepped runs of a search, which is the least that etcd allows. They are most of the
/// messages of such a run, and no load delays them.
const STEPPED_HEARTBEATS: u64 = 5;

/// Draws the plans for one set of options.
pub struct Planner {
    /// The plan that has only the user's options and their defaults, and no faults. It admits the drawn plans.
    pub base: Admitted<Plan>,
    pub(crate) source: FaultSource,
    given: RunSpec,
    /// See [`prefer`](Self::prefer).
    preferred: RunSpec,
    is_search: bool,
    /// The options with which the description says that it keeps its promises (`defaults.vary`).
    variations: Vec<RunSpec>,
    /// It takes up to a second to make, and a calibration changes it.
    agenda: OnceLock<Agenda>,
    support: FaultSupport,
}

impl Planner {
    /// Checks the options, and downloads the programs or starts them to learn their versions. In a search, each seed also
    /// draws some of the options that the user has not set.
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
        Self::of(&given.programs()?, given, source, is_search, support)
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

    fn of(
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
            agenda: OnceLock::new(),
            support,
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
        let (allowed, left_out) = self.allowed(RunSpec::default(), &preferred.split(), &[]);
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
        self.agenda.take();
        Ok(())
    }

    /// Sets the limits within which the planner chooses.
    pub(crate) fn calibrate(&mut self, calibration: Calibration) -> Result<()> {
        self.base = self.base.admit(Plan { calibration, ..Plan::clone(&self.base) })?;
        self.prefer(&RunSpec::default())
    }

    /// The trials that answer what the options leave to the planner.
    pub(crate) fn open_trials(&self) -> Vec<Trial> {
        let FaultSource::Drawn(scenarios) = &self.source else { return Vec::new() };
        let is_open = |trial: &Trial| match trial.nodes() {
            None if *trial == Trial::Speed => self.given.speed.is_none() && !self.base.stepped,
            None => self.is_search && self.given.mode.is_none(),
            Some(nodes) => {
                self.is_search
                    && self.given.cluster.nodes.is_none()
                    && scenarios.iter().any(|scenario| scenario.nodes.contains(&nodes))
            }
        };
        Trial::ALL.into_iter().filter(is_open).collect()
    }

    /// Returns the plan of a trial, or why it is not possible. It has the defaults of the description, so that its result serves all
    /// commands. The user's options only say what the system is, and what it promises.
    pub(crate) fn trial(&self, trial: Trial) -> Result<Admitted<Plan>> {
        let system = self.base.system();
        let election_ms = system.default_settings.election_ms;
        let mut spec = RunSpec::with(|spec| {
            spec.cluster.system.clone_from(&self.given.cluster.system);
            spec.cluster.binary.clone_from(&self.given.cluster.binary);
            spec.cluster.param = self.base.options().cluster.param;
            spec.cluster.nodes = trial.nodes().or(self.given.cluster.nodes).or(Some(if self.is_search {
                3
            } else {
                self.base.nodes
            }));
            spec.recovery_limit = self.given.recovery_limit;
            // One client cannot see the stale reads that some systems allow.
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
                spec.mode = Some(Mode::Stepped);
                spec.rate = spec.rate.map(|rate| {
                    (u64::from(rate) * TRIAL_MS).div_ceil(SEARCH_TIMEOUTS / 4 * election_ms) as u32
                });
                spec.time_limit = Some(Span(SEARCH_TIMEOUTS / 4 * election_ms));
            }
            Trial::OneNode | Trial::TwoNodes => self.check_small_cluster()?,
        }
        let source = FaultSource::Random(Vec::new());
        let mut plan = resolve(&self.base, &spec, &RunSpec::default(), &source)?.with_raft_settings();
        plan.set_schedule(Schedule::default(), &source);
        // The question is whether the system serves at all, and the recovery phase shows that.
        plan.expectations.ok_operations_min = 1;
        plan.expectations.operation_kinds.clear();
        self.base.admit(plan)
    }

    fn check_small_cluster(&self) -> Result<()> {
        if self.base.expectations.trace_coverage.covers(TraceCoverage::Leadership) {
            return Ok(());
        }
        Err(Error::usage("only Raft is known to work with fewer than three nodes"))
    }

    /// Fails with the reason why the machine lacks a capability.
    fn supports(&self, needs: Needs) -> Result<()> {
        let fault = FAULTS.iter().find(|fault| fault.needs == needs).expect("each capability has a fault");
        (self.support)(fault, &Params::default())
    }

    fn agenda(&self) -> &Agenda {
        self.agenda.get_or_init(|| match &self.source {
            FaultSource::Drawn(scenarios) if self.is_search => self.make_agenda(scenarios),
            _ => Agenda::default(),
        })
    }

    fn make_agenda(&self, scenarios: &[Arc<Scenario>]) -> Agenda {
        let mut singles = Vec::new();
        let mut left_out = LeftOut::default();
        for scenario in scenarios {
            let mut sizes = Vec::from_iter(scenario.nodes.iter().copied().map(Some));
            if sizes.is_empty() || self.given.cluster.nodes.is_some() {
                sizes = vec![self.given.cluster.nodes];
            }
            let (possible, refused): (Vec<_>, Vec<_>) =
                sizes.into_iter().map(|nodes| self.single(scenario, nodes)).partition(Result::is_ok);
            if let (true, Some(Err(error))) = (possible.is_empty(), refused.last()) {
                left_out.add(Omitted::Scenario, &scenario.name, &error.message);
            }
            for (position, mut single) in possible.into_iter().flatten().enumerate() {
                // One or two nodes run other code, and cost little. A further larger size can wait.
                single.rank = u64::from(position > 0 && single.setup.nodes.is_some_and(|nodes| nodes >= 3));
                singles.push(single);
            }
        }
        let length_ms = self
            .given
            .time_limit
            .map_or(SEARCH_TIMEOUTS * self.base.settings.election_ms, |_| self.base.time_limit_ms);
        Agenda::new(singles, length_ms, left_out)
    }

    /// Returns the batch of one scenario, or the reason why it is not possible with this number of nodes.
    fn single(&self, scenario: &Arc<Scenario>, nodes: Option<u16>) -> Result<Batch> {
        if let Some(nodes @ ..3) = nodes.filter(|_| self.given.cluster.nodes.is_none()) {
            self.check_small_cluster()?;
            self.base
                .calibration
                .obstacle_to_size(nodes)
                .map_or(Ok(()), |reason| Err(Error::usage(reason)))?;
        }
        let scenarios = vec![Arc::clone(scenario)];
        let needed = RunSpec::with(|spec| {
            spec.cluster.nodes = nodes.or(Some(3));
            spec.mode = scenario.prefers.mode;
        });
        let mut preferred = scenario.prefers.split();
        preferred.retain(|option| self.is_promised(option));
        let (mut wanted, _) = self.allowed(needed, &preferred, &scenarios);
        let plan = self.attempt(&wanted, &scenarios)?;
        let stepping = RunSpec { mode: Some(Mode::Stepped), ..wanted.clone() };
        let can_step = || self.attempt(&stepping, &scenarios).is_ok_and(|plan| plan.stepped);
        let is_stepped = (wanted.mode.take().is_some() || !can_step()).then_some(plan.stepped);
        wanted.cluster.nodes = None;
        let drawn = Stage::new(&[plan], self.support).scripts(
            scenario,
            ChosenBy::Seed,
            repetitions_per_turn(scenario),
        )?;
        let length_ms = drawn.length_ms(self.base.settings.election_ms);
        Ok(Batch {
            setup: Setup { nodes, wanted, is_stepped, is_costly: scenario.costly },
            scenarios,
            length_ms,
            rank: 0,
        })
    }

    /// The names of the scenarios that a search is to run. A name may be repeated.
    pub(crate) fn scenarios(&self) -> impl Iterator<Item = &str> {
        self.agenda().batches().iter().flat_map(|batch| &batch.scenarios).map(|scenario| &*scenario.name)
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
        let mut plan = self.draw_options(seed)?;
        let mut plans = vec![plan.clone()];
        if sides.len() > 1 {
            plans = sides.iter().map(|side| side.draw_options(seed)).collect::<Result<_>>()?;
        }
        let mut stage = Stage::new(&plans, self.support);
        let schedule = match &self.source {
            FaultSource::Named(scenarios) => stage.in_order(scenarios)?,
            FaultSource::Drawn(scenarios) => match self.agenda().turn(seed) {
                Some(turn) => {
                    stage.left_out.extend(&self.agenda().left_out);
                    stage.take_turn(turn, self.given.time_limit.map_or(0, |_| plan.time_limit_ms))?
                }
                None => stage.by_weight(scenarios)?,
            },
            FaultSource::Random(choices) => stage.random(choices)?,
        };
        self.check(&plan, &schedule)?;
        plan.left_out.extend(&stage.left_out);
        for trial in Trial::ALL {
            if let Some(reason) = plan.calibration.obstacle(trial) {
                plan.left_out.add(Omitted::Preference, &trial.to_string(), reason);
            }
        }
        if self.given.scenario.is_none() && self.given.faults.is_none() {
            // The user has asked for no scenario in particular. Only a search says how many it lacks.
            for name in plan.left_out.take(Omitted::Scenario).iter().filter(|_| self.is_search) {
                plan.left_out.add(
                    Omitted::Scenario,
                    name,
                    "not possible with this description, machine or options; --scenario all says why",
                );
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
        for kind in crate::workload::find(&plan.workload)?.operation_kinds {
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
            check_script(script, plan.nodes)?;
        }
        // Among drawn scenarios, such a fault is only skipped.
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
            FaultSource::Random(choices) => {
                changes_version = choices.iter().any(|choice| choice.fault.needs == Needs::Versions);
            }
            FaultSource::Named(_)
                if self.given.time_limit.is_some() && schedule.length_ms(0) > plan.time_limit_ms =>
            {
                let needs_s = schedule.length_ms(0).div_ceil(1000);
                return Err(Error::usage(format!("--time-limit: the scenario needs at least {needs_s} s"))
                    .help("raise or remove it"));
            }
            FaultSource::Named(scenarios) | FaultSource::Drawn(scenarios) if scenarios.len() > 1 => {
                // Counters add up over a run, so what one scenario asserts says nothing beside another.
                for scenario in scenarios {
                    if scenario.expectations.iter().any(|expected| expected.bound.is_asserted) {
                        return Err(Error::usage(format!(
                            "--scenario: {} has assertions about its whole run",
                            scenario.name
                        ))
                        .help("run it alone"));
                    }
                }
            }
            _ => {}
        }
        if self.given.other_version.is_some() && !changes_version {
            return Err(Error::usage("--other-version: no fault of the run changes the version")
                .help("add change-version to --faults, or use --scenario rolling-upgrade"));
        }
        maintenance::check(plan, schedule, plan.system())
    }

    /// Returns the plan of a seed without its faults.
    fn draw_options(&self, seed: u64) -> Result<Plan> {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let mut plan = Plan::clone(&self.base);
        if self.is_search {
            let drawn = match self.agenda().turn(seed) {
                Some(turn) => self.search_options(turn, rng),
                None => self.allowed(RunSpec::default(), &search::for_faults(rng), &[]).0,
            };
            plan = self.attempt(&drawn, &[])?;
        }
        plan.seed = seed;
        if let FaultSource::Named(scenarios) = &self.source {
            plan.scenario =
                Some(joined(&Vec::from_iter(scenarios.iter().map(|scenario| &scenario.name)), ","));
        }
        Ok(plan.with_raft_settings())
    }

    /// Draws the options of a turn.
    fn search_options(&self, turn: Turn<'_>, rng: &mut Pcg64Mcg) -> RunSpec {
        let Setup { nodes, wanted, .. } = &turn.batch.setup;
        let mut needed = wanted.clone();
        needed.cluster.nodes = nodes.or(Some(3));
        needed.mode = turn.is_stepped.then_some(Mode::Stepped);

        let mut drawn = RunSpec::default();
        // Five nodes cost more than twice as much as three, so they wait until every scenario has had a turn.
        let is_first_turn = (turn.pass, turn.batch.rank) == (0, 0);
        let size = nodes.unwrap_or_else(|| if is_first_turn { 3 } else { search::draw_size(rng) });
        drawn.cluster.nodes = Some(size);
        if turn.is_stepped || self.base.stepped {
            drawn.cluster.heartbeat = self.stepping().cluster.heartbeat;
        } else if self.given.cluster.nodes.is_none() {
            // The speed was calibrated with three nodes.
            drawn.speed = Some((self.base.speed() * 3 / u32::from(size.max(3))).max(1));
        }
        let mut options = drawn.split();
        options.extend(search::for_scenarios(rng));
        for option in &self.variations {
            // Most scenarios need the default of any setting that another one names, such as reads without a lease.
            let is_reserved = option.workload.is_none()
                && self.agenda().batches().iter().any(|batch| batch.setup.wanted == *option);
            if rng.random() && !is_reserved {
                options.push(option.clone());
            }
        }
        options.retain(|option| self.is_promised(option));
        options.push(wanted.clone());
        self.allowed(needed, &options, &turn.batch.scenarios).0
    }

    /// The options with which the harness steps a run by its own choice.
    pub(crate) fn stepping(&self) -> RunSpec {
        let Settings { heartbeat_ms, election_ms, .. } = self.base.settings;
        let heartbeat = Span(heartbeat_ms.max(election_ms / STEPPED_HEARTBEATS));
        RunSpec::with(|spec| {
            spec.mode = Some(Mode::Stepped);
            spec.cluster.heartbeat = self.base.system().passes("heartbeat_ms").then_some(heartbeat);
        })
    }

    /// Whether the system keeps its promises under an option. One with its own workload may not keep those that others check.
    fn is_promised(&self, option: &RunSpec) -> bool {
        let has_own_workload = self.base.system().defaults.workload.is_some();
        let needs_promise = option.cluster.reads.is_some() || (option.workload.is_some() && has_own_workload);
        !needs_promise || self.variations.contains(option)
    }

    /// Adds to `chosen` those options that the user's options, the system, the machine and the scenarios allow. Later ones
    /// replace earlier ones. Also returns the others, each with its reason.
    fn allowed(
        &self,
        mut chosen: RunSpec,
        options: &[RunSpec],
        scenarios: &[Arc<Scenario>],
    ) -> (RunSpec, LeftOut) {
        let mut refused = LeftOut::default();
        // Some options are possible only together, such as a heartbeat and an election timeout.
        let all = options.iter().fold(chosen.clone(), |all, option| option.over(&all));
        if options.is_empty() || self.attempt(&all, scenarios).is_ok() {
            return (all, refused);
        }
        for option in options {
            let more = option.over(&chosen);
            match self.attempt(&more, scenarios) {
                Ok(_) => chosen = more,
                Err(error) => {
                    refused.add(Omitted::Preference, &option.to_settings().join(","), error.message);
                }
            }
        }
        (chosen, refused)
    }

    /// Resolves the user's options over `chosen`, or fails with the reason why these scenarios cannot run with them.
    fn attempt(&self, chosen: &RunSpec, scenarios: &[Arc<Scenario>]) -> Result<Plan> {
        let plan = resolve(&self.base, &self.given, chosen, &self.source)?;
        if chosen.tcp.is_some() {
            self.supports(Needs::Packets)?;
        }
        if plan.stepped && self.given.mode.is_none() {
            self.supports(Needs::Steps)?;
            plan.calibration.obstacle(Trial::Stepping).map_or(Ok(()), |reason| Err(Error::usage(reason)))?;
        }
        for scenario in scenarios {
            Stage::new(std::slice::from_ref(&plan), self.support).scripts(
                scenario,
                ChosenBy::Seed,
                scenario.repetitions(),
            )?;
        }
        Ok(plan)
    }
}
