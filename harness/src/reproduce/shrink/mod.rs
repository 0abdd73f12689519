//! Finds the smallest plan that still fails. The search is delta debugging over faults, nodes, time, clients and
//! settings, for failures that do not occur in every run.
//!
//! The search starts with the shortest plan that fails again. A candidate is accepted if its failure rate is at least three
//! quarters of that of the first plan; a comparison with the previous plan would let the rate fall step by step. Each result
//! is written to `shrink.json` at once, so that an interrupted search can be continued.
//!
//! The runs that have selected the smallest plan are biased, so further runs measure its failure rate. If it is too low, the
//! last edit is reverted, and the search continues.

mod describe;
mod edit;
pub mod simulated;

use std::cell::Cell;
use std::fmt::Display;
use std::path::Path;
use std::time::{Duration, Instant};

use checkers::text::count;

use serde::{Deserialize, Serialize};

pub(crate) use self::describe::options;
use self::edit::{Edit, PASSES};
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::statistics::rate;
use crate::report::{ProgressView, labelled};
use crate::reproduce::replay::{Failure, REPETITIONS, anchor, resolve};
use crate::results::evidence::read_evidence;
use crate::results::findings::{read_findings, sought_kinds};
use crate::results::run_dir::RunDir;
use crate::run::child::Runner;

/// The version of the format of `shrink.json`.
const FORMAT: u32 = 4;
/// The minimum failure rate of an accepted candidate, as a share of the failure rate of the first plan.
const KEPT: f64 = 0.75;
/// The search starts with the shortest plan that has at least this failure rate.
const OFTEN: f64 = 0.5;
/// The minimum number of runs that measure the failure rate of the first plan, with which all candidates are compared.
const FIRST_TRIES: u32 = 4;
/// The time for the boot, the recovery and the checkers of a run.
const RUN_OVERHEAD: Duration = Duration::from_secs(4);

/// The limits of a search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Effort {
    /// Maximum number of runs per candidate.
    pub tries: u32,
    /// Number of runs of the smallest plan at the end, to measure its failure rate.
    pub confirmations: u32,
    /// Time limit of the search.
    pub budget: Duration,
}

/// The state of a search. Saved after every candidate.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ShrinkState {
    format: u32,
    /// The kinds of anomalies in the recorded run. A run reproduces the failure if it has one of them.
    kinds: Vec<String>,
    /// Number of failed runs of the first plan, out of `first_tries` runs.
    first_hits: u32,
    first_tries: u32,
    /// Summary of the first plan.
    first: String,
    /// The smallest plan so far that still fails.
    best: Plan,
    /// The earlier values of `best`, oldest first.
    before: Vec<Plan>,
    /// Duration of the search, including earlier `harness shrink` commands for the same failed run.
    spent_ms: u64,
    /// Number of candidate plans that were tried.
    candidates: usize,
    /// The candidates with their results, in the order in which they were tried.
    log: Vec<TriedEdit>,
    /// The plans that failed too rarely.
    refused: Vec<Plan>,
}

/// A candidate plan and its result.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TriedEdit {
    /// Description of the edit.
    about: String,
    /// Number of candidates that were accepted before this one, which identifies the edited plan.
    after: usize,
    hits: u32,
    tries: u32,
    /// Whether the candidate was accepted.
    taken: bool,
}

/// The result of a search: the smallest plan that still fails.
pub(crate) struct Shrunk {
    search: ShrinkState,
    /// The final runs of the smallest plan.
    confirmed: Repeated,
    /// Whether every further edit was refused; otherwise the search has reached its time limit.
    is_minimal: bool,
}

/// Shrinks the plan of a failed run. `directory` contains the state of the search, so an unfinished search is
/// continued. It also gets the result, as `plan.json` and as `scenario.toml`.
///
/// # Errors
///
/// Fails if the verdict of the run is not `invalid`, if its plan does not fail again, or if a run ends without a
/// verdict.
pub(crate) fn shrink(
    failed: &RunDir,
    original: &Admitted<Plan>,
    directory: &Path,
    runner: &Runner,
    effort: Effort,
) -> Result<Shrunk> {
    let (file, progress) =
        (&directory.join("shrink.json"), ProgressView::new("shrink", effort.budget.as_secs()));
    let (began, pace) = (Instant::now(), Cell::default());
    let mut context = SearchContext { original, runner, effort, file, began, earlier_ms: 0, pace, progress };
    let mut search = match ShrinkState::read(file, original)? {
        Some(search) => {
            context.earlier_ms = search.spent_ms;
            context.progress.line(&format!("continuing after {}", count(search.candidates, "candidate")));
            search
        }
        None => ShrinkState::begin(failed, &context)?,
    };
    search.write(&context)?;
    let (outcome, is_minimal) = loop {
        let is_minimal = search.run(&context)?;
        context.progress.line("measuring the failure rate of the smallest plan");
        let last = effort.budget.saturating_sub(2 * runner.jobs * context.pace.get());
        let goes_on =
            |hits, left| hits == 0 || effort.confirmations - left < FIRST_TRIES || began.elapsed() < last;
        let outcome = context.repeat(&search.best, &search.kinds, effort.confirmations, &goes_on)?;
        let is_frequent = outcome.hits >= search.needed_hits(outcome.tries);
        // A plan that never fails is no result, even if the time is over.
        if is_frequent || (outcome.hits > 0 && context.is_over()) || !search.revert(&outcome) {
            break (outcome, is_minimal);
        }
        search.write(&context)?;
        let (hits, tries, left) = (outcome.hits, outcome.tries, search.best.summary());
        context.progress.line(&format!("  failed in {hits} of {tries}, too rarely; back to {left}"));
    };
    context.progress.clear();
    search.write(&context)?;
    search.best.write(&directory.join("plan.json"))?;
    let rate = format!("in {} of {} runs ({})", outcome.hits, outcome.tries, search.kinds.join("; "));
    let (options, scenario) = (options(&search.best), describe::scenario(&search.best, &rate).to_toml());
    let text = format!("# harness test --scenario scenario.toml {options}\n{scenario}");
    crate::os::write(&directory.join("scenario.toml"), &text)?;
    Ok(Shrunk { search, confirmed: outcome, is_minimal })
}

impl ShrinkState {
    fn read(file: &Path, original: &Admitted<Plan>) -> Result<Option<Self>> {
        if !file.exists() {
            return Ok(None);
        }
        let refuse = |reason: &dyn Display| {
            Error::usage(format!("{}: {reason}", file.display()))
                .help("delete the file to start a new search")
        };
        let mut search: Self =
            serde_json::from_str(&systems::file::read(file)?).map_err(|error| refuse(&error))?;
        if search.format != FORMAT {
            return Err(refuse(&format_args!("unknown format {}", search.format)));
        }
        for plan in search.before.iter_mut().chain(&mut search.refused).chain([&mut search.best]) {
            // The search may have begun in another checkout, and the file must not decide which programs start.
            plan.system.clone_from(&original.system);
            plan.described.clone_from(&original.described);
            plan.program.clone_from(&original.program);
            plan.other_program.clone_from(&original.other_program);
        }
        for plan in search.before.iter().chain([&search.best]) {
            plan.check(file)?;
            if plan.streams != original.streams {
                return Err(refuse(&"this search belongs to another run"));
            }
        }
        Ok(Some(search))
    }

    fn write(&mut self, context: &SearchContext<'_>) -> Result<()> {
        self.spent_ms = context.earlier_ms + context.began.elapsed().as_millis() as u64;
        let text = serde_json::to_string_pretty(self).expect("a search has only string keys") + "\n";
        crate::os::write(context.file, &text)
    }

    /// Starts a search: selects the first plan and measures its failure rate.
    fn begin(failed: &RunDir, context: &SearchContext<'_>) -> Result<Self> {
        let kinds = sought_kinds(failed.path())?;
        if kinds.is_empty() {
            return Err(Error::usage(format!("{} is not an invalid run", failed.path().display()))
                .help("`harness check` shows its verdict"));
        }
        let tries = context.effort.tries.max(FIRST_TRIES);
        let needed = (OFTEN * f64::from(tries)).ceil() as u32;
        let can_succeed = |hits: u32, left: u32| hits + left >= needed;
        let mut best: Option<(Plan, u32, u32)> = None;
        context.progress.line(&format!("reproducing the failure ({})", kinds.join("; ")));
        for (about, plan) in first_plans(failed, Plan::clone(context.original))? {
            let Repeated { hits, tries, .. } = context.repeat(&plan, &kinds, tries, &can_succeed)?;
            context.progress.line(&format!("  {about}, {}: failed in {hits} of {tries}", plan.summary()));
            // Prefer the plan with the most failures per second: a short plan that fails sometimes is better than a
            // long plan that always fails.
            let failures_per_s = |(plan, hits, tries): &(Plan, u32, u32)| {
                f64::from(*hits) / f64::from(*tries) / run_duration(plan).as_secs_f64()
            };
            let tried = (plan, hits, tries);
            if best.as_ref().is_none_or(|best| failures_per_s(&tried) >= failures_per_s(best)) {
                best = Some(tried);
            }
            if hits >= needed {
                break;
            }
        }
        let (best, hits, tried) = best.expect("there are several first plans");
        // The selected plan may have had fewer than `tries` runs.
        let more = context.repeat(&best, &kinds, tries - tried, &|_, _| true)?;
        let hits = hits + more.hits;
        if hits == 0 {
            return Err(Error::usage(format!("the plan did not fail again in {tries} runs"))
                .help("measure the failure rate with `harness replay --runs 20`, and increase --runs"));
        }
        Ok(Self {
            format: FORMAT,
            kinds,
            first_hits: hits,
            first_tries: tries,
            first: best.summary(),
            best,
            ..Self::default()
        })
    }

    /// Tries edits until no edit is accepted. Returns `false` if the search reached its time limit first.
    fn run(&mut self, context: &SearchContext<'_>) -> Result<bool> {
        if self.log.is_empty()
            && let Some(edit) = edit::no_faults(&self.best)
        {
            self.first_that_fails(vec![edit], context)?;
        }
        loop {
            let mut is_smaller = false;
            for pass in PASSES {
                context.report(pass.name, &self.best);
                // After an accepted edit, try edits of the same kind on the smaller plan.
                while let Some(accepted) = self.first_that_fails(pass.edits(&self.best), context)? {
                    context.progress.line(&format!("  accepted: {accepted}; now {}", self.best.summary()));
                    context.report(pass.name, &self.best);
                    is_smaller = true;
                }
                if context.is_over() {
                    context.progress.line(&format!("reached the time limit while shrinking {}", pass.name));
                    return Ok(false);
                }
            }
            if !is_smaller {
                return Ok(true);
            }
        }
    }

    /// Accepts the first of these edits whose plan still fails, and returns the description of the accepted edit.
    fn first_that_fails(&mut self, edits: Vec<Edit>, context: &SearchContext<'_>) -> Result<Option<String>> {
        for edit in edits {
            // The system might not support the smaller plan, for example a cluster with a single node.
            let can_run = has_valid_schedule(&edit.plan) && edit.plan.check_system().is_ok();
            if self.refused.contains(&edit.plan) || !can_run {
                continue;
            }
            if context.is_over() {
                return Ok(None);
            }
            let (needed, tries) = (self.needed_hits(context.effort.tries), context.effort.tries);
            // Half of the runs suffice if they all fail, because the final runs revert a wrong decision.
            let is_clear =
                |hits: u32, left: u32| hits >= needed || (hits + left == tries && hits >= left.max(3));
            let is_undecided = |hits: u32, left: u32| !is_clear(hits, left) && hits + left >= needed;
            let deadline = context.began + context.ends_after();
            let goes_on = |hits, left| is_undecided(hits, left) && Instant::now() < deadline;
            let Repeated { hits, tries: done, .. } =
                context.repeat(&edit.plan, &self.kinds, tries, &goes_on)?;
            if is_undecided(hits, tries - done) {
                return Ok(None);
            }
            let (after, is_accepted) = (self.accepted().count(), is_clear(hits, tries - done));
            let candidate =
                TriedEdit { about: edit.about.clone(), after, hits, tries: done, taken: is_accepted };
            context.progress.line(&format!("  {}", candidate.summary()));
            self.log.push(candidate);
            self.candidates += 1;
            if is_accepted {
                self.before.push(std::mem::replace(&mut self.best, edit.plan));
                self.write(context)?;
                return Ok(Some(edit.about));
            }
            self.refused.push(edit.plan);
            self.write(context)?;
        }
        Ok(None)
    }

    fn accepted(&self) -> impl Iterator<Item = &TriedEdit> {
        self.log.iter().filter(|candidate| candidate.taken)
    }

    /// Reverts the last accepted edit, because the smallest plan fails too rarely. Returns `false` if no edit was
    /// accepted.
    fn revert(&mut self, outcome: &Repeated) -> bool {
        let Some(before) = self.before.pop() else { return false };
        self.refused.push(std::mem::replace(&mut self.best, before));
        // Delete the results for edits of the reverted plan, because they do not apply to the previous plan.
        let accepted = self.accepted().count();
        self.log.retain(|candidate| candidate.after < accepted);
        if let Some(last) = self.log.iter_mut().rfind(|candidate| candidate.taken) {
            (last.taken, last.hits, last.tries) = (false, outcome.hits, outcome.tries);
        }
        true
    }

    /// The number of runs that must fail, out of `tries` runs, so that a candidate is accepted.
    fn needed_hits(&self, tries: u32) -> u32 {
        let kept = KEPT * f64::from(self.first_hits) / f64::from(self.first_tries);
        ((kept * f64::from(tries)).ceil() as u32).clamp(1, tries)
    }

    /// The refused edits of the smallest plan, each with the number of failed runs.
    fn needed(&self) -> Vec<String> {
        let accepted = self.accepted().count();
        let refused = self.log.iter().filter(|candidate| !candidate.taken && candidate.after == accepted);
        refused
            .map(|candidate| format!("{}: {} of {}", candidate.about, candidate.hits, candidate.tries))
            .collect()
    }
}

/// The plans with which a search may start, each with a description. The shortest plan comes first.
fn first_plans(failed: &RunDir, plan: Plan) -> Result<Vec<(&'static str, Plan)>> {
    let (evidence, _) = read_evidence(failed)?;
    let failure = Failure::first(&evidence, &read_findings(failed.path())?, &sought_kinds(failed.path())?);
    if plan.has_tactics() {
        let repeated =
            |(about, earlier, times)| Some((about, failure.as_ref()?.repeated(&plan, earlier, times)));
        let lengths = [
            ("the tactic that failed", 0, 1),
            ("the same, repeated", 0, REPETITIONS),
            ("the same after the one before", 1, REPETITIONS),
            ("the same after all before", usize::MAX, REPETITIONS),
        ];
        let mut plans = Vec::from_iter(
            lengths.into_iter().filter_map(repeated).chain([("the original plan", plan.clone())]),
        );
        plans.dedup_by(|one, other| one.1 == other.1);
        return Ok(plans);
    }
    let (resolved, anchored) = (resolve(&plan, &evidence), anchor(&plan, &evidence));
    let mut plans = Vec::new();
    if let Some(Failure { at_ms, begun }) = failure {
        let begun = begun.len();
        let until_failure = edit::up_to(&resolved, begun, at_ms);
        plans.extend(edit::active_at(&until_failure, at_ms).map(|plan| ("active faults", plan)));
        plans.push(("faults until the failure", until_failure));
        plans.push(("the same, triggered by events", edit::up_to(&anchored, begun, at_ms)));
    }
    plans.push(("the original plan", plan));
    plans.push(("all recorded faults, triggered by events", anchored));
    plans.retain(|(_, plan)| has_valid_schedule(plan));
    Ok(plans)
}

/// An edit that moves or removes steps can leave a condition that refers to a step which has not begun.
fn has_valid_schedule(plan: &Plan) -> bool {
    plan.schedule.check(usize::from(plan.nodes)).is_ok()
}

impl TriedEdit {
    fn summary(&self) -> String {
        let result = if self.taken { "still fails" } else { "fails too rarely" };
        format!("{}: {result}, {} of {}", self.about, self.hits, self.tries)
    }
}

/// The result of several runs of one plan.
struct Repeated {
    hits: u32,
    tries: u32,
    failed: Option<RunDir>,
}

struct SearchContext<'a> {
    /// The plan of the failed run.
    original: &'a Admitted<Plan>,
    runner: &'a Runner,
    effort: Effort,
    /// The path of `shrink.json`.
    file: &'a Path,
    began: Instant,
    /// The duration of earlier commands for the same failed run.
    earlier_ms: u64,
    /// The time per run of the last plan that has failed. It stays the same once the search is over.
    pace: Cell<Duration>,
    progress: ProgressView,
}

impl SearchContext<'_> {
    /// Whether the search must end, because the final runs need the remaining time. They get at most a third of the budget.
    fn is_over(&self) -> bool {
        self.began.elapsed() >= self.ends_after()
    }

    fn ends_after(&self) -> Duration {
        self.effort.budget - (self.effort.confirmations * self.pace.get()).min(self.effort.budget / 3)
    }

    fn report(&self, pass: &str, best: &Plan) {
        let (faults, nodes) = (best.schedule.steps.len(), usize::from(best.nodes));
        let text = format!("{}, {}; shrinking {pass}", count(faults, "fault"), count(nodes, "node"));
        self.progress.at(self.began.elapsed().as_secs(), &text);
    }

    /// Runs a plan up to `tries` times, while `goes_on(failed runs, remaining runs)` holds. Keeps only the last failed run.
    fn repeat(
        &self,
        plan: &Plan,
        kinds: &[String],
        tries: u32,
        goes_on: &(dyn Fn(u32, u32) -> bool + Sync),
    ) -> Result<Repeated> {
        let (mut outcome, began) = (Repeated { hits: 0, tries: 0, failed: None }, Instant::now());
        self.runner.seeking(kinds).repeat(&self.original.admit(plan.clone())?, tries, &mut |_, ran| {
            outcome.tries += 1;
            outcome.hits += u32::from(ran.found.shows(kinds));
            let unneeded =
                if ran.found.shows(kinds) { outcome.failed.replace(ran.run) } else { Some(ran.run) };
            unneeded.map(RunDir::remove).transpose()?;
            Ok(goes_on(outcome.hits, tries - outcome.tries))
        })?;
        if (outcome.hits > 0 || self.pace.get().is_zero()) && outcome.tries > 0 && !self.is_over() {
            self.pace.set(began.elapsed() / outcome.tries);
        }
        Ok(outcome)
    }
}

/// The duration of a run of this plan, if no violation ends it early.
fn run_duration(plan: &Plan) -> Duration {
    plan.duration() + RUN_OVERHEAD
}

impl Shrunk {
    /// The smallest plan that still fails.
    pub(crate) fn plan(&self) -> &Plan {
        &self.search.best
    }

    /// The directory of a final run that failed.
    pub(crate) fn run(&self) -> Option<&RunDir> {
        self.confirmed.failed.as_ref()
    }

    pub(crate) fn to_text(&self) -> String {
        let (search, Repeated { hits, tries, .. }) = (&self.search, &self.confirmed);
        let interval = rate(*hits as usize, *tries as usize).map(|share| format!(", failure rate {share}"));
        let fails = format!("{hits} of {tries} runs, with {}", search.kinds.join("; "));
        let end = if self.is_minimal {
            "no smaller plan fails"
        } else {
            "reached the time limit; run the same command again to continue"
        };
        let (candidates, minutes) =
            (count(search.candidates, "candidate"), search.spent_ms as f64 / 60_000.0);
        let sections = [
            ("first plan", vec![search.first.clone()]),
            ("still fails", search.accepted().map(|candidate| candidate.about.clone()).collect()),
            ("too rarely", search.needed()),
            ("smallest", describe::describe_plan(&search.best)),
            ("fails", vec![fails + &interval.unwrap_or_default()]),
            ("search", vec![format!("{candidates} in {minutes:.1} minutes; {end}")]),
        ];
        sections.iter().map(|(label, lines)| labelled(label, 13, lines)).collect()
    }
}
