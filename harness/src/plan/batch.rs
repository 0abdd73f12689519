//! Turns the visits that a [search](crate::search) wants into plans, as far as the system, the machine and the options allow.
//!
//! The search knows nothing about the system under test. This module answers its three questions:
//!
//! 1. Which combinations are possible? [`Planner::space`] tries to plan the plain visit of each, and records why the others are
//!    left out. It uses the code that plans real runs, so there is no second list of rules that could disagree.
//! 2. Which visits can share a run? Booting a cluster is expensive, so a run executes several scripts. They must agree on the
//!    size of the cluster, the mode and the other options, which together are their [`Setup`].
//! 3. What is the plan of a batch? [`Planner::plan_batch`] draws the options that the setup leaves open, and the scripts.
//!
//! All answers are functions of the options, the calibration, the visits and the seed. The caches only save time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use checkers::timeline::Counter;
use nemesis::faults::Needs;
use nemesis::script::{Instruction, Schedule, Script, StepCommand};
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::context::{ChosenBy, OMITTED, ScheduleContext};
use super::options::FaultSource;
use super::planner::SEARCH_TIMEOUTS;
use super::{Plan, Planner};
use crate::error::{Error, Result};
use crate::search::{
    Batch, Combination, Coverage, CoverageGoal, Grid, Queue, RunRequirements, Visit, options,
};
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::scenario::Scenario;
use crate::spec::{Mode, RunSpec};
use crate::workload;

/// The share of the runs that get faulty disks although no visit needs them, for slow syncs and for their endings.
const FURTHER_DISKS: f64 = 0.25;
/// With `--time-limit`, a run takes visits from up to this many rounds of the queue, so that a few scenarios can fill it too.
const ROUNDS_MAX: f64 = 100.0;

/// The combinations that are possible with one planner.
#[derive(Clone, Default)]
pub(crate) struct Space {
    /// Each comes with the fields that the description must add before the logs can show its phase, if any.
    pub possible: Vec<(Combination, Option<String>)>,
    /// The rows and the faults that are in no possible combination.
    pub left_out: LeftOut,
}

impl Space {
    fn has_fault_of(&self, combination: &Combination) -> bool {
        self.possible.iter().any(|(other, _)| other.fault() == combination.fault())
    }

    /// Hundreds of combinations may be impossible, so this reports a missing row or fault once, with its first reason.
    fn leave_out(&mut self, mut refused: Vec<(&Combination, Error)>) {
        // Faults that work in other rows come first: their error is about the row, and not about the fault.
        refused.sort_by_cached_key(|(combination, _)| !self.has_fault_of(combination));
        let mut named = BTreeSet::new();
        for (combination, error) in &refused {
            let has_row = self.possible.iter().any(|(other, _)| other.row == combination.row);
            let (kind, name) = match combination.fault() {
                _ if !has_row => (Omitted::Scenario, &*combination.row),
                Some(fault) if !self.has_fault_of(combination) => (Omitted::Fault, fault.name),
                _ => (Omitted::Scenario, &*combination.name),
            };
            if named.insert(name) {
                self.left_out.refuse(kind, name, error);
            }
        }
    }
}

/// What the scripts of one run have in common.
#[derive(Clone, PartialEq)]
struct Setup {
    /// `None` if the seed draws the size.
    nodes: Option<u16>,
    /// The options that the scripts prefer, as far as the system allows them.
    wanted: RunSpec,
    /// Whether the run must be stepped or must not; `None` if both modes are possible.
    is_stepped: Option<bool>,
    /// The mechanisms that slow down a whole run, such as faulty disks. Scripts that do not need them get separate, faster
    /// runs.
    costly: Vec<Needs>,
}

/// Memoized results. The queue asks for the requirements of many visits for each run, and each answer needs a trial plan.
#[derive(Default)]
pub(super) struct Cache {
    /// The [`Candidates`] for each set of preferred options, including the size of the cluster.
    candidates: Mutex<Vec<(RunSpec, Arc<Candidates>)>>,
    requirements: Mutex<BTreeMap<VisitKey, Option<RunRequirements<Setup>>>>,
}

/// The name of the combination, the seed of the visit, its load level, and whether it is one of the basics.
type VisitKey = (String, Option<u64>, Option<usize>, bool);

/// The plans, still without faults, that one set of preferred options permits.
struct Candidates {
    /// Those of the preferred options that are possible, without the size and the mode.
    wanted: RunSpec,
    /// The plan in each mode that is possible, the stepped one first.
    plans: Vec<Plan>,
    /// Why the preferred options or a mode are not possible.
    refusal: Option<String>,
}

impl Planner {
    /// Returns the combinations of the search, or fails if none is possible.
    pub(crate) fn space(&self) -> Result<&Space> {
        let space = self.space.get_or_init(|| self.explore());
        if space.possible.is_empty() {
            return Err(nothing_possible(space.left_out.lines()));
        }
        Ok(space)
    }

    /// Whether its plans come from a queue.
    pub(crate) fn is_search(&self) -> bool {
        self.is_search && self.source.is_open()
    }

    /// Finds the possible combinations by planning the plain visit of each.
    fn explore(&self) -> Space {
        let FaultSource::Drawn(combinations) = &self.source else { return Space::default() };
        let mut space = Space::default();
        let mut refused = Vec::new();
        for combination in combinations {
            if space.possible.iter().any(|(known, _)| known.name == combination.name) {
                continue;
            }
            match self.requirements(&Visit::of(combination, None)) {
                Ok(_) => space.possible.push((combination.clone(), self.lacks(combination))),
                Err(error) => {
                    tracing::trace!(combination = %combination.name, reason = %error.message, "left out of the search");
                    refused.push((combination, error));
                }
            }
        }
        // A workload that the clients do not support needs no mention. One that only lacks a declaration gets a hint.
        for workload in options::workloads().filter(|_| self.chooses_workloads()) {
            let option = RunSpec::with(|spec| spec.workload = Some(workload.name.to_owned()));
            if !self.is_promised(&option) && self.try_options(&option).is_ok() {
                let reason = "if the system supports such a workload, add `workload=NAME` to `defaults.vary` in its description";
                space.left_out.add(Omitted::Preference, workload.name, reason);
            }
        }
        space.leave_out(refused);
        space
    }

    /// Whether the user has fixed neither the workload nor its consistency level.
    fn chooses_workloads(&self) -> bool {
        self.given.workload.is_none() && self.given.consistency.is_none()
    }

    /// The fields that the description must add before a run can show the phase of a combination; `None` if nothing is missing.
    fn lacks(&self, combination: &Combination) -> Option<String> {
        let mut counters = combination.counters();
        counters.extend(combination.needs_leader().then(|| "leader_changes".to_owned()));
        counters.iter().find_map(|name| Counter::find(name)?.lacks(&self.base.expectations))
    }

    /// The grid of its search.
    pub(crate) fn grid(&self) -> Result<Grid> {
        Ok(Grid::of(&self.space()?.possible))
    }

    /// Creates the queue of a search that continues the `earlier` nights. `shard` counts from 0.
    pub(crate) fn queue(&self, earlier: &Coverage, shard: usize, shards: usize, seed: u64) -> Result<Queue> {
        let possible =
            self.space()?.possible.iter().map(|(combination, lacks)| (combination.clone(), lacks.is_none()));
        let all = if let FaultSource::Drawn(all) = &self.source { &all[..] } else { &[] };
        Ok(Queue::new(all, &Vec::from_iter(possible), earlier, shard, shards, seed))
    }

    /// Returns the visits of the next run of a queue.
    pub(crate) fn next_batch(&self, queue: &Queue) -> Batch {
        let requirements = |visit: &Visit| {
            let key = (visit.combination.name.clone(), visit.seed, visit.load_level, visit.is_basic);
            self.cache.requirements.lock().entry(key).or_insert_with(|| self.requirements(visit).ok()).clone()
        };
        queue.next(if self.given.time_limit.is_some() { ROUNDS_MAX } else { 1.0 }, &requirements)
    }

    /// Returns the batches of the first runs of a search, assuming that every script begins. They do not depend on results, so
    /// the runs can be performed in any order.
    ///
    /// # Errors
    ///
    /// Fails if no combination is possible.
    pub fn first_batches(&self, runs: usize, seed: u64) -> Result<Vec<Batch>> {
        let mut queue = self.queue(&Coverage::default(), 0, 1, seed)?;
        let next = |_| {
            let batch = self.next_batch(&queue);
            queue.start(&Vec::from_iter(
                batch.visits.iter().map(|visit| self.goal_of(visit, &Script::default())),
            ));
            batch
        };
        Ok((0..runs).map(next).collect())
    }

    /// Returns what a visit needs of its run, or why it is not possible.
    fn requirements(&self, visit: &Visit) -> Result<RunRequirements<Setup>> {
        let scenario = visit.scenario();
        let preferred = scenario.as_ref().map(|own| own.prefers.clone()).unwrap_or_default();
        // The visit draws one of the sizes of its scenario. If that is not possible, the next is tried.
        let mut sizes = Vec::from_iter(scenario.iter().flat_map(|own| &own.nodes).copied().map(Some));
        if sizes.is_empty() || self.given.cluster.nodes.is_some() {
            sizes = vec![self.given.cluster.nodes];
        }
        if let Some(seed) = visit.seed {
            sizes.shuffle(&mut Pcg64Mcg::seed_from_u64(seed));
        }
        // With PreVote or CheckQuorum off, or with lease reads, a correct system may not tolerate the fault (see `risk` in
        // `context.rs`). The visit then falls back to the system's default Raft settings.
        let mut usual = preferred.clone();
        (usual.cluster.pre_vote, usual.cluster.check_quorum, usual.cluster.reads) = (None, None, None);
        let mut refusal = Error::usage("no cluster size suits it");
        for nodes in sizes {
            for prefers in [&preferred, &usual] {
                match self.requirements_with(visit, scenario.as_deref(), prefers, nodes) {
                    Ok(requirements) => return Ok(requirements),
                    Err(error) => refusal = error,
                }
            }
        }
        Err(refusal)
    }

    /// Like [`requirements`](Self::requirements), for one size of the cluster and one set of preferred options.
    fn requirements_with(
        &self,
        visit: &Visit,
        scenario: Option<&Scenario>,
        prefers: &RunSpec,
        nodes: Option<u16>,
    ) -> Result<RunRequirements<Setup>> {
        if self.given.cluster.nodes.is_none()
            && let Some(nodes @ ..3) = nodes
        {
            self.check_small_cluster()?;
            if let Some(reason) = self.base.calibration.obstacle_to_size(nodes) {
                return Err(Error::usage(reason));
            }
        }
        let candidates = self.candidates(prefers, nodes.unwrap_or(3));
        let (script, is_stepped) = self.sample_script(visit, scenario, prefers, &candidates)?;
        let has_burst =
            script.steps.iter().any(|step| matches!(step, Instruction::StepCommand(StepCommand::Write(..))));
        if has_burst && visit.combination.fault().is_some() && self.base.system().client.is_program() {
            return Err(Error::usage("each write of a burst would need its own client program"));
        }

        // Faulty disks separate runs only among the many scripts with default options. Scripts with other options are too few
        // to fill two kinds of runs, and the basics should need few boots.
        let mut costly = vec![Needs::Threads, Needs::Steps];
        if candidates.wanted == RunSpec::default() && !visit.is_basic {
            costly.push(Needs::Disks);
        }
        costly.retain(|&mechanism| needs(&script, mechanism));
        // A change of version restricts all later faults, assertions are about a whole run, and a raised load takes long.
        let is_alone = needs(&script, Needs::Versions)
            || scenario.is_some_and(Scenario::has_assertions)
            || visit.load_level > Some(0);
        Ok(RunRequirements {
            setup: Setup { nodes, wanted: candidates.wanted.clone(), is_stepped, costly },
            length: if is_alone { 1.0 } else { self.share_of_run(&script) },
        })
    }

    /// Draws the script of a visit in each possible mode. Returns one, which shows what the run needs, and if only one mode
    /// works, whether that is the stepped one.
    fn sample_script(
        &self,
        visit: &Visit,
        scenario: Option<&Scenario>,
        prefers: &RunSpec,
        candidates: &Candidates,
    ) -> Result<(Script, Option<bool>)> {
        let mut refusal =
            Error::usage(candidates.refusal.as_deref().unwrap_or("the options do not allow it"));
        let mut sample = None;
        for plan in &candidates.plans {
            // Most preferences may be dropped. But the row of large values would test nothing without its option.
            if plan.value_bytes < prefers.value_bytes {
                continue;
            }
            match (self.context(plan).visit(visit, scenario), &mut sample) {
                (Ok(script), None) => sample = Some((script, Some(plan.stepped))),
                (Ok(_), Some((_, only_mode))) => *only_mode = None,
                (Err(error), _) => refusal = error,
            }
        }
        sample.ok_or(refusal)
    }

    /// The part of a run's time that a script takes.
    fn share_of_run(&self, script: &Script) -> f64 {
        let election_ms = self.base.settings.election_ms;
        let run_ms = if self.given.time_limit.is_some() {
            self.base.time_limit_ms
        } else {
            SEARCH_TIMEOUTS * election_ms
        };
        script.length_ms(election_ms) as f64 / run_ms as f64
    }

    /// Resolves preferred options for a cluster of this size, in each mode.
    fn candidates(&self, prefers: &RunSpec, nodes: u16) -> Arc<Candidates> {
        let mut key = prefers.clone();
        key.cluster.nodes = Some(nodes);
        let mut cache = self.cache.candidates.lock();
        if let Some((_, candidates)) = cache.iter().find(|(known, _)| *known == key) {
            return Arc::clone(candidates);
        }
        let mut preferred = RunSpec { mode: None, ..prefers.clone() }.split();
        preferred.retain(|option| self.is_promised(option));
        let (mut wanted, left_out) =
            self.allowed(RunSpec::with(|spec| spec.cluster.nodes = Some(nodes)), &preferred, &|_| Ok(()));
        let mut refusal = left_out.lines().pop();
        let mut plans = Vec::new();
        let only = self.given.mode.or(prefers.mode);
        for mode in
            [Mode::Stepped, Mode::RealTime].into_iter().filter(|mode| only.is_none_or(|only| only == *mode))
        {
            match self.try_options(&RunSpec { mode: Some(mode), ..wanted.clone() }) {
                Ok(plan) => plans.push(plan),
                Err(error) => refusal = refusal.or(Some(error.message)),
            }
        }
        wanted.cluster.nodes = None;
        let candidates = Arc::new(Candidates { wanted, plans, refusal });
        cache.push((key, Arc::clone(&candidates)));
        candidates
    }

    fn context<'a>(&'a self, plan: &'a Plan) -> ScheduleContext<'a> {
        let mut context = ScheduleContext::new(std::slice::from_ref(plan), self.support);
        context.omitted = &self.omitted;
        context
    }

    /// Draws the plan of a run of the search. The same options, calibration, date, visits and seed give the same plan.
    ///
    /// # Errors
    ///
    /// Fails if the batch is empty, or if it comes from another planner and is not possible.
    pub fn plan_batch(&self, batch: &Batch, seed: u64) -> Result<Plan> {
        let visits = &batch.visits;
        let first = visits.first().ok_or_else(|| Error::usage("no scenario is possible in this shard"))?;
        let scenarios = Vec::from_iter(visits.iter().map(Visit::scenario));
        if let Some(scenario) = scenarios[0].clone().filter(|own| own.has_assertions()) {
            // Such a scenario is alone in its batch, and runs as if the user had named it. `--time-limit` and `--other-version`
            // are meant for the other runs of the search, and could make this plan invalid.
            let given = RunSpec { time_limit: None, other_version: None, ..self.given.clone() };
            let mut plan =
                Self::with_programs(&self.base, &given, FaultSource::Named(vec![scenario]))?.plan(seed)?;
            plan.search = plan.schedule.0.iter().map(|script| self.goal_of(first, script)).collect();
            return Ok(plan);
        }
        let draw_all = |context: &mut ScheduleContext<'_>| -> Result<Vec<Script>> {
            visits
                .iter()
                .zip(&scenarios)
                .map(|(visit, scenario)| context.visit(visit, scenario.as_deref()))
                .collect()
        };
        let can_draw = |plan: &Plan| draw_all(&mut self.context(plan)).map(drop);
        // First fix the options. A random option is kept only if all scripts of the batch can still be drawn with it.
        let chosen = self.draw_options(first, seed, &can_draw)?;
        tracing::debug!(seed, options = ?chosen.to_settings(), "options of the batch");
        let mut plan = self.try_options(&chosen)?.with_raft_settings();
        plan.seed = seed;

        let without_faults = plan.clone();
        let mut context = self.context(&without_faults);
        let mut scripts = Vec::from_iter(visits.iter().zip(draw_all(&mut context)?));
        scripts.sort_by_key(|(visit, script)| place_in_run(visit, script));
        let mut faults = self.space()?.possible.iter().filter_map(|(combination, _)| combination.fault());
        let may_add_disks = !first.is_basic && faults.any(|fault| fault.needs == Needs::Disks);
        let has_disks = scripts.iter().any(|(_, script)| needs(script, Needs::Disks))
            || (may_add_disks && context.rng.random_bool(FURTHER_DISKS));
        let mut schedule = Schedule::default();
        for (visit, mut script) in scripts {
            let mut goal = self.goal_of(visit, &script);
            let added = context.complete_visit(visit, &mut script, has_disks);
            goal.injections.iter_mut().for_each(|nth| *nth += added);
            plan.search.push(goal);
            schedule.0.push(script);
        }
        // A run has only one of the two endings, because both together would take a third of its time.
        let ending =
            if batch.ends_with_crash { context.final_crash(has_disks) } else { context.each_node_leads() };
        schedule.0.extend(Some(ending).filter(|script| script.injections().next().is_some()));
        context.left_out.extend(&self.space()?.left_out);
        for name in &self.omitted {
            context.left_out.add(Omitted::Fault, name, OMITTED);
        }
        self.complete(plan, schedule, &context.left_out)
    }

    /// Returns what must happen in the script of a visit to cover its combination. Call it before the ending is appended, whose
    /// faults are not required.
    fn goal_of(&self, visit: &Visit, script: &Script) -> CoverageGoal {
        let combination = &visit.combination;
        let counters = combination.counters();
        // The fault of the combination must take effect. In a phase without a counter, so must all others, since they
        // constitute the phase. A named scenario requires no particular fault, because many of its faults may find nothing to
        // act on.
        let is_required = |fault| combination.fault().is_some_and(|own| own == fault || counters.is_empty());
        let injections =
            script.injections().enumerate().filter(|(_, injection)| is_required(injection.fault));
        CoverageGoal {
            combination: combination.name.clone(),
            visit: visit.number,
            load_level: visit.load_level,
            injections: injections.map(|(nth, _)| nth).collect(),
            is_provable: self.lacks(combination).is_none(),
            counters,
        }
    }

    /// Draws the options of the run that begins with this visit. Each is kept only if `can_draw` accepts it.
    fn draw_options(
        &self,
        first: &Visit,
        seed: u64,
        can_draw: &dyn Fn(&Plan) -> Result<()>,
    ) -> Result<RunSpec> {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let system = self.base.system();
        let Setup { nodes, mut wanted, is_stepped, .. } = self.requirements(first)?.setup;
        wanted.cluster.nodes = nodes;
        let is_stepped = is_stepped.unwrap_or(first.is_basic || !rng.random_bool(options::REAL_TIME));
        wanted.mode = is_stepped.then_some(Mode::Stepped);

        // Later options override earlier ones. The basics keep the usual cluster and one workload, so that an obvious bug shows soon.
        let mut drawn = options::draw_limits(system, rng);
        if wanted.rate.is_some() || wanted.value_bytes.or(self.given.value_bytes).is_some() {
            // Tiny limits suit only a tiny load. A correct node needs minutes for megabytes in chunks of a kilobyte.
            drawn.retain(|option| option.cluster.param.is_none());
        }
        if !first.is_basic {
            drawn.extend(options::draw_cluster(system, rng));
        }
        drawn.extend(is_stepped.then(|| self.stepping()));
        drawn.extend(options::draw_main_workload(rng));
        for option in &self.variations {
            // Lease reads would hide the bugs of the default reads, so only phases that prefer them get them.
            if rng.random() && option.cluster.reads.is_none() && !is_further_workload(option) {
                drawn.push(option.clone());
            }
        }
        drawn.retain(|option| *option != RunSpec::default() && self.is_promised(option));
        let drawn = Vec::from_iter(drawn.iter().map(|option| wanted.over(option)));
        let needed = wanted.over(&RunSpec::with(|spec| spec.cluster.nodes = Some(3)));
        let (mut chosen, _) = self.allowed(needed, &drawn, can_draw);

        // A scenario that sets the load depends on it.
        let has_own_load = wanted.workload.is_some() || wanted.rate.is_some();
        if self.chooses_workloads() && !first.is_basic && !has_own_load && chosen.consistency.is_none() {
            for name in options::draw_further_workloads(rng) {
                if self.is_promised(&RunSpec::with(|spec| spec.workload = Some(name.to_owned()))) {
                    let list = format!("{}+{name}", self.try_options(&chosen)?.workload);
                    (chosen, _) =
                        self.allowed(chosen, &[RunSpec::with(|spec| spec.workload = Some(list))], can_draw);
                }
            }
        }
        if !is_stepped && self.given.cluster.nodes.is_none() {
            // The speed was calibrated with three nodes. More nodes need more CPU, so they get a proportionally lower speed.
            let plan = self.try_options(&chosen)?;
            chosen.speed = Some((plan.speed() * 3 / u32::from(plan.nodes.max(3))).max(1));
        }
        Ok(chosen)
    }
}

/// Whether an element of `defaults.vary` only names a special workload, which runs beside the main one and not in its place.
fn is_further_workload(option: &RunSpec) -> bool {
    let Some(name) = &option.workload else { return false };
    option.split().len() == 1
        && options::is_special(name)
        && workload::find(name).is_ok_and(workload::Workload::can_share_a_run)
}

fn needs(script: &Script, needs: Needs) -> bool {
    script.injections().any(|injection| injection.fault.needs == needs)
}

/// Orders the scripts of a run. One that needs a fresh cluster comes first. Those that remove members come late, because some
/// properties cannot be checked afterwards. Changes of version come last, because no member can be replaced after one.
fn place_in_run(visit: &Visit, script: &Script) -> (bool, bool, bool) {
    let removes_members = script.injections().any(|injection| injection.fault.removes_members());
    (!visit.combination.is_first(), needs(script, Needs::Versions), removes_members)
}

impl ScheduleContext<'_> {
    /// Draws the script of a visit, whose scenario the caller has generated.
    fn visit(&mut self, visit: &Visit, scenario: Option<&Scenario>) -> Result<Script> {
        let script = match scenario {
            Some(scenario) => self.script(scenario, ChosenBy::Seed, visit.seed.unwrap_or(0))?,
            None => self.overlapping(visit.combination.choices().unwrap_or_default())?,
        };
        self.check_alone(script)
    }

    /// Adds the background and the ending to the script of a visit. Returns the number of faults that now precede its own.
    fn complete_visit(&mut self, visit: &Visit, script: &mut Script, has_disks: bool) -> usize {
        let own = script.injections().count();
        // The phases that begin a run are about a cluster that nothing has disturbed.
        if visit.combination.fault().is_some() && !visit.combination.is_first() && !visit.is_basic {
            self.add_background(script, has_disks);
        }
        let added = script.injections().count() - own;
        self.end_with_bare_majority(script, has_disks);
        added
    }

    /// Fills the time limit of a single run, which has no queue, with visits that the seed draws. The user's own scenarios come
    /// first, then one of the basics. The first script need not fit.
    pub(super) fn drawn_visits(&mut self, combinations: &[Combination]) -> Result<Schedule> {
        let mut order = Vec::from_iter(combinations);
        order.shuffle(&mut self.rng);
        let basic =
            order.iter().find(|own| own.basic_rank().is_some() && !own.is_first()).map(|own| &own.name);
        order.sort_by_key(|own| (own.is_built_in(), Some(&own.name) != basic));

        let mut scripts = Vec::new();
        let mut length_ms = 0;
        let mut refusal = None;
        for combination in order {
            let visit = Visit::of(combination, Some(self.rng.random()));
            let scenario = visit.scenario();
            match self.visit(&visit, scenario.as_deref()) {
                Ok(_) if combination.is_first() && !scripts.is_empty() => {}
                Ok(_) if scenario.is_some_and(|own| own.has_assertions()) => {
                    self.left_out.add(
                        Omitted::Scenario,
                        &combination.name,
                        "its assertions need a run of their own, as in a search",
                    );
                }
                Ok(mut script) => {
                    let has_disks = needs(&script, Needs::Disks);
                    self.complete_visit(&visit, &mut script, has_disks);
                    length_ms += script.length_ms(self.plan.settings.election_ms);
                    if length_ms > self.plan.time_limit_ms && !scripts.is_empty() {
                        break;
                    }
                    scripts.push((visit, script));
                }
                Err(error) if combination.is_built_in() => refusal = Some(error.message),
                Err(error) => self.left_out.add(Omitted::Scenario, &combination.name, error.message),
            }
        }
        if scripts.is_empty() {
            return Err(nothing_possible(self.left_out.lines().into_iter().chain(refusal)));
        }
        scripts.sort_by_key(|(visit, script)| place_in_run(visit, script));
        Ok(Schedule(scripts.into_iter().map(|(_, script)| script).collect()))
    }
}

fn nothing_possible(reasons: impl IntoIterator<Item = String>) -> Error {
    let mut help = Vec::from_iter(reasons);
    help.push(
        "choose other scenarios or --nodes; `defaults.tolerates` in a description allows an opt-in fault"
            .to_owned(),
    );
    Error::usage("--scenario: no scenario is possible").help(help.join("\n"))
}

impl Visit {
    /// A visit outside of any queue.
    fn of(combination: &Combination, seed: Option<u64>) -> Self {
        Self { combination: combination.clone(), number: 0, seed, load_level: None, is_basic: false }
    }

    fn scenario(&self) -> Option<Arc<Scenario>> {
        self.combination.scenario(self.seed, self.load_level.unwrap_or(0))
    }
}
