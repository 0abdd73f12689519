//! Draws the simulation of a seed: a plan from the planner of real runs, and the speed of the simulated
//! machines.

use evidence::{Expectations, Observable, Tolerance};
use harness::plan::consent::Admitted;
use harness::plan::{Plan, Planner};
use harness::search::{self, Batch, Search};
use harness::spec::{RunKind, RunSpec, Searching};
use nemesis::faults::{BEFORE, Fault, Needs, Params};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use systems::error::{Error, Result};

use crate::simulation::{Environment, Simulation};

/// The bundled description of raft-kv without its trace. The checkers then get only its log and its status.
pub(crate) const BLACK_BOX: &str = "black-box";

/// The requests per second of a search. A real one has as many per election timeout.
const SEARCH_RATE: u32 = 35;
/// The seeds from 1 on get the visits of the first runs of a search. After this number, they get the same
/// visits with new draws.
const SEARCH_RUNS: usize = 300;

/// Draws the simulations for one set of options.
pub struct Simulator {
    planner: Planner,
    search: Option<Search>,
    /// The visits of the runs of a search; empty if the options name the faults.
    batches: Vec<Batch>,
}

impl Simulator {
    /// Takes the options of `harness test`. If they name no faults, the runs are those of the default search.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the option which is invalid, or cannot be simulated.
    pub fn new(given: &RunSpec) -> Result<Self> {
        let system = given.cluster.system.as_deref().unwrap_or("raft-kv");
        if !["raft-kv", BLACK_BOX].contains(&system) {
            return Err(
                Error::usage(format!("{system} cannot be simulated")).help("choose raft-kv or black-box")
            );
        }
        for (option, is_set) in [
            ("--mode", given.mode.is_some()),
            ("a list of workloads", given.workload.as_ref().is_some_and(|list| list.contains('+'))),
            ("--tcp", given.tcp.is_some()),
            ("--binary", given.cluster.binary.is_some()),
        ] {
            if is_set {
                return Err(Error::usage(format!("{option} cannot be simulated")).help("remove it"));
            }
        }
        let kind = given.kind(Searching::ByDefault)?;
        let is_search = kind == RunKind::Search;
        let mut spec = given.clone();
        spec.rate = spec.rate.or(is_search.then_some(SEARCH_RATE));
        let planner = search::planner(&Admitted::spec(spec, false)?, &kind, check_fault)?;
        let search = is_search.then(|| Search::new(planner.clone())).transpose()?;
        let batches = search.as_ref().map(|search| search.first_batches(SEARCH_RUNS, 1)).unwrap_or_default();
        Ok(Self { planner, search, batches })
    }

    /// Like [`new`](Self::new), for options such as `--nodes 3 --bug stale-read`.
    ///
    /// # Errors
    ///
    /// As for [`new`](Self::new).
    pub fn from_words(options: &str) -> Result<Self> {
        Self::new(&RunSpec::from_words(options)?)
    }

    /// Draws the simulation of a seed. Its faults and its environment do not depend on the planted bug.
    ///
    /// # Errors
    ///
    /// Fails if a named fault or scenario is not possible.
    pub fn draw(&self, seed: u64) -> Result<Simulation> {
        let mut plan = match &self.search {
            Some(search) => {
                search.plan_batch(&self.batches[seed.wrapping_sub(1) as usize % SEARCH_RUNS], seed)?
            }
            None => self.planner.plan(seed)?,
        };
        // Only the main workload has simulated clients.
        plan.workload = plan.main_workload().name.to_owned();
        // A simulation has no time of day, and its files depend only on its seed.
        let plan = Plan { date: 0, expectations: simulated_expectations(&plan), ..plan };

        let environment = self.environment(&plan, &mut Pcg64Mcg::seed_from_u64(seed));
        Ok(Simulation { plan, environment })
    }

    /// Slow links and disks keep a cluster for longer in the states between two messages.
    fn environment(&self, plan: &Plan, rng: &mut Pcg64Mcg) -> Environment {
        let per_mille = match (self.batches.is_empty(), self.planner.base.system == BLACK_BOX) {
            (true, _) => 2,
            // The black box measures the search, which gets no such help on a real machine.
            (false, true) => return Environment::default(),
            // A message that carries few entries must be faster. Otherwise even a correct cluster falls
            // behind its clients, or needs longer for a backlog than the checkers allow for a failover.
            (false, false) => plan.settings.parameters.get("append_entries_max").unwrap_or(u32::MAX).min(40),
        };
        let election_ms = self.planner.base.settings.election_ms as u32;
        let mut time_us = || election_ms * per_mille / [1, 1, 4, 20][rng.random_range(0..4)];

        // Two nodes that time out within one latency grant each other their PreVotes, and split the vote. On
        // slower links, that happens so often in a row that a correct cluster exceeds the limit of an outage.
        let latency_max_us = election_ms * 5;
        Environment {
            latency_us: time_us().min(latency_max_us),
            sync_us: time_us(),
            step_us: time_us() / 8,
            datagrams: rng.random(),
        }
    }
}

/// Refuses the faults and settings for which the simulation has no model.
fn check_fault(fault: &Fault, params: &Params) -> Result<()> {
    if !fault.is_simulated()
        || params.port().is_some()
        || (params.has_word("ask", "once") && params.has_word("stay", "learner"))
        || params.optional_word(BEFORE.name).is_some()
    {
        return Err(Error::usage("it cannot be simulated").help("run it with `harness test`"));
    }
    Ok(())
}

/// What a simulation of a plan can show, where that differs from a real run.
fn simulated_expectations(plan: &Plan) -> Expectations {
    let real = plan.expectations.clone();

    // Step commands leave the clients almost no time. Only a real run makes up for that when it recovers.
    let mut operation_kinds =
        if plan.schedule.needs(Needs::Steps) { Vec::new() } else { real.operation_kinds };
    operation_kinds.retain(|kind| plan.main_workload().operation_kinds.contains(kind));

    // The simulation sends status requests only to nodes without a trace.
    let mut shown = real.shown;
    if shown.contains(Observable::Entry) {
        shown.0.remove(&Observable::Status);
    }

    // No load delays a simulated node, so the checkers of timers can apply their tight limits.
    Expectations { operation_kinds, shown, tolerance: Tolerance::Latency, ..real }
}
