//! Finds the smallest scenario that still reproduces a failure, and with it the faults that the failure needs.
//!
//! This is delta debugging for a test that is slow and fails only in some runs. A *candidate* is a scenario, and an *edit*
//! makes one smaller. There are three stages:
//!
//! 1. `begin` finds a first candidate that reproduces the failure. Its rate determines how many runs each edit needs.
//! 2. `search` tries one edit after the other, and keeps those with which the failure recurs. One recurrence shows that a fault
//!    is not needed, but it takes many passes to show that it is.
//! 3. `measure` determines the rate of the result with new runs. Those that selected it are biased, because it was kept for
//!    failing.
//!
//! Each candidate is written as a scenario file and planned from that text, so the result is exactly what was tested. It keeps
//! the options, limits and exceptions of the original, so a correct system passes it. The state is written to `shrink.json`
//! after each candidate, so that shrinking can resume after an interruption.

mod edit;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use checkers::plain::one_line;
use checkers::text::count;
use edit::{Candidate, Edit};
pub(crate) use edit::{remove_faults, replace_fault};
use nemesis::faults::Needs;
use nemesis::script::{Instruction, Schedule, Script};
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
/// The accepted probability of calling a fault necessary only because all runs without it have passed by chance.
const WRONG_CAUSE: f64 = 0.05;
/// The offset of the variations for the runs that select candidates. The runs that measure the rate count from 1, so the two
/// share no randomness.
const FIRST_VARIATION: u32 = 1_000_000;

/// The failure to shrink, and the limits for doing so.
pub(crate) struct ShrinkOptions<'a> {
    pub failure: &'a Failure,
    /// The plan of the failure, with the programs that run.
    pub plan: &'a Admitted<Plan>,
    /// The directory for `shrink.json` and the runs.
    pub directory: &'a Path,
    pub jobs: Option<u32>,
    pub budget: Duration,
    /// The faults of accepted failures. Shrinking ends early when exactly one of these sets is left, because the caller can
    /// then test whether the acceptance applies.
    pub known: &'a [FaultNames],
    /// Called for each run that shows a different failure.
    pub on_other: &'a (dyn Fn(&RunResult) -> Result<()> + Sync),
}

/// The result of shrinking.
pub(crate) struct ShrinkResult {
    /// The failure, with its smallest scenario.
    pub failure: Failure,
    /// The further options of `harness test` with which the scenario fails, and a run in which it did.
    pub options: String,
    pub run: PathBuf,
    /// Why shrinking has ended, as text for the user.
    pub end: String,
}

/// The contents of `shrink.json`.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ShrinkState {
    /// The first candidate and each accepted edit, ending with the smallest.
    accepted: Vec<CandidateRuns>,
    /// The candidates that failed too rarely.
    refused: Vec<CandidateRuns>,
}

/// A candidate, with the results of its runs.
#[derive(Clone, Serialize, Deserialize)]
struct CandidateRuns {
    edit: Edit,
    rate: Rate,
    /// The longest time between two of its results.
    run_time: Duration,
    /// The latest time at which one of its runs has shown the failure, on the clocks of the nodes.
    shown_ms: Option<u64>,
    /// The last run that has failed: its directory, its seed, and the faults before the failure.
    failed: Option<(PathBuf, u64, FaultNames)>,
}

struct Shrinker<'a> {
    task: &'a ShrinkOptions<'a>,
    /// The failure, with the further symptoms that its repetitions have shown.
    failure: Failure,
    file: PathBuf,
    began: Instant,
    /// When the current stage ends.
    deadline: Instant,
    state: ShrinkState,
}

impl ShrinkOptions<'_> {
    /// Returns `None` if the failure has not recurred within the budget.
    pub(crate) fn run(&self) -> Result<Option<ShrinkResult>> {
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
                .help("delete the file to start shrinking again")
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

    fn smallest(&self) -> &CandidateRuns {
        self.state.accepted.last().expect("a search begins with a candidate")
    }

    fn is_over(&self) -> bool {
        Instant::now() >= self.deadline || is_interrupted()
    }

    fn is_known(&self) -> bool {
        self.task.known.contains(&self.smallest().edit.candidate.faults())
    }

    /// Selects the first candidate: the cheapest one that fails in at least half of its runs, or else the one that failed most
    /// often.
    fn begin(&mut self) -> Result<()> {
        let starts = self.starts()?;
        let last = starts.len() - 1;
        for (position, start) in starts.into_iter().enumerate() {
            // Give up on a guess after two passes. If nothing has failed so far, the whole plan is the last chance, and gets
            // more.
            let passes_max = if position == last && self.state.accepted.is_empty() { REPLAYS } else { 2 };
            // These are the most expensive runs, so two hits in a row are enough.
            let goes_on = |Rate { hits, runs }| match hits {
                0 => runs < passes_max,
                _ => runs < HITS_FOR_RATE && (hits, runs) != (2, 2),
            };
            let tested = self.run(start, passes_max.max(HITS_FOR_RATE), false, &goes_on)?;
            let Rate { hits, runs } = tested.rate;
            if hits > self.state.accepted.first().map_or(0, |best| best.rate.hits) {
                self.state.accepted = vec![tested];
                self.save()?;
            }
            if (hits > 0 && 2 * hits >= runs) || self.is_over() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the possible first candidates: small guesses first, because they are cheap and save many edits, and the whole
    /// plan last.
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
                (0..script.steps.len()).filter(|&step| matches!(script.steps[step], Instruction::Inject(_)));
            if let Some(next) = faults.nth(injection.map_or(0, |number| number + 1 - earlier)) {
                script.steps.truncate(next);
            }
            // The clients wrote data during the earlier scripts. A wait gives them time to do so without those.
            if failed > 0 {
                script.steps.insert(0, Instruction::Wait(2 * plan.settings.election_ms));
            }
            parts.push(("the scenario that failed", vec![script.clone()]));
            if failed > 0 {
                // The script may hit its timing window only occasionally, or need a state that the previous script has left.
                parts.push((
                    "that scenario, repeated after the one before it",
                    [vec![scripts[failed - 1].clone()], vec![script; 3]].concat(),
                ));
            }
        }
        parts.push(("the whole plan", scripts.clone()));
        parts.dedup_by(|one, other| one.1 == other.1);

        // Try each guess in stepped time first: such a run skips idle time, and its failures recur more reliably.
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
        // In the original run, the clients continued after the last script until the time limit. Make that time an explicit
        // wait.
        if let rest_ms @ 2.. = plan.time_limit_ms.saturating_sub(plan.schedule.length_ms(0))
            && let Some(last) = candidate.schedule.0.last_mut()
        {
            last.steps.extend([Instruction::Heal([].into()), Instruction::Wait(rest_ms)]);
        }
        // Make the lines optional. An edit or a fix may remove the event for which a line waits, and the run must then still be
        // valid.
        for step in candidate.schedule.0.iter_mut().flat_map(|script| &mut script.steps) {
            *step = step.clone().optional();
        }
        if self.failure.first_symptom().is_assertion() {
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

    /// The faults that are shown to be necessary: without each of them, enough runs have passed and none has failed.
    fn needed(&self) -> FaultNames {
        let complete = self
            .state
            .refused
            .iter()
            .filter(|tested| tested.rate.hits == 0 && tested.rate.runs >= self.runs_for_cause());
        complete.filter_map(|tested| tested.edit.removes.clone()).collect()
    }

    /// Applies edits greedily. Returns `true` if no edit is left, and `false` if it stops earlier: at the deadline, after a
    /// signal, or at the faults of an accepted failure.
    fn search(&mut self) -> Result<bool> {
        let first = self.state.accepted[0].rate;
        while !self.is_over() && !self.is_known() {
            // Runs are expensive, so an edit that was refused for a larger candidate is not retried, unless none of its runs
            // had a result and it now leaves other faults. No edit may remove a fault that is known to be needed.
            let smallest = self.smallest().edit.candidate.clone();
            let needed = &self.needed() & &smallest.faults();
            let is_open = |edit: &Edit| {
                let left = edit.candidate.faults();
                let mut same = self.state.refused.iter().filter(|tested| tested.edit.about == edit.about);
                same.all(|tested| tested.rate.runs == 0 && tested.edit.candidate.faults() != left)
                    && needed.iter().all(|fault| left.iter().any(|other| includes(fault, other)))
                    && self.plan(&edit.candidate).is_ok()
            };
            let Some(mut edit) = smallest.edits().into_iter().find(is_open) else { return Ok(true) };
            let changes_faults = edit.candidate.faults() != smallest.faults();
            // Without its fault, a wait such as `until successor` lasts until its timeout. Cap it at the time that the failure
            // has needed so far.
            if let Some(shown_ms) = self.smallest().shown_ms.filter(|_| changes_faults) {
                edit.candidate.limit_waits(shown_ms);
            }
            // Once the cause is known, the last quarter of the time is for measuring.
            let share = if needed == smallest.faults() { 0.75 } else { 1.0 };
            self.deadline = self.began + self.task.budget.mul_f64(share);
            // Choose how many `hits` accept the edit, and how many `tries` it gets. If it changes the set of faults, one hit
            // shows that a fault is not needed, or that a simpler one suffices. Refusing it makes a claim about the cause,
            // which takes `runs_for_cause` passes; a guess that removes several faults makes no such claim, and may get fewer.
            // Any other edit is worth keeping only if the failure keeps about its rate.
            let runs_for = |hits: u32| first.runs.saturating_mul(hits).div_ceil(first.hits.max(1));
            let is_guess = (&smallest.faults() - &edit.candidate.faults()).len() > 1;
            let (hits, tries) = match (changes_faults, first.hits.clamp(1, 2)) {
                (true, hits) if is_guess => (1, runs_for(hits).min(self.runs_for_cause())),
                (true, _) => (1, self.runs_for_cause()),
                (false, hits) => (hits, runs_for(hits)),
            };
            let tested = self
                .run(edit, tries, false, &|rate| rate.hits < hits && rate.hits + tries >= hits + rate.runs)?;
            // An edit that the deadline has interrupted is not refused, so that it is tried again when shrinking resumes.
            if tested.rate.hits >= hits {
                self.state.accepted.push(tested);
            } else if !self.is_over() {
                self.state.refused.push(tested);
            }
            self.save()?;
        }
        Ok(false)
    }

    /// Measures the rate of the smallest candidate with new runs. If a failure that was frequent no longer recurs, the last
    /// edit was accepted through a lucky hit. It is then undone, and the previous candidate is measured.
    fn measure(&mut self) -> Result<Option<CandidateRuns>> {
        while !self.is_over() && !self.is_known() {
            let can_revert = self.state.accepted.len() > 1 && self.state.accepted[0].rate.hits > 1;
            let passes_max = if can_revert { 2 * self.runs_for_cause() } else { u32::MAX };
            let edit = Edit {
                about: "the smallest scenario".to_owned(),
                removes: None,
                ..self.smallest().edit.clone()
            };
            let goes_on = |rate: Rate| rate.hits < HITS_FOR_RATE && (rate.hits > 0 || rate.runs < passes_max);
            let tested = self.run(edit, 2 * REPLAYS, true, &goes_on)?;
            if tested.rate.hits > 0 || tested.rate.runs < passes_max {
                return Ok(Some(tested));
            }
            self.state.refused.extend(self.state.accepted.pop());
            self.save()?;
        }
        Ok(None)
    }

    /// The options that go on the command line and not into the scenario file: the system and its programs, which a file cannot
    /// name, and the planted bug, without which the file is a regression test.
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

    /// Plans a candidate from its text, as `harness test --scenario` would.
    fn plan(&self, candidate: &Candidate) -> Result<Plan> {
        let original = self.task.plan;
        let source = FaultSource::Named(scenario::read(FILE, &candidate.to_toml())?);
        let mut plan =
            Planner::with_programs(original, &self.command_line(candidate), source)?.plan(original.seed)?;
        // By default, a scenario file is checked more strictly than drawn faults. Keep the rules of the original run.
        plan.expectations.exceptions.clone_from(&original.expectations.exceptions);
        plan.expectations.majority_service = original.expectations.majority_service.clone();
        Ok(plan)
    }

    /// Runs a candidate up to `tries` times, while `goes_on` holds for its rate so far.
    ///
    /// To `measure` a rate, all runs have new randomness, and those in progress may finish after the answer is known, since
    /// stopping them would bias the rate. Otherwise, the first run has the recorded randomness, which is the most likely to
    /// fail.
    fn run(
        &mut self,
        edit: Edit,
        tries: u32,
        measure: bool,
        goes_on: &(dyn Fn(Rate) -> bool + Sync),
    ) -> Result<CandidateRuns> {
        let Self { task, deadline, began, .. } = *self;
        // Keep the original `spec`. If these runs show another failure, it must name its programs as the user did, so that the
        // next night finds a case for it.
        let plan = task.plan.admit(Plan { spec: task.plan.spec.clone(), ..self.plan(&edit.candidate)? })?;
        let variation = |nth: u32| if measure { nth + 1 } else { nth.min(1) * FIRST_VARIATION + nth };
        let plans = (0..tries).map(|nth| ((), varied(&plan, variation(nth))));
        let runner = Runner {
            keep_going: !task.failure.ends_early,
            until_crash: task
                .failure
                .first_symptom()
                .is_crash()
                .then(|| task.failure.first_symptom().identity.clone()),
            ..Runner::new(task.directory.join("runs"), task.jobs)
        };
        let mut tested = CandidateRuns {
            edit,
            rate: Rate::default(),
            run_time: Duration::ZERO,
            shown_ms: None,
            failed: None,
        };
        let is_decided = AtomicBool::new(false);
        // An edit may leave the cluster stuck until all timeouts have expired. Abandon it if no result arrives for a long time,
        // so that it does not use up the budget of the others.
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
            tested.run_time =
                tested.run_time.max(std::mem::replace(&mut *last_result.lock(), Instant::now()).elapsed());
            let failures = Failure::all(&ran.run, &ran.found.findings, &|_| true)?;
            if failures.iter().any(|other| !task.failure.is_repeated_by(other)) {
                (task.on_other)(&ran)?;
            }
            let is_clear =
                ran.found.is_judged() && !failures.iter().any(|other| task.failure.resembles(other));
            let hit = failures.into_iter().find(|other| task.failure.is_repeated_by(other));
            // If the edit tests a cause, a run counts as a pass only if it could have shown the failure and has nothing that
            // resembles it.
            if hit.is_some() || is_clear || tested.edit.removes.is_none() {
                tested.rate.count(hit.is_some());
            }
            if let Some(hit) = hit {
                self.failure.add_symptoms(&hit);
                tested.shown_ms = tested.shown_ms.max(hit.shown_ms);
                tested.failed = Some((ran.run.path().to_owned(), hit.seed, hit.preceding));
            }
            is_decided.store(!goes_on(tested.rate), Ordering::Relaxed);
            ran.prune().map(|()| goes_on(tested.rate))
        })?;
        let [used_s, all_s] = [began.elapsed(), task.budget].map(|time| time.as_secs());
        print_progress(&format!(
            "  {used_s} of {all_s} s · {}: failed in {}",
            tested.edit.about, tested.rate
        ));
        Ok(tested)
    }

    /// Builds the shrunk failure from the smallest candidate and its last failed run.
    fn finish(self, measured: Option<CandidateRuns>, is_minimal: bool) -> Result<Option<ShrinkResult>> {
        let CandidateRuns { edit: Edit { candidate, .. }, failed, rate: selecting, .. } =
            self.smallest().clone();
        let mut rate = measured.as_ref().map(|tested| tested.rate).unwrap_or_default();
        if rate.hits == 0 {
            // The measurement had no hit, usually for lack of time. Fall back on the runs that selected the candidate, but
            // count their first hit as a pass: every selected candidate has one, so it says nothing about the rate.
            rate.add(Rate { hits: selecting.hits.saturating_sub(1), ..selecting });
        }
        let Some((run, seed, faults)) = measured.and_then(|tested| tested.failed).or(failed) else {
            return Ok(None);
        };
        let mut plan = Plan { seed, spec: self.task.plan.spec.clone(), ..self.plan(&candidate)? };
        // In a replay, only the faults that preceded the failure must take effect. Later ones are left over from incomplete
        // shrinking.
        plan.expectations.faults.retain(|fault| faults.contains(&fault.name));
        let options =
            format!("{} --seed {seed}", self.command_line(&candidate).to_options()).trim_start().to_owned();
        let end = if !candidate.assertions.is_empty() {
            "an assertion holds only for its scenario as written, so no line is removed"
        } else if is_minimal {
            "no further simplification is left to try"
        } else {
            "reached the time limit; the same command continues"
        };
        let end = format!("{}; {end}", self.candidates());
        let scenario =
            format!("# harness test --scenario {FILE} {}\n{}", one_line(&options), candidate.to_toml());
        // Take the description from the smallest run, in which irrelevant faults no longer distract.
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
        Ok(Some(ShrinkResult { failure, options, run, end }))
    }
}
