//! Finds the smallest scenario that still fails, by delta debugging for failures that do not occur in every run.
//!
//! Each candidate is written as a scenario file and planned from that text, so the result is exactly what was tested. A
//! candidate must keep three quarters of the failure rate of the first one; a comparison with the previous one would
//! let the rate fall step by step. The runs that have selected the smallest candidate are biased, so further runs measure its
//! rate, and revert the last edit if it is too low.
//!
//! Each result is written to `shrink.json` at once, so that an interrupted search can continue.

mod edit;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checkers::plain::one_line;
use checkers::text::count;
use serde::{Deserialize, Serialize};
use systems::program::Program;

use super::local::was_given;
use super::replay::{Failure, REPETITIONS, with_recorded_roles};
use crate::error::{Error, Result};
use crate::os::pool::sweep;
use crate::plan::consent::Admitted;
use crate::plan::{FaultSource, Plan, Planner};
use crate::report::{ProgressView, labelled, print_progress};
use crate::results::evidence::read_evidence;
use crate::results::findings::{read_findings, sought_kinds};
use crate::results::run_dir::RunDir;
use crate::run::child::Runner;
use crate::spec::{RunSpec, SYSTEM, scenario};
use edit::{Candidate, Edit};
use nemesis::faults::Needs;
use nemesis::script::{Schedule, Script, Step};

/// The file with the result.
pub(crate) const FILE: &str = "scenario.toml";
/// The least failure rate of an accepted candidate, as a share of that of the first one.
const KEPT: f64 = 0.75;
/// The least number of runs that measure the failure rate of the first candidate.
const FIRST_TRIES: u32 = 4;

/// The limits of a search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Effort {
    /// The most runs per candidate.
    pub tries: u32,
    /// The runs of the smallest candidate at the end.
    pub confirmations: u32,
    pub budget: Duration,
}

/// The state of a search.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ShrinkState {
    /// The seed of the failed run, by which the search of another run is recognized.
    seed: u64,
    /// The first candidate and each accepted edit, ending with the smallest.
    accepted: Vec<Trial>,
    /// The candidates that failed too rarely.
    refused: Vec<Trial>,
}

/// The runs of a candidate.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Trial {
    about: String,
    candidate: Candidate,
    /// The number of runs that have shown the failure, and of all runs.
    hits: u32,
    tries: u32,
}

/// The result of a search.
pub(crate) struct Shrunk {
    /// The scenario file, and the further options of `harness test` with which it fails.
    pub scenario: String,
    pub options: String,
    /// A run of it that has failed.
    pub run: Option<RunDir>,
    /// The report for the terminal.
    pub text: String,
}

struct Shrinker<'a> {
    original: &'a Admitted<Plan>,
    /// The kinds of violations that count as the same failure.
    kinds: Vec<String>,
    runner: &'a Runner,
    effort: Effort,
    file: PathBuf,
    began: Instant,
    progress: ProgressView,
    state: ShrinkState,
    /// The last run that has failed.
    failed: Option<RunDir>,
}

/// Shrinks a failed run. `directory` gets the state of the search and the result.
///
/// # Errors
///
/// Fails if the run is not invalid, if it does not fail again, or if a run ends without a verdict.
pub(crate) fn shrink(
    failed: &RunDir,
    original: &Admitted<Plan>,
    directory: &Path,
    runner: &Runner,
    effort: Effort,
) -> Result<Shrunk> {
    let mut kinds = sought_kinds(failed.path())?;
    // A broken rule can be shrunk, but an assertion cannot.
    if !kinds.iter().all(|kind| kind.starts_with("bounds")) {
        kinds.retain(|kind| !kind.starts_with("bounds"));
    }
    if kinds.is_empty() {
        return Err(Error::usage(format!("{} is not an invalid run", failed.path().display()))
            .help("`harness check` shows its verdict"));
    }
    let mut shrinker = Shrinker {
        original,
        kinds,
        runner,
        effort,
        file: directory.join("shrink.json"),
        began: Instant::now(),
        progress: ProgressView::new("shrink", effort.budget.as_secs()),
        state: ShrinkState { seed: original.seed, ..ShrinkState::default() },
        failed: None,
    };
    if shrinker.file.exists() {
        shrinker.resume()?;
    } else {
        shrinker.begin(failed)?;
    }
    loop {
        let is_minimal = shrinker.search()?;
        let smallest = shrinker.smallest().candidate.clone();
        let end = shrinker.began + effort.budget;
        let confirmed =
            shrinker.run("the smallest scenario", smallest, effort.confirmations, &|hits, _| {
                hits == 0 || Instant::now() < end
            })?;
        // A scenario that never fails is no result, even if the time is over.
        let needed = if is_minimal { shrinker.needed_hits(confirmed.tries) } else { 1 };
        if confirmed.hits >= needed || shrinker.state.accepted.len() == 1 {
            let shrunk = shrinker.finish(&confirmed, is_minimal);
            crate::os::write(&directory.join(FILE), &shrunk.scenario)?;
            return Ok(shrunk);
        }
        shrinker.state.refused.extend(shrinker.state.accepted.pop());
        shrinker.save()?;
    }
}

impl Shrinker<'_> {
    fn resume(&mut self) -> Result<()> {
        let refuse = |reason: String| {
            Error::usage(format!("{}: {reason}", self.file.display()))
                .help("delete the file to start a new search")
        };
        self.state =
            serde_json::from_str(&crate::os::record::read_text(&self.file.with_file_name(""), &self.file)?)
                .map_err(|error| refuse(error.to_string()))?;
        if self.state.seed != self.original.seed || self.state.accepted.is_empty() {
            return Err(refuse("this search belongs to another run".to_owned()));
        }
        print_progress(&format!("continuing after {}", self.candidates()));
        Ok(())
    }

    fn save(&self) -> Result<()> {
        crate::os::write(
            &self.file,
            &serde_json::to_string_pretty(&self.state).expect("all keys are strings"),
        )
    }

    fn candidates(&self) -> String {
        count(self.state.accepted.len() + self.state.refused.len(), "candidate")
    }

    fn smallest(&self) -> &Trial {
        self.state.accepted.last().expect("a search begins with a candidate")
    }

    /// Selects the first candidate: the shortest part of the schedule that fails in half of its runs, or else the best one.
    fn begin(&mut self, failed: &RunDir) -> Result<()> {
        print_progress(&format!("reproducing the failure ({})", self.kinds.join("; ")));
        let (evidence, _) = read_evidence(failed)?;
        let whole = self.candidate(with_recorded_roles(self.original, &evidence))?;
        let mut schedules = Vec::new();
        if whole.assertions.is_empty()
            && let Some(failure) = Failure::first(&evidence, &read_findings(failed.path())?, &self.kinds)
        {
            schedules.push(("the script that failed", failure.repeated(&whole.schedule, 0, 1)));
            if whole.schedule.0.len() > 1 {
                schedules.push(("the same, repeated", failure.repeated(&whole.schedule, 0, REPETITIONS)));
                schedules.push((
                    "the same after the one before",
                    failure.repeated(&whole.schedule, 1, REPETITIONS),
                ));
            }
        }
        schedules.push(("the whole schedule", self.candidate(self.original.schedule.clone())?.schedule));
        let tries = self.effort.tries.max(FIRST_TRIES);
        for (about, schedule) in schedules {
            let trial = self.run(about, Candidate { schedule, ..whole.clone() }, tries, &|hits, left| {
                hits > 0 || 2 * left >= tries
            })?;
            let is_frequent = 2 * trial.hits >= trial.tries;
            if trial.hits > self.state.accepted.first().map_or(0, |best| best.hits) {
                self.state.accepted = vec![trial];
            }
            if is_frequent || self.began.elapsed() >= self.effort.budget {
                break;
            }
        }
        if self.state.accepted.is_empty() {
            return Err(Error::usage("the run did not fail again").help(
                "measure the failure rate with `harness replay --runs 20`, and increase --runs or --budget",
            ));
        }
        self.save()
    }

    /// Returns the original run with this schedule, as a candidate.
    fn candidate(&self, mut schedule: Schedule) -> Result<Candidate> {
        let plan = self.original;
        // The clients continue after the last script until the time limit.
        let rest_ms = plan.time_limit_ms.saturating_sub(schedule.length_ms(0));
        if schedule.0.is_empty() {
            schedule.0.push(Script { name: "no-faults".to_owned(), ..Script::default() });
        }
        if rest_ms > 0
            && let Some(last) = schedule.0.last_mut()
        {
            last.steps.extend([Step::Heal([].into()), Step::Wait(rest_ms)]);
        }
        // An edit may remove the cause of the event for which a step waits. The result must still be valid after a fix.
        for step in schedule.0.iter_mut().flat_map(|script| &mut script.steps) {
            *step = step.clone().optional();
        }
        let mut assertions = plan.expectations.bounds.clone();
        assertions
            .retain(|bound| bound.is_asserted && self.kinds.iter().any(|kind| kind.starts_with("bounds")));
        let options = plan.options().to_settings();
        let mut candidate = Candidate { options: options.clone(), nodes: plan.nodes, schedule, assertions };
        self.plan(&candidate)?;
        // A `hold` implies the mode, but an edit may remove it.
        for option in options.iter().filter(|option| !option.starts_with("mode=")) {
            let mut shorter = candidate.clone();
            shorter.options.retain(|other| other != option);
            if self.plan(&shorter).is_ok_and(|same| same.options() == plan.options()) {
                candidate = shorter;
            }
        }
        Ok(candidate)
    }

    /// Tries edits until none is accepted. Returns `false` if the time ends first. The last runs get a fifth of it.
    fn search(&mut self) -> Result<bool> {
        let deadline = self.began + self.effort.budget * 4 / 5;
        let tries = self.effort.tries;
        let needed = self.needed_hits(tries);
        // Half of the runs suffice if they all fail, because the last runs revert a wrong decision.
        let is_clear =
            move |hits: u32, left: u32| hits >= needed || (hits + left == tries && hits >= left.max(3));
        let is_undecided = |hits, left| !is_clear(hits, left) && hits + left >= needed;
        loop {
            let refused = &self.state.refused;
            let mut edits = self.smallest().candidate.edits();
            edits.retain(|(_, candidate)| refused.iter().all(|trial| trial.candidate != *candidate));
            // An edit that was refused for a larger candidate will probably be refused again.
            edits.sort_by_key(|(about, _)| refused.iter().filter(|trial| trial.about == *about).count());
            let first = &self.state.accepted[0];
            let is_reliable = self.original.stepped && first.hits == first.tries;
            let at_once = if is_reliable { self.runner.jobs as usize } else { 1 };
            let mut edits: Vec<_> = edits
                .into_iter()
                .filter(|(_, candidate)| self.plan(candidate).is_ok())
                .take(at_once)
                .collect();
            if edits.is_empty() || Instant::now() >= deadline {
                return Ok(edits.is_empty());
            }
            if is_reliable {
                self.run_each_once(edits)?;
                continue;
            }
            let (about, candidate) = edits.remove(0);
            let trial = self.run(&about, candidate, tries, &|hits, left| {
                is_undecided(hits, left) && Instant::now() < deadline
            })?;
            let left = tries.saturating_sub(trial.tries);
            if is_clear(trial.hits, left) {
                self.state.accepted.push(trial);
            } else if !is_undecided(trial.hits, left) {
                self.state.refused.push(trial);
            }
            self.save()?;
        }
    }

    /// Tries several edits at the same time, and accepts the first that fails. One stepped run says enough about each.
    fn run_each_once(&mut self, edits: Vec<Edit>) -> Result<()> {
        let results = sweep(0..edits.len() as u64, |nth| {
            let ran = self
                .runner
                .seeking(&self.kinds)
                .run(&self.original.admit(self.plan(&edits[nth as usize].1)?)?)?;
            let hits = u32::from(ran.found.shows(&self.kinds));
            ran.prune().map(|()| hits)
        });
        let mut accepted = None;
        for ((about, candidate), hits) in edits.into_iter().zip(results.into_values()) {
            let trial = Trial { about, candidate, hits: hits?, tries: 1 };
            print_progress(&format!("  {}: failed in {} of 1", trial.about, trial.hits));
            if trial.hits == 0 {
                self.state.refused.push(trial);
            } else {
                accepted.get_or_insert(trial);
            }
        }
        self.state.accepted.extend(accepted);
        self.save()
    }

    /// The number of runs that must fail, out of `tries`.
    fn needed_hits(&self, tries: u32) -> u32 {
        let first = &self.state.accepted[0];
        let rate = KEPT * f64::from(first.hits) / f64::from(first.tries);
        ((rate * f64::from(tries)).ceil() as u32).max(1)
    }

    /// The options that a scenario file cannot have, and the planted bug, without which the file is a regression test.
    fn command_line(&self, candidate: &Candidate) -> RunSpec {
        let plan = self.original;
        let path = |program: &Program| program.path.display().to_string();
        let mut system = plan.system().file.selector();
        let mut spec = RunSpec::default();
        match &plan.program {
            Some(program) if program.package.is_some() => system += &format!("@{}", program.version),
            Some(program) if was_given(plan, program) => spec.cluster.binary = Some(path(program)),
            _ => {}
        }
        if candidate.schedule.needs(Needs::Versions)
            && let Some(other) = &plan.other_program
        {
            spec.other_version =
                Some(if other.package.is_some() { other.version.clone() } else { path(other) });
        }
        spec.cluster.system = (system != SYSTEM).then_some(system);
        spec.cluster.bug.clone_from(&plan.settings.bug);
        spec
    }

    fn plan(&self, candidate: &Candidate) -> Result<Plan> {
        let source = FaultSource::Named(scenario::read(FILE, &candidate.to_toml())?);
        Planner::with_programs(self.original, &self.command_line(candidate), source)?.plan(self.original.seed)
    }

    /// Runs a candidate up to `tries` times, while `goes_on(failed runs, remaining runs)` holds.
    fn run(
        &mut self,
        about: &str,
        candidate: Candidate,
        tries: u32,
        goes_on: &(dyn Fn(u32, u32) -> bool + Sync),
    ) -> Result<Trial> {
        self.progress.at(self.began.elapsed().as_secs(), about);
        let plan = self.plan(&candidate)?;
        let mut trial = Trial { about: about.to_owned(), candidate, hits: 0, tries: 0 };
        let Self { kinds, failed, .. } = self;
        self.runner.seeking(kinds).repeat(&self.original.admit(plan)?, tries, &mut |_, ran| {
            let is_hit = ran.found.shows(kinds);
            trial.tries += 1;
            trial.hits += u32::from(is_hit);
            if is_hit {
                *failed = Some(ran.run);
            } else {
                ran.prune()?;
            }
            Ok(goes_on(trial.hits, tries - trial.tries))
        })?;
        print_progress(&format!("  {about}: failed in {} of {}", trial.hits, trial.tries));
        Ok(trial)
    }

    fn finish(self, confirmed: &Trial, is_minimal: bool) -> Shrunk {
        self.progress.clear();
        let Trial { candidate, hits, tries, .. } = confirmed;
        let seed = self.state.seed;
        let fails = format!(
            "{hits} of {}, with {}",
            count(*tries as usize, "run"),
            one_line(&self.kinds.join(" or "))
        );
        let options =
            format!("{} --seed {seed}", self.command_line(candidate).to_options()).trim_start().to_owned();
        let file = candidate.to_toml();
        let end = if !candidate.assertions.is_empty() {
            "an assertion holds only for its own steps, so these stay"
        } else if is_minimal {
            "no smaller scenario fails"
        } else {
            "reached the time limit; the same command continues"
        };
        let sections = [
            ("original", vec![self.original.summary()]),
            ("smallest", file.lines().map(str::to_owned).collect()),
            ("fails", vec![fails.clone()]),
            ("search", vec![format!("{}; {end}", self.candidates())]),
        ];
        Shrunk {
            scenario: format!(
                "# harness test --scenario {FILE} {}\n# Run this in the directory of the file. It has failed in {fails}\n{file}",
                one_line(&options)
            ),
            options,
            text: sections.iter().map(|(label, lines)| labelled(label, 13, lines)).collect(),
            run: self.failed,
        }
    }
}
