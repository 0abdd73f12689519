//! Repeats the examples of new violations, to measure how often they fail, and shrinks them, as far as the budget allows.

use super::examples::{SHARE, SMALLEST, path};
use super::history::Night;
use super::journal::JournalLine;
use super::runner::SeriesRunner;
use super::tally::FailureGroup;
use super::work::Worker;
use crate::error::Result;
use crate::report::print_progress;
use crate::reproduce::replay::replay;
use crate::reproduce::saved;
use crate::reproduce::shrink::{Effort, shrink};
use crate::results::evidence::read_evidence;
use crate::results::findings::{SavedFindings, read_findings};
use crate::results::run_dir::RunDir;
use crate::results::signature::Signature;
use crate::run::child::{self, is_interrupted};
use checkers::{Budget, CHECKERS};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

const REPETITIONS: u32 = 5;

/// Repeats and shrinks the examples of violations that earlier nights did not have, within their share of the budget.
pub(super) fn investigate(runner: &SeriesRunner<'_>, earlier: &[Night]) -> Result<()> {
    let Some(budget_s) = runner.budget.map(|budget| budget.as_secs_f64()) else { return Ok(()) };
    let tallies = runner.state().tallies.clone();
    let is_new = |group: &&FailureGroup| {
        let mut known = earlier.iter().flat_map(|night| &night.failures);
        group.is_violation() && known.all(|known| known.signature != group.signature)
    };
    // Each signature is investigated in the first case that has it. Signatures that first occurred in the same run
    // have the same example, so the first one in causal order stands for them.
    let mut new = BTreeMap::new();
    for (case, tally) in tallies.iter().enumerate().rev() {
        let mut groups = Vec::from_iter(tally.failures.iter().filter(is_new));
        groups.sort_by_key(|group| {
            (
                group.seeds.first(),
                CHECKERS.iter().position(|checker| checker.name == group.signature.problem.checker),
            )
        });
        groups.dedup_by_key(|group| group.seeds.first());
        new.extend(groups.into_iter().map(|group| (&group.signature, case)));
    }
    let end_s = budget_s.min(runner.elapsed_s() + budget_s * SHARE);
    let results = runner.worker.journal.directory.join("repetitions");
    for (nth, (&signature, case)) in new.iter().enumerate().take_while(|_| !is_interrupted()) {
        let time = Duration::from_secs_f64((end_s - runner.elapsed_s()).max(0.0) / (new.len() - nth) as f64);
        match repeat(runner, *case, signature, &results.join(signature.directory_name()), time) {
            Ok(remarks) => {
                for text in remarks {
                    runner.worker.journal.append(&JournalLine::Example(signature.clone(), text))?;
                }
            }
            // The example itself is worth more than its repetitions.
            Err(error) => print_progress(&format!("warning  {signature}: {}", error.message)),
        }
    }
    Ok(())
}

fn repeat(
    series: &SeriesRunner<'_>,
    case: usize,
    signature: &Signature,
    results: &Path,
    time: Duration,
) -> Result<Vec<String>> {
    let Worker { journal, options, cases, .. } = series.worker;
    let deadline = Instant::now() + time;
    let failed = RunDir::open(&journal.directory.join(path(signature)))?;
    let plan = cases[case].planner()?.base.admit(failed.read_plan()?)?;
    let runner = child::Runner::new(results.to_owned(), options.jobs);
    let mut remarks = Vec::new();
    let mut run_time = plan.duration() + Duration::from_secs(5);
    if plan.stepped {
        // Its plan is in stepped time, which says nothing about its cost.
        let tally = &series.state().tallies[case];
        run_time = Duration::from_secs_f64(tally.seconds / tally.runs.max(1) as f64);
    }
    let normal_time = if plan.speed() > 1 { plan.duration() * plan.speed() } else { Duration::ZERO };
    if time < run_time * REPETITIONS.div_ceil(runner.jobs) + normal_time {
        return Ok(vec!["not repeated: too little of the budget was left".to_owned()]);
    }
    print_progress(&format!("replaying and shrinking: {signature}"));
    let replayed = replay(&failed, &plan, &runner, REPETITIONS, false)?;
    remarks.push(format!("recurred in {} of {REPETITIONS} replays", replayed.hits()));
    if let Some(normal) = &replayed.at_normal_speed {
        remarks.push(format!("at normal speed, in {} of 1", normal.hits()));
    }
    // A search shorter than a few runs finds nothing.
    if replayed.hits() == 0 || Instant::now() + run_time * 4 > deadline {
        return Ok(remarks);
    }
    let effort = Effort {
        tries: 4,
        confirmations: 1,
        budget: deadline.saturating_duration_since(Instant::now() + run_time),
    };
    match shrink(&failed, &plan, &results.join("shrink"), &runner, effort) {
        Ok(shrunk) => {
            crate::os::write(&failed.path().join(SMALLEST), &shrunk.scenario)?;
            remarks.push(format!(
                "shrunk; in the directory of the example, run: harness test --scenario {SMALLEST} {}",
                shrunk.options
            ));
        }
        Err(error) => remarks.push(format!("not shrunk: {}", error.message)),
    }
    Ok(remarks)
}

/// Checks the saved failures in a directory again. Returns those for which this version has other findings.
pub(super) fn check_saved(directory: &Path) -> Result<Vec<String>> {
    let mut changed = Vec::new();
    let places = saved::all(directory)?;
    if places.is_empty() {
        changed.push(format!("{} contains no saved failure", directory.display()));
    }
    for place in places {
        let findings =
            checkers::check(CHECKERS, &read_evidence(&RunDir::open(&place)?)?.0, Budget::default());
        let current = SavedFindings::from(findings);
        let [then, now] = [read_findings(&place)?, current].map(|found| found.failed_checkers().join(", "));
        if then != now {
            changed.push(format!("{}: found by {then} when it was saved, now by {now}", place.display()));
        }
    }
    Ok(changed)
}
