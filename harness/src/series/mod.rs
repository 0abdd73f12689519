//! Series of runs: nights, comparisons, the built-in suites, and `harness test --runs`.
//!
//! ```text
//! suite ─ cases ─ runner ─ work ─ journal ─ summary ─ report
//!  data   plans    order   runs    lines    outcomes   text
//!                   └─ triage ──────┴─ tracker ─ history
//!                      replay, shrink  failures  the next night
//! ```
//!
//! Each finished unit of work is one line of the journal, and all reports are made from journals alone. So a series that
//! was interrupted continues, and the journals of several shards merge into the report of the whole series.

mod case;
mod compare;
mod covered;
mod document;
mod encode;
mod examples;
mod expect;
mod finds;
mod growth;
mod history;
mod journal;
mod junit;
mod options;
mod picture;
mod report;
mod rules;
mod runner;
pub(crate) mod suite;
mod summary;
mod tally;
#[cfg(test)]
mod tests;
mod tracker;
mod triage;
mod wording;
mod work;

use std::path::Path;
use std::time::{Duration, Instant};

use case::Prepared;
use checkers::text::count;
pub(crate) use compare::DECISIVE;
pub(crate) use journal::{FILE as JOURNAL, Shard};
use journal::{JournalLine, SeriesHeader, SeriesJournal};
use nemesis::faults::FAULTS;
pub(crate) use options::{Judging, SeriesOptions};
pub(crate) use report::{Finished, write as write_report};
use runner::SeriesRunner;
use suite::Suite;
use systems::program::sha256;
use tracker::Observation;
use triage::Triage;

use crate::error::{Error, Result};
use crate::report::print_progress;
use crate::reproduce::record::FailureRecord;
use crate::reproduce::saved;
use crate::results::signature::system_of;
use crate::run::calibrate::Calibrator;
use crate::run::child::{RunResult, cancel_on_signals, is_interrupted};
use crate::search::Queue;
use crate::series::encode::digest;
use crate::series::work::{Unit, Worker};
use crate::spec::faults::check_machine;

/// The budget of a suite with an entry that has no number of runs.
const BUDGET: Duration = Duration::from_secs(3600);
/// How often a series starts anew because a program under test changes while it runs.
const RESTARTS_MAX: u32 = 3;

/// Runs a series, or the rest of an interrupted one.
///
/// # Errors
///
/// Fails if an entry is invalid or a file cannot be written. An error of a single run is part of the result.
pub(crate) fn run(suite: &Suite, options: &SeriesOptions) -> Result<Finished> {
    let is_open = suite.entries.iter().any(|entry| entry.runs.is_none() && entry.budget.is_none());
    let budget = options.budget.or(is_open.then_some(BUDGET));
    let began = Instant::now();
    let night = suite.is_night().then(|| options.night.clone());
    let shard = options.shard;
    let mut entries = suite.entries.clone();
    let first_seed = journal::first_seed(&options.night)?;
    for entry in &mut entries {
        entry.seed.get_or_insert(first_seed);
    }
    let label = night.clone().unwrap_or_else(|| digest(&entries)[..8].to_owned());
    let directory = options.results.join(&suite.name).join(format!("{label}-{shard}"));
    let harness = sha256(Path::new("/proc/self/exe"))?;
    for restarts in 0..=RESTARTS_MAX {
        // This probes the machine, so it must come before the first thread.
        let mut cases = Prepared::all(&entries, suite.is_built_in, options)?;
        let start = night.as_ref().map(|_| start_of_night(suite, &cases, options)).transpose()?;
        let header = SeriesHeader {
            suite: suite.name.clone(),
            label: label.clone(),
            shard,
            harness: harness.clone(),
            programs: cases.iter().map(Prepared::digest).collect(),
            entries: entries.clone(),
            saved: suite.saved.clone(),
        };
        let budget = budget.map(|all| if restarts == 0 { all } else { all.saturating_sub(began.elapsed()) });
        let (journal, done) = SeriesJournal::open(&directory, header, budget)?;
        if let Some(mut start) = start {
            // The report of an interrupted attempt has written into the history what this journal still has.
            if let Observation::Start { has_history, history, .. } = &mut start
                && !journal.tracker().machines.is_empty()
            {
                (*has_history, *history) = (false, Vec::new());
            }
            journal.observe(start)?;
        }
        if restarts == 0 {
            cancel_on_signals()?;
        }
        let attempt_began = Instant::now();
        let is_over = || is_interrupted() || budget.is_some_and(|budget| attempt_began.elapsed() > budget);
        let calibrator = Calibrator { results: &directory, is_anew: false, is_over: &is_over };
        let failed_trials = calibrate(&mut cases, &entries, &calibrator, options)?;
        let worker = Worker::new(&cases, &journal, options);
        let runner =
            SeriesRunner::new(&worker, queues(&cases, &journal, options)?, done, budget, attempt_began);
        for (unit, ran) in failed_trials {
            runner.finish(&unit, &[], worker.record(&unit, ran.map(Some)))?;
        }
        worker.collect_interrupted(true)?;
        print_progress(&format!(
            "{}; the journal is in {}",
            count(cases.len(), "case"),
            journal.directory.display()
        ));
        let triage = Triage::new(&worker, runner.left(), shrink_time(suite, &cases, options, budget));
        triage.replay_known()?;
        let Some(mut end) = runner.run(&triage)? else {
            print_progress("a program under test has changed");
            continue;
        };
        worker.collect_interrupted(is_interrupted())?;
        triage.shrink_new()?;
        // The shrinker kills runs too.
        worker.collect_interrupted(is_interrupted())?;
        triage.attribute()?;
        end.is_interrupted |= is_interrupted();
        if let Some(saved) = &suite.saved {
            end.problems.extend(triage::check_saved(saved).unwrap_or_else(|error| vec![error.message]));
        }
        journal.append(&JournalLine::End(end))?;
        let shards = std::slice::from_ref(&directory);
        return write_report(shards, Some(&directory), &options.results, &options.judging);
    }
    Err(Error::harness("the programs under test keep changing").help("test a copy of them"))
}

/// Reads what earlier nights and people have left for a night.
fn start_of_night(suite: &Suite, cases: &[Prepared], options: &SeriesOptions) -> Result<Observation> {
    let history = options.judging.history(&options.results, &suite.name)?;
    let mut saved =
        FailureRecord::all(&suite.saved.clone().unwrap_or(options.results.join(saved::DIRECTORY)))?;
    // Suites for several systems may share the directory.
    saved.retain(|FailureRecord { failure, .. }| {
        cases.iter().filter_map(Prepared::config).any(|plan| system_of(plan) == failure.signature.system)
            || history.records.iter().any(|known| known.failure.name == failure.name)
    });
    let faults =
        FAULTS.iter().filter(|fault| check_machine(fault).is_ok()).map(|fault| fault.name.to_owned());
    Ok(Observation::Start {
        has_history: !history.nights.is_empty(),
        history: history.records,
        saved,
        faults: faults.collect(),
    })
}

/// Returns the queue of each case that is a search, and writes its grid into the journal. A night continues the earlier ones.
fn queues(
    cases: &[Prepared],
    journal: &SeriesJournal,
    options: &SeriesOptions,
) -> Result<Vec<Option<Queue>>> {
    let SeriesHeader { suite, label, shard, .. } = &journal.header;
    let history =
        journal.header.night().map(|_| options.judging.history(&options.results, suite)).transpose()?;
    let mut queues = Vec::new();
    for (position, prepared) in cases.iter().enumerate() {
        let Some(planner) = prepared.planner.as_ref().ok().filter(|planner| planner.is_search()) else {
            queues.push(None);
            continue;
        };
        journal.append(&JournalLine::Grid(position, planner.grid()?))?;
        let earlier = history.as_ref().map(|history| history.coverage_before(label, &prepared.case.name));
        queues.push(Some(planner.queue(
            &earlier.unwrap_or_default(),
            shard.number as usize - 1,
            shard.of as usize,
        )?));
    }
    Ok(queues)
}

/// The longest time for shrinking one failure. A series that only repeats or measures chosen runs has none.
fn shrink_time(
    suite: &Suite,
    cases: &[Prepared],
    options: &SeriesOptions,
    budget: Option<Duration>,
) -> Duration {
    let searches =
        |prepared: &Prepared| prepared.case.is_guided && suite.entries[prepared.case.entry].budget.is_none();
    options.shrink_budget.unwrap_or(match budget {
        Some(budget) => (budget / 2).clamp(Duration::from_mins(1), Duration::from_mins(10)),
        None if suite.is_night() || cases.iter().any(searches) => Duration::from_mins(2),
        None => Duration::ZERO,
    })
}

/// Returns the options of each case as TOML, with all defaults. It starts no cluster, and so uses only stored calibrations.
pub(crate) fn specifications(suite: &Suite, options: &SeriesOptions) -> Result<String> {
    let mut cases = Prepared::all(&suite.entries, suite.is_built_in, options)?;
    let calibrator = Calibrator { results: &options.results, is_anew: false, is_over: &|| true };
    calibrate(&mut cases, &suite.entries, &calibrator, options)?;
    let text =
        |prepared: &Prepared| Ok(format!("# {}\n{}", prepared.case.name, prepared.planner()?.to_toml()));
    Ok(cases.iter().map(text).collect::<Result<Vec<_>>>()?.join("\n"))
}

/// Fixes all inputs of the plans. Returns the trials that have failed, which count against their cases.
fn calibrate(
    cases: &mut [Prepared],
    entries: &[suite::SuiteEntry],
    calibrator: &Calibrator<'_>,
    options: &SeriesOptions,
) -> Result<Vec<(Unit, Result<RunResult>)>> {
    let is_single = cases.len() == 1 && entries[0].runs == Some(1);
    let mut failed = Vec::new();
    for (case, prepared) in cases.iter_mut().enumerate() {
        for ran in prepared.calibrate(
            &entries[prepared.case.entry],
            calibrator,
            options.jobs.is_none() && !is_single,
        )? {
            failed.push((Unit { case, number: None, seed: 0 }, ran));
        }
    }
    for sides in cases.chunk_by_mut(|one, other| one.case.entry == other.case.entry) {
        if !entries[sides[0].case.entry].compare.is_empty() {
            Prepared::align(sides)?;
        }
    }
    Ok(failed)
}

/// Whether the name of a directory ends like that of a shard, as in `2026-12-22-2of8`.
pub(crate) fn is_named_as_shard(directory: &Path) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    name.rsplit_once('-').is_some_and(|(_, shard)| Shard::parse(&shard.replace("of", "/")).is_ok())
}
