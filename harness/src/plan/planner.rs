//! Draws the plan of a seed. The same options, seed and coverage give the same plan, byte for byte, whatever bug is planted.

use std::sync::Arc;

use checkers::sort::OrderBy;
use checkers::text::joined;
use nemesis::faults::Needs;
use nemesis::script::Schedule;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::consent::Admitted;
use super::options::{FaultSource, resolve};
use super::search::{self, Covered};
use super::stage::{ChosenBy, Stage};
use super::validate::{check_script, check_simulated};
use super::{Environment, Plan, maintenance};
use crate::error::{Error, Result};
use crate::spec::left_out::Omitted;
use crate::spec::scenario::{self, Scenario};
use crate::spec::{RunSpec, Span, refuse_unused};

/// The length of a run in a search, in election timeouts. Short runs have more combinations of settings, and shrink sooner.
const SEARCH_TIMEOUTS: u64 = 45;
/// The same for a run that conducts, in which each election counts as one.
const CONDUCTED_TIMEOUTS: u64 = 16;

/// The length of a simulated run with dense faults, in election timeouts.
const DENSE_TIMEOUTS: u64 = 20;

/// One in this number of simulated runs has scenarios instead. Independent faults almost never hit a short-lived state.
const SEEDS_PER_SCENARIO: u64 = 4;

/// Draws the plans for one set of options.
pub struct Planner {
    /// The plan that has only the user's options and their defaults, and no faults. It admits the drawn plans.
    pub base: Admitted<Plan>,
    pub(crate) source: FaultSource,
    given: RunSpec,
    is_search: bool,
    /// The scenarios of a search in the order in which they lead, each with its options if the system allows them.
    leading: Vec<(Arc<Scenario>, String)>,
    /// The same for those that conduct. It is empty if the search has no stepped runs.
    conducting: Vec<(Arc<Scenario>, String)>,
}

impl Planner {
    /// Checks the options, and downloads the programs or starts them to learn their versions. In a search, each seed also
    /// draws some of the options that the user has not set.
    ///
    /// # Errors
    ///
    /// Fails if an option is invalid or the system is not available. A usage error names the invalid option.
    pub fn new(given: &Admitted<RunSpec>, is_search: bool) -> Result<Self> {
        let (system, _) = given.cluster.system()?;
        if given.is_simulated() {
            check_simulated(system)?;
            refuse_unused("in the simulation", &[("--speed", given.speed.is_some())])?;
        }
        let source = FaultSource::of(given, system, is_search)?;
        let mut planner = Self::with_programs(&given.programs()?, given, source)?;
        if is_search {
            planner.prepare_search()?;
        }
        Ok(planner)
    }

    /// Like [`new`](Self::new), for options of `harness test` such as `--mode simulated --bug stale-read`.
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
        let base = programs.admit(resolve(programs, given, &RunSpec::default(), &source)?)?;
        Ok(Self {
            base,
            source,
            given: given.clone(),
            is_search: false,
            leading: Vec::new(),
            conducting: Vec::new(),
        })
    }

    fn prepare_search(&mut self) -> Result<()> {
        self.is_search = true;
        let FaultSource::Drawn(scenarios) = &self.source else { return Ok(()) };
        for option in &self.base.system().defaults.vary {
            RunSpec::from_settings(option)
                .map_err(|error| error.within(format!("defaults.vary: {option}")))?;
        }
        let rng = &mut Pcg64Mcg::seed_from_u64(0);
        let mut leading = Vec::new();
        for scenario in scenarios {
            let mut wanted = scenario.prefers.to_settings().join(",");
            let mut options =
                self.search_options(scenario, &wanted, scenario.conducts(), &Covered::default(), rng);
            let plan = self.resolve(&mut options, Some(scenario));
            if !options.contains(&wanted) {
                wanted.clear();
            }
            if let Ok(drawn) = Stage::new(&[plan]).scripts(scenario, ChosenBy::Seed) {
                let is_short = 2 * drawn.length_ms(0) < SEARCH_TIMEOUTS * self.base.settings.election_ms;
                leading.push((is_short, (Arc::clone(scenario), wanted)));
            }
        }
        // A long scenario seldom fits into the run of another one, so these lead first.
        leading.shuffle(rng);
        leading.order_by(|(is_short, _)| *is_short);
        (self.conducting, self.leading) =
            leading.into_iter().map(|(_, scenario)| scenario).partition(|(scenario, _)| scenario.conducts());
        Ok(())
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
        self.plan_among(&[self], seed, &Covered::default())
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
    pub(crate) fn plan_among(&self, sides: &[&Self], seed: u64, covered: &Covered) -> Result<Plan> {
        let (mut plan, options) = self.draw_options(seed, covered);
        let mut plans = vec![plan.clone()];
        if sides.len() > 1 {
            plans = sides.iter().map(|side| side.draw_options(seed, covered).0).collect();
        }
        let mut stage = Stage::new(&plans);
        let schedule = match &self.source {
            FaultSource::Named(scenarios) => stage.in_order(scenarios)?,
            FaultSource::Drawn(scenarios) => {
                stage.by_weight(scenarios, &|scenario| self.preference(scenario, &plan, &options, covered))?
            }
            FaultSource::Random(choices) => stage.random(choices)?,
            FaultSource::Dense if seed.is_multiple_of(SEEDS_PER_SCENARIO) && plan.nodes >= 3 => {
                stage.by_weight(&scenario::select("all")?, &|_| 1.0)?
            }
            FaultSource::Dense => stage.dense(),
        };
        self.check(&plan, &schedule)?;
        plan.left_out = stage.left_out;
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

    /// Returns the plan of a seed without its faults, and the options that the seed has drawn.
    fn draw_options(&self, seed: u64, covered: &Covered) -> (Plan, Vec<String>) {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let environment = self.given.is_simulated().then(|| self.environment(rng));
        let (leader, is_stepped) = self.turn(seed, covered);
        let mut options = Vec::new();
        if let Some((scenario, wanted)) = leader {
            options = self.search_options(scenario, wanted, is_stepped, covered, rng);
        } else if let FaultSource::Dense = self.source {
            options = search::draw_options(search::FOR_SIMULATION, rng);
            options.push(format!("time-limit={}ms", DENSE_TIMEOUTS * self.base.settings.election_ms));
        } else if self.is_search {
            options = search::draw_options(search::FOR_FAULTS, rng);
        }
        let mut plan = self.resolve(&mut options, leader.map(|(scenario, _)| &**scenario));
        plan.seed = seed;
        if let FaultSource::Named(scenarios) = &self.source {
            plan.scenario =
                Some(joined(&Vec::from_iter(scenarios.iter().map(|scenario| &scenario.name)), ","));
        }
        (plan.in_environment(environment), options)
    }

    /// Slow links and disks keep a cluster for longer in the states between two messages.
    fn environment(&self, rng: &mut Pcg64Mcg) -> Environment {
        let per_mille = match &self.source {
            FaultSource::Named(scenarios) if scenarios[0].simulation.is_some() => {
                return scenarios[0].simulation.unwrap_or_default();
            }
            _ if self.is_search => return Environment::default(),
            FaultSource::Dense => 40,
            _ => 2,
        };
        let slowest_us = self.base.settings.election_ms as u32 * per_mille;
        let mut time_us = || slowest_us / [1, 1, 4, 20][rng.random_range(0..4)];
        Environment {
            latency_us: time_us(),
            sync_us: time_us(),
            step_us: time_us() / 8,
            datagrams: rng.random(),
        }
    }

    /// Returns the scenario that leads the run of a seed, and whether the run is stepped. Every second run conducts, and is
    /// short. An ordinary scenario leads a real-time run and a stepped one in turn, once a short run has shown that stepping pays.
    fn turn(&self, seed: u64, covered: &Covered) -> (Option<&(Arc<Scenario>, String)>, bool) {
        let number = seed.wrapping_sub(1) as usize;
        let is_futile = covered.is_stepping_futile().filter(|_| self.given.mode.is_none());
        let ordinary = self.leading.len().max(1);
        if self.conducting.is_empty() || (is_futile == Some(true) && !self.leading.is_empty()) {
            return (self.leading.get(number % ordinary), false);
        }
        if self.leading.is_empty() {
            return (self.conducting.get(number % self.conducting.len()), true);
        }
        if number % 2 == 1 {
            return (self.conducting.get(number / 2 % self.conducting.len()), true);
        }
        let turn = number / 2;
        (
            self.leading.get(turn % ordinary),
            is_futile.is_some() && (turn % ordinary + turn / ordinary) % 2 == 1,
        )
    }

    /// Draws the options of a run that this scenario leads.
    fn search_options(
        &self,
        leader: &Scenario,
        wanted: &str,
        is_stepped: bool,
        covered: &Covered,
        rng: &mut Pcg64Mcg,
    ) -> Vec<String> {
        let system = self.base.system();
        let speed = covered.sustained(self.base.speed());
        let limit_ms = SEARCH_TIMEOUTS * self.base.settings.election_ms
            / if self.given.speed.is_some() { 1 } else { u64::from(speed) };
        let nodes = leader.nodes.choose(rng).unwrap_or(&3);
        let mut options = vec![format!("nodes={nodes},speed={speed},time-limit={limit_ms}ms")];
        if is_stepped {
            let timeouts = if leader.conducts() { CONDUCTED_TIMEOUTS } else { SEARCH_TIMEOUTS };
            options.push(format!(
                "nodes={nodes},mode=stepped,speed=1,time-limit={}ms",
                timeouts * self.base.settings.election_ms
            ));
        }
        options.extend(search::draw_options(search::FOR_SCENARIOS, rng));
        for option in &system.defaults.vary {
            // Most scenarios need the default of any setting that another one names, such as reads without a lease.
            let is_reserved =
                !option.starts_with("workload") && self.leading.iter().any(|(_, wanted)| wanted == option);
            if rng.random_bool(if leader.conducts() { 0.5 } else { search::DESCRIBED }) && !is_reserved {
                options.push(option.clone());
            }
        }
        options.push(wanted.to_owned());
        options.retain(|option| search::is_promised(system, option));
        options
    }

    /// Resolves the user's options over drawn ones. Removes those that the system or the leading scenario does not allow.
    fn resolve(&self, options: &mut Vec<String>, leader: Option<&Scenario>) -> Plan {
        let attempt = |options: &[String]| -> Result<Plan> {
            let plan =
                resolve(&self.base, &self.given, &RunSpec::from_settings(&options.join(","))?, &self.source)?;
            if let Some(leader) = leader {
                Stage::new(std::slice::from_ref(&plan)).scripts(leader, ChosenBy::Seed)?;
            }
            Ok(plan)
        };
        if !options.is_empty()
            && let Ok(plan) = attempt(options)
        {
            return plan;
        }
        let mut plan = Plan::clone(&self.base);
        for option in std::mem::take(options) {
            options.push(option);
            match attempt(options) {
                Ok(possible) => plan = possible,
                Err(_) => drop(options.pop()),
            }
        }
        plan
    }

    /// Returns the factor for the weight of a scenario in this plan.
    fn preference(&self, scenario: &Scenario, plan: &Plan, options: &[String], covered: &Covered) -> f64 {
        let Some((leader, _)) = self.turn(plan.seed, covered).0 else { return 1.0 };
        if leader.name == scenario.name {
            return f64::INFINITY;
        }
        if leader.conducts() != scenario.conducts() {
            return 0.0;
        }
        // With a long retransmission timeout, a lost packet stalls a connection for longer than other scenarios allow.
        if plan.tcp.rto_min_ms > self.base.tcp.rto_min_ms {
            return 0.0;
        }
        let wanted = self
            .leading
            .iter()
            .find(|(other, _)| other.name == scenario.name)
            .map_or("", |(_, wanted)| wanted);
        covered.preference(scenario, wanted, plan, options)
    }
}
