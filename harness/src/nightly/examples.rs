//! Keeps one small example of each failure. Examples of new failures are repeated, to measure how often they fail, and shrunk,
//! as far as the budget allows. An example contains the logs of the nodes around the failure.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checkers::{Timeline, Verdict};
use systems::error::{Error, Result};

use super::Options;
use super::record::{Failure, Group, Night, Outcome};
use super::signature::directory_name;
use crate::child::{Runner, default_jobs, print_progress};
use crate::judge::{Judgement, judge_run, read_evidence};
use crate::logs;
use crate::replay::{Repetition, replay};
use crate::run_dir::RunDir;
use crate::saved;
use crate::shrink::{Effort, shrink};
use crate::simulation;

/// The part of the budget that is reserved for examples, if there are failures.
pub(crate) const SHARE: f64 = 0.2;
/// Simulated failures are shrunk only if at least this much time is left.
const SIMULATED_SHRINK_MIN: Duration = Duration::from_secs(60);
/// Number of repetitions of an example.
const REPETITIONS: u32 = 5;
/// The file of an example that contains the smallest plan that still fails.
const SMALLEST: &str = "smallest.json";

/// Keeps an example of each group of failures, and deletes the directories of all runs unless they are to be kept. After Ctrl-C, no further example is
/// repeated or shrunk.
pub(super) fn keep(
    night: &mut Night,
    earlier: &[Night],
    outcomes: &[Outcome],
    options: &Options,
    runner: &Runner,
    budget: Duration,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<()> {
    let began = Instant::now();
    let repetitions = Runner { results: options.directory.join("repetitions"), ..runner.clone() };
    let is_new = |group: &Group| {
        let known = earlier.iter().flat_map(|night| &night.failures);
        group.verdict == Verdict::Invalid
            && !known.into_iter().any(|known| known.signature == group.signature)
    };
    let mut new_groups = night.failures.iter().filter(|group| is_new(group)).count();
    for group in &mut night.failures {
        let failures = outcomes.iter().flat_map(|outcome| &outcome.failures);
        let same = failures.filter(|failure| failure.signature == group.signature && failure.run.exists());
        // The shortest history is the easiest to understand.
        let size = |failure: &&Failure| {
            fs::metadata(failure.run.join("history.jsonl")).map_or(u64::MAX, |file| file.len())
        };
        let name = PathBuf::from("examples").join(directory_name(&group.signature));
        let place = options.directory.join(&name);
        let Some(example) = same.min_by_key(size) else {
            // The night had ended before, and has its examples.
            group.example = place.exists().then_some(name);
            continue;
        };
        fs::create_dir_all(&place).map_err(|error| Error::io("create", &place, &error))?;
        copy_example(&RunDir::open(&example.run)?, &place)?;
        if is_new(group) && !is_cancelled() {
            let rest = budget.saturating_sub(began.elapsed()) / u32::try_from(new_groups.max(1)).unwrap_or(1);
            new_groups -= 1;
            // A failure of a repetition must not end the night: the example itself is worth more.
            if let Err(error) = repeat(group, &example.run, &place, &repetitions, rest, is_cancelled) {
                print_progress(&format!("warning  {}: {}", group.signature, error.message));
            }
        }
        group.example = Some(name);
    }
    let unneeded = [Some(&repetitions.results), (!options.keeps_runs).then_some(&runner.results)];
    let mut unneeded = unneeded.into_iter().flatten().filter(|directory| directory.exists());
    unneeded.try_for_each(|directory| {
        fs::remove_dir_all(directory).map_err(|error| Error::io("remove", directory, &error))
    })
}

/// Copies the files that are needed to judge a run, its logs around the failure, and its smallest plan.
fn copy_example(run: &RunDir, place: &Path) -> Result<()> {
    let (evidence, _) = read_evidence(run)?;
    let Judgement { findings, diagnosis, .. } = judge_run(run)?;
    let (_, until_ms) = Timeline::new(&evidence, &findings, &[], diagnosis.as_ref(), 1).focus;
    let until_ns = evidence.history.header().origin_ns + (until_ms * 1e6) as u64;
    let nodes = run.node_ids(&run.read_plan()?).into_iter().map(|node| run.node(node));
    let logs = nodes.flat_map(|node| ["stdout.log", "stderr.log", "client.log"].map(|name| node.join(name)));
    // A shard from an untrusted source could contain links to any file of the user.
    let is_own = |file: &PathBuf| file.is_file() && file.canonicalize().is_ok_and(|real| real == *file);
    let smallest = run.path().join(SMALLEST);
    for from in logs.chain([run.log(), smallest.clone()]).filter(is_own) {
        let to = place.join(from.strip_prefix(run.path()).expect("these files are in the run directory"));
        let copied = fs::create_dir_all(to.parent().unwrap_or(place)).and_then(|()| {
            if from == smallest {
                fs::copy(&from, &to).map(drop)
            } else {
                logs::copy_around(&from, &to, until_ns)
            }
        });
        copied.map_err(|error| Error::io("copy", &from, &error))?;
    }
    // This comes last, because the report of the copy shows the logs.
    saved::copy(run, place)
}

/// Repeats and shrinks a failure within the budget. The smallest plan is written to `place`.
pub(crate) fn repeat(
    group: &mut Group,
    run: &Path,
    place: &Path,
    runner: &Runner,
    budget: Duration,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<()> {
    let failed = RunDir::open(run)?;
    let plan = failed.read_plan()?;
    if plan.simulation.is_some() {
        // A simulated run always gives the same result.
        group.replayed = Some((1, 1));
        if budget < SIMULATED_SHRINK_MIN {
            return Ok(());
        }
        group.smallest =
            Some(simulation::shrink(&plan, &group.signature.checker, Instant::now() + budget).summary());
        return Ok(());
    }
    let jobs = default_jobs();
    let run_time = Duration::from_millis(plan.time_limit_ms) + Duration::from_secs(5);
    let began = Instant::now();
    if budget < run_time * REPETITIONS.div_ceil(jobs) {
        return Ok(());
    }
    let repetition = Repetition { times: REPETITIONS, jobs, as_planned: false };
    let replayed = replay(&failed, plan, runner, repetition)?;
    group.replayed = Some((replayed.hits() as u64, u64::from(REPETITIONS)));
    let rest = budget.saturating_sub(began.elapsed());
    // A search shorter than a few runs finds nothing.
    if replayed.hits() > 0 && rest > run_time * 4 && !is_cancelled() {
        let directory = runner.results.join("shrink").join(directory_name(&group.signature));
        let effort = Effort { tries: 4, jobs, confirmations: 1, budget: rest.saturating_sub(run_time) };
        let shrunk = shrink(&failed, &directory, runner, effort)?;
        let smallest = place.join(SMALLEST);
        fs::copy(&shrunk.saved, &smallest).map_err(|error| Error::io("copy", &smallest, &error))?;
        group.smallest = Some(shrunk.plan.summary());
    }
    Ok(())
}

/// Copies the examples of several shards into one directory.
pub(super) fn copy(directories: &[PathBuf], to: &Path) -> Result<()> {
    for directory in directories {
        let Ok(examples) = fs::read_dir(directory.join("examples")) else { continue };
        for example in examples.filter_map(|example| Some(example.ok()?.path())) {
            let name = example.file_name().expect("an entry of a directory has a name");
            let place = to.join("examples").join(name);
            if place.exists() {
                continue;
            }
            fs::create_dir_all(&place).map_err(|error| Error::io("create", &place, &error))?;
            copy_example(&RunDir::open(&example)?, &place)?;
        }
    }
    Ok(())
}
