//! Draws the plans of simulated runs.
//!
//! With `--faults` or `--scenario`, a seed has the same plan as on real processes, except that the timeout of the clients
//! is not drawn. Otherwise, the seed also draws every
//! setting that the user has not set, and a [dense schedule](super::dense).

use checkers::MajorityService;
use nemesis::faults::FAULTS;
use nemesis::faults::selection::Choice;
use nemesis::schedule::Schedule;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use systems::Reads;

use super::{Environment, check_plan, check_system, dense};
use crate::error::Result;
use crate::plan::consent::Admitted;
use crate::plan::{Plan, RunConfig, Variety, plan_with};
use crate::spec::RunSpec;
use crate::spec::tactics::TACTICS;

/// The workloads that a seed draws from. The more often a value occurs in a list of this file, the more often it is drawn.
const WORKLOADS: &[&str] = &[
    "register",
    "register",
    "register",
    "register",
    "register",
    "register",
    "unguarded-append",
    "unguarded-append",
    "unguarded-counter",
    "set",
    "append",
    "txn",
];

/// One in this number of seeds has tactics instead. Independent faults almost never hit a short-lived state.
const SEEDS_PER_TACTIC: u64 = 4;

/// Draws a plan for each seed.
pub struct SimPlanner {
    spec: RunSpec,
    config: RunConfig,
}

pub(super) fn pick<T: Clone>(values: &[T], rng: &mut Pcg64Mcg) -> T {
    values.choose(rng).expect("the list is not empty").clone()
}

impl SimPlanner {
    /// Checks the options.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid option.
    pub fn new(spec: &RunSpec) -> Result<Self> {
        let spec = RunSpec { simulated: true, ..spec.clone() };
        spec.cluster.system.as_deref().map(check_system).transpose()?;
        let mut config = RunConfig::clone(&*Admitted::spec(spec.clone(), false)?.resolve(None)?);
        (config.spec, config.draws_operation_timeout) = (None, false);
        let planner = Self { spec, config };
        check_plan(&planner.plan(1)?).map(|()| planner)
    }

    /// Like [`SimPlanner::new`], for options of `harness test` such as `--nodes 3 --bug stale-read`.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid option.
    pub fn from_words(options: &str) -> Result<Self> {
        Self::new(&RunSpec::from_words(options)?)
    }

    /// Draws the plan of a seed. The plan does not depend on the planted bug.
    ///
    /// # Errors
    ///
    /// Returns a usage error if the options contradict each other.
    pub fn plan(&self, seed: u64) -> Result<Plan> {
        self.plan_with(seed, None)
    }

    /// Returns the configuration of a seed.
    pub(crate) fn config(&self, seed: u64) -> RunConfig {
        self.draw(seed, &mut Pcg64Mcg::seed_from_u64(seed)).0
    }

    fn is_dense(&self) -> bool {
        self.spec.faults.is_none() && self.spec.scenario.is_none() && self.config.tactics.is_empty()
    }

    /// Draws everything but the faults.
    fn draw(&self, seed: u64, rng: &mut Pcg64Mcg) -> (RunConfig, Environment) {
        let is_dense = self.is_dense();
        // Slow links and disks keep a cluster for longer in the states between two messages.
        let slowest_us = self.config.settings.election_ms as u32 * if is_dense { 40 } else { 2 };
        let mut time_us = || slowest_us / pick(&[1, 1, 4, 20], rng);
        let environment = Environment {
            latency_us: time_us(),
            sync_us: time_us(),
            step_us: time_us() / 8,
            datagrams: rng.random(),
        };
        if !is_dense {
            return (self.config.clone(), environment);
        }
        let mut config = self.draw_settings(rng);
        if seed.is_multiple_of(SEEDS_PER_TACTIC) && config.nodes >= 3 && !self.spec.skewed_clocks {
            let faults = FAULTS.iter().filter(|fault| fault.is_simulated() && fault.opt_in_reason.is_none());
            (config.faults, config.tactics) =
                (faults.map(|fault| Choice::any(fault)).collect(), TACTICS.clone());
        }
        (config, environment)
    }

    /// Like [`plan`](Self::plan), but with the given schedule, if there is one.
    pub(crate) fn plan_with(&self, seed: u64, schedule: Option<&Schedule>) -> Result<Plan> {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let (config, environment) = self.draw(seed, rng);
        // A dense schedule is added afterwards, because no expectation derives from its steps.
        let planned = schedule.filter(|_| !self.is_dense() || !config.tactics.is_empty());
        let mut plan = plan_with(&config, seed, planned)?.in_environment(Some(environment));
        if !self.is_dense() {
            return Ok(plan);
        }
        if config.tactics.is_empty() {
            plan.schedule =
                schedule.cloned().unwrap_or_else(|| dense::draw(&plan, self.spec.skewed_clocks, rng));
        }
        plan.expectations.faults.clear();
        // Faults may leave no quorum until the recovery phase.
        (plan.expectations.operation_kinds, plan.expectations.ok_operations_min) = (Vec::new(), 1);
        plan.expectations.successor = false;
        if !plan.settings.has_check_quorum() || !plan.settings.has_pre_vote() {
            let reason = "without PreVote or CheckQuorum, partial partitions can prevent a stable leader";
            plan.expectations.majority_service = MajorityService::NotJudged(reason.to_owned());
        }
        Ok(plan)
    }

    fn draw_settings(&self, rng: &mut Pcg64Mcg) -> RunConfig {
        let (run, cluster) = (&self.spec, &self.spec.cluster);
        let mut config = RunConfig { faults: Vec::new(), variety: Variety::Every, ..self.config.clone() };
        let settings = &mut config.settings;
        let election_ms = settings.election_ms;
        let keeps = rng.random_ratio(4, 5) || cluster.pre_vote.is_some();
        settings.pre_vote = Some(keeps && settings.has_pre_vote());
        let keeps =
            rng.random_ratio(4, 5) || cluster.check_quorum.is_some() || settings.reads == Reads::Lease;
        settings.check_quorum = Some(keeps && settings.has_check_quorum());
        if rng.random_ratio(1, 4) && settings.has_check_quorum() && cluster.reads.is_none() {
            settings.reads = Reads::Lease;
        }
        settings.heartbeat_ms =
            cluster.heartbeat.map_or(election_ms / pick(&[4, 4, 5, 10], rng), |time| time.0);
        settings.snapshot_entries = cluster.snapshot_entries.unwrap_or(pick(&[2, 5, 10, 20, 1000], rng));
        let sizes: [(_, &[u32]); 5] = [
            ("segment_bytes", &[200, 500, 2000, 5000]),
            ("snapshot_chunk_bytes", &[64, 500, 65_536]),
            ("append_entries_max", &[1, 2, 128]),
            ("pipeline_max", &[2, 4, 16]),
            ("request_timeout_ms", &[500, 5000, 5000, 5000]),
        ];
        for (name, values) in sizes {
            settings.parameters.set(name, pick(values, rng));
        }
        settings.parameters.set("retry_writes", if rng.random_ratio(1, 4) { "on" } else { "off" });
        settings.parameters = cluster.param.clone().unwrap_or_default().over(&settings.parameters);
        config.nodes = cluster.nodes.unwrap_or(pick(&[3, 3, 3, 4, 5, 5], rng));
        config.workload = run.workload.as_deref().unwrap_or(pick(WORKLOADS, rng)).to_owned();
        config.concurrency = run.concurrency.unwrap_or(u32::from(config.nodes) * pick(&[1, 2, 3], rng));
        config.rate = run.rate.unwrap_or(pick(&[1, 1, 2, 2, 2, 3, 3, 5, 8, 16], rng));
        config.operation_timeout_ms =
            run.operation_timeout.map_or(pick(&[1000, 2000, 5000], rng), |time| time.0);
        if run.time_limit.is_none() {
            config.time_limit_ms = 20 * election_ms;
        }
        config
    }
}
