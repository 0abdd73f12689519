//! One small example of each signature, with the logs of the nodes around the failure. Examples of new violations are
//! repeated, to measure how often they fail, and shrunk, as far as the budget allows.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checkers::sort::OrderBy;
use checkers::{Budget, CHECKERS, Timeline};

use super::history::Night;
use super::journal::JournalLine;
use super::runner::SeriesRunner;
use super::tally::FailureGroup;
use crate::error::{Error, Result};
use crate::os::logs;
use crate::report::files::judge_run;
use crate::report::print_progress;
use crate::reproduce::replay::replay;
use crate::reproduce::saved;
use crate::reproduce::shrink::{Effort, shrink, simulated};
use crate::results::evidence::read_evidence;
use crate::results::findings::{EXAMPLE_OF, SavedFindings, read_findings};
use crate::results::judgement::Judgement;
use crate::results::run_dir::RunDir;
use crate::results::signature::Signature;
use crate::run::child::{self, is_interrupted};

/// The part of the budget that is reserved for examples, if there are violations.
pub(super) const SHARE: f64 = 0.2;
const REPETITIONS: u32 = 5;
/// The file of an example that contains the smallest plan that still fails.
const SMALLEST: &str = "smallest.json";

/// The directory of an example, relative to that of its series.
pub(super) fn path(signature: &Signature) -> PathBuf {
    Path::new("examples").join(signature.directory_name())
}

pub(super) fn exists(series: &Path, signature: &Signature) -> bool {
    series.join(path(signature)).join("findings.json").exists()
}

/// Copies the example of a signature from the first shard that has one, unless the series has one already.
pub(super) fn gather(shards: &[PathBuf], signature: &Signature, series: &Path) -> Result<()> {
    let shard = shards.iter().find(|shard| !exists(series, signature) && exists(shard, signature));
    shard.map_or(Ok(()), |shard| copy(&RunDir::open(&shard.join(path(signature)))?, series, signature))
}

/// Copies the files that are needed to judge a run, its logs around the failure, and its smallest plan.
pub(super) fn copy(run: &RunDir, series: &Path, signature: &Signature) -> Result<()> {
    let place = &series.join(path(signature));
    crate::os::write(&place.join(EXAMPLE_OF), &super::json(signature))?;
    let (evidence, _) = read_evidence(run)?;
    let Judgement { findings, diagnosis, .. } = judge_run(run)?;
    let (_, until_ms) = Timeline::new(&evidence, &findings, &[], diagnosis.as_ref(), 1).focus;
    let until_ns = evidence.history.header().origin_ns + (until_ms * 1e6) as u64;
    let logs = run.read_plan()?.node_ids().into_iter().flat_map(|node| run.logs(node));
    // A shard from an untrusted source could contain links to any file of the user.
    let is_own = |file: &PathBuf| file.is_file() && file.canonicalize().is_ok_and(|real| real == *file);
    let smallest = run.path().join(SMALLEST);
    for from in logs.chain([run.log(), smallest.clone()]).filter(is_own) {
        let to = place.join(from.strip_prefix(run.path()).expect("these files are in the run directory"));
        let created = fs::create_dir_all(to.parent().unwrap_or(place));
        let copied = if from == smallest {
            fs::copy(&from, &to).map(drop)
        } else {
            logs::copy_around(&from, &to, until_ns)
        };
        created.and(copied).map_err(|error| Error::io("copy", &from, &error))?;
    }
    // This comes last, because the report of the copy shows the logs.
    saved::copy(run, place)
}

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
        groups.order_by(|group| {
            (
                group.seeds.first(),
                CHECKERS.iter().position(|checker| checker.name == group.signature.problem.checker),
            )
        });
        groups.dedup_by_key(|group| group.seeds.first());
        new.extend(groups.into_iter().map(|group| (&group.signature, case)));
    }
    let end_s = budget_s.min(runner.elapsed_s() + budget_s * SHARE);
    let results = runner.journal.directory.join("repetitions");
    for (nth, (&signature, case)) in new.iter().enumerate().take_while(|_| !is_interrupted()) {
        let time = Duration::from_secs_f64((end_s - runner.elapsed_s()).max(0.0) / (new.len() - nth) as f64);
        match repeat(runner, *case, signature, &results, time) {
            Ok(remarks) => remarks
                .into_iter()
                .try_for_each(|text| runner.journal.append(&JournalLine::Example(signature.clone(), text)))?,
            // The example itself is worth more than its repetitions.
            Err(error) => print_progress(&format!("warning  {signature}: {}", error.message)),
        }
        let _ = fs::remove_dir_all(&results);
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
    let (failed, deadline) =
        (RunDir::open(&series.journal.directory.join(path(signature)))?, Instant::now() + time);
    let plan = failed.read_plan()?;
    let keep = |plan: &crate::plan::Plan| {
        plan.write(&failed.path().join(SMALLEST)).map(|()| format!("{SMALLEST}: {}", plan.summary()))
    };
    if plan.simulation.is_some() {
        return Ok(vec![keep(&simulated::shrink(&plan, &signature.problem.checker, deadline))?]);
    }
    let runner = child::Runner::new(results.to_owned(), &series.options.tun, series.options.jobs);
    let (jobs, run_time) = (runner.jobs, plan.duration() + Duration::from_secs(5));
    let normal_time = if plan.speed() > 1 { plan.duration() * plan.speed() } else { Duration::ZERO };
    let Some(config) =
        series.cases[case].config().filter(|_| time >= run_time * REPETITIONS.div_ceil(jobs) + normal_time)
    else {
        return Ok(vec!["not repeated: too little of the budget was left".to_owned()]);
    };
    let plan = config.admit(plan)?;
    let replayed = replay(&failed, &plan, &runner, REPETITIONS, false)?;
    let hits = replayed.hits();
    let mut remarks = vec![format!("recurred in {hits} of {REPETITIONS} replays")];
    let normal = replayed.at_normal_speed.iter();
    remarks.extend(normal.map(|normal| format!("at normal speed, in {} of 1", normal.hits())));
    let left = deadline.saturating_duration_since(Instant::now());
    // A search shorter than a few runs finds nothing.
    if hits > 0 && left > run_time * 4 {
        let effort = Effort { tries: 4, confirmations: 1, budget: left - run_time };
        let shrunk = shrink(&failed, &plan, &results.join("shrink"), &runner, effort)
            .and_then(|shrunk| keep(shrunk.plan()));
        remarks.push(shrunk.unwrap_or_else(|error| format!("not shrunk: {}", error.message)));
    }
    Ok(remarks)
}

/// Checks the saved failures in a directory again. Returns those for which this version has other findings.
pub(super) fn check_saved(directory: &Path) -> Result<Vec<String>> {
    let mut changed = Vec::new();
    let places = saved::all(directory)?;
    changed.extend(places.is_empty().then(|| format!("{} contains no saved failure", directory.display())));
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
