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
use crate::spec::RunSpec;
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
            if let Some(Err(error)) = prepared.config().map(|config| config.check_machine(&options.tun)) {
                prepared.planner = Err(error);
            }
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

    /// A digest of the programs, the description, the scenario and the tactics. It contains no paths, so that it is the same for shards
    /// on different machines. `None` if the case cannot run.
    pub(super) fn digest(&self) -> Option<String> {
        let scenario =
            self.case.spec.scenario.as_deref().and_then(|name| crate::spec::scenario::find(name).ok());
        let description =
            self.config().and_then(|config| config.described.as_ref()).map(|file| &file.description);
        let files = self.files.iter().map(|(_, sha256, _)| sha256).collect::<Vec<_>>();
        let tactics = self
            .case
            .spec
            .tactics
            .as_deref()
            .map(|list| format!("{:?}", crate::spec::tactics::select(list).ok()));
        self.planner
            .is_ok()
            .then(|| digest(&(scenario.map(|known| known.to_toml()), description, files, tactics)))
    }

    /// Whether a program under test has changed since the case was prepared.
    pub(super) fn has_changed(&self) -> bool {
        self.files.iter().any(|(path, known, time)| changed_at(path) != *time && sha256(path).ok() != *known)
    }

    /// Draws the plan of a seed. `all` are the cases of the entry.
    pub(super) fn plan(
        &self,
        entry: &SuiteEntry,
        all: &[Self],
        seed: u64,
        covered: &Covered,
    ) -> Result<Plan> {
        let shared = self.shared_plan(entry, all, seed)?;
        let schedule = shared.as_ref().map(|shared| &shared.schedule);
        let mut plan = match self.planner.as_ref().map_err(|error| Error::harness(&error.message))? {
            CasePlanner::Guided(planner) => planner.plan(seed, covered)?,
            CasePlanner::Simulated(planner) => planner.plan_with(seed, schedule)?,
            CasePlanner::Random(config) => plan_with(config, seed, schedule)?,
        };
        if let Some(shared) = &shared {
            plan.left_out.extend(&shared.left_out);
        }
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

    /// Draws one schedule for all cases whose measures are set side by side, from the faults that each of them allows. So a difference between
    /// the cases comes from their settings, and not from what the settings made of the faults. Returns `None` if the
    /// options of the cases ask for different faults.
    fn shared_plan(&self, entry: &SuiteEntry, all: &[Self], seed: u64) -> Result<Option<Plan>> {
        // Other cases keep all their faults.
        if !entry.is_measured() {
            return Ok(None);
        }
        // Different systems get all their faults unless they are compared.
        let is_peer = |other: &&Self| {
            shares_schedule(&self.case.spec, &other.case.spec)
                && (!entry.compare.is_empty()
                    || self.case.spec.cluster.system == other.case.spec.cluster.system)
        };
        let peers = Vec::from_iter(all.iter().filter(is_peer).flat_map(|peer| &peer.planner));
        if peers.len() < 2 {
            return Ok(None);
        }
        let configs = Vec::from_iter(peers.iter().filter_map(|planner| match planner {
            CasePlanner::Random(config) => Some(RunConfig::clone(config)),
            CasePlanner::Simulated(planner) => Some(planner.config(seed)),
            CasePlanner::Guided(_) => None,
        }));
        let Some(common) = RunConfig::common(&configs)? else { return Ok(None) };
        let drawn = match peers[0] {
            CasePlanner::Simulated(planner) if common.tactics.is_empty() => planner.plan(seed)?,
            _ => plan(&common, seed)?,
        };
        Ok(Some(drawn))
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

/// Whether the options of two cases ask for the same random faults. A scenario needs no draw.
fn shares_schedule(one: &RunSpec, other: &RunSpec) -> bool {
    let inputs = |spec: &RunSpec| {
        let limits =
            (spec.cluster.nodes, spec.time_limit, spec.max_concurrent_faults, spec.allow_quorum_loss);
        (spec.faults.clone(), spec.tactics.clone(), spec.swarm, spec.simulated, spec.skewed_clocks, limits)
    };
    one.scenario.is_none() && other.scenario.is_none() && inputs(one) == inputs(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_cases_with_the_same_faults_share_a_schedule() {
        let config = RunSpec::from_settings;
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
