//! A case that is ready to run: its programs are admitted and present, and it draws a plan for each seed.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use systems::program::sha256;

use super::suite::{SuiteCase, SuiteEntry, cases};
use super::{SeriesOptions, digest};
use crate::error::{self, Error, Result};
use crate::plan::consent::Admitted;
use crate::plan::{Covered, FaultSource, Plan, Planner};
use crate::report::print_progress;
use crate::spec::left_out::Omitted;

/// The time that a run needs to boot, recover and be judged, in seconds.
const OVERHEAD_S: f64 = 3.0;
const STEPPED_SPEED: f64 = 5.0;

pub(super) struct Prepared {
    /// The expected time of a run, in seconds.
    pub run_s: f64,
    pub case: SuiteCase,
    /// The error says why this machine cannot run the case.
    pub planner: Result<Planner>,
    files: Vec<ProgramFile>,
}

/// The file of a program under test, with its SHA-256 and the time of its last change.
type ProgramFile = (PathBuf, Option<String>, ChangedAt);
/// Seconds and nanoseconds; `None` for a missing file.
type ChangedAt = Option<(i64, i64)>;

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
        // A defect of the probe must end the series, and not only the cases that need it.
        crate::spec::faults::machine()?;
        if cases.iter().filter(|case| case.is_guided).count() > 1 {
            print_progress("planning the searches, which takes up to a second for each");
        }
        let mut all = Vec::new();
        for (case, spec) in cases.into_iter().zip(specs) {
            let seed = entries[case.entry].seed.unwrap_or_default();
            let mut run_s = 0.0;
            let planner = Planner::new(&spec, case.is_guided).and_then(|planner| {
                let plan = planner.plan(seed)?;
                plan.check_machine()?;
                // A stepped run is usually several times shorter than its time, but a search may have runs in real time too.
                let is_short = planner.base.stepped || (plan.stepped && spec.time_limit.is_none());
                run_s =
                    OVERHEAD_S + plan.duration().as_secs_f64() / if is_short { STEPPED_SPEED } else { 1.0 };
                Ok(planner)
            });
            let planner = match planner {
                Err(error) if error.origin == error::ErrorOrigin::Usage && !is_built_in => {
                    return Err(named(&case, error));
                }
                planner => planner,
            };
            let files = planner.as_ref().map(|planner| files(&planner.base)).unwrap_or_default();
            all.push(Self { run_s, case, planner, files });
        }
        if all.iter().all(|prepared| prepared.planner.is_err()) {
            let Self { case, planner, .. } = all.remove(0);
            return Err(named(&case, planner.err().expect("no case can run")));
        }
        Ok(all)
    }

    /// Fails if this machine cannot run the case.
    pub(super) fn planner(&self) -> Result<&Planner> {
        self.planner.as_ref().map_err(|error| Error::harness(&error.message))
    }

    /// The resolved options; `None` if this machine cannot run the case.
    pub(super) fn config(&self) -> Option<&Admitted<Plan>> {
        Some(&self.planner.as_ref().ok()?.base)
    }

    /// A digest of the programs, the description and the scenarios. It contains no paths, so that it is the same for shards
    /// on different machines. `None` if the case cannot run.
    pub(super) fn digest(&self) -> Option<String> {
        let planner = self.planner.as_ref().ok()?;
        let files: Vec<_> = self.files.iter().map(|(_, sha256, _)| sha256).collect();
        let mut scenarios = Vec::new();
        if let FaultSource::Named(all) | FaultSource::Drawn(all) = &planner.source {
            scenarios.extend(all.iter().map(|scenario| &scenario.digest));
        }
        Some(digest(&(scenarios, &planner.base.system().file.description, files)))
    }

    /// Whether a program under test has changed since the case was prepared.
    pub(super) fn has_changed(&self) -> bool {
        self.files.iter().any(|(path, known, time)| changed_at(path) != *time && sha256(path).ok() != *known)
    }

    /// Draws the plan of a seed. `all` are the cases of the entry. Those whose counters are set side by side get one
    /// schedule, so that a difference comes from their settings, and not from what the settings made of the faults.
    pub(super) fn plan(
        &self,
        entry: &SuiteEntry,
        all: &[Self],
        seed: u64,
        covered: &Covered,
    ) -> Result<Plan> {
        let planner = self.planner()?;
        let mut sides = Vec::new();
        for other in all {
            // Different systems get all their faults unless they are compared.
            let is_same_system = self.case.spec.cluster.system == other.case.spec.cluster.system;
            if let Ok(side) = &other.planner
                && (!entry.compare.is_empty() || (entry.is_measured() && is_same_system))
                && planner.has_same_faults(side)
            {
                sides.push(side);
            }
        }
        let mut plan = planner.plan_among(&sides, seed, covered)?;
        if entry.faults_only {
            for bound in plan.expectations.bounds.drain(..) {
                plan.left_out.add(
                    Omitted::Bound,
                    &bound.counter,
                    "the entry uses only the faults of its scenario",
                );
            }
        }
        Ok(plan)
    }
}

fn files(config: &Plan) -> Vec<ProgramFile> {
    let programs = config.program.iter().chain(&config.other_program);
    let programs = programs.map(|program| (program.path.clone(), Some(program.sha256.clone())));
    let scripts = config.described.iter().flat_map(systems::DescriptionFile::own_files);
    let files = programs.chain(scripts.map(|path| (path.clone(), sha256(&path).ok())));
    files.map(|(path, sha256)| (path.clone(), sha256, changed_at(&path))).collect()
}

fn changed_at(path: &std::path::Path) -> ChangedAt {
    path.metadata().ok().map(|file| (file.ctime(), file.ctime_nsec()))
}
