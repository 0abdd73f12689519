//! A case that is ready to run: its programs are admitted and present, and it draws a plan for each seed.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use systems::program::sha256;

use super::suite::{SuiteCase, SuiteEntry, cases};
use super::tally::Covered;
use super::{SeriesOptions, digest, guided};
use crate::error::{self, Error, Result};
use crate::plan::consent::Admitted;
use crate::plan::{Plan, RunConfig, plan, plan_with};
use crate::simulation;
use crate::spec::left_out::Omitted;

pub(super) struct Prepared {
    pub case: SuiteCase,
    /// The error says why this machine cannot run the case.
    pub planner: Result<CasePlanner>,
    files: Vec<ProgramFile>,
}

/// The file of a program under test, with its SHA-256 and the time of its last change.
type ProgramFile = (PathBuf, Option<String>, ChangedAt);
/// Seconds and nanoseconds; `None` for a missing file.
type ChangedAt = Option<(i64, i64)>;

pub(super) enum CasePlanner {
    Random(Box<Admitted<RunConfig>>),
    Guided(Box<guided::GuidedPlanner>),
    Simulated(Box<simulation::SimPlanner>),
}

impl Prepared {
    /// Prepares all cases, so that a mistake in the suite ends the series before its first run.
    pub(super) fn all(
        entries: &[SuiteEntry],
        is_built_in: bool,
        options: &SeriesOptions,
    ) -> Result<Vec<Self>> {
        let named = |case: &SuiteCase, error: Error| {
            if is_built_in { error } else { error.within(format!("entry {}", case.name)) }
        };
        let cases = cases(entries)?;
        let admit = |case: &SuiteCase| {
            Admitted::spec(case.spec.clone(), options.allows_programs).map_err(|error| named(case, error))
        };
        let specs = cases.iter().map(admit).collect::<Result<Vec<_>>>()?;
        if cases.iter().any(|case| !case.spec.simulated) {
            // A defect of the probe must end the series, and not only the cases that need it.
            crate::spec::faults::machine(&options.tun)?;
        }
        let mut all = Vec::new();
        for (case, spec) in cases.into_iter().zip(specs) {
            let seed = entries[case.entry].seed.unwrap_or_default();
            let planner = match case {
                SuiteCase { is_guided: true, .. } => {
                    guided::GuidedPlanner::new(&spec, &options.tun).map(|new| CasePlanner::Guided(new.into()))
                }
                _ if spec.simulated => {
                    simulation::SimPlanner::new(&spec).map(|new| CasePlanner::Simulated(new.into()))
                }
                _ => spec
                    .resolve(Some(&options.tun))
                    .and_then(|config| plan(&config, seed).map(|_| CasePlanner::Random(config.into()))),
            };
            let planner = match planner {
                Err(error) if error.origin == error::ErrorOrigin::Usage && !is_built_in => {
                    return Err(named(&case, error));
                }
                planner => planner,
            };
            let mut prepared = Self { case, planner, files: Vec::new() };
            prepared.files = prepared.config().map(|config| files(config)).unwrap_or_default();
            all.push(prepared);
        }
        if all.iter().all(|prepared| prepared.planner.is_err()) {
            let Self { case, planner, .. } = all.remove(0);
            return Err(named(&case, planner.err().expect("no case can run")));
        }
        Ok(all)
    }

    /// The configuration of a case that runs on real processes.
    pub(super) fn config(&self) -> Option<&Admitted<RunConfig>> {
        match self.planner.as_ref().ok()? {
            CasePlanner::Random(config) => Some(config),
            CasePlanner::Guided(planner) => Some(&planner.admitted).filter(|_| !self.case.spec.simulated),
            CasePlanner::Simulated(_) => None,
        }
    }

    /// A digest of the programs, the description and the scenario. It contains no paths, so that it is the same for shards
    /// on different machines. `None` if the case cannot run.
    pub(super) fn digest(&self) -> Option<String> {
        let scenario =
            self.case.spec.scenario.as_deref().and_then(|name| crate::spec::scenario::find(name).ok());
        let description =
            self.config().and_then(|config| config.described.as_ref()).map(|file| &file.description);
        let files = self.files.iter().map(|(_, sha256, _)| sha256).collect::<Vec<_>>();
        self.planner.is_ok().then(|| digest(&(scenario.map(|known| known.to_toml()), description, files)))
    }

    /// Whether a program under test has changed since the case was prepared.
    pub(super) fn has_changed(&self) -> bool {
        self.files.iter().any(|(path, known, time)| changed_at(path) != *time && sha256(path).ok() != *known)
    }

    /// Draws the plan of a seed. `first` is the first case of the entry.
    pub(super) fn plan(
        &self,
        entry: &SuiteEntry,
        first: &Self,
        seed: u64,
        covered: &Covered,
    ) -> Result<Plan> {
        let mut plan = match self.planner.as_ref().map_err(|error| Error::harness(&error.message))? {
            CasePlanner::Guided(planner) => planner.plan(seed, covered)?,
            CasePlanner::Simulated(planner) => planner.plan(seed)?,
            CasePlanner::Random(config) => {
                let shared = first.config().filter(|first| shares_schedule(first, config));
                let schedule = shared.map(|first| plan(first, seed)).transpose()?.map(|plan| plan.schedule);
                plan_with(config, seed, schedule.as_ref())?
            }
        };
        if entry.faults_only {
            let (expected, reason) =
                (&mut plan.expectations, "the entry uses only the faults of its scenario");
            expected
                .situations
                .drain(..)
                .for_each(|name| plan.left_out.add(Omitted::Situation, &name, reason));
            for bound in expected.bounds.drain(..) {
                plan.left_out.add(Omitted::Bound, &bound.measure, reason);
            }
        }
        Ok(plan)
    }
}

fn files(config: &RunConfig) -> Vec<ProgramFile> {
    let programs = config.program.iter().chain(&config.other_program);
    let programs = programs.map(|program| (program.path.clone(), Some(program.sha256.clone())));
    let scripts = config.described.iter().flat_map(systems::DescriptionFile::own_files);
    let files = programs.chain(scripts.map(|path| (path.clone(), sha256(&path).ok())));
    files.map(|(path, sha256)| (path.clone(), sha256, changed_at(&path))).collect()
}

fn changed_at(path: &std::path::Path) -> ChangedAt {
    path.metadata().ok().map(|file| (file.ctime(), file.ctime_nsec()))
}

/// The duration of random faults depends on the election timeout. If nothing else makes the schedules of two cases differ,
/// they get the same one, so that a difference comes from the timeout itself.
fn shares_schedule(one: &RunConfig, other: &RunConfig) -> bool {
    let inputs = |config: &RunConfig| {
        let limits =
            (config.nodes, config.time_limit_ms, config.max_concurrent_faults, config.allow_quorum_loss);
        (config.faults.clone(), config.variety, limits, config.system.clone(), config.recovery_limit_ms)
    };
    one.scenario.is_none() && other.scenario.is_none() && inputs(one) == inputs(other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::RunSpec;

    #[test]
    fn only_cases_with_the_same_faults_share_a_schedule() {
        let config = |text| Admitted::spec(RunSpec::from_settings(text)?, false)?.resolve(None);
        let shares = |a, b| shares_schedule(&config(a).expect(a), &config(b).expect(b));
        assert!(shares("faults=packets", "faults=packets,election-timeout=500ms"));
        for (a, b) in [
            ("scenario=first-node-cut-off", "scenario=highest-node-flaps"),
            ("nodes=5", "nodes=3"),
            ("time-limit=30", "time-limit=60"),
            ("max-concurrent-faults=3", "max-concurrent-faults=1"),
        ] {
            assert!(!shares(a, b), "{a} against {b}");
        }
    }
}
