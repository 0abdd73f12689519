//! Finds the smallest scenario that still shows a failure, and with it the faults that the failure needs.
//!
//! This is delta debugging for failures that do not occur in every run. The first candidate shows how often the failure recurs,
//! and so how many runs an edit needs. The runs that have selected the smallest candidate are biased, so new ones measure its rate.
//!
//! Each candidate is written as a scenario file and planned from that text, so the result is what was tested. It has the options,
//! limits and exceptions of the original, so a correct system passes it. Each result is written to `shrink.json` at once, so
//! that an interrupted search can continue.

mod edit;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use checkers::plain::one_line;
use checkers::text::count;
use edit::{Candidate, Edit};
pub(crate) use edit::{remove_faults, replace_fault};
use nemesis::faults::Needs;
use nemesis::script::{Schedule, Script, Step};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use systems::program::Program;

use super::failure::{Failure, FaultNames, Shrunk, StoredPlan, includes};
use super::local::was_given;
use super::rate::Rate;
use super::replay::{HITS_FOR_RATE, REPLAYS, varied};
use crate::error::{Error, Result};
use crate::plan::consent::Admitted;
use crate::plan::{FaultSource, Plan, Planner};
use crate::report::print_progress;
use crate::results::findings::read_findings;
use crate::results::run_dir::RunDir;
use crate::run::child::{RunResult, Runner, is_interrupted};
use crate::spec::{Mode, RunSpec, SYSTEM, scenario};

/// The file with the result.
pub(crate) const FILE: &str = "scenario.toml";
/// The accepted probability that a failure misses all runs without a fault that it does not need.
const WRONG_CAUSE: f64 = 0.05;
/// The runs that select candidates have their own randomness, from this number on.
const FIRST_VARIATION: u32 = 1_000_000;

/// What to shrink, and with which means.
pub(crate) struct Shrinking<'a> {
    pub failure: &'a Failure,
    /// The plan of the failure, with the programs that run.
    pub plan: &'a Admitted<Plan>,
    /// It gets the state of the search, and the runs.
    pub directory: &'a Path,
    pub jobs: Option<u32>,
    pub budget: Duration,
    /// The search ends early if only these faults are left, because it is then known which failure this is.
    pub known: &'a [FaultNames],
    /// Receives each run with another failure.
    pub on_other: &'a (dyn Fn(&RunResult) -> Result<()> + Sync),
}

/// The result of a search.
pub(crate) struct Smallest {
    /// The failure, with its smallest scenario.
    pub failure: Failure,
    /// The further options of `harness test` with which the scenario fails, and a run in which it did.
    pub options: String,
    pub run: PathBuf,
    /// How the search has ended, for people.
    pub end: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ShrinkState {
    /// The first candidate and each accepted edit, ending with the smallest.
    accepted: Vec<Trial>,
    /// The candidates that failed too rarely.
    refused: Vec<Trial>,
}

/// The runs of a candidate.
#[derive(Clone, Serialize, Deserialize)]
struct Trial {
    edit: Edit,
    rate: Rate,
    /// The longest wait for one of its runs.
    run_time: Duration,
    /// The latest time at which one of its runs has shown the failure, on the clocks of the nodes.
    shown_ms: Option<u64>,
    /// The last run that has failed: its directory, its seed, and the faults before the failure.
    failed: Option<(PathBuf, u64, FaultNames)>,
}

struct Shrinker<'a> {
    task: &'a Shrinking<'a>,
    /// The failure, with the further symptoms that its repetitions have shown.
    failure: Failure,
    file: PathBuf,
    began: Instant,
    /// When the current stage ends.
    deadline: Instant,
    state: ShrinkState,
}

impl Shrinking<'_> {
    /// Returns `None` if the failure has not recurred within the budget.
    pub(crate) fn run(&self) -> Result<Option<Smallest>> {
        let began = Instant::now();
        let mut shrinker = Shrinker {
            task: self,
            failure: self.failure.clone(),
            file: self.directory.join("shrink.json"),
            began,
            deadline: began + self.budget,
            state: ShrinkState::default(),
        };
        if shrinker.file.exists() {
            shrinker.resume()?;
        } else {
            shrinker.begin()?;
        }
        if shrinker.state.accepted.is_empty() {
            return Ok(None);
        }
        let is_minimal = shrinker.search()?;
        shrinker.deadline = began + self.budget;
        let measured = shrinker.measure()?;
        shrinker.finish(measured, is_minimal)
    }
}

impl Shrinker<'_> {
    fn resume(&mut self) -> Result<()> {
        let text = crate::os::record::read_text(self.task.directory, &self.file)?;
        self.state = serde_json::from_str(&text).map_err(|error| {
            Error::usage(format!("{}: {error}", self.file.display()))
                .help("delete the file to start a new search")
        })?;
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

    fn is_over(&self) -> bool {
        Instant::now() >= self.deadline || is_interrupted()
    }

    fn is_known(&self) -> bool {
        self.task.known.contains(&self.smallest().edit.candidate.faults())
    }

    /// Selects the first candidate: the cheapest one that fails in half of its runs, or else the best one.
    fn begin(&mut self) -> Result<()> {
        let starts = self.starts()?;
        let last = starts.len() - 1;
        for (position, start) in starts.into_iter().enumerate() {
            // A guess is dropped soon. The plan of the failure itself is the last chance.
            let patience = if position == last && self.state.accepted.is_empty() { REPLAYS } else { 2 };
            // These are the most expensive runs, so two hits in a row are enough.
            let goes_on = |Rate { hits, runs }| match hits {
                0 => runs < patience,
                _ => runs < HITS_FOR_RATE && (hits, runs) != (2, 2),
            };
            let trial = self.run(start, patience.max(HITS_FOR_RATE), false, &goes_on)?;
            let Rate { hits, runs } = trial.rate;
            if hits > self.state.accepted.first().map_or(0, |best| best.rate.hits) {
                self.state.accepted = vec![trial];
                self.save()?;
            }
            if (hits > 0 && 2 * hits >= runs) || self.is_over() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the guesses at a small candidate, the cheapest first, and at last the whole plan.
    fn starts(&self) -> Result<Vec<Edit>> {
        let plan = self.task.plan;
        let whole = self.candidate(plan)?;
        let scripts = &whole.schedule.0;
        let mut parts = Vec::new();
        if whole.assertions.is_empty() {
            let injection = self.failure.injection;
            let failed = injection.and_then(|number| whole.schedule.script_of(number)).unwrap_or(0);
            let earlier = scripts[..failed].iter().flat_map(Script::injections).count();
            // The faults after the failure have not caused it.
            let mut script = scripts[failed].clone();
            let mut faults =
                (0..script.steps.len()).filter(|&step| matches!(script.steps[step], Step::Inject(_)));
            if let Some(next) = faults.nth(injection.map_or(0, |number| number + 1 - earlier)) {
                script.steps.truncate(next);
            }
            // Earlier scripts have given the cluster its data.
            if failed > 0 {
                script.steps.insert(0, Step::Wait(2 * plan.settings.election_ms));
            }
            parts.push(("the script that failed", vec![script.clone()]));
            if failed > 0 {
                // It may hit its window only now and then, or need what an earlier script has left.
                parts.push((
                    "the same, repeated after the one before",
                    [vec![scripts[failed - 1].clone()], vec![script; 3]].concat(),
                ));
            }
        }
        parts.push(("the whole plan", scripts.clone()));
        parts.dedup_by(|one, other| one.1 == other.1);

        // A stepped run does not wait, and its failures recur more reliably.
        let mut modes = vec![("", whole.clone())];
        if !plan.stepped
            && let Ok(stepped) = self.candidate(&Plan::clone(plan).in_mode(Mode::Stepped))
        {
            modes.insert(0, (", stepped", stepped));
        }
        let mut starts = Vec::new();
        for (about, scripts) in parts {
            for (mode, candidate) in &modes {
                let candidate = Candidate { schedule: Schedule(scripts.clone()), ..candidate.clone() };
                if candidate == whole || self.plan(&candidate).is_ok() {
                    starts.push(Edit { about: format!("{about}{mode}"), removes: None, candidate });
                }
            }
        }
        Ok(starts)
    }

    /// Returns a plan as a candidate. Fails if a scenario file cannot give a run on this machine the same options.
    fn candidate(&self, plan: &Plan) -> Result<Candidate> {
        let idle = Script { name: "no-faults".to_owned(), ..Script::default() };
        let mut candidate = Candidate {
            options: plan.options().to_settings(),
            nodes: plan.nodes,
            schedule: Schedule(vec![idle]),
            assertions: Vec::new(),
        };
        let has_options =
            |candidate: &Candidate| self.plan(candidate).map(|own| own.options() == plan.options());
        if !has_options(&candidate)? {
            return Err(Error::usage("a scenario cannot have the options of this run"));
        }
        // The file names only what differs from the defaults.
        for option in candidate.options.clone() {
            let mut shorter = candidate.clone();
            shorter.options.retain(|other| *other != option);
            if has_options(&shorter).unwrap_or(false) {
                candidate = shorter;
            }
        }
        if !plan.schedule.0.is_empty() {
            candidate.schedule = plan.schedule.clone();
        }
        // The clients continue after the last script until the time limit.
        if let rest_ms @ 2.. = plan.time_limit_ms.saturating_sub(plan.schedule.length_ms(0))
            && let Some(last) = candidate.schedule.0.last_mut()
        {
            last.steps.extend([Step::Heal([].into()), Step::Wait(rest_ms)]);
        }
        // An edit may remove the cause of the event for which a step waits. The result must still be valid after a fix.
        for step in candidate.schedule.0.iter_mut().flat_map(|script| &mut script.steps) {
            *step = step.clone().optional();
        }
        if self.failure.lead().is_assertion() {
            candidate
                .assertions
                .extend(plan.expectations.bounds.iter().filter(|bound| bound.is_asserted).cloned());
        }
        Ok(candidate)
    }

    /// The number of runs without a fault that must pass before it is called a cause.
    fn runs_for_cause(&self) -> u32 {
        self.state.accepted[0].rate.passes_needed(WRONG_CAUSE).unwrap_or(REPLAYS)
    }

    /// The faults without which the failure has vanished.
    fn needed(&self) -> FaultNames {
        let complete = self
            .state
            .refused
            .iter()
            .filter(|trial| trial.rate.hits == 0 && trial.rate.runs >= self.runs_for_cause());
        complete.filter_map(|trial| trial.edit.removes.clone()).collect()
    }

    /// Tries edits until none is accepted. Returns `false` if it ends before that.
    fn search(&mut self) -> Result<bool> {
        let first = self.state.accepted[0].rate;
        while !self.is_over() && !self.is_known() {
            // An edit that was refused for a larger candidate is tried again only if it had no result. None removes a needed fault.
            let smallest = self.smallest().edit.candidate.clone();
            let needed = &self.needed() & &smallest.faults();
            let is_open = |edit: &Edit| {
                let left = edit.candidate.faults();
                let mut same = self.state.refused.iter().filter(|trial| trial.edit.about == edit.about);
                same.all(|trial| trial.rate.runs == 0 && trial.edit.candidate.faults() != left)
                    && needed.iter().all(|fault| left.iter().any(|other| includes(fault, other)))
                    && self.plan(&edit.candidate).is_ok()
            };
            let Some(mut edit) = smallest.edits().into_iter().find(is_open) else { return Ok(true) };
            let changes_faults = edit.candidate.faults() != smallest.faults();
            // Without its fault, a wait such as `until successor` lasts until its limit. The failure has not needed that much time.
            if let Some(shown_ms) = self.smallest().shown_ms.filter(|_| changes_faults) {
                edit.candidate.limit_waits(shown_ms);
            }
            // Once the cause is known, the last quarter of the time is for measuring.
            let share = if needed == smallest.faults() { 0.75 } else { 1.0 };
            self.deadline = self.began + self.task.budget.mul_f64(share);
            // One hit shows that a fault is not needed, or that a plainer one does. Misses of such an edit decide about the cause,
            // unless it is a guess that removes several faults at once. Any other edit is worth it only if the failure keeps its rate.
            let runs_for = |hits: u32| first.runs.saturating_mul(hits).div_ceil(first.hits.max(1));
            let is_guess = (&smallest.faults() - &edit.candidate.faults()).len() > 1;
            let (hits, tries) = match (changes_faults, first.hits.clamp(1, 2)) {
                (true, hits) if is_guess => (1, runs_for(hits).min(self.runs_for_cause())),
                (true, _) => (1, self.runs_for_cause()),
                (false, hits) => (hits, runs_for(hits)),
            };
            let trial = self
                .run(edit, tries, false, &|rate| rate.hits < hits && rate.hits + tries >= hits + rate.runs)?;
            if trial.rate.hits >= hits {
                self.state.accepted.push(trial);
            } else if !self.is_over() {
                self.state.refused.push(trial);
            }
            self.save()?;
        }
        Ok(false)
    }

    /// Measures the rate of the smallest candidate. If a frequent failure has vanished, it takes back the last edits.
    fn measure(&mut self) -> Result<Option<Trial>> {
        while !self.is_over() && !self.is_known() {
            let can_revert = self.state.accepted.len() > 1 && self.state.accepted[0].rate.hits > 1;
            let patience = if can_revert { 2 * self.runs_for_cause() } else { u32::MAX };
            let edit = Edit {
                about: "the smallest scenario".to_owned(),
                removes: None,
                ..self.smallest().edit.clone()
            };
            let goes_on = |rate: Rate| rate.hits < HITS_FOR_RATE && (rate.hits > 0 || rate.runs < patience);
            let trial = self.run(edit, 2 * REPLAYS, true, &goes_on)?;
            if trial.rate.hits > 0 || trial.rate.runs < patience {
                return Ok(Some(trial));
            }
            self.state.refused.extend(self.state.accepted.pop());
            self.save()?;
        }
        Ok(None)
    }

    /// The options that a scenario file cannot have, and the planted bug, without which the file is a regression test.
    fn command_line(&self, candidate: &Candidate) -> RunSpec {
        let plan = self.task.plan;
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
        let original = self.task.plan;
        let source = FaultSource::Named(scenario::read(FILE, &candidate.to_toml())?);
        let mut plan =
            Planner::with_programs(original, &self.command_line(candidate), source)?.plan(original.seed)?;
        // A named scenario is judged more strictly than drawn faults.
        plan.expectations.exceptions.clone_from(&original.expectations.exceptions);
        plan.expectations.majority_service = original.expectations.majority_service.clone();
        Ok(plan)
    }

    /// Runs a candidate up to `tries` times, while `goes_on` holds. To `measure` a rate, all runs have new randomness, and none
    /// is cut short. Otherwise, the first has the recorded one.
    fn run(
        &mut self,
        edit: Edit,
        tries: u32,
        measure: bool,
        goes_on: &(dyn Fn(Rate) -> bool + Sync),
    ) -> Result<Trial> {
        let Self { task, deadline, began, .. } = *self;
        // Another failure of these runs must name its programs as the user has, so that the next night finds them.
        let plan = task.plan.admit(Plan { spec: task.plan.spec.clone(), ..self.plan(&edit.candidate)? })?;
        let variation = |nth: u32| if measure { nth + 1 } else { nth.min(1) * FIRST_VARIATION + nth };
        let plans = (0..tries).map(|nth| ((), varied(&plan, variation(nth))));
        let runner = Runner {
            keep_going: !task.failure.ends_early,
            until_crash: task.failure.lead().is_crash().then(|| task.failure.lead().identity.clone()),
            ..Runner::new(task.directory.join("runs"), task.jobs)
        };
        let mut trial =
            Trial { edit, rate: Rate::default(), run_time: Duration::ZERO, shown_ms: None, failed: None };
        let is_decided = AtomicBool::new(false);
        // An edit may leave the cluster stuck until all limits have expired. It must not use up the time of the others.
        let limit = self
            .state
            .accepted
            .first()
            .filter(|_| !measure)
            .map(|first| (3 * first.run_time).max(task.budget / 6));
        let last_result = Mutex::new(Instant::now());
        let is_over = || {
            Instant::now() >= deadline
                || (!measure && is_decided.load(Ordering::Relaxed))
                || limit.is_some_and(|limit| last_result.lock().elapsed() > limit)
        };
        runner.run_each(&plan, plans, &is_over, &mut |(), ran| {
            let Ok(ran) = ran.inspect_err(|error| print_progress(&format!("  {}", error.message))) else {
                return Ok(false);
            };
            trial.run_time =
                trial.run_time.max(std::mem::replace(&mut *last_result.lock(), Instant::now()).elapsed());
            let failures = Failure::all(&ran.run, &ran.found.findings, &|_| true)?;
            if failures.iter().any(|other| !task.failure.is_repeated_by(other)) {
                (task.on_other)(&ran)?;
            }
            let is_clear =
                ran.found.is_judged() && !failures.iter().any(|other| task.failure.resembles(other));
            let hit = failures.into_iter().find(|other| task.failure.is_repeated_by(other));
            // Only a clear miss speaks for a cause.
            if hit.is_some() || is_clear || trial.edit.removes.is_none() {
                trial.rate.count(hit.is_some());
            }
            if let Some(hit) = hit {
                self.failure.add_symptoms(&hit);
                trial.shown_ms = trial.shown_ms.max(hit.shown_ms);
                trial.failed = Some((ran.run.path().to_owned(), hit.seed, hit.preceding));
            }
            is_decided.store(!goes_on(trial.rate), Ordering::Relaxed);
            ran.prune().map(|()| goes_on(trial.rate))
        })?;
        let [used_s, all_s] = [began.elapsed(), task.budget].map(|time| time.as_secs());
        print_progress(&format!("  {used_s} of {all_s} s · {}: failed in {}", trial.edit.about, trial.rate));
        Ok(trial)
    }

    fn finish(self, measured: Option<Trial>, is_minimal: bool) -> Result<Option<Smallest>> {
        let Trial { edit: Edit { candidate, .. }, failed, rate: selecting, .. } = self.smallest().clone();
        let mut rate = measured.as_ref().map(|trial| trial.rate).unwrap_or_default();
        if rate.hits == 0 {
            // There was too little time. The runs that selected the candidate count, but their first hit counts as a miss.
            rate.add(Rate { hits: selecting.hits.saturating_sub(1), ..selecting });
        }
        let Some((run, seed, faults)) = measured.and_then(|trial| trial.failed).or(failed) else {
            return Ok(None);
        };
        let mut plan = Plan { seed, spec: self.task.plan.spec.clone(), ..self.plan(&candidate)? };
        // A replay must install the faults of the failure, but not those that only a longer search would have removed.
        plan.expectations.faults.retain(|fault| faults.contains(&fault.name));
        let options =
            format!("{} --seed {seed}", self.command_line(&candidate).to_options()).trim_start().to_owned();
        let end = if !candidate.assertions.is_empty() {
            "an assertion holds only for its own steps, so these stay"
        } else if is_minimal {
            "no edit is left"
        } else {
            "reached the time limit; the same command continues"
        };
        let end = format!("{}; {end}", self.candidates());
        let scenario =
            format!("# harness test --scenario {FILE} {}\n{}", one_line(&options), candidate.to_toml());
        // The story of the smallest run has no innocent faults.
        let smallest = RunDir::open(&run)
            .and_then(|failed| Failure::all(&failed, &read_findings(&run)?.findings, &|_| true));
        let repeated = smallest.into_iter().flatten().find(|other| self.task.failure.is_repeated_by(other));
        let Failure { summary, nodes, story, .. } = repeated.unwrap_or_else(|| self.failure.clone());
        let failure = Failure {
            summary,
            nodes,
            story,
            shrunk: Some(Shrunk { scenario, untested: &faults - &self.needed() }),
            preceding: faults.clone(),
            faults,
            rate,
            injection: plan.schedule.injections().count().checked_sub(1),
            plan: StoredPlan::of(&plan),
            ..self.failure
        };
        Ok(Some(Smallest { failure, options, run, end }))
    }
}
