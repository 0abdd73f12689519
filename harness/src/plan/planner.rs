//! Draws the plan of a seed. The same options, seed and coverage give the same plan, byte for byte, whatever bug is planted.

use std::sync::Arc;

use checkers::TraceCoverage;
use checkers::text::joined;
use nemesis::faults::Needs;
use nemesis::script::Schedule;
use systems::{Action, Settings};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::agenda::{Agenda, Batch, Setup, Turn, repetitions_per_turn};
use super::consent::Admitted;
use super::options::{FaultSource, resolve};
use super::search::{self, Covered};
use super::stage::{ChosenBy, FaultSupport, Stage};
use super::validate::check_script;
use super::{Plan, maintenance};
use crate::error::{Error, Result};
use crate::spec::faults::this_machine;
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::scenario::Scenario;
use crate::spec::{Mode, RunSpec, Span};

/// The length of a run in a search, in election timeouts. Short runs have more combinations of settings, and shrink sooner.
const SEARCH_TIMEOUTS: u64 = 60;

const STEPPING: &str = "mode=stepped,speed=1";

/// The heartbeats per election timeout in the stepped runs of a search, which is the least that etcd allows. They are most of the
/// messages of such a run, and no load delays them.
const STEPPED_HEARTBEATS: u64 = 5;

/// Draws the plans for one set of options.
pub struct Planner {
    /// The plan that has only the user's options and their defaults, and no faults. It admits the drawn plans.
    pub base: Admitted<Plan>,
    pub(crate) source: FaultSource,
    given: RunSpec,
    is_search: bool,
    agenda: Agenda,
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
        let mut planner = Self { support, ..Self::with_programs(&given.programs()?, given, source)? };
        if is_search {
            planner.prepare_search()?;
        }
        Ok(planner)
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
        let base = programs.admit(resolve(programs, given, &RunSpec::default(), &source)?)?;
        Ok(Self {
            base,
            source,
            given: given.clone(),
            is_search: false,
            agenda: Agenda::default(),
            support: this_machine,
        })
    }

    fn prepare_search(&mut self) -> Result<()> {
        self.is_search = true;
        let FaultSource::Drawn(scenarios) = &self.source else { return Ok(()) };
        for option in &self.base.system().defaults.vary {
            RunSpec::from_settings(option)
                .map_err(|error| error.within(format!("defaults.vary: {option}")))?;
        }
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
        self.agenda = Agenda::new(singles, length_ms, left_out);
        Ok(())
    }

    /// Returns the batch of one scenario, or the reason why it is not possible with this number of nodes.
    fn single(&self, scenario: &Arc<Scenario>, nodes: Option<u16>) -> Result<Batch> {
        let is_raft = self.base.expectations.trace_coverage.covers(TraceCoverage::Leadership);
        if nodes.is_some_and(|nodes| nodes < 3) && self.given.cluster.nodes.is_none() && !is_raft {
            return Err(Error::usage("only Raft is known to work with fewer than three nodes"));
        }
        let scenarios = vec![Arc::clone(scenario)];
        let mode = scenario.prefers.mode.map(|mode| mode == Mode::Stepped);
        let attempt = |wanted: &str, is_stepped: bool| {
            let mut options = vec![format!("nodes={}", nodes.unwrap_or(3)), wanted.to_owned()];
            options.extend(is_stepped.then(|| STEPPING.to_owned()));
            self.attempt(&options, &scenarios)
        };
        let mut wanted = RunSpec { mode: None, ..scenario.prefers.clone() }.to_settings().join(",");
        if !search::is_promised(self.base.system(), &wanted) || attempt(&wanted, mode == Some(true)).is_err()
        {
            wanted.clear();
        }
        let plan = attempt(&wanted, mode == Some(true))?;
        let can_step = attempt(&wanted, true).is_ok_and(|plan| plan.stepped);
        let is_stepped = mode.or((!can_step).then_some(false));
        let drawn = Stage::new(&[plan], self.support).scripts(
            scenario,
            ChosenBy::Seed,
            repetitions_per_turn(scenario),
        )?;
        let length_ms = drawn.length_ms(self.base.settings.election_ms);
        Ok(Batch {
            setup: Setup { nodes, wanted, is_stepped, is_fallback: scenario.fallback },
            scenarios,
            length_ms,
            rank: 0,
        })
    }

    /// Whether the run of a seed is stepped.
    pub(crate) fn steps(&self, seed: u64, covered: &Covered) -> bool {
        self.base.stepped || self.agenda.turn(seed, covered).is_some_and(|turn| turn.is_stepped)
    }

    /// The names of the scenarios that a search is to run. A name may be repeated.
    pub(crate) fn scenarios(&self) -> impl Iterator<Item = &str> {
        self.agenda
            .batches()
            .iter()
            .filter(|batch| !batch.setup.is_fallback)
            .flat_map(|batch| &batch.scenarios)
            .map(|scenario| &*scenario.name)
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
        let mut plan = self.draw_options(seed, covered);
        let mut plans = vec![plan.clone()];
        if sides.len() > 1 {
            plans = sides.iter().map(|side| side.draw_options(seed, covered)).collect();
        }
        let mut stage = Stage::new(&plans, self.support);
        let schedule = match &self.source {
            FaultSource::Named(scenarios) => stage.in_order(scenarios)?,
            FaultSource::Drawn(scenarios) => match self.agenda.turn(seed, covered) {
                Some(turn) => {
                    stage.left_out.extend(&self.agenda.left_out);
                    stage.take_turn(turn, self.given.time_limit.map_or(0, |_| plan.time_limit_ms))?
                }
                None => stage.by_weight(scenarios)?,
            },
            FaultSource::Random(choices) => stage.random(choices)?,
        };
        self.check(&plan, &schedule)?;
        plan.left_out = stage.left_out;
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
    fn draw_options(&self, seed: u64, covered: &Covered) -> Plan {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let turn = self.agenda.turn(seed, covered);
        let mut options = Vec::new();
        if let Some(turn) = turn {
            options = self.search_options(turn, covered, rng);
        } else if self.is_search {
            options = search::draw_options(search::FOR_FAULTS, rng);
        }
        let mut plan = self.resolve(options, turn.map_or(&[], |turn| &turn.batch.scenarios));
        plan.seed = seed;
        if let FaultSource::Named(scenarios) = &self.source {
            plan.scenario =
                Some(joined(&Vec::from_iter(scenarios.iter().map(|scenario| &scenario.name)), ","));
        }
        plan.with_raft_settings()
    }

    /// Draws the options of a turn. The first item is all that its scenarios need.
    fn search_options(&self, turn: Turn<'_>, covered: &Covered, rng: &mut Pcg64Mcg) -> Vec<String> {
        let system = self.base.system();
        let Setup { nodes, wanted, is_stepped, .. } = &turn.batch.setup;
        let mut size = nodes.filter(|&nodes| covered.boots(nodes)).unwrap_or(3);
        let mut needed = format!("nodes={size},{wanted}");
        if turn.is_stepped {
            needed = format!("{needed},{STEPPING}");
        }
        let mut options = vec![needed];
        let Settings { heartbeat_ms, election_ms, .. } = self.base.settings;
        if turn.is_stepped || self.base.stepped {
            options.push(format!("heartbeat={}ms", heartbeat_ms.max(election_ms / STEPPED_HEARTBEATS)));
        }
        options.extend(search::draw_options(search::FOR_SCENARIOS, rng));
        // Five nodes cost more than twice as much as three, so they wait until every scenario has had a turn.
        if nodes.is_none() && (turn.pass, turn.batch.rank) != (0, 0) {
            size = search::draw_size(rng);
            options.push(format!("nodes={size}"));
        }
        if !turn.is_stepped {
            // A cluster that cannot keep up with its clients may never recover, because each timeout adds to its backlog.
            let speed = (self.base.speed() * 3 / u32::from(size.max(3))).max(1);
            options.push(format!("speed={}", covered.sustained(speed)));
        }
        for option in &system.defaults.vary {
            // Most scenarios need the default of any setting that another one names, such as reads without a lease.
            let is_reserved = !option.starts_with("workload")
                && self.agenda.batches().iter().any(|batch| batch.setup.wanted == *option);
            if rng.random_bool(if *is_stepped == Some(true) { 0.5 } else { search::DESCRIBED })
                && !is_reserved
            {
                options.push(option.clone());
            }
        }
        options.retain(|option| search::is_promised(system, option));
        options.push(wanted.clone());
        options
    }

    /// Resolves the user's options over drawn ones, without those that the system or the scenarios do not allow.
    fn resolve(&self, options: Vec<String>, scenarios: &[Arc<Scenario>]) -> Plan {
        if !options.is_empty()
            && let Ok(plan) = self.attempt(&options, scenarios)
        {
            return plan;
        }
        let mut plan = Plan::clone(&self.base);
        let mut allowed = Vec::new();
        for option in options {
            allowed.push(option);
            match self.attempt(&allowed, scenarios) {
                Ok(possible) => plan = possible,
                Err(_) => drop(allowed.pop()),
            }
        }
        plan
    }

    fn attempt(&self, options: &[String], scenarios: &[Arc<Scenario>]) -> Result<Plan> {
        let plan =
            resolve(&self.base, &self.given, &RunSpec::from_settings(&options.join(","))?, &self.source)?;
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
