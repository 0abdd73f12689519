//! Finds the smallest scenario that still reproduces a failure, and with it the faults that the failure
//! needs.
//!
//! This is delta debugging for a test that is slow and fails only in some runs. A *candidate* is a scenario,
//! and an *edit* makes one smaller. There are three stages:
//!
//! 1. `begin` finds a first candidate that reproduces the failure, if possible in stepped time. Its rate
//!    determines how many runs each edit needs.
//! 2. `search` tries the edits, and keeps those with which the failure recurs. Each begins with the seed that
//!    failed last, so a stepped run is the same up to the edited line, and one run usually decides. Only the
//!    claim that a fault is needed takes many passes.
//! 3. [`reliable`] runs the result with new seeds. If it fails too rarely to test a fix, it is repeated, or
//!    edits are undone.
//!
//! [`start`] has the first candidates, [`edit`] the edits, and [`trial`] performs the runs. The invariant:
//! the result is a scenario that has failed in a run, however shrinking ends. The state is written to
//! `shrink.json` after each round of runs, so that the same command continues.

mod edit;
mod reliable;
mod start;
mod trial;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use edit::Edit;
pub(crate) use edit::includes;
use evidence::text::count;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use trial::{Goal, Hit, Question, Round, TestedCandidate};

use super::failure::RunOccurrence;
use super::replay::REPLAYS;
use crate::failures::{FaultNames, Occurrence, Rate, Reproduction, SavedViolation, Shrunk};
use crate::formats::{SHRINKING, unless_damaged};
use crate::os::pool::cores;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::{Task, print_progress};
use crate::results::run_dir::RunDir;
use crate::run::child::{RunResult, is_interrupted};

/// The file from which an interrupted shrinker continues.
pub(crate) const STATE_FILE: &str = "shrink.json";

/// A rate counts as measured once the failure has recurred this many times.
const HITS_FOR_RATE: u32 = 4;
/// The accepted probability of calling a fault necessary only because all runs without it have passed by
/// chance.
const WRONG_CAUSE: f64 = 0.05;
/// The share of the CPUs that parallel runs may use. The rest is for their boots and checks, which come in
/// bursts.
const CPU_SHARE: f64 = 0.8;
/// However little CPU time the runs need, at most this many share a CPU.
const JOBS_PER_CPU_MAX: usize = 3;

/// The failure to shrink, and the limits for doing so.
pub(crate) struct ShrinkOptions<'a> {
    pub failure: &'a RunOccurrence,
    /// The plan of the failure, with the programs that run.
    pub plan: &'a Admitted<Plan>,
    /// The directory for `shrink.json` and the runs.
    pub directory: &'a Path,
    /// The number of runs at the same time. By default, it follows from the CPU time that the failed runs
    /// have needed.
    pub jobs: Option<u32>,
    pub budget: Duration,
    /// Called for each run that has a failure, whether this one or another.
    pub on_failure: &'a (dyn Fn(&RunResult) -> Result<()> + Sync),
    /// Called with each smaller scenario that has failed, because shrinking may be killed before its result.
    pub on_smaller: &'a (dyn Fn(Reproduction) -> Result<()> + Sync),
}

/// The result of shrinking.
pub(crate) struct ShrinkResult {
    /// The smallest scenario, and its faults that took effect before the failure.
    reproduction: Reproduction,
    faults: FaultNames,
    /// A run that has the failure; a stepped one if there is any.
    pub run: PathBuf,
    pub is_stepped: bool,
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

        // From now on, the smallest run stands for the failure. Irrelevant faults no longer distract in it.
        let symptom = &self.shrunk.symptom;
        let Ok(Some(smallest)) = RunDir::open(&self.run).and_then(|run| RunOccurrence::find(&run, symptom))
        else {
            return;
        };
        let Some(position) = occurrence.violations.iter().position(|violation| violation.symptom == *symptom)
        else {
            return;
        };

        occurrence.seed = smallest.occurrence.seed;
        let SavedViolation { symptom, is_panic, title, summary, story, circumstances, nodes, .. } =
            smallest.occurrence.lead().clone();
        let described = SavedViolation {
            symptom,
            is_panic,
            title,
            summary,
            story,
            circumstances,
            nodes,
            ..occurrence.violations[position].clone()
        };

        // That run may show the same damage as another symptom, such as a stale read for a lost write.
        occurrence.shrunk = Some(Shrunk { symptom: described.symptom.clone(), ..self.shrunk.clone() });
        occurrence.violations.retain(|violation| violation.symptom != described.symptom);
        occurrence.violations.insert(position.min(occurrence.violations.len()), described);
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
    /// A stepped run in which a first candidate has failed, even if that was not chosen.
    stepped_start: Option<Hit>,
    /// The first candidate and each accepted edit, ending with the smallest.
    accepted: Vec<TestedCandidate>,
    /// The edits that failed too rarely.
    refused: Vec<TestedCandidate>,
    /// The trials that the budget or a signal has interrupted. They keep their results.
    undecided: Vec<TestedCandidate>,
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
            file: self.directory.join(STATE_FILE),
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
        let measured = reliable::most_reliable(&shrinker)?;
        if measured.rate.hits > 0 && measured.edit.candidate != shrinker.smallest().edit.candidate {
            reliable::test_causes_again(&mut shrinker, &measured)?;
        }
        shrinker.finish(measured, is_minimal).map(Some)
    }
}

impl Shrinker<'_> {
    fn resume(&mut self) -> Result<()> {
        let text = crate::os::untrusted::read_text(self.task.directory, &self.file)?;
        let damaged = |reason: &dyn std::fmt::Display| {
            Error::usage(format!("{}: {reason}", self.file.display()))
                .help("delete the file to start shrinking again")
        };
        let state = unless_damaged(SHRINKING.parse::<ShrinkState>(&text, &self.file))?;
        let state = state.ok_or_else(|| damaged(&"it is damaged"))?;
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
            &serde_json::to_string_pretty(&SHRINKING.stamp(&self.state)).expect("all keys are strings"),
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

    fn smallest(&self) -> &TestedCandidate {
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
    fn run(&self, question: Question, trials: Vec<TestedCandidate>) -> Result<Vec<TestedCandidate>> {
        // An edit may leave the cluster stuck until all timeouts have expired. It must not use up the budget
        // of the others.
        let is_edit = question == Question::First && self.state.has_begun;
        let run_time_max = match self.state.accepted.iter().filter_map(TestedCandidate::hit_time).max() {
            Some(longest) if is_edit => (3 * longest).max(self.task.budget / 6),
            _ => Duration::MAX,
        };

        let like = trials[0].last_hit.as_ref().or_else(|| self.state.accepted.last()?.last_hit.as_ref());
        let round = Round {
            task: self.task,
            progress: &self.progress,
            question,
            jobs: self.jobs(like),
            deadline: self.deadline,
            run_time_max,
        };

        let attempts: Vec<_> = trials.iter().map(|trial| trial.attempts).collect();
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
    fn trial(&self, edit: Edit, goal: Goal) -> TestedCandidate {
        match self.state.undecided.iter().find(|trial| trial.edit.candidate == edit.candidate) {
            Some(earlier) => TestedCandidate { goal, ..earlier.clone() },
            None => TestedCandidate::new(edit, goal),
        }
    }

    /// Selects the first candidate: the smallest one that fails in at least half of its runs, or else the one
    /// that failed most often.
    fn begin(&mut self) -> Result<()> {
        let starts = start::starts(self.task)?;
        let last = starts.len() - 1;
        for (position, edit) in starts.into_iter().enumerate().skip(self.state.starts_tried) {
            if self.state.has_begun || self.is_over() {
                return Ok(());
            }

            // Give up on a guess after two passes. If nothing has failed so far, the whole plan is the last
            // chance.
            let tries = if position == last && self.state.accepted.is_empty() { REPLAYS } else { 2 };
            let goal = Goal { hits: 1, tries, variation: 0 };
            let mut trials = vec![self.trial(edit, goal)];
            if !trials[0].is_accepted() {
                trials = self.run(Question::First, trials)?;
            }

            if trials[0].is_accepted() {
                let mut trial = trials.remove(0);
                self.keep_best_start(&trial)?;
                self.save()?;
                // These can be the most expensive runs, so a second hit is enough. More run only if there are
                // idle CPUs.
                trial.goal = Goal { hits: 2, tries: trial.attempts + HITS_FOR_RATE, ..goal };
                trials = self.run(Question::Rate, vec![trial])?;
                self.keep_best_start(&trials[0])?;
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

    fn keep_best_start(&mut self, trial: &TestedCandidate) -> Result<()> {
        if self.state.stepped_start.is_none() {
            self.state.stepped_start = trial.last_hit.clone().filter(|hit| hit.is_stepped);
        }
        let is_better = |best: &TestedCandidate| {
            trial.rate.hits > best.rate.hits || trial.edit.candidate == best.edit.candidate
        };
        if self.state.accepted.first().is_none_or(is_better) {
            self.state.accepted = vec![trial.clone()];
        }
        self.announce_smallest()
    }

    fn announce_smallest(&self) -> Result<()> {
        let TestedCandidate { edit, last_hit, .. } = self.smallest();
        let hit = last_hit.as_ref().expect("a candidate is accepted for a failed run");
        (self.task.on_smaller)(start::reproduction(self.task, &edit.candidate, hit))
    }

    /// The number of runs without a fault that must pass before it is called a cause.
    fn runs_for_cause(&self) -> u32 {
        self.state.accepted[0].rate.passes_needed(WRONG_CAUSE).unwrap_or(REPLAYS)
    }

    /// The faults that are shown to be necessary: without each of them, enough runs have passed and none has
    /// failed.
    fn needed(&self) -> FaultNames {
        let mut needed = FaultNames::new();
        for TestedCandidate { edit, rate, .. } in &self.state.refused {
            if rate.hits == 0 && rate.runs >= self.runs_for_cause() {
                needed.extend(edit.removes.clone());
            }
        }
        needed
    }

    /// Applies edits greedily. Returns `true` if no edit is left, and `false` if it stops at the deadline or
    /// after a signal.
    fn search(&mut self) -> Result<bool> {
        while !self.is_over() {
            let faults = self.smallest().edit.candidate.faults();
            // Once the cause is known, the last third of the time is for measuring.
            let share = if faults.is_subset(&self.needed()) { 2.0 / 3.0 } else { 1.0 };
            self.deadline = self.began + self.task.budget.mul_f64(share);
            let trials = self.next_trials();
            if trials.is_empty() {
                return Ok(true);
            }
            let mut trials = self.run(Question::First, trials)?;
            self.state.refused.extend(trials.extract_if(.., |trial| trial.is_refused()));
            match trials.iter().position(TestedCandidate::is_accepted) {
                // The other edits apply to a candidate that is no longer the smallest.
                Some(first) => {
                    self.state.accepted.push(trials.swap_remove(first));
                    self.state.undecided.clear();
                    self.announce_smallest()?;
                }
                None => self.state.undecided = trials,
            }
            self.save()?;
        }
        Ok(false)
    }

    /// Returns the trials of the next edits of the smallest candidate: as many as can run at the same time.
    fn next_trials(&self) -> Vec<TestedCandidate> {
        let smallest = self.smallest();
        let faults = smallest.edit.candidate.faults();
        let needed = &self.needed() & &faults;
        let mut trials = Vec::<TestedCandidate>::new();
        for mut edit in edit::all(&smallest.edit.candidate, self.task.plan.system()) {
            if trials.len() >= self.jobs(smallest.last_hit.as_ref()) as usize {
                break;
            }

            let left = edit.candidate.faults();
            // Without its fault, a wait such as `until successor` lasts until its timeout. Cap it at the time
            // that the failure has needed so far.
            if left != faults
                && let Some(shown_ms) = smallest.shown_ms
            {
                edit::limit_waits(&mut edit.candidate, shown_ms);
            }

            // Runs are expensive, so an edit that was refused for a larger candidate is not retried, unless
            // none of its runs had a result and it now leaves other faults.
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
                && start::plan_of(self.task, &edit.candidate).is_ok()
            {
                let goal = self.goal(&edit);
                trials.push(self.trial(edit, goal));
            }
        }

        trials
    }

    /// One hit accepts most edits, and they get as many tries as a hit has taken at first. An edit that tests
    /// a cause is a claim either way. It takes many passes to refuse, and a second hit to accept: one that
    /// only luck has let fail would be undone at the end, after all later edits have built on it.
    fn goal(&self, edit: &Edit) -> Goal {
        let first = self.state.accepted[0].rate;
        let runs_per_hit = first.runs.div_ceil(first.hits.max(1));
        let variation = self.smallest().last_hit.as_ref().map_or(0, |hit| hit.variation);
        if edit.removes.is_some() {
            return Goal { hits: 2, tries: self.runs_for_cause() + 1, variation };
        }
        Goal { hits: 1, tries: runs_per_hit, variation }
    }

    /// Builds the shrunk failure from the measured scenario, or else from the smallest candidate that has
    /// failed.
    fn finish(self, measured: TestedCandidate, is_minimal: bool) -> Result<ShrinkResult> {
        // An interrupted edit may have failed once. That is too little to build on, but it is the smallest
        // that has failed.
        let interrupted =
            self.state.undecided.iter().find(|trial| self.state.has_begun && trial.last_hit.is_some());
        let first = &self.state.accepted[0];
        let is_too_rare = measured.rate.is_much_lower_than(first.rate);
        let result = if measured.rate.hits > 0 && !is_too_rare {
            measured
        } else {
            // Usually the time has run out. The first hit of the runs that selected a candidate counts as a
            // pass: every selected candidate has one, so it says nothing about the rate.
            let selected = if is_too_rare { first } else { interrupted.unwrap_or(self.smallest()) }.clone();
            TestedCandidate {
                rate: Rate { hits: selected.rate.hits.saturating_sub(1), ..selected.rate },
                ..selected
            }
        };

        let candidate = &result.edit.candidate;
        let rate = result.rate;
        let hit = result.last_hit.clone().expect("a candidate is selected for a failed run");
        let Hit { run, is_stepped, .. } =
            reliable::stepped_hit(&self, &result)?.unwrap_or_else(|| hit.clone());
        let rate = (rate.hits > 0).then_some(rate);
        let reproduction = Reproduction { rate, ..start::reproduction(self.task, candidate, &hit) };
        let faults = hit.faults;

        let end = if !candidate.assertions.is_empty() {
            "an assertion holds only for its scenario as written, so no line is removed"
        } else if is_too_rare {
            "the smaller ones fail too rarely to test a fix"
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
        Ok(ShrinkResult { reproduction, faults, run, is_stepped, end, shrunk })
    }
}
