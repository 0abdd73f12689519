//! Turns the visits that a [search](crate::search) wants into plans, as far as the system, the machine and the options allow.

use std::collections::BTreeMap;
use std::sync::Arc;

use checkers::timeline::Counter;
use nemesis::faults::Needs;
use nemesis::script::{Move, Schedule, Script, Step};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::options::FaultSource;
use super::planner::SEARCH_TIMEOUTS;
use super::stage::{ChosenBy, Stage};
use super::{Plan, Planner};
use crate::error::{Error, Result};
use crate::search::{self, Attempt, Batch, Combination, Coverage, Demand, Grid, Queue, Visit, options};
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::scenario::Scenario;
use crate::spec::{Mode, RunSpec};

/// One in this number of the runs that could be stepped uses real time, which costs two to four times as much.
const REAL_TIME_PERIOD: u64 = 7;

/// A run with a time limit takes visits from up to this many rounds, so that few scenarios can fill it too.
const ROUNDS_MAX: f64 = 100.0;

/// The combinations that are possible with one planner.
#[derive(Default)]
pub(crate) struct Space {
    /// Each with what the description must add, so that the logs show its phase.
    pub possible: Vec<(Combination, Option<String>)>,
    /// The rows and the faults that are in no possible combination.
    pub left_out: LeftOut,
}

/// What the scripts of one run have in common.
#[derive(Clone, PartialEq)]
struct Setup {
    /// `None` if the seed draws the size.
    nodes: Option<u16>,
    /// The options that they prefer, as far as the system allows them.
    wanted: RunSpec,
    /// Whether the run must be stepped or must not; `None` if both modes are possible.
    is_stepped: Option<bool>,
    /// The parts of the cluster that make a whole run slower, so that scripts which do without them get their own runs.
    costly: Vec<Needs>,
}

/// Results that a search needs again and again.
#[derive(Default)]
pub(super) struct Cache {
    /// For some preferred options with a size, the [`Candidates`].
    candidates: Mutex<Vec<(RunSpec, Arc<Candidates>)>>,
    demands: Mutex<BTreeMap<VisitKey, Option<Demand<Setup>>>>,
}

/// The name of the combination, the number of the visit, its effort, and whether it is a basic one.
type VisitKey = (String, u64, Option<usize>, bool);

/// The plans without faults for some preferred options.
struct Candidates {
    /// The part of these options that is possible, without the size and the mode.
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
            let help = "\nchoose other scenarios or --nodes; `defaults.tolerates` in a description allows an opt-in fault";
            return Err(Error::usage("--scenario: no scenario is possible")
                .help(space.left_out.lines().join("\n") + help));
        }
        Ok(space)
    }

    /// Whether its plans come from a queue.
    pub(crate) fn is_search(&self) -> bool {
        self.is_search && matches!(self.source, FaultSource::Drawn(_))
    }

    fn explore(&self) -> Space {
        let FaultSource::Drawn(combinations) = &self.source else { return Space::default() };
        let mut space = Space::default();
        let mut refused = Vec::new();
        let chooses_workload = self.given.workload.is_none() && self.given.consistency.is_none();
        for combination in combinations.iter().filter(|own| chooses_workload || own.workload().is_none()) {
            if space.possible.iter().any(|(known, _)| known.name == combination.name) {
                continue;
            }
            let visit = Visit { combination: combination.clone(), number: 0, effort: None, is_basic: false };
            match (self.demand(&visit), combination.workload()) {
                (Ok(_), _) => space.possible.push((combination.clone(), self.lacks(combination))),
                (Err(error), None) => refused.push((combination, error)),
                (Err(_), Some(_)) => {}
            }
        }
        for workload in search::workloads()
            .filter(|_| chooses_workload && combinations.iter().any(|own| own.workload().is_some()))
        {
            let option = RunSpec::with(|spec| spec.workload = Some(workload.name.to_owned()));
            if !self.is_promised(&option) && self.attempt(&option).is_ok() {
                let reason = "if the system supports such a workload, add `workload=NAME` to `defaults.vary` in its description";
                space.left_out.add(Omitted::Preference, workload.name, reason);
            }
        }
        // A report names a whole row or column once. The reason for a row is best taken from a fault that works elsewhere.
        let has_fault = |combination: &Combination| {
            space.possible.iter().any(|(other, _)| other.fault() == combination.fault())
        };
        refused.sort_by_cached_key(|(combination, _)| !has_fault(combination));
        let mut named = Vec::new();
        for (combination, error) in &refused {
            let has_row = space.possible.iter().any(|(other, _)| other.row == combination.row);
            let (kind, name) = match combination.fault() {
                _ if !has_row => (Omitted::Scenario, &*combination.row),
                Some(fault) if !has_fault(combination) => (Omitted::Fault, fault.name),
                _ => (Omitted::Scenario, &*combination.name),
            };
            if !named.contains(&name) {
                named.push(name);
                space.left_out.refuse(kind, name, error);
            }
        }
        space
    }

    /// What the description must add, so that a run can prove the phase of a combination.
    fn lacks(&self, combination: &Combination) -> Option<String> {
        let mut counters = combination.counters();
        counters.extend(combination.needs_leader().then(|| "leader_changes".to_owned()));
        counters.iter().find_map(|name| Counter::find(name)?.lacks(&self.base.expectations))
    }

    /// The grid of its search.
    pub(crate) fn grid(&self) -> Result<Grid> {
        Ok(Grid::of(&self.space()?.possible))
    }

    /// Begins a search that continues `earlier` nights, in the part `shard` of `shards`, counted from 0.
    pub(crate) fn queue(&self, earlier: &Coverage, shard: usize, shards: usize) -> Result<Queue> {
        let possible =
            self.space()?.possible.iter().map(|(combination, lacks)| (combination.clone(), lacks.is_none()));
        let all = if let FaultSource::Drawn(all) = &self.source { &all[..] } else { &[] };
        Ok(Queue::new(all, &Vec::from_iter(possible), earlier, shard, shards))
    }

    /// Returns the visits of the next run of a queue.
    pub(crate) fn next_batch(&self, queue: &Queue) -> Batch {
        let demand = |visit: &Visit| {
            let key = (visit.combination.name.clone(), visit.number, visit.effort, visit.is_basic);
            self.cache.demands.lock().entry(key).or_insert_with(|| self.demand(visit).ok()).clone()
        };
        queue.next(if self.given.time_limit.is_some() { ROUNDS_MAX } else { 1.0 }, &demand)
    }

    /// Returns the visits of the first runs of a search in which every script begins. It needs no results, so the runs can be
    /// performed in any order.
    ///
    /// # Errors
    ///
    /// Fails if no combination is possible.
    pub fn first_batches(&self, runs: usize) -> Result<Vec<Batch>> {
        let mut queue = self.queue(&Coverage::default(), 0, 1)?;
        let next = |_| {
            let batch = self.next_batch(&queue);
            queue.start(&Vec::from_iter(
                batch.0.iter().map(|visit| self.attempt_of(visit, &Script::default())),
            ));
            batch
        };
        Ok((0..runs).map(next).collect())
    }

    /// Returns what a visit needs of its run, or why it is not possible.
    fn demand(&self, visit: &Visit) -> Result<Demand<Setup>> {
        let scenario = visit.scenario();
        // The sizes take turns. The first one that is possible counts.
        let mut sizes = Vec::from_iter(scenario.nodes.iter().copied().map(Some));
        if sizes.is_empty() || self.given.cluster.nodes.is_some() {
            sizes = vec![self.given.cluster.nodes];
        }
        let first = visit.combination.repetition(visit.number) as usize % sizes.len();
        sizes.rotate_left(first);
        // Under some settings of Raft, a correct system may not tolerate the fault. The visit then keeps the usual ones.
        let mut usual = scenario.prefers.clone();
        (usual.cluster.pre_vote, usual.cluster.check_quorum, usual.cluster.reads) = (None, None, None);
        let mut result = Err(Error::usage("it has no size"));
        for nodes in sizes {
            for prefers in [&scenario.prefers, &usual] {
                result = result.or_else(|_| self.demand_with(visit, &scenario, prefers, nodes));
            }
        }
        result
    }

    fn demand_with(
        &self,
        visit: &Visit,
        scenario: &Scenario,
        prefers: &RunSpec,
        nodes: Option<u16>,
    ) -> Result<Demand<Setup>> {
        if let Some(nodes @ ..3) = nodes.filter(|_| self.given.cluster.nodes.is_none()) {
            self.check_small_cluster()?;
            self.base
                .calibration
                .obstacle_to_size(nodes)
                .map_or(Ok(()), |reason| Err(Error::usage(reason)))?;
        }
        let candidates = self.candidates(prefers, nodes.unwrap_or(3));
        // Other options are only preferred, but a row for a workload or for large values is pointless without them.
        let Candidates { wanted, plans, refusal } = &*candidates;
        let is_missing = |plan: &Plan| {
            visit.combination.workload().is_some_and(|workload| workload.name != plan.workload)
                || plan.value_bytes < prefers.value_bytes
        };
        let mut drawn = Vec::new();
        let mut error = Error::usage(refusal.as_deref().unwrap_or("the options do not allow it"));
        for plan in plans.iter().filter(|plan| !is_missing(plan)) {
            match self.draw_visit(&mut Stage::new(std::slice::from_ref(plan), self.support), visit, scenario)
            {
                Ok(script) => drawn.push((plan.stepped, script)),
                Err(reason) => error = reason,
            }
        }
        let Some((is_stepped, script)) = drawn.first() else { return Err(error) };
        let is_burst = visit.combination.fault().is_some()
            && script.steps.iter().any(|step| matches!(step, Step::Move(Move::Write(..))));
        if is_burst && self.base.system().client.is_program() {
            return Err(Error::usage("each write of a burst would need its own client program"));
        }
        let needs = |needs: &Needs| script.injections().any(|injection| injection.fault.needs == *needs);
        // Scripts with special options are few, and the basics want few boots. Both take a slow disk rather than a run of their own.
        let is_usual = *wanted == RunSpec::default() && !visit.is_basic;
        let costly =
            [Needs::Threads, Needs::Steps].into_iter().chain(is_usual.then_some(Needs::Disks)).filter(needs);
        // A change of version restricts all later faults, and assertions are about a whole run.
        let is_alone = needs(&Needs::Versions) || scenario.has_assertions() || visit.effort > Some(0);
        let run_ms = self
            .given
            .time_limit
            .map_or(SEARCH_TIMEOUTS * self.base.settings.election_ms, |_| self.base.time_limit_ms);
        Ok(Demand {
            setup: Setup {
                nodes,
                wanted: wanted.clone(),
                is_stepped: (drawn.len() == 1).then_some(*is_stepped),
                costly: costly.collect(),
            },
            length: if is_alone {
                1.0
            } else {
                script.length_ms(self.base.settings.election_ms) as f64 / run_ms as f64
            },
        })
    }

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
            match self.attempt(&RunSpec { mode: Some(mode), ..wanted.clone() }) {
                Ok(plan) => plans.push(plan),
                Err(error) => refusal = refusal.or(Some(error.message)),
            }
        }
        wanted.cluster.nodes = None;
        let candidates = Arc::new(Candidates { wanted, plans, refusal });
        cache.push((key, Arc::clone(&candidates)));
        candidates
    }

    fn draw_visit(&self, stage: &mut Stage<'_>, visit: &Visit, scenario: &Scenario) -> Result<Script> {
        let script = stage.script(scenario, ChosenBy::Seed, visit.combination.repetition(visit.number))?;
        stage.check_alone(script)
    }

    /// Draws the plan of a run of the search. The same options, calibration, date, visits and seed give the same plan.
    ///
    /// # Errors
    ///
    /// Fails if the batch is empty, or if it comes from another planner and is not possible.
    pub fn plan_batch(&self, Batch(visits): &Batch, seed: u64) -> Result<Plan> {
        let first = visits.first().ok_or_else(|| Error::usage("no scenario is possible in this shard"))?;
        let scenarios = Vec::from_iter(visits.iter().map(Visit::scenario));
        if scenarios[0].has_assertions() {
            // These options are meant for the other scripts.
            let given = RunSpec { time_limit: None, other_version: None, ..self.given.clone() };
            let mut plan =
                Self::with_programs(&self.base, &given, FaultSource::Named(scenarios))?.plan(seed)?;
            plan.search = plan.schedule.0.iter().map(|script| self.attempt_of(first, script)).collect();
            return Ok(plan);
        }
        let draw_all = |stage: &mut Stage<'_>| -> Result<Vec<Script>> {
            visits
                .iter()
                .zip(&scenarios)
                .map(|(visit, scenario)| self.draw_visit(stage, visit, scenario))
                .collect()
        };
        let can_draw =
            |plan: &Plan| draw_all(&mut Stage::new(std::slice::from_ref(plan), self.support)).map(drop);
        let (needed, drawn) = self.draw_search_options(first, &self.demand(first)?.setup, seed);
        let mut plan = self.attempt(&self.allowed(needed, &drawn, &can_draw).0)?.with_raft_settings();
        plan.seed = seed;

        let plans = [plan.clone()];
        let mut stage = Stage::new(&plans, self.support);
        let mut scripts = Vec::from_iter(visits.iter().zip(draw_all(&mut stage)?));
        // Some rules cannot be checked after a change of members, so these scripts come last.
        let changes_members =
            |script: &Script| script.injections().any(|injection| injection.fault.removes_members());
        scripts.sort_by_key(|(visit, script)| (!visit.combination.is_first(), changes_members(script)));
        let mut schedule = Schedule::default();
        for (visit, mut script) in scripts {
            plan.search.push(self.attempt_of(visit, &script));
            stage.need_victim(&mut script, visit.combination.repetition(visit.number).is_multiple_of(2));
            schedule.0.push(script);
        }
        // Both endings together would take a third of a run.
        let ending = if seed.is_multiple_of(2) {
            stage.each_node_leads()
        } else {
            stage.final_crash(schedule.needs(Needs::Disks))
        };
        schedule.0.extend(Some(ending).filter(|script| script.injections().next().is_some()));
        stage.left_out.extend(&self.space()?.left_out);
        self.complete(plan, schedule, &stage.left_out)
    }

    /// Says what must happen in the script of a visit, before it gets its ending.
    fn attempt_of(&self, visit: &Visit, script: &Script) -> Attempt {
        let combination = &visit.combination;
        let counters = combination.counters();
        // A phase without a counter is made of its other faults. In a named scenario, many faults are allowed to find no occasion.
        let is_required = |fault| combination.fault().is_some_and(|own| own == fault || counters.is_empty());
        let injections =
            script.injections().enumerate().filter(|(_, injection)| is_required(injection.fault));
        Attempt {
            combination: combination.name.clone(),
            visit: visit.number,
            effort: visit.effort,
            fault: combination.fault().map(|fault| fault.name.to_owned()),
            injections: injections.map(|(nth, _)| nth).collect(),
            is_provable: self.lacks(combination).is_none(),
            counters,
        }
    }

    /// Returns the options that a run needs, and those that it draws, in rising order of their precedence.
    fn draw_search_options(&self, first: &Visit, setup: &Setup, seed: u64) -> (RunSpec, Vec<RunSpec>) {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let is_stepped = setup.is_stepped.unwrap_or(first.is_basic || !seed.is_multiple_of(REAL_TIME_PERIOD));
        let mut needed = setup.wanted.clone();
        needed.cluster.nodes = setup.nodes.or(Some(3));
        needed.mode = is_stepped.then_some(Mode::Stepped);

        let mut drawn = RunSpec::default();
        // Five nodes cost more than twice as much as three, so they wait until a combination is visited again.
        let size = setup.nodes.unwrap_or_else(|| if first.number == 0 { 3 } else { options::draw_size(rng) });
        drawn.cluster.nodes = Some(size);
        if is_stepped {
            drawn.cluster.heartbeat = self.stepping().cluster.heartbeat;
        } else if self.given.cluster.nodes.is_none() {
            // The speed was calibrated with three nodes.
            drawn.speed = Some((self.base.speed() * 3 / u32::from(size.max(3))).max(1));
        }
        let mut options = drawn.split();
        options.extend(options::draw(rng));
        // The user's own workload gets at least half of the runs, beside the built-in ones that their client supports.
        if self.base.system().workload.is_some() && rng.random() {
            options.push(RunSpec::with(|spec| spec.workload = Some(crate::workload::CUSTOM.name.to_owned())));
        }
        for option in &self.variations {
            // Reads under a lease would hide the bugs of the usual reads, so only the phases that ask for them get them.
            // The special workloads have their own rows, and show less about the log.
            let is_special = option.workload.as_deref().is_some_and(search::is_special);
            if rng.random() && option.cluster.reads.is_none() && !is_special {
                options.push(option.clone());
            }
        }
        options.retain(|option| self.is_promised(option));
        options.push(setup.wanted.clone());
        (needed, options)
    }
}

impl Visit {
    fn scenario(&self) -> Arc<Scenario> {
        self.combination.scenario(self.number, self.effort.unwrap_or(0))
    }
}
