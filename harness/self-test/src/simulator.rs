//! Draws the simulation of a seed: a plan from the planner of real runs, and the speed of the simulated machines.

use harness::error::{Error, Result};
use harness::plan::consent::Admitted;
use harness::plan::context::ScheduleContext;
use harness::plan::{Plan, Planner};
use harness::search::Batch;
use harness::spec::{Mode, RunSpec, Span};
use nemesis::faults::{BEFORE, Fault, Params};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use crate::dense;
use crate::simulation::{Environment, Simulation};

/// The bundled description of raft-kv without its trace. The checkers then get only its log and its status.
pub(crate) const BLACK_BOX: &str = "black-box";

/// The length of a run with dense faults, in election timeouts.
const DENSE_TIMEOUTS: u64 = 20;

/// One in this number of such runs has scenarios instead. Independent faults almost never hit a short-lived state.
const SEEDS_PER_SCENARIO: u64 = 4;

/// The seeds from 1 on get the visits of the first runs of a search. After this number, they get the same visits with new draws.
const SEARCH_RUNS: usize = 300;

/// Draws the simulations for one set of options.
pub struct Simulator {
    spec: RunSpec,
    planner: Planner,
    faults: Faults,
    /// The visits of the runs of a search.
    batches: Vec<Batch>,
}

/// From where the faults come.
#[derive(Clone, Copy, PartialEq)]
enum Faults {
    /// From `--faults` or `--scenario`.
    Given,
    /// From the default search, as for any described system.
    Search,
    /// From [`dense`].
    Dense,
}

impl Simulator {
    /// Takes the options of `harness test`. If they name no faults, raft-kv gets many overlapping ones, and the system `black-box`
    /// gets the default search.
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
            ("--speed", given.speed.is_some()),
            ("--tcp", given.tcp.is_some()),
            ("--binary", given.cluster.binary.is_some()),
        ] {
            if is_set {
                return Err(Error::usage(format!("{option} cannot be simulated")).help("remove it"));
            }
        }
        let faults = match (&given.faults, &given.scenario) {
            (None, None) if system == BLACK_BOX => Faults::Search,
            (None, None) => Faults::Dense,
            _ => Faults::Given,
        };
        // Virtual time takes the place of real time. Neither a scenario nor the search may ask for steps or for fast clocks.
        let mut spec = RunSpec { mode: Some(Mode::RealTime), speed: Some(1), ..given.clone() };
        if faults == Faults::Dense {
            spec.faults = Some("none".to_owned());
        }
        let planner = planner(spec.clone(), faults)?;
        let batches = if faults == Faults::Search { planner.first_batches(SEARCH_RUNS)? } else { Vec::new() };
        Ok(Self { planner, spec, faults, batches })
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
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let environment = self.environment(rng);
        let mut plan = match self.faults {
            Faults::Given => self.planner.plan(seed)?,
            Faults::Search => {
                self.planner.plan_batch(&self.batches[seed.wrapping_sub(1) as usize % SEARCH_RUNS], seed)?
            }
            Faults::Dense => self.dense_plan(seed, rng)?,
        };
        // A simulation has no time of day, and its files depend only on its seed.
        plan.date = 0;
        let expected = &mut plan.expectations;
        // No load delays a simulated node, so the checkers of timers can apply their tight limits.
        expected.raft.as_mut().expect("the planner sets them").simulated = true;
        // The simulation sends status requests only to nodes without a trace.
        if expected.trace_coverage.is_everything() {
            expected.observables.clear();
        }
        Ok(Simulation { plan, environment })
    }

    /// Slow links and disks keep a cluster for longer in the states between two messages.
    fn environment(&self, rng: &mut Pcg64Mcg) -> Environment {
        let per_mille = match self.faults {
            Faults::Search => return Environment::default(),
            Faults::Dense => 40,
            Faults::Given => 2,
        };
        let slowest_us = self.planner.base.settings.election_ms as u32 * per_mille;
        let mut time_us = || slowest_us / [1, 1, 4, 20][rng.random_range(0..4)];
        Environment {
            latency_us: time_us(),
            sync_us: time_us(),
            step_us: time_us() / 8,
            datagrams: rng.random(),
        }
    }

    fn dense_plan(&self, seed: u64, rng: &mut Pcg64Mcg) -> Result<Plan> {
        let time_limit = Some(Span(DENSE_TIMEOUTS * self.planner.base.settings.election_ms));
        let given = self.spec.over(&RunSpec { time_limit, ..RunSpec::default() });
        let drawn = RunSpec::from_settings(&dense::draw_options(rng).join(","))?;
        // The drawn options may not suit the given ones, as a long heartbeat does not suit a short election timeout.
        let planner = planner(given.over(&drawn), self.faults).or_else(|_| planner(given, self.faults))?;
        let mut plan = planner.plan(seed)?;
        let mut context = ScheduleContext::new(std::slice::from_ref(&plan), check_fault);
        let schedule = if seed.is_multiple_of(SEEDS_PER_SCENARIO) && plan.nodes >= 3 {
            context.sample_all()?
        } else {
            dense::schedule(&mut context)
        };
        dense::apply(&mut plan, schedule);
        Ok(plan)
    }
}

fn planner(spec: RunSpec, faults: Faults) -> Result<Planner> {
    Planner::with_support(&Admitted::spec(spec, false)?, faults == Faults::Search, check_fault)
}

/// Refuses the faults and settings for which the simulation has no model.
fn check_fault(fault: &Fault, params: &Params) -> Result<()> {
    if !fault.is_simulated() || params.has_word("ask", "once") || params.optional_word(BEFORE.name).is_some()
    {
        return Err(Error::usage("it cannot be simulated").help("run it with `harness test`"));
    }
    Ok(())
}
