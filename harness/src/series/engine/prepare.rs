//! Prepares a case for its runs: checks that the user permits its programs to run, and calibrates it.
//!
//! To *calibrate* is to learn from short runs ([`Trial`]) what the system supports, such as stepped time,
//! which timers it has, and how much CPU and memory it needs.
//!
//! All cases are prepared before the first run, so that a mistake in a suite shows at once and not hours
//! later. A mistake that concerns a whole system belongs to its [`SetUp`].

use std::collections::BTreeMap;
use std::sync::Arc;

use nemesis::faults::Needs;
use sandbox::os::resources::free_memory;
use systems::System;
use systems::error::{Error, ErrorOrigin, Result};
use systems::parameters::Assignments;

use super::options::SeriesOptions;
use super::programs::Programs;
use super::set_up::SetUp;
use crate::os::pool::cores;
use crate::plan::consent::Admitted;
use crate::plan::{FaultSource, Plan, Planner, Trial};
use crate::report::print_labelled;
use crate::run::calibrate::{Calibrated, Calibrator, Demand};
use crate::run::child::RunResult;
use crate::search::{self, Search};
use crate::series::journal::Shard;
use crate::series::journal::test_result::TestResults;
use crate::series::kinds::{Conduct, Readiness};
use crate::series::suite::{Case, Entry, Suite, cases};
use crate::spec::faults::{machine, this_machine};
use crate::spec::{Mode, RunSpec};

/// The most runs per CPU, however little they need: their boots and checks may coincide.
const RUNS_PER_CORE_MAX: usize = 8;
/// The same if their memory has not been measured.
const UNMEASURED_RUNS_PER_CORE_MAX: usize = 3;

/// A case with all that is known about it before its first run.
pub(crate) struct PreparedCase {
    /// What each node needs in real time, if that was measured.
    demand: Demand,
    /// The bytes of memory that were free before the first run.
    free_memory: u64,
    /// The search, once it has been calibrated.
    pub search: Option<Search>,
    pub case: Case,
    pub conduct: Conduct,
    pub set_up: SetUp,
    pub readiness: Readiness,
    /// The rules that its runs cannot pass, once it has been calibrated.
    pub skipped: TestResults,
    pub programs: Programs,
}

impl PreparedCase {
    /// Prepares all cases, so that a mistake in the suite ends the series before its first run. `entries` are
    /// those of the suite, with their seeds. Only the tests of this `shard` are planned.
    pub(crate) fn all(
        suite: &Suite,
        entries: &[Entry],
        options: &SeriesOptions,
        shard: Shard,
    ) -> Result<Vec<Self>> {
        let named = |case: &Case, error: Error| {
            if suite.is_built_in { error } else { error.within(format!("entry {}", case.name)) }
        };
        let cases = cases(entries)?;
        for case in &cases {
            Admitted::spec(case.spec.clone(), options.allows_programs).map_err(|error| named(case, error))?;
        }
        // Probe the capabilities of the machine here. If the probe itself is broken, the whole series must
        // fail; below, the error would only mark single cases as unable to run.
        machine()?;

        let mut all = Vec::new();
        let mut mistakes = BTreeMap::new();
        let mut option_error = None;
        for sides in cases.chunk_by(|one, other| one.entry == other.entry) {
            for (side, case) in sides.iter().enumerate() {
                let mut prepared = Self::new(suite, sides, side, options, shard, &mut mistakes);
                if let Readiness::Refused(error) = &prepared.readiness {
                    option_error.get_or_insert_with(|| named(case, error.clone()));
                }
                prepared.try_plan(entries[case.entry].seed.unwrap_or_default());

                // A usage error in the user's own entry ends the series, because the user can correct it. Any
                // other error, and any error in a built-in entry, only disables this case, and is reported.
                if let Readiness::Refused(error) = &prepared.readiness
                    && error.origin == ErrorOrigin::Usage
                    && !(suite.is_built_in || prepared.conduct.tolerates_refusal)
                {
                    return Err(named(case, error.clone()));
                }
                all.push(prepared);
            }
        }

        require_a_system(&all, suite)?;
        if all.iter().all(|prepared| prepared.config().is_none()) {
            option_error.map_or(Ok(()), Err)?;
            let may_rest = |prepared: &Self| {
                prepared.conduct.reports_skips || matches!(prepared.readiness, Readiness::Elsewhere)
            };
            if !all.iter().any(may_rest) {
                all[0].planner().map_err(|error| named(&all[0].case, error))?;
            }
        }
        Ok(all)
    }

    /// Prepares one of the `sides` of an entry. `mistakes` has the results of the set-ups that were checked.
    fn new(
        suite: &Suite,
        sides: &[Case],
        side: usize,
        options: &SeriesOptions,
        shard: Shard,
        mistakes: &mut BTreeMap<String, Option<Error>>,
    ) -> Self {
        let case = &sides[side];
        let entry = &suite.entries[case.entry];
        let conduct = entry.kind.questions().conduct(entry);
        let set_up = SetUp::new(case, suite);

        let new_planner = |spec| {
            let spec = Admitted::spec(spec, options.allows_programs)?;
            let mut planner = Planner::new(&spec, fault_source(case, &conduct)?, this_machine)?;
            planner.is_for_test = conduct.test.is_some();
            Ok(planner)
        };
        let known_mistake = mistakes.get(&set_up.key()).cloned().flatten();
        let mut readiness =
            match (known_mistake, entry.kind.questions().can_run(sides, side, suite.is_built_in)) {
                (Some(mistake), _) => Readiness::Broken(mistake),
                (None, Err(skip)) => Readiness::Skipped(skip),
                (None, Ok(_)) if conduct.retries && !shard.has_whole(case.entry) => Readiness::Elsewhere,
                (None, Ok(spec)) => {
                    new_planner(spec).map(Box::new).map_or_else(Readiness::Refused, Readiness::Ready)
                }
            };

        let mut programs = Programs::default();
        if let Readiness::Ready(planner) = &readiness {
            programs = Programs::new(&planner.base);
        } else if let Some(mistake) = mistakes.entry(set_up.key()).or_insert_with(|| set_up.check().err()) {
            // Whatever keeps this case from running must not hide that its system cannot run at all.
            readiness = Readiness::Broken(mistake.clone());
        }

        Self {
            demand: Demand::default(),
            free_memory: free_memory(),
            search: None,
            case: case.clone(),
            conduct,
            set_up,
            readiness,
            skipped: TestResults::new(),
            programs,
        }
    }

    /// Refuses the case unless this machine can run the plan of a seed. For a search, this checks only the
    /// options, because it chooses no fault that the machine lacks.
    fn try_plan(&mut self, seed: u64) {
        if let Readiness::Ready(planner) = &self.readiness
            && let Err(error) = planner.plan(seed).and_then(|plan| crate::plan::machine::check(&plan))
        {
            self.readiness = Readiness::Refused(error);
            self.programs = Programs::default();
        }
    }

    fn mistake(&self) -> Option<&Error> {
        if let Readiness::Broken(mistake) = &self.readiness { Some(mistake) } else { None }
    }

    /// The name of the case and the reason, if it does not apply to its system.
    pub(crate) fn inapplicable(&self) -> Option<(String, String)> {
        let Readiness::Skipped(skip) = &self.readiness else { return None };
        Some((self.case.name.clone(), skip.to_string()))
    }

    /// For a test, the value of `--system` and the name of that system.
    pub(crate) fn system_name(&self) -> Option<(String, String)> {
        let (system, _) = self.case.spec.cluster.system().ok().filter(|_| self.conduct.test.is_some())?;
        Some((self.case.system().cluster.system?, system.name.to_string()))
    }

    /// Whether the calibration chooses stepped time for some runs of the case, if the system allows that.
    pub(crate) fn may_choose_stepping(&self, entry: &Entry) -> bool {
        self.case.spec.mode.is_none() && (entry.prefers_stepping || self.case.is_search())
    }

    /// Calibrates the planner. With `measures_demand`, also measures what a run needs. Returns the
    /// calibration runs that failed.
    pub(crate) fn calibrate(
        &mut self,
        entry: &Entry,
        calibrator: &Calibrator<'_>,
        measures_demand: bool,
    ) -> Result<Vec<Result<RunResult>>> {
        let Readiness::Ready(planner) = &mut self.readiness else { return Ok(Vec::new()) };
        let is_search = self.case.is_search();

        // The calibration runs that are needed to choose the options that the user has not set.
        let mut trials = if is_search { search::open_trials(planner)? } else { Vec::new() };
        let may_step = entry.prefers_stepping && self.case.spec.mode.is_none();
        // If the user has chosen stepped time, that trial only measures the timers.
        let must_step = self.case.spec.mode == Some(Mode::Stepped);
        if may_step || (must_step && (self.conduct.measures_timers || is_search)) {
            trials.push(Trial::Stepping);
        }
        if entry.test().is_some() && planner.base.nodes == 1 {
            trials.push(Trial::OneNode);
        }
        let Calibrated { mut calibration, mut failures, .. } = calibrator.calibrate(planner, &trials)?;
        if must_step {
            calibration.obstacles.remove(&Trial::Stepping);
        }
        if !trials.is_empty() {
            planner.calibrate(calibration)?;
        }

        if may_step {
            // A preference is a default: it yields to the options of the user, and is dropped if it is not
            // possible.
            planner.prefer(&planner.stepping())?;
        }
        if entry.small_limits {
            planner.prefer(&small_limits(planner.base.system()))?;
        }

        // This calibration run is made only to schedule parallel runs. The planner does not see its result:
        // otherwise, the same seed would give different plans with and without `--jobs`.
        if measures_demand && !planner.base.stepped {
            let measured = calibrator.calibrate(planner, &[Trial::RealTime])?;
            self.demand = measured.demand;
            failures.extend(measured.failures);
        }

        if is_search {
            if let Some(reason) = planner.base.calibration.obstacle(Trial::Stepping) {
                let system = planner.base.system_label();
                print_labelled(
                    "mode",
                    &format!("real time only, because {system} cannot be stepped: {reason}"),
                );
            }
            self.search = Some(Search::new(Planner::clone(planner))?);
        }

        Ok(failures)
    }

    /// Gives the two cases of a comparison (its sides) the same mode and request rate. The defaults of these
    /// depend on other options, such as the election timeout, so the comparison would otherwise measure their
    /// effect too.
    pub(crate) fn align(sides: &mut [Self]) -> Result<()> {
        if sides.iter().all(|side| side.config().is_none()) {
            return Ok(());
        }

        let bases = |sides: &[Self]| sides.iter().filter_map(Self::config).cloned().collect::<Vec<_>>();
        // The options that the user has set for either side. If both set one, the first side wins.
        let given = sides.iter().fold(RunSpec::default(), |all, side| all.over(&side.case.spec));
        let own = bases(sides);

        // Unless the user has chosen, take what both sides can do: stepped time only if both have it, and the
        // lower rate.
        let is_stepped = own.iter().all(|plan| plan.stepped);
        let mode = given.mode.unwrap_or(if is_stepped { Mode::Stepped } else { Mode::RealTime });
        let shared = RunSpec::with(|spec| {
            spec.mode = Some(mode);
            if given.rate.is_none() {
                spec.rate = own.iter().map(|plan| plan.rate).min();
            }
        });
        for side in sides.iter_mut() {
            if let Readiness::Ready(planner) = &mut side.readiness {
                planner.prefer(&shared)?;
            }
        }

        if bases(sides).iter().all(|plan| plan.mode() == mode) {
            return Ok(());
        }
        Err(Error::usage("the sides of a comparison must have one mode").help("set --mode for both"))
    }

    /// The number of CPUs to reserve for a run of this case. A stepped run skips all idle time, and so keeps
    /// one CPU busy.
    pub(crate) fn processors(&self, plan: &Plan) -> f64 {
        match self.demand.processors {
            Some(per_node) if !plan.stepped => per_node * plan.node_ids().len() as f64,
            _ => 1.0,
        }
    }

    /// The number of such runs that the machine can hold at once, even if its CPUs are idle.
    pub(crate) fn runs_max(&self, plan: &Plan) -> usize {
        match self.free_memory.checked_div(self.demand.bytes * plan.node_ids().len() as u64) {
            Some(runs) => (runs as usize).min(RUNS_PER_CORE_MAX * cores()),
            None => UNMEASURED_RUNS_PER_CORE_MAX * cores(),
        }
    }

    /// Fails with the reason why the case cannot run.
    pub(crate) fn planner(&self) -> Result<&Planner> {
        match &self.readiness {
            Readiness::Ready(planner) => Ok(planner),
            Readiness::Skipped(skip) => {
                Err(Error::usage(format!("{} does not apply: {skip}", self.case.name)))
            }
            Readiness::Refused(error) => Err(error.clone()),
            Readiness::Broken(_) => Err(Error::usage("the set-up of the system has an error")),
            Readiness::Elsewhere => Err(Error::usage(format!("{} belongs to another shard", self.case.name))),
        }
    }

    /// The resolved options, as a plan without a schedule, whose programs the user has permitted to run;
    /// `None` if the case cannot run.
    pub(crate) fn config(&self) -> Option<&Admitted<Plan>> {
        if let Readiness::Ready(planner) = &self.readiness { Some(&planner.base) } else { None }
    }
}

/// The faults of a case. Without faulty disks, a test that allows it gets kills in place of its power losses.
fn fault_source(case: &Case, conduct: &Conduct) -> Result<FaultSource> {
    let mut source = search::selection::source(&case.spec, &case.faults)?;
    if let FaultSource::Named(scenarios) = &mut source
        && conduct.allows_kills
        && machine()?.missing(Needs::Disks).is_some()
    {
        for scenario in scenarios.iter_mut() {
            *scenario = Arc::new(scenario.without_disk_faults());
        }
    }
    Ok(source)
}

/// The first value to `try` of each parameter that has one.
fn small_limits(system: &System) -> RunSpec {
    let mut values = BTreeMap::new();
    for (name, parameter) in &system.parameters {
        if let Some(value) = parameter.tries.first() {
            values.insert(name.clone(), value.clone());
        }
    }
    RunSpec::with(|spec| spec.cluster.param = (!values.is_empty()).then_some(Assignments(values)))
}

/// Fails with the first mistake if no system under test is left. A self-test alone is no reason to go on.
pub(crate) fn require_a_system(cases: &[PreparedCase], suite: &Suite) -> Result<()> {
    let subjects = cases.iter().filter(|prepared| suite.is_subject(&suite.entries[prepared.case.entry]));
    let mistakes: Option<Vec<_>> = subjects.map(PreparedCase::mistake).collect();
    mistakes.map_or(Ok(()), |all| Err(all[0].clone()))
}

/// Returns each mistake once.
pub(crate) fn mistakes(cases: &[PreparedCase]) -> Vec<&Error> {
    let mut distinct = Vec::<&Error>::new();
    for mistake in cases.iter().filter_map(PreparedCase::mistake) {
        if distinct.iter().all(|known| known.message != mistake.message) {
            distinct.push(mistake);
        }
    }
    distinct
}
