//! A series is many runs with one report. `harness suite`, `nightly`, `compare` and `test --runs` each start
//! one.
//!
//! One run rarely finds a rare bug, and cannot show that a setting helps. Hundreds of runs can, but they take
//! hours, may be interrupted or spread over machines, and report the same bug many times. This module
//! schedules the runs, records their results durably, and reduces them to a short list of failures and one
//! exit status.
//!
//! # What runs
//!
//! ```text
//! suite                 a TOML file, or the options of one command
//! └─ suite entry        one test: options of `harness test`, and the expected result
//!    └─ case            the entry with one variation, such as `pre-vote=off`; a control is a case that must be valid
//!       └─ run          one cluster that executes the plan of one seed; all cases of an entry get the same seeds
//! ```
//!
//! - A **shard** is one machine's part of a series: with n shards, every nth run of each case.
//! - A **night** is the series of `harness nightly`. Its seeds come from the date, and it passes its failures
//!   and its coverage on to the next night through the **nightly state**, in the directory of `--history`.
//! - The **journal** is the append-only log of one shard: a line per finished run, and a line per observation
//!   about a failure. An interrupted shard resumes from it. Each start or resumption is an **attempt**.
//!
//! # What fails
//!
//! An **occurrence** is a group of related violations in one run that its case does not allow.
//! [`crate::failures`] says which of them are open, accepted or closed, and gives the exit status. Outside a
//! night, all are open.
//!
//! # The flow between the files
//!
//! ```text
//! suite ─▶ case ─▶ runner ─┬─▶ work ───┬─▶ journal ─▶ summary ─▶ report ─▶ nightly_state ─▶ the next night
//!                          └─▶ triage ─┘
//! ```
//!
//! 1. `suite` parses the entries and expands them into cases. `case` gives each a calibrated planner.
//! 2. `runner` decides which run starts next. `work` performs it, compares it with `expect`, and journals its
//!    `tally` and its `observations`.
//! 3. `triage` runs the regression scenarios, and replays and shrinks the open failures.
//! 4. `summary` adds up the journals, evaluates `compare` and `rules`, and derives the verdict.
//! 5. `report` writes the result in the words of `wording`, copies the `examples`, and updates the
//!    `nightly_state`.
//!
//! The invariant: a report takes all results of its series from the journals, never from the memory of the
//! runner. An uninterrupted series, a resumed one and merged shards are therefore all judged by the same
//! code.

mod case;
mod compare;
mod covered;
mod encode;
mod examples;
mod expect;
mod journal;
mod log_sample;
mod missing_faults;
mod nightly_state;
mod observations;
mod options;
mod report;
mod rules;
mod runner;
mod sides;
pub(crate) mod suite;
mod summary;
mod tally;
#[cfg(test)]
mod tests;
mod triage;
mod wording;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use evidence::text::{count, joined};

use case::PreparedCase;
pub(crate) use compare::DECISIVE;
pub(crate) use journal::Shard;
use journal::{JournalLine, SeriesEnd, SeriesHeader, SeriesJournal};
use missing_faults::MissingFaults;
use nemesis::faults::FAULTS;
use nightly_state::NightlyState;
use observations::Observation;
pub(crate) use options::{NightlyOptions, SeriesOptions};
pub(crate) use report::{SeriesOutput, write as write_report};
pub(crate) use sides::Comparison;
use systems::error::{Error, Result};
use systems::program::sha256;

use crate::failures::{self, Saved, State};
use crate::os::untrusted;
use crate::report::{print_labelled, print_progress};
use crate::reproduce::saved;
use crate::results::locate::{ignore_in_git, make_latest};
use crate::run::calibrate::Calibrator;
use crate::run::child::{RunResult, cancel_on_signals, is_interrupted};
use crate::search::Queue;
use crate::series::encode::digest;
use crate::series::work::{RunJob, Worker};
use crate::spec::faults::{check_machine, machine};
use runner::SeriesRunner;
use suite::Suite;
use triage::Triage;

/// The default time budget, which applies if some suite entry has neither a number of runs nor a budget of
/// its own.
const BUDGET: Duration = Duration::from_secs(3600);
/// The maximum number of restarts of a series whose programs under test change on disk while it runs.
const RESTARTS_MAX: u32 = 3;

/// Runs a series, or the rest of an interrupted one.
///
/// # Errors
///
/// Fails if an entry is invalid or a file cannot be written. An error of a single run is part of the result.
pub(crate) fn run(suite: &Suite, options: &SeriesOptions) -> Result<SeriesOutput> {
    let has_unbounded_entry =
        suite.entries.iter().any(|entry| entry.runs.is_none() && entry.budget.is_none());
    let budget = options.budget.or(has_unbounded_entry.then_some(BUDGET));
    let mut began = Instant::now();
    let night = &options.night;
    let shard = options.shard;
    let mut entries = suite.entries.clone();
    let first_seed = night.as_deref().map_or(Ok(1), journal::first_seed)?;
    for entry in &mut entries {
        entry.seed.get_or_insert(first_seed);
    }
    // The same command must find the same directory again, so that it can resume the journal in it.
    let label = night.clone().unwrap_or_else(|| digest(&entries)[..8].to_owned());
    let directory = options.results.join(&suite.name).join(format!("{label}-{shard}"));
    let harness = sha256(Path::new("/proc/self/exe"))?;
    // Results of different builds must not be mixed. If a program changes, the next iteration has another
    // header, and opening the journal then moves the earlier results away.
    for restarts in 0..=RESTARTS_MAX {
        // This probes the capabilities of the machine, which is only possible while the process has a single
        // thread.
        let mut cases = PreparedCase::all(&entries, suite.is_built_in, options)?;
        let committed = night.as_ref().map(|_| read_committed(suite, options)).transpose()?;
        let nightly_state = match night {
            Some(night) => options.nightly.read_state(&options.results, night)?,
            None => NightlyState::default(),
        };
        let header = SeriesHeader {
            format: journal::FORMAT,
            suite: suite.name.clone(),
            label: label.clone(),
            shard,
            harness: harness.clone(),
            programs: cases.iter().map(PreparedCase::digest).collect(),
            entries: entries.clone(),
            inapplicable: cases.iter().filter_map(PreparedCase::inapplicable).collect(),
            saved: suite.saved.clone(),
        };
        let budget = budget.map(|all| if restarts == 0 { all } else { all.saturating_sub(began.elapsed()) });
        ignore_in_git(&options.results);
        let (journal, done) = SeriesJournal::open(&directory, header, budget)?;
        crate::run::warn(make_latest(&options.results, &directory));
        if let Some(missing) = MissingFaults::of(machine()?) {
            print_labelled("left out", &missing.to_string());
            journal.append(&JournalLine::MissingFaults(missing))?;
        }
        if let Some(committed) = committed {
            // `--history` may name a place in the checkout that Git does not ignore yet.
            if !nightly_state.directory.exists() {
                crate::os::write(&nightly_state.directory.join(".gitignore"), "*\n")?;
            }
            start_night(&journal, committed, &nightly_state)?;
        }
        if restarts == 0 {
            cancel_on_signals()?;
        }
        let calibration_began = Instant::now();
        let calibrator = Calibrator { results: &directory, is_anew: false, is_over: &is_interrupted };
        let failed_trials = calibrate(&mut cases, &entries, &calibrator, options)?;
        announce_uncheckable(&cases, &journal)?;
        // The calibration does not count against the budget, or a short first search of a slow system would
        // have no run.
        began += calibration_began.elapsed();
        let attempt_began = Instant::now();
        let worker = Worker::new(&cases, &journal, options);
        let runner = SeriesRunner::new(
            &worker,
            queues(&cases, &journal, &nightly_state)?,
            done,
            budget,
            attempt_began,
        );
        for (job, ran) in failed_trials {
            runner.finish(&job, &[], worker.record(&job, ran.map(Some))?)?;
        }
        // An earlier attempt may have been killed in the middle of runs that had already recorded a
        // violation.
        worker.collect_interrupted(true)?;
        print_progress(&format!(
            "{}; results are in {}",
            count(cases.len(), "case"),
            journal.directory.display()
        ));
        let triage =
            Triage::new(&worker, budget, runner.left(), shrink_time(suite, &cases, options, budget))?;
        let Some(mut end) = runner.run(&triage)? else {
            print_progress("a program under test has changed");
            continue;
        };
        finish_attempt(suite, &worker, &triage, &mut end)?;
        journal.append(&JournalLine::End(end))?;
        let shards = std::slice::from_ref(&directory);
        return write_report(shards, Some(&directory), &options.results, &options.nightly);
    }
    Err(Error::harness("the programs under test keep changing").help("test a copy of them"))
}

/// Prints and journals the rules that no run will check, grouped by what they lack.
fn announce_uncheckable(cases: &[PreparedCase], journal: &SeriesJournal) -> Result<()> {
    let mut by_reason = BTreeMap::<_, BTreeSet<_>>::new();
    for (position, PreparedCase { uncheckable, .. }) in cases.iter().enumerate() {
        for (rule, reason) in uncheckable {
            by_reason.entry(reason).or_default().insert(format!("“{rule}”"));
        }
        if !uncheckable.is_empty() {
            journal.append(&JournalLine::Uncheckable(position, uncheckable.clone()))?;
        }
    }
    for (reason, rules) in &by_reason {
        print_labelled("left out", &format!("{}: {reason}", joined(&Vec::from_iter(rules), ", ")));
    }
    if !by_reason.is_empty() {
        print_labelled("help", "docs/own-system.md lists the log lines that the rules need");
    }
    Ok(())
}

/// After the last run: collects and shrinks the remaining failures, and checks the committed files.
fn finish_attempt(
    suite: &Suite,
    worker: &Worker<'_>,
    triage: &Triage<'_>,
    end: &mut SeriesEnd,
) -> Result<()> {
    worker.collect_interrupted(is_interrupted())?;
    triage.shrink_open()?;
    // Shrinking also ends runs early, and those may have recorded further failures.
    worker.collect_interrupted(is_interrupted())?;
    end.is_interrupted |= is_interrupted();
    let by_default = Path::new(failures::DIRECTORY);
    let is_used = worker.options.night.is_some() && by_default.exists();
    if let Some(saved) = suite.saved.as_deref().or(is_used.then_some(by_default)) {
        end.errors.extend(saved::check_all(saved).unwrap_or_else(|error| vec![error.message]));
    }
    Ok(())
}

/// Reads the rules and regression scenarios of a night.
fn read_committed(suite: &Suite, options: &SeriesOptions) -> Result<Saved> {
    let directory = suite.saved.as_deref().unwrap_or(Path::new(failures::DIRECTORY));
    let mut saved = Saved::read(directory)?;
    // Files stay behind there when `saved` is added to a suite.
    let former = options.results.join("saved");
    if former.canonicalize().ok() != directory.canonicalize().ok() {
        let files = untrusted::list(&former)?.into_iter().filter(|path| failures::is_toml(path));
        saved.ignored.extend(files.map(|path| path.display().to_string()));
    }
    Ok(saved)
}

/// Journals what a night begins with. The machine that merges the shards needs neither the committed files
/// nor the nightly state.
fn start_night(journal: &SeriesJournal, saved: Saved, nightly_state: &NightlyState) -> Result<()> {
    for occurrence in nightly_state.occurrences.values().chain(&nightly_state.recovered) {
        let is_closed =
            |violation| saved.state(occurrence, violation, &journal.header.label) == State::Closed;
        if !occurrence.violations.iter().all(is_closed) {
            journal.observe(Observation::Earlier(occurrence.clone().into()))?;
        }
    }
    let faults =
        FAULTS.iter().filter(|fault| check_machine(fault).is_ok()).map(|fault| fault.name.to_owned());
    journal.observe(Observation::Start { saved, faults: faults.collect() })
}

/// Returns the queue of scripts for each case that is a search, and journals its grid of possible
/// combinations of phase and fault. In a night, the queue starts from the coverage of the earlier nights.
fn queues(
    cases: &[PreparedCase],
    journal: &SeriesJournal,
    nightly_state: &NightlyState,
) -> Result<Vec<Option<Queue>>> {
    let shard = journal.header.shard;
    let mut queues = Vec::new();
    for (position, prepared) in cases.iter().enumerate() {
        let Some(search) = &prepared.search else {
            queues.push(None);
            continue;
        };
        journal.append(&JournalLine::Grid(position, search.grid()))?;
        queues.push(Some(search.queue(
            &nightly_state.coverage(&prepared.case.name),
            shard.number as usize - 1,
            shard.of as usize,
            journal.header.entries[prepared.case.entry].seed.unwrap_or_default(),
        )));
    }
    Ok(queues)
}

/// Returns the time limit for shrinking one failure. By default, a series shrinks only if it looks for new
/// bugs: if it has a budget, is a night, or has a search without a budget of its own.
fn shrink_time(
    suite: &Suite,
    cases: &[PreparedCase],
    options: &SeriesOptions,
    budget: Option<Duration>,
) -> Duration {
    let searches = |prepared: &PreparedCase| {
        prepared.case.is_search() && suite.entries[prepared.case.entry].budget.is_none()
    };
    options.shrink_budget.unwrap_or(match budget {
        Some(budget) => (budget / 2).clamp(Duration::from_mins(1), Duration::from_mins(10)),
        None if options.night.is_some() || cases.iter().any(searches) => Duration::from_mins(2),
        None => Duration::ZERO,
    })
}

/// Returns the options of each case as TOML, with all defaults. It starts no cluster, and so uses only stored
/// calibrations.
pub(crate) fn specifications(suite: &Suite, options: &SeriesOptions) -> Result<String> {
    let mut cases = PreparedCase::all(&suite.entries, suite.is_built_in, options)?;
    let calibrator = Calibrator { results: &options.results, is_anew: false, is_over: &|| true };
    calibrate(&mut cases, &suite.entries, &calibrator, options)?;
    let text =
        |prepared: &PreparedCase| Ok(format!("# {}\n{}", prepared.case.name, prepared.planner()?.to_toml()));
    Ok(cases.iter().map(text).collect::<Result<Vec<_>>>()?.join("\n"))
}

/// Calibrates all cases, so that their plans no longer depend on measurements of the machine. Returns the
/// calibration runs that failed, which are reported as failures or errors of their cases.
fn calibrate(
    cases: &mut [PreparedCase],
    entries: &[suite::SuiteEntry],
    calibrator: &Calibrator<'_>,
    options: &SeriesOptions,
) -> Result<Vec<(RunJob, Result<RunResult>)>> {
    // The demand of a run only decides how many run in parallel, so it is not measured for a single run or
    // with `--jobs`.
    let is_single = cases.len() == 1 && entries[0].runs == Some(1);
    let mut failed = Vec::new();
    for (case, prepared) in cases.iter_mut().enumerate() {
        for ran in prepared.calibrate(
            &entries[prepared.case.entry],
            calibrator,
            options.jobs.is_none() && !is_single,
        )? {
            failed.push((RunJob { case, number: None, seed: 0, replay: None }, ran));
        }
        prepared.find_uncheckable(&entries[prepared.case.entry]);
    }
    for sides in cases.chunk_by_mut(|one, other| one.case.entry == other.case.entry) {
        if !entries[sides[0].case.entry].compare.is_empty() {
            PreparedCase::align(sides)?;
        }
    }
    Ok(failed)
}

/// Whether the name of a directory ends like that of a shard, as in `2026-12-22-2of8`.
pub(crate) fn is_named_as_shard(directory: &Path) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    name.rsplit_once('-').is_some_and(|(_, shard)| Shard::parse(&shard.replace("of", "/")).is_ok())
}
