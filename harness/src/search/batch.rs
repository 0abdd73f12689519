//! Combines visits into runs, and has the planner turn them into plans.
//!
//! Booting a cluster is expensive, so a run executes several scripts. They must agree on the size of the
//! cluster, the mode and the other options, which together are their [`Setup`]. [`Search::plan_batch`] draws
//! the options that the setup leaves open, and then the scripts.

use std::collections::BTreeMap;
use std::sync::Arc;

use nemesis::faults::Needs;
use nemesis::script::{Schedule, Script};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use systems::error::{Error, Result};

use super::capabilities::{Capabilities, Placement, USUAL_NODES, check_visit};
use super::{Batch, Coverage, Grid, Queue, RunRequirements, Visit, background, options, variants};
use crate::plan::{
    ChosenBy, CoverageGoal, FaultSource, OMITTED, Plan, Planner, RATE_PER_ELECTION, ScheduleContext,
    SchedulePurpose, endings, random, scenarios,
};
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::scenario::Scenario;
use crate::spec::{Mode, RunSpec, Span};
use crate::workload;

/// The length of a run in a search, in election timeouts. Short runs have more combinations of settings, and
/// shrink sooner.
const SEARCH_TIMEOUTS: u64 = 60;
/// The share of the runs that get faulty disks although no visit needs them, for slow syncs and for their
/// endings.
const FURTHER_DISKS: f64 = 0.25;
/// With `--time-limit`, a run takes visits from up to this many rounds of the queue, so that a few scenarios
/// can fill it too.
const ROUNDS_MAX: f64 = 100.0;
/// The requests per second of a run in real time, however long its election timeout is.
const RATE_MIN: u64 = 20;

/// What the scripts of one run have in common.
#[derive(Clone, PartialEq)]
struct Setup {
    /// `None` if the seed draws the size.
    nodes: Option<u16>,
    /// The options that the scripts prefer, as far as the system allows them.
    wanted: RunSpec,
    /// Whether the run must be stepped or must not; `None` if both modes are possible.
    is_stepped: Option<bool>,
    /// The mechanisms that slow down a whole run, such as faulty disks. Scripts that do not need them get
    /// separate, faster runs.
    costly: Vec<Needs>,
}

/// The name of the combination, the seed of the visit, its load level, and whether it is one of the basics.
type VisitKey = (String, Option<u64>, Option<usize>, bool);

/// Plans the runs of a search on one system.
pub struct Search {
    capabilities: Arc<Capabilities>,
    /// See [`omitting`](Self::omitting).
    omitted: Vec<&'static str>,
    /// The queue asks about hundreds of waiting visits for each run, so the answers are kept.
    known: Mutex<BTreeMap<VisitKey, Option<RunRequirements<Setup>>>>,
}

impl Search {
    /// Prepares a search with a planner that has been calibrated.
    ///
    /// # Errors
    ///
    /// Fails if no combination is possible.
    pub fn new(planner: Planner) -> Result<Self> {
        Ok(Self {
            capabilities: Arc::new(Capabilities::from_planner(planner)?),
            omitted: Vec::new(),
            known: Mutex::default(),
        })
    }

    /// Returns the same search, but its batches and endings have none of these faults.
    pub(crate) fn omitting(&self, omitted: Vec<&'static str>) -> Self {
        Self { capabilities: Arc::clone(&self.capabilities), omitted, known: Mutex::default() }
    }

    /// The rows and the faults that are in no possible combination.
    pub(crate) fn left_out(&self) -> &LeftOut {
        &self.capabilities.space.left_out
    }

    fn planner(&self) -> &Planner {
        &self.capabilities.planner
    }

    fn context<'a>(&'a self, plan: &'a Plan) -> ScheduleContext<'a> {
        self.capabilities.context(plan, &self.omitted)
    }

    /// The grid of the possible combinations.
    pub(crate) fn grid(&self) -> Grid {
        Grid::new(&self.capabilities.space.possible)
    }

    /// Creates the queue of a search that continues the `earlier` nights. `shard` counts from 0.
    pub(crate) fn queue(&self, earlier: &Coverage, shard: usize, shards: usize, seed: u64) -> Queue {
        let possible = self
            .capabilities
            .space
            .possible
            .iter()
            .map(|(combination, lacks)| (combination.clone(), lacks.is_none()));
        Queue::new(
            &self.capabilities.all,
            &possible.into_iter().collect::<Vec<_>>(),
            earlier,
            shard,
            shards,
            seed,
        )
    }

    /// Returns the plans of one shard in a first night of this many runs, with the seeds that a series gives
    /// it, if no run had ended yet. `shard` counts from 0.
    pub fn first_plans(&self, shard: usize, shards: usize, runs: u64) -> impl Iterator<Item = Result<Plan>> {
        let mut queue = self.queue(&Coverage::default(), shard, shards, 1);
        (1..=runs).skip(shard).step_by(shards).map(move |seed| {
            let plan = self.plan_batch(&self.next_batch(&queue), seed)?;
            queue.start(&plan.search);
            Ok(plan)
        })
    }

    /// Returns the visits of the next run of a queue.
    pub(crate) fn next_batch(&self, queue: &Queue) -> Batch {
        let requirements = |visit: &Visit| {
            let key = (visit.combination.name.clone(), visit.seed, visit.load_level, visit.is_basic);
            self.known.lock().entry(key).or_insert_with(|| self.requirements(visit).ok()).clone()
        };
        queue.next(if self.planner().given.time_limit.is_some() { ROUNDS_MAX } else { 1.0 }, &requirements)
    }

    /// Returns the batches of the first runs of a search, assuming that every script begins. They do not
    /// depend on results, so the runs can be performed in any order.
    pub fn first_batches(&self, runs: usize, seed: u64) -> Vec<Batch> {
        let mut queue = self.queue(&Coverage::default(), 0, 1, seed);
        let next = |_| {
            let batch = self.next_batch(&queue);
            queue.start(
                &batch.visits.iter().map(|visit| self.goal_of(visit, &Script::default())).collect::<Vec<_>>(),
            );
            batch
        };
        (0..runs).map(next).collect()
    }

    /// Returns what a visit needs of its run, or why it is not possible.
    fn requirements(&self, visit: &Visit) -> Result<RunRequirements<Setup>> {
        let scenario = visit.scenario();
        let scenario = scenario.as_deref();
        let Placement { nodes, wanted, plans } = self.capabilities.place(visit, scenario, &self.omitted)?;
        let is_stepped = (plans.len() == 1).then_some(plans[0].stepped);
        if visit.combination.has_variants() {
            // Many changes need step commands.
            let is_stepped = Some(plans[0].stepped);
            let setup = Setup { nodes, wanted: wanted.clone(), is_stepped, costly: Vec::new() };
            return Ok(RunRequirements { setup, length: 1.0 / f64::from(variants::PER_RUN) });
        }

        // An example shows how long and how costly the script is. `plan_batch` reports a malformed scenario.
        let script = draw_visit(&mut self.context(plans[0]), visit, scenario).unwrap_or_default();

        // Faulty disks separate runs only among the many scripts with default options. Scripts with other
        // options are too few to fill two kinds of runs, and the basics should need few boots.
        let mut costly = vec![Needs::Threads, Needs::Steps];
        if *wanted == RunSpec::default() && !visit.is_basic {
            costly.push(Needs::Disks);
        }
        costly.retain(|&mechanism| needs(&script, mechanism));
        // A change of version restricts all later faults, assertions are about a whole run, and a raised load
        // takes long.
        let is_alone = needs(&script, Needs::Versions)
            || scenario.is_some_and(Scenario::has_assertions)
            || visit.load_level > Some(0);
        Ok(RunRequirements {
            setup: Setup { nodes, wanted: wanted.clone(), is_stepped, costly },
            length: if is_alone { 1.0 } else { self.share_of_run(&script) },
        })
    }

    /// The part of a run's time that a script takes.
    fn share_of_run(&self, script: &Script) -> f64 {
        let election_ms = self.planner().base.election_ms();
        let run_ms = if self.planner().given.time_limit.is_some() {
            self.planner().base.time_limit_ms
        } else {
            SEARCH_TIMEOUTS * election_ms
        };
        script.length_ms(election_ms) as f64 / run_ms as f64
    }

    /// Draws the plan of a run of the search. The same options, calibration, date, visits and seed give the
    /// same plan.
    ///
    /// # Errors
    ///
    /// Fails if the batch is empty, or if it comes from another search and is not possible.
    pub fn plan_batch(&self, batch: &Batch, seed: u64) -> Result<Plan> {
        let visits = &batch.visits;
        let first = visits.first().ok_or_else(|| Error::usage("no scenario is possible in this shard"))?;
        let scenarios: Vec<_> = visits.iter().map(Visit::scenario).collect();
        let has_variants = first.combination.has_variants();
        if let Some(scenario) = scenarios[0].clone().filter(|it| it.has_assertions() && !has_variants) {
            // Such a scenario is alone in its batch, and runs as if the user had named it. `--time-limit` and
            // `--other-version` are meant for the other runs of the search, and could make this plan invalid.
            let given = RunSpec { time_limit: None, other_version: None, ..self.planner().given.clone() };
            let mut plan =
                Planner::with_programs(&self.planner().base, &given, FaultSource::Named(vec![scenario]))?
                    .plan(seed)?;
            plan.search = plan.schedule.0.iter().map(|script| self.goal_of(first, script)).collect();
            return Ok(plan);
        }
        let allows_all = |plan: &Plan| {
            let context = self.context(plan);
            visits
                .iter()
                .zip(&scenarios)
                .try_for_each(|(visit, scenario)| check_visit(&context, visit, scenario.as_deref()))
        };
        // First fix the options. A random option is kept only if it allows all visits of the batch.
        let chosen = self.draw_options(first, seed, &allows_all)?;
        tracing::debug!(seed, options = ?chosen.to_settings(), "options of the batch");
        let mut plan = self.planner().with_options(&chosen)?;
        plan.seed = seed;

        let without_faults = plan.clone();
        let mut context = self.context(&without_faults);
        let mut scripts = Vec::new();
        for (visit, scenario) in visits.iter().zip(&scenarios) {
            let script = match scenario {
                Some(test) if has_variants => variants::draw(&mut context, test, &batch.disk_uses),
                _ => draw_visit(&mut context, visit, scenario.as_deref())?,
            };
            scripts.push((visit, script));
        }
        scripts.sort_by_key(|(visit, script)| place_in_run(visit, script));
        let mut faults =
            self.capabilities.space.possible.iter().filter_map(|(combination, _)| combination.fault());
        let may_add_disks = !first.is_basic && faults.any(|fault| fault.needs == Needs::Disks);
        let has_disks = scripts.iter().any(|(_, script)| needs(script, Needs::Disks))
            || (may_add_disks && context.rng.random_bool(FURTHER_DISKS));
        let mut schedule = Schedule::default();
        for (visit, mut script) in scripts {
            let mut goal = self.goal_of(visit, &script);
            if visit.combination.fault().is_some() {
                background::aim_at_files(&mut context, &mut script, &batch.disk_uses);
            }
            let added = complete_visit(&mut context, visit, &mut script, has_disks);
            goal.injections.iter_mut().for_each(|nth| *nth += added);
            plan.search.push(goal);
            schedule.0.push(script);
        }
        schedule.0.extend(endings::end_search_run(&mut context, batch.ends_with_crash, has_disks));
        context.left_out.extend(self.left_out());
        for name in &self.omitted {
            context.left_out.add(Omitted::Fault, name, OMITTED);
        }
        let purpose = if has_variants { SchedulePurpose::Variants } else { SchedulePurpose::Ordinary };
        self.planner().complete(plan, schedule, &purpose, &context.left_out)
    }

    /// Returns what must happen in the script of a visit to cover its combination. Call it before the ending
    /// is appended, whose faults are not required.
    fn goal_of(&self, visit: &Visit, script: &Script) -> CoverageGoal {
        let combination = &visit.combination;
        let counters = combination.counters();
        // The fault of the combination must take effect. In a phase without a counter, so must all others,
        // since they constitute the phase. A named scenario requires no particular fault, because many of its
        // faults may find nothing to act on.
        let is_required =
            |fault| combination.fault().is_some_and(|combined| combined == fault || counters.is_empty());
        let injections =
            script.injections().enumerate().filter(|(_, injection)| is_required(injection.fault));
        CoverageGoal {
            combination: combination.name.clone(),
            visit: visit.number,
            load_level: visit.load_level,
            injections: injections.map(|(nth, _)| nth).collect(),
            is_provable: self.capabilities.lacks(combination).is_none(),
            counters,
        }
    }

    /// Draws the options of the run that begins with this visit. Each is kept only if `allows_all` accepts
    /// it.
    fn draw_options(
        &self,
        first: &Visit,
        seed: u64,
        allows_all: &dyn Fn(&Plan) -> Result<()>,
    ) -> Result<RunSpec> {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let system = self.planner().base.system();
        let Setup { nodes, mut wanted, is_stepped, .. } = self.requirements(first)?.setup;
        wanted.cluster.nodes = nodes;
        let is_stepped = is_stepped.unwrap_or(first.is_basic || !rng.random_bool(options::REAL_TIME));
        wanted.mode = is_stepped.then_some(Mode::Stepped);

        // Later options override earlier ones. The basics keep the usual cluster and one workload, so that an
        // obvious bug shows soon.
        let mut drawn = options::draw_limits(system, rng);
        if wanted.rate.is_some() || wanted.value_bytes.or(self.planner().given.value_bytes).is_some() {
            // Tiny limits suit only a tiny load. A correct node needs minutes for megabytes in chunks of a
            // kilobyte.
            drawn.retain(|option| option.cluster.param.is_none());
        }
        if !first.is_basic {
            drawn.extend(options::draw_cluster(system, rng));
        }
        if is_stepped {
            drawn.push(self.planner().stepping());
        }
        drawn.extend(options::draw_main_workload(rng));
        for option in &self.capabilities.variations {
            // Lease reads would hide the bugs of the default reads, so only phases that prefer them get them.
            if rng.random() && option.cluster.reads.is_none() && !is_further_workload(option) {
                drawn.push(option.clone());
            }
        }
        drawn.retain(|option| *option != RunSpec::default() && self.capabilities.is_promised(option));
        let mut drawn: Vec<_> = drawn.iter().map(|option| wanted.over(option)).collect();
        if first.combination.has_variants() {
            let (surroundings, has_load) = variants::draw_surroundings(rng);
            drawn.retain(|option| !has_load || option.cluster.param.is_none());
            drawn.extend(surroundings);
        }
        let needed = wanted.over(&RunSpec::with(|spec| spec.cluster.nodes = Some(USUAL_NODES)));
        let (mut chosen, _) = self.planner().allowed(needed, &drawn, allows_all);

        // A scenario that sets the load depends on it.
        let has_own_load =
            wanted.workload.is_some() || wanted.rate.is_some() || first.combination.has_variants();
        if self.capabilities.chooses_workloads()
            && !first.is_basic
            && !has_own_load
            && chosen.consistency.is_none()
        {
            for name in options::draw_further_workloads(rng) {
                if self.capabilities.is_promised(&RunSpec::with(|spec| spec.workload = Some(name.to_owned())))
                {
                    let list = format!("{}+{name}", self.planner().with_options(&chosen)?.workload);
                    (chosen, _) = self.planner().allowed(
                        chosen,
                        &[RunSpec::with(|spec| spec.workload = Some(list))],
                        allows_all,
                    );
                }
            }
        }
        if !is_stepped {
            chosen = self.pace(chosen)?;
        }
        Ok(chosen)
    }

    /// Makes a run in real time cheaper, with the description's short election timeout and fewer requests.
    /// Times and loads that the user, a scenario or the workload has set stay as they are.
    fn pace(&self, mut chosen: RunSpec) -> Result<RunSpec> {
        let planner = self.planner();
        let set = planner.given.over(&chosen);
        let has_own_times = set.cluster.election_timeout.is_some()
            || set.cluster.heartbeat.is_some()
            || set.time_limit.is_some();
        // A heavy load needs the usual timeouts.
        let has_own_load = set.rate.is_some() || set.value_bytes.is_some();
        if !has_own_times && !has_own_load {
            chosen.cluster.election_timeout = planner.base.system().defaults.short_election_ms.map(Span);
        }
        let plan =
            planner.with_options(&chosen).map_err(|error| error.within("defaults.short_election_ms"))?;
        if !has_own_load && plan.main_workload().load.is_none() {
            let rate = (RATE_PER_ELECTION * 1000 / plan.election_ms()).max(RATE_MIN);
            chosen.rate = Some(plan.rate.min(rate as u32));
        }
        Ok(chosen)
    }
}

/// Whether an element of `defaults.vary` only names a special workload, which runs beside the main one and
/// not in its place.
fn is_further_workload(option: &RunSpec) -> bool {
    let Some(name) = &option.workload else { return false };
    option.split().len() == 1
        && options::is_special(name)
        && workload::find(name).is_ok_and(workload::Workload::can_share_a_run)
}

fn needs(script: &Script, needs: Needs) -> bool {
    script.injections().any(|injection| injection.fault.needs == needs)
}

/// Orders the scripts of a run. One that needs a fresh cluster comes first. Those that remove members come
/// late, because some properties cannot be checked afterwards. Changes of version come last, because no
/// member can be replaced after one.
fn place_in_run(visit: &Visit, script: &Script) -> (bool, bool, bool) {
    let removes_members = script.injections().any(|injection| injection.fault.removes_members());
    (!visit.combination.is_first(), needs(script, Needs::Versions), removes_members)
}

/// Draws the script of a visit, whose scenario the caller has generated.
fn draw_visit(
    context: &mut ScheduleContext<'_>,
    visit: &Visit,
    scenario: Option<&Scenario>,
) -> Result<Script> {
    match scenario {
        Some(scenario) => scenarios::draw(context, scenario, ChosenBy::Seed, visit.seed.unwrap_or(0)),
        None => random::draw_overlapping(context, visit.combination.choices().unwrap_or_default()),
    }
}

/// Adds the background and the ending to the script of a visit. Returns the number of faults that now
/// precede its own.
fn complete_visit(
    context: &mut ScheduleContext<'_>,
    visit: &Visit,
    script: &mut Script,
    has_disks: bool,
) -> usize {
    if visit.combination.has_variants() {
        return 0;
    }
    let own = script.injections().count();
    // The phases that begin a run are about a cluster that nothing has disturbed.
    if visit.combination.fault().is_some() && !visit.combination.is_first() && !visit.is_basic {
        background::add(context, script, has_disks);
    }
    let added = script.injections().count() - own;
    endings::end_visit(context, script, visit.is_patient, has_disks);
    added
}
