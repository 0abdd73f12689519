//! The units of work of a night: a run on real processes, or a batch of simulated runs.

use std::path::Path;
use std::time::Instant;

use checkers::{Budget, CHECKERS, Verdict};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use systems::error::{Error, Result};
use systems::program;

use super::matrix::{Entry, Work};
use super::record::{Outcome, Tested};
use super::signature;
use crate::child::{ChildProcesses, Runner};
use crate::judge::read_evidence;
use crate::plan::plan;
use crate::run_dir::RunDir;
use crate::saved::{Found, found};
use crate::simulation::{Planner, SimulationSpec, save_in, simulate};
use crate::spec::RunConfig;

/// Number of simulated runs in a unit.
const BATCH: u64 = 50;
/// Time that a run needs in addition to its time limit, in seconds, until an entry has shown more.
const OVERHEAD_S: f64 = 5.0;
/// The part of the CPU time that parallel runs may use. Runs have peaks.
const CPU_SHARE: f64 = 0.7;

const CONFIGURED: &str = "every entry of real runs has a configuration";

/// A unit of work.
pub(super) struct Unit {
    /// The position of the entry.
    pub entry: usize,
    /// The number within the entry. `None` if the unit repeats a failure of the last night.
    pub number: Option<u64>,
    pub seed: u64,
    /// The expected duration, in seconds.
    pub expected_s: f64,
}

/// Performs units of work.
pub(super) struct Worker<'a> {
    entries: &'a [Entry],
    /// The configuration of each entry; `None` for simulations.
    configs: Vec<Option<RunConfig>>,
    runner: &'a Runner,
    children: &'a ChildProcesses,
    first_seed: u64,
    /// Whether the directories of valid runs are kept.
    keeps_runs: bool,
}

impl<'a> Worker<'a> {
    /// Checks all entries.
    ///
    /// # Errors
    ///
    /// Returns an error that names the invalid entry.
    pub(super) fn new(
        entries: &'a [Entry],
        runner: &'a Runner,
        children: &'a ChildProcesses,
        first_seed: u64,
        keeps_runs: bool,
    ) -> Result<Self> {
        let config = |entry: &Entry| match &entry.work {
            Work::Simulate(spec) => Planner::new((**spec).clone()).map(|_| None),
            Work::Run(spec) => {
                let config = spec.resolve(&runner.tun)?;
                // Drawing a plan finds mistakes that depend on the number of faults and the time limit.
                plan(&config, first_seed).map(|_| Some(config))
            }
        };
        let named = |entry: &Entry| {
            config(entry).map_err(|error| Error {
                message: format!("entry {}: {}", entry.name, error.message),
                ..error
            })
        };
        let configs = entries.iter().map(named).collect::<Result<_>>()?;
        Ok(Self { entries, configs, runner, children, first_seed, keeps_runs })
    }

    /// A digest of what the results depend on apart from the file of the night: this build of the harness, and a plan of
    /// each entry, which contains its scenario, its description and the hash of its program.
    pub(super) fn digest(&self) -> Result<String> {
        let mut text = program::sha256(Path::new("/proc/self/exe"))?;
        for (entry, config) in self.entries.iter().zip(&self.configs) {
            let plan = match (&entry.work, config) {
                (Work::Simulate(spec), _) => Planner::new((**spec).clone())?.plan(self.first_seed)?,
                (Work::Run(_), config) => plan(config.as_ref().expect(CONFIGURED), self.first_seed)?,
            };
            text += &serde_json::to_string(&plan).expect("a plan has only string keys");
        }
        Ok(program::sha256_of(text.as_bytes()))
    }

    /// A digest of the file of the night, the descriptions and the programs under test. It contains no paths, so it is the same
    /// for shards on different machines.
    pub(super) fn subject(&self, matrix_digest: &str) -> String {
        let systems = self.configs.iter().flatten().map(|config| {
            let description = config.described.as_ref().map(|file| &file.description);
            (description, config.program.as_ref().map(|program| &program.sha256))
        });
        let text = serde_json::to_string(&(matrix_digest, systems.collect::<Vec<_>>()));
        program::sha256_of(text.expect("a description has only string keys").as_bytes())
    }

    /// The shortest possible duration of a unit, in seconds.
    pub(super) fn shortest(&self, entry: usize) -> f64 {
        self.configs[entry].as_ref().map_or(1.0, |config| config.time_limit_ms as f64 / 1000.0 + OVERHEAD_S)
    }

    /// The seed of a unit.
    pub(super) fn seed(&self, entry: usize, number: u64) -> u64 {
        let seeds = if self.configs[entry].is_some() { 1 } else { BATCH };
        self.first_seed + number * seeds
    }

    /// Performs a unit. If the harness has trouble with a run, the run is repeated once.
    pub(super) fn perform(&self, unit: &Unit) -> Outcome {
        let entry = &self.entries[unit.entry];
        let attempt = || match (&entry.work, &self.configs[unit.entry]) {
            (Work::Simulate(spec), _) => self.simulate(spec, unit),
            (Work::Run(_), config) => self.run(config.as_ref().expect(CONFIGURED), unit.seed),
        };
        let outcome = attempt().unwrap_or_else(|first| {
            let second = attempt()
                .unwrap_or_else(|error| Outcome { trouble: Some(error.to_string()), ..Outcome::default() });
            Outcome { first_error: Some(first.to_string()), ..second }
        });
        Outcome { entry: entry.name.clone(), number: unit.number, seed: unit.seed, ..outcome }
    }

    fn run(&self, config: &RunConfig, seed: u64) -> Result<Outcome> {
        let plan = plan(config, seed)?;
        let ran = self.runner.run_child(self.children, &plan)?;
        let tested = Tested::of(
            &plan,
            &read_evidence(&ran.run)?.0,
            &Vec::from_iter(&found(ran.run.path())?.not_checked),
        );
        let failures = signature::failure(&ran.run, &plan.system_label(), seed)?.into_iter().collect();
        let run = Some(ran.run.path().to_owned());
        // An interrupted run does not count, and is performed again when the night continues.
        if (ran.verdict == Verdict::Valid && !self.keeps_runs) || self.children.is_cancelled() {
            ran.run.remove()?;
        }
        Ok(Outcome { runs: 1, run, failures, tested, ..Outcome::default() })
    }

    fn simulate(&self, spec: &SimulationSpec, unit: &Unit) -> Result<Outcome> {
        // A repeated failure is a single seed.
        let mut outcome =
            Outcome { runs: if unit.number.is_some() { BATCH } else { 1 }, ..Outcome::default() };
        let planner = Planner::new(spec.clone())?;
        for seed in unit.seed..unit.seed + outcome.runs {
            let plan = planner.plan(seed)?;
            let recording = simulate(&plan)?;
            let findings = recording.judge();
            outcome.tested.add(Tested::of(
                &plan,
                &recording.evidence,
                &checkers::finding::not_checked(&findings),
            ));
            if checkers::verdict(&findings) == Verdict::Valid {
                continue;
            }
            let run = save_in(&self.runner.results.join("simulated"), &plan)?;
            outcome.failures.extend(signature::failure(&run, "raft-kv (simulated)", seed)?);
        }
        Ok(outcome)
    }
}

/// Performs a unit, and returns how many such units this machine can perform at the same time.
pub(super) fn measured_jobs(perform: impl FnOnce()) -> usize {
    let cpu_s = || {
        let used = [UsageWho::RUSAGE_CHILDREN, UsageWho::RUSAGE_SELF].map(getrusage);
        let used = used.into_iter().filter_map(std::result::Result::ok);
        used.map(|used| (used.user_time() + used.system_time()).num_milliseconds() as f64 / 1000.0)
            .sum::<f64>()
    };
    let (began, before) = (Instant::now(), cpu_s());
    perform();
    let cores_per_run = (cpu_s() - before) / began.elapsed().as_secs_f64();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    ((cores as f64 * CPU_SHARE / cores_per_run) as usize).clamp(1, 2 * cores)
}

/// Checks the saved failures in a directory again. Returns those for which this version has other findings.
pub(super) fn check_saved(directory: &Path) -> Result<Vec<String>> {
    let mut changed = Vec::new();
    let places = std::fs::read_dir(directory).map_err(|error| Error::io("read", directory, &error))?;
    for place in places.filter_map(|place| Some(place.ok()?.path())) {
        if !place.join("plan.json").is_file() {
            continue;
        }
        let saved = found(&place)?;
        let (evidence, _) = read_evidence(&RunDir::open(&place)?)?;
        let findings = checkers::check(CHECKERS, &evidence, Budget::default());
        let current = Found { verdict: checkers::verdict(&findings), findings, not_checked: Vec::new() };
        if current.failed_checkers() != saved.failed_checkers() {
            changed.push(format!(
                "{}: found by {} when it was saved, now by {}",
                place.display(),
                saved.failed_checkers().join(", "),
                current.failed_checkers().join(", ")
            ));
        }
    }
    changed.sort();
    Ok(changed)
}
