//! Repeats a recorded run with the same configuration, operations and faults, and reports how often its failure recurs.
//! Each fault is injected after the same events as in the recorded run.
//!
//! Each repetition is a new run, in which the processes interleave differently. So the result is a rate with its
//! confidence interval. The rate at which the same kind of anomaly recurs is reported separately.

mod anchor;

use std::collections::BTreeMap;

pub use anchor::{anchor, resolve};
use checkers::Verdict;
use serde_json::json;

use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::statistics::rate;
use crate::report::{ProgressView, print_progress};
use crate::results::evidence::read_evidence;
use crate::results::findings::read_findings;
use crate::results::run_dir::RunDir;
use crate::run::child::Runner;
use crate::simulation::save_in;

/// The result of repeating a recorded run.
#[derive(Debug)]
pub struct Replayed {
    /// The anomalies of the recorded run, each as `CHECKER: TITLE`.
    original_kinds: Vec<String>,
    /// The verdict of the recorded run.
    original_verdict: Verdict,
    /// The repetitions, in the order of their numbers.
    runs: Vec<Repetition>,
    /// The plan of the repetitions.
    pub plan: Plan,
    /// The error of a repetition that ended without a verdict. After this error, no further repetition was started.
    pub error: Option<Error>,
}

#[derive(Debug, serde::Serialize)]
struct Repetition {
    verdict: Verdict,
    /// Whether a checker that found a violation in the recorded run has found a violation again. If the recorded run
    /// has no violation: whether both runs have the same verdict.
    reproduced: bool,
    /// Whether this repetition and the recorded run have an anomaly of the same kind.
    same_kind: bool,
    run: std::path::PathBuf,
}

/// Repeats the recorded run, whose plan is `admitted`. If `as_planned`, the plan is used without changes. Otherwise, each
/// fault waits for the events after which it was injected in the recorded run.
///
/// # Errors
///
/// Fails if the recorded run cannot be read, or if no repetition ends with a verdict.
pub fn replay(
    recorded: &RunDir,
    admitted: &Admitted<Plan>,
    runner: &Runner,
    times: u32,
    as_planned: bool,
) -> Result<Replayed> {
    let original = read_findings(recorded.path())?;
    let plan = if as_planned { Plan::clone(admitted) } else { anchor(admitted, &read_evidence(recorded)?.0) };
    print_progress(&plan.summary());
    plan.commands().iter().for_each(|command| print_progress(command));
    let original_kinds: Vec<_> =
        original.anomalies().iter().map(|(checker, kind)| format!("{checker}: {kind}")).collect();
    let checkers = original.failed_checkers();
    let mut runs = BTreeMap::new();
    let progress = ProgressView::new("replay", times.into());
    let mut record = |nth: u32, run: RunDir| {
        let found_again = read_findings(run.path())?;
        let reproduced = if checkers.is_empty() {
            found_again.verdict == original.verdict
        } else {
            found_again.shows(&checkers)
        };
        let same_kind =
            if original_kinds.is_empty() { reproduced } else { found_again.shows(&original_kinds) };
        let first = found_again.deciding();
        let summary =
            first.map(|finding| format!(" · {}: {}", finding.checker, finding.summary)).unwrap_or_default();
        progress.line(&format!("run {} of {times} · {}{summary}", nth + 1, found_again.verdict));
        // The repetitions end in any order. The map sorts them by number.
        runs.insert(
            nth,
            Repetition { verdict: found_again.verdict, reproduced, same_kind, run: run.path().to_owned() },
        );
        let hits = runs.values().filter(|repeat| repeat.reproduced).count();
        progress.at(runs.len() as u64, &format!("{hits} of {} reproduced", runs.len()));
        Ok(())
    };
    let repeated = if plan.simulation.is_some() {
        (0..times).try_for_each(|nth| record(nth, save_in(&runner.results, &plan.interleaving(nth.into()))?))
    } else {
        runner.repeat(&admitted.admit(plan.clone())?, times, &mut |nth, ran| {
            record(nth, ran.run).map(|()| true)
        })
    };
    progress.clear();
    let error = repeated.err();
    if runs.is_empty() {
        return Err(error.unwrap_or_else(|| Error::usage("--runs must be at least 1")));
    }
    let runs = runs.into_values().collect();
    Ok(Replayed { original_kinds, original_verdict: original.verdict, runs, plan, error })
}

impl Replayed {
    /// The worst verdict of the repetitions.
    pub fn verdict(&self) -> Verdict {
        self.runs.iter().map(|repeat| repeat.verdict).max().unwrap_or(Verdict::Unknown)
    }

    /// The number of repetitions with the same outcome as the recorded run.
    pub fn hits(&self) -> usize {
        self.runs.iter().filter(|repeat| repeat.reproduced).count()
    }

    /// The result as text.
    pub fn to_text(&self) -> String {
        let times = self.runs.len();
        let original = match &self.original_kinds[..] {
            [] => format!("the run was {}", self.original_verdict),
            [kind, ..] => kind.clone(),
        };
        let same_kind = self.runs.iter().filter(|repeat| repeat.same_kind).count();
        let rate_text = |hits: usize| {
            format!("{hits} of {times}, a rate of {}", rate(hits, times).expect("there was at least one run"))
        };
        let mut text =
            format!("  {:<9}{original}\n  {:<9}{}\n", "original", "recurred", rate_text(self.hits()));
        if !self.original_kinds.is_empty() {
            text.push_str(&format!("  {:<9}{}\n", "same kind", format_args!(" {}", rate_text(same_kind))));
        }
        text
    }

    /// The result as JSON.
    pub fn to_json(&self) -> serde_json::Value {
        let (hits, runs) = (self.hits(), &self.runs);
        json!({ "format": 1, "verdict": self.verdict(), "reproduced": hits, "rate": rate(hits, runs.len()), "runs": runs })
    }
}
