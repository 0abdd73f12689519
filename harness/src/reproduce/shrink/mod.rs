//! Finds the smallest scenario that still reproduces a failure, and with it the faults that the failure needs.
//!
//! This is delta debugging for a test that is slow and fails only in some runs. A *candidate* is a scenario, and an *edit*
//! makes one smaller. There are three stages:
//!
//! 1. `begin` finds a first candidate that reproduces the failure, in the mode that does so at less cost. Its rate determines how many
//!    runs each edit needs.
//! 2. `search` tries the edits, and keeps those with which the failure recurs. One recurrence shows that a fault is not needed,
//!    but it takes many passes to show that it is.
//! 3. `measure` determines the rate of the result with new runs. Those that selected it are biased, because it was kept for
//!    failing.
//!
//! [`start`] has the first candidates, [`edit`] the edits, and [`trial`] performs the runs. The invariant: the result is a
//! scenario that has failed in a run, however shrinking ends. The state is written to `shrink.json` after each round of runs,
//! so that the same command continues.

mod edit;
mod start;
mod trial;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checkers::text::count;
use edit::Edit;
pub(crate) use edit::includes;
use serde::{Deserialize, Serialize};
use trial::{Goal, Hit, Question, Round, Trial};

use super::failure::RunFailure;
use super::replay::REPLAYS;
use crate::error::{Error, Result};
use crate::failures::{FaultNames, Occurrence, Rate, Reproduction, SavedViolation, Shrunk};
use crate::os::pool::cores;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::{Task, print_progress};
use crate::results::run_dir::RunDir;
use crate::run::child::{RunResult, is_interrupted};

/// A rate counts as measured once the failure has recurred this many times.
const HITS_FOR_RATE: u32 = 4;
/// The accepted probability of calling a fault necessary only because all runs without it have passed by chance.
const WRONG_CAUSE: f64 = 0.05;
/// The first variation of the runs that measure the rate of an edited candidate. Those that select it count from 0, so the two
/// share no randomness.
const MEASURED_VARIATION: u32 = 1000;
/// The share of the CPUs that parallel runs may use. The rest is for their boots and checks, which come in bursts.
const CPU_SHARE: f64 = 0.8;
/// However little CPU time the runs need, at most this many share a CPU.
const JOBS_PER_CPU_MAX: usize = 3;

/// The failure to shrink, and the limits for doing so.
pub(crate) struct ShrinkOptions<'a> {
    pub failure: &'a RunFailure,
    /// The plan of the failure, with the programs that run.
    pub plan: &'a Admitted<Plan>,
    /// The directory for `shrink.json` and the runs.
    pub directory: &'a Path,
    /// The number of runs at the same time. By default, it follows from the CPU time that the failed runs have needed.
    pub jobs: Option<u32>,
    pub budget: Duration,
    /// Called for each run that has a failure, whether this one or another.
    pub on_failure: &'a (dyn Fn(&RunResult) -> Result<()> + Sync),
}

/// The result of shrinking.
pub(crate) struct ShrinkResult {
    /// The smallest scenario, its faults that took effect before the failure, and a run in which it has failed.
    reproduction: Reproduction,
    faults: FaultNames,
    pub run: PathBuf,
    /// Why shrinking has ended, as text for the user.
    pub end: String,
    shrunk: Shrunk,
}

impl ShrinkResult {
    /// Gives an occurrence of the failure the smallest scenario.
    pub(crate) fn apply(&self, occurrence: &mut Occurrence) {
        occurrence.reproduction = self.reproduction.clone();
        occurrence.faults.clone_from(&self.faults);
        occurrence.shrunk = Some(self.shrunk.clone());
        // Take the description from the smallest run, in which irrelevant faults no longer distract.
        let symptom = &self.shrunk.symptom;
        if let Ok(Some(smallest)) = RunDir::open(&self.run).and_then(|run| RunFailure::find(&run, symptom))
            && let Some(own) = occurrence.violations.iter_mut().find(|own| own.symptom == *symptom)
        {
            let SavedViolation { summary, story, nodes, .. } = smallest.occurrence.lead().clone();
            *own = SavedViolation { summary, story, nodes, ..own.clone() };
        }
    }
}

/// The contents of `shrink.json`.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ShrinkState {
    /// The number of first candidates that need no further run.
    starts_tried: usize,
    /// Whether the first candidate is chosen.
    has_begun: bool,
    /// The first candidate and each accepted edit, ending with the smallest.
    accepted: Vec<Trial>,
    /// The edits that failed too rarely.
    refused: Vec<Trial>,
    /// The trials that the budget or a signal has interrupted. They keep their results.
    undecided: Vec<Trial>,
}

struct Shrinker<'a> {
    task: &'a ShrinkOptions<'a>,
    progress: Task,
    file: PathBuf,
    began: Instant,
    /// When the current stage ends.
    deadline: Instant,
    state: ShrinkState,
}

impl ShrinkOptions<'_> {
    /// Returns `None` if the failure has not recurred before the end of the budget or a signal.
    pub(crate) fn run(&self) -> Result<Option<ShrinkResult>> {
        let began = Instant::now();
        let mut shrinker = Shrinker {
            task: self,
            progress: Task::begin("shrink", None, Some(self.budget)),
            file: self.directory.join("shrink.json"),
            began,
            deadline: began + self.budget,
            state: ShrinkState::default(),
        };
        if shrinker.file.exists() {
            shrinker.resume()?;
        }
        shrinker.begin()?;
        if shrinker.state.accepted.is_empty() {
            return Ok(None);
        }
        let is_minimal = shrinker.search()?;
        shrinker.deadline = began + self.budget;
        let measured = shrinker.measure()?;
        Ok(Some(shrinker.finish(measured, is_minimal)))
    }
}

impl Shrinker<'_> {
    fn resume(&mut self) -> Result<()> {
        let text = crate::os::record::read_text(self.task.directory, &self.file)?;
        let damaged = |reason: &dyn std::fmt::Display| {
            Error::usage(format!("{}: {reason}", self.file.display()))
                .help("delete the file to start shrinking again")
        };
        let state: ShrinkState = serde_json::from_str(&text).map_err(|error| damaged(&error))?;
        if state.accepted.iter().any(|trial| trial.last_hit.is_none()) {
            return Err(damaged(&"an accepted candidate has no failed run"));
        }
        self.state = state;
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
        count(
            self.state.starts_tried.max(1)
                + self.state.accepted.len().saturating_sub(1)
                + self.state.refused.len(),
            "candidate",
        )
    }

    fn smallest(&self) -> &Trial {
        self.state.accepted.last().expect("a search begins with a candidate")
    }

    fn is_over(&self) -> bool {
        Instant::now() >= self.deadline || is_interrupted()
    }

    /// The number of runs at the same time, if they are like this one.
    fn jobs(&self, like: Option<&Hit>) -> u32 {
        let fitting = like.map_or(0.0, |hit| CPU_SHARE * cores() as f64 * hit.time.as_secs_f64() / hit.cpu_s);
        self.task.jobs.unwrap_or((fitting as usize).clamp(cores(), JOBS_PER_CPU_MAX * cores()) as u32)
    }

    /// Runs one round, and prints its results.
    fn run(&self, question: Question, trials: Vec<Trial>) -> Result<Vec<Trial>> {
        let smallest =
            self.state.accepted.last().filter(|_| question == Question::First).unwrap_or(&trials[0]);
        // An edit may leave the cluster stuck until all timeouts have expired. It must not use up the budget of the others.
        let first_time =
            self.state.accepted.first().and_then(Trial::hit_time).filter(|_| question == Question::First);
        let round = Round {
            task: self.task,
            progress: &self.progress,
            question,
            jobs: self.jobs(smallest.last_hit.as_ref()),
            deadline: self.deadline,
            run_time_max: first_time.map_or(Duration::MAX, |time| (3 * time).max(self.task.budget / 6)),
        };
        let attempts = Vec::from_iter(trials.iter().map(|trial| trial.attempts));
        let trials = round.run(trials)?;
        for (trial, before) in trials.iter().zip(attempts) {
            let result = match trial.rate {
                _ if trial.attempts == before => continue,
                Rate { runs: 0, .. } => "no conclusive run".to_owned(),
                rate => format!("failed in {} of {}", rate.hits, count(rate.runs as usize, "run")),
            };
            print_progress(&format!(
                "{:>4} s  {}: {result}",
                self.began.elapsed().as_secs(),
                trial.edit.about
            ));
        }
        Ok(trials)
    }

    /// Returns the trial of an edit, with the results that it had before an interruption.
    fn trial(&self, edit: Edit, goal: Goal) -> Trial {
        match self.state.undecided.iter().find(|trial| trial.edit.candidate == edit.candidate) {
            Some(earlier) => Trial { goal, ..earlier.clone() },
            None => Trial::new(edit, goal),
        }
    }

    /// Selects the first candidate: the smallest one that fails in at least half of its runs, or else the one that failed most
    /// often.
    fn begin(&mut self) -> Result<()> {
        let starts = self.task.starts()?;
        let last = starts.len() - 1;
        for (position, modes) in starts.into_iter().enumerate().skip(self.state.starts_tried) {
            if self.state.has_begun || self.is_over() {
                return Ok(());
            }
            // Give up on a guess after two passes. If nothing has failed so far, the whole plan is the last chance.
            let tries = if position == last && self.state.accepted.is_empty() { REPLAYS } else { 2 };
            let goal = Goal { hits: 1, tries, variation: 0 };
            let mut trials = Vec::from_iter(modes.into_iter().map(|edit| self.trial(edit, goal)));
            if !trials.iter().any(Trial::is_accepted) {
                trials = self.run(Question::Cheapest, trials)?;
            }
            let cost = |trial: &&Trial| trial.last_hit.as_ref().map(|hit| hit.time / self.jobs(Some(hit)));
            let cheapest = trials.iter().filter(|trial| trial.is_accepted()).min_by_key(cost);
            if let Some(mut trial) = cheapest.cloned() {
                self.keep_best_start(&trial);
                self.save()?;
                // These can be the most expensive runs, so a second hit is enough. More run only if there are idle CPUs.
                trial.goal = Goal { hits: 2, tries: trial.attempts + HITS_FOR_RATE, ..goal };
                trials = self.run(Question::Rate, vec![trial])?;
                self.keep_best_start(&trials[0]);
                self.state.has_begun =
                    trials[0].is_accepted() && 2 * trials[0].rate.hits >= trials[0].rate.runs;
            }
            if self.is_over() && !self.state.has_begun {
                self.state.undecided = trials;
                return self.save();
            }
            self.state.undecided.clear();
            self.state.starts_tried = position + 1;
            self.save()?;
        }
        // If nothing has failed, the same command tries again.
        self.state.has_begun = !self.state.accepted.is_empty();
        if !self.state.has_begun {
            self.state.starts_tried = 0;
        }
        self.save()
    }

    fn keep_best_start(&mut self, trial: &Trial) {
        let is_better =
            |best: &Trial| trial.rate.hits > best.rate.hits || trial.edit.candidate == best.edit.candidate;
        if self.state.accepted.first().is_none_or(is_better) {
            self.state.accepted = vec![trial.clone()];
        }
    }

    /// The number of runs without a fault that must pass before it is called a cause.
    fn runs_for_cause(&self) -> u32 {
        self.state.accepted[0].rate.passes_needed(WRONG_CAUSE).unwrap_or(REPLAYS)
    }

    /// The faults that are shown to be necessary: without each of them, enough runs have passed and none has failed.
    fn needed(&self) -> FaultNames {
        let mut needed = FaultNames::new();
        for Trial { edit, rate, .. } in &self.state.refused {
            if rate.hits == 0 && rate.runs >= self.runs_for_cause() {
                needed.extend(edit.removes.clone());
            }
        }
        needed
    }

    /// Applies edits greedily. Returns `true` if no edit is left, and `false` if it stops at the deadline or after a signal.
    fn search(&mut self) -> Result<bool> {
        while !self.is_over() {
            let faults = self.smallest().edit.candidate.faults();
            // Once the cause is known, the last quarter of the time is for measuring.
            let share = if faults.is_subset(&self.needed()) { 0.75 } else { 1.0 };
            self.deadline = self.began + self.task.budget.mul_f64(share);
            let trials = self.next_trials();
            if trials.is_empty() {
                return Ok(true);
            }
            let mut trials = self.run(Question::First, trials)?;
            self.state.refused.extend(trials.extract_if(.., |trial| trial.is_refused()));
            match trials.iter().position(Trial::is_accepted) {
                // The other edits apply to a candidate that is no longer the smallest.
                Some(first) => {
                    self.state.accepted.push(trials.swap_remove(first));
                    self.state.undecided.clear();
                }
                None => self.state.undecided = trials,
            }
            self.save()?;
        }
        Ok(false)
    }

    /// Returns the trials of the next edits of the smallest candidate: as many as can run at the same time.
    fn next_trials(&self) -> Vec<Trial> {
        let smallest = self.smallest();
        let faults = smallest.edit.candidate.faults();
        let needed = &self.needed() & &faults;
        let mut trials = Vec::<Trial>::new();
        for mut edit in smallest.edit.candidate.edits(self.task.plan.system()) {
            if trials.len() >= self.jobs(smallest.last_hit.as_ref()) as usize {
                break;
            }
            let left = edit.candidate.faults();
            // Without its fault, a wait such as `until successor` lasts until its timeout. Cap it at the time that the failure
            // has needed so far.
            if let Some(shown_ms) = smallest.shown_ms.filter(|_| left != faults) {
                edit.candidate.limit_waits(shown_ms);
            }
            // Runs are expensive, so an edit that was refused for a larger candidate is not retried, unless none of its runs had
            // a result and it now leaves other faults.
            let is_refused = self.state.refused.iter().any(|earlier| {
                earlier.edit.about == edit.about
                    && (earlier.rate.runs > 0 || earlier.edit.candidate.faults() == left)
            });
            let keeps_needed = needed.iter().all(|fault| left.iter().any(|other| includes(fault, other)));
            let is_new = trials.iter().all(|trial| trial.edit.candidate != edit.candidate);
            // Until a fault is tested as a cause, another edit that removes it would only repeat that test.
            let awaits_cause = edit.removes.is_none()
                && trials
                    .iter()
                    .any(|trial| trial.edit.removes.as_ref().is_some_and(|fault| !left.contains(fault)));
            if !is_refused
                && keeps_needed
                && is_new
                && !awaits_cause
                && self.task.plan_of(&edit.candidate).is_ok()
            {
                let goal = self.goal((&faults - &left).len(), left != faults);
                trials.push(self.trial(edit, goal));
            }
        }
        trials
    }

    /// Chooses how many hits accept an edit that removes this number of faults, and how many tries it gets.
    fn goal(&self, removed: usize, changes_faults: bool) -> Goal {
        let first = self.state.accepted[0].rate;
        let hits = first.hits.clamp(1, 2);
        let runs_for_hits = first.runs.saturating_mul(hits).div_ceil(first.hits.max(1));
        if !changes_faults {
            // Such an edit is worth keeping only if the failure keeps about its rate.
            return Goal { hits, tries: runs_for_hits, variation: 0 };
        }
        // One hit shows that a fault is not needed, or that a simpler one suffices. Refusing the edit makes a claim about the
        // cause, which takes more passes. A guess that removes several faults makes no such claim, and may get fewer.
        let tries =
            if removed > 1 { runs_for_hits.min(self.runs_for_cause()) } else { self.runs_for_cause() };
        Goal { hits: 1, tries, variation: 0 }
    }

    /// Measures the rate of the smallest candidate with new runs. If a failure that was frequent no longer recurs, the last
    /// edit was accepted through a lucky hit. It is then undone, and the previous candidate is measured.
    fn measure(&mut self) -> Result<Trial> {
        loop {
            let edit = Edit {
                about: "the smallest scenario".to_owned(),
                removes: None,
                ..self.smallest().edit.clone()
            };
            let can_revert = self.state.accepted.len() > 1 && self.state.accepted[0].rate.hits > 1;
            let tries = if can_revert { 2 * self.runs_for_cause() } else { 2 * REPLAYS };
            let mut trial = Trial::new(edit, Goal { hits: 1, tries, variation: MEASURED_VARIATION });
            if let [first] = &self.state.accepted[..] {
                // The runs of the first candidate continued after the hit that selected it, and those are not biased.
                trial.rate =
                    Rate { hits: first.rate.hits.saturating_sub(1), runs: first.rate.runs.saturating_sub(1) };
            }
            if self.is_over() {
                return Ok(trial);
            }
            if !trial.is_accepted() {
                trial = self
                    .run(Question::Rate, vec![Trial { last_hit: self.smallest().last_hit.clone(), ..trial }])?
                    .remove(0);
            }
            if can_revert && trial.rate.hits == 0 && trial.rate.runs >= tries {
                self.state.refused.extend(self.state.accepted.pop());
                self.save()?;
                continue;
            }
            trial.goal = Goal { hits: HITS_FOR_RATE, tries: 2 * REPLAYS, ..trial.goal };
            trial = self.run(Question::Rate, vec![trial])?.remove(0);
            if !can_revert || self.is_over() || !self.is_needlessly_rare(trial.rate) {
                return Ok(trial);
            }
            self.state.refused.extend(self.state.accepted.pop());
            self.save()?;
        }
    }

    /// Whether the failure has lost half of its rate, and the last edit has removed no fault. The result may become a regression
    /// scenario that runs once a night, where the rate is worth more than a line.
    fn is_needlessly_rare(&self, measured: Rate) -> bool {
        let [.., before, last] = &self.state.accepted[..] else { return false };
        let first = self.state.accepted[0].rate;
        before.edit.candidate.faults() == last.edit.candidate.faults()
            && 2 * measured.hits * first.runs <= first.hits * measured.runs
    }

    /// Builds the shrunk failure from the smallest candidate that has failed, and its last failed run.
    fn finish(self, measured: Trial, is_minimal: bool) -> ShrinkResult {
        // An interrupted edit may have failed once. That is too little to build on, but it is the smallest that has failed.
        let interrupted =
            self.state.undecided.iter().find(|trial| self.state.has_begun && trial.last_hit.is_some());
        let selected = interrupted.filter(|_| measured.rate.hits == 0).unwrap_or(self.smallest());
        let candidate = &selected.edit.candidate;
        let measured = Some(measured).filter(|measured| measured.rate.hits > 0);
        // Without a measured hit, usually for lack of time, fall back on the runs that selected the candidate. Count their first
        // hit as a pass: every selected candidate has one, so it says nothing about the rate.
        let biased = Rate { hits: selected.rate.hits.saturating_sub(1), ..selected.rate };
        let rate = measured.as_ref().map_or(biased, |measured| measured.rate);
        let hit = measured.and_then(|measured| measured.last_hit).or_else(|| selected.last_hit.clone());
        let Hit { run, seed, faults, .. } = hit.expect("a candidate is selected for a failed run");

        // In a replay, only the faults that preceded the failure must take effect. Later ones are left over from incomplete
        // shrinking.
        let rate = (rate.hits > 0).then_some(rate);
        let reproduction = Reproduction { seed, rate, ..candidate.reproduction(self.task.plan, &faults) };
        let end = if !candidate.assertions.is_empty() {
            "an assertion holds only for its scenario as written, so no line is removed"
        } else if is_minimal {
            "no further simplification is left to try"
        } else if is_interrupted() {
            "interrupted; the same command continues"
        } else {
            "reached the time limit; the same command continues"
        };
        let end = format!("{}; {end}", self.candidates());
        let untested = &faults - &self.needed();
        let symptom = self.task.failure.occurrence.lead().symptom.clone();
        let shrunk = Shrunk { symptom, is_finished: is_minimal || untested.is_empty(), untested };
        ShrinkResult { reproduction, faults, run, end, shrunk }
    }
}
