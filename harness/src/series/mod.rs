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
//! suite                 a TOML file, a folder of tests, or the options of one command
//! └─ entry              options of `harness test`, and a kind: test, expectation or comparison
//!    └─ case            the entry with one variation, such as `pre-vote=off`; a control must be valid
//!       └─ run          one cluster that executes the plan of one seed; an entry's cases get the same seeds
//! ```
//!
//! - A **shard** is one machine's part of a series: with n shards, every nth run of each case, and every nth
//!   test with all its runs.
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
//! # The parts
//!
//! Each part uses only those above it in this table. [`run`] and [`run_night`] call them in order.
//!
//! | part | job |
//! |---|---|
//! | [`suite`] | parses files and folders into entries, each of one kind, and expands them into cases |
//! | `journal` | stores the result of each run, and adds up the results of shards |
//! | `kinds` | answers the four questions that the engine and the report ask about an entry |
//! | `engine` | calibrates, starts runs within the room and the budget, and replays and shrinks failures |
//! | `night` | passes failures and coverage on to the next night, and tracks the committed files |
//! | `report` | derives the verdict from the journals, and puts it into words |
//!
//! The invariant: a report takes all results of its series from the journals, never from the memory of the
//! runner. An uninterrupted series, a resumed one and merged shards are therefore all judged by the same
//! code.

mod engine;
mod journal;
mod kinds;
mod night;
mod report;
pub(crate) mod suite;
#[cfg(test)]
mod tests;

use std::path::Path;

use systems::error::{ErrorOrigin, Result};

use crate::failures;
use crate::reproduce::saved;
use crate::search::Coverage;
use engine::{Attempt, Series};
pub(crate) use engine::{NightlyOptions, SeriesOptions, possible_promises, specifications};
pub(crate) use journal::Shard;
pub(crate) use kinds::{DECISIVE, PromiseState, complete_samples};
use night::NightlyState;
pub(crate) use report::{ComparedSides, SeriesOutput, write as write_report};
use suite::Suite;

/// Runs a series that is not a night, or the rest of an interrupted one.
///
/// # Errors
///
/// Fails if an entry is invalid or a file cannot be written. An error of a single run is part of the result.
pub(crate) fn run(suite: &Suite, options: &SeriesOptions) -> Result<SeriesOutput> {
    let entries = suite.entries_from_seed(1);
    // The same command must find the same directory again, so that it can resume the journal in it.
    let label = journal::encode::digest(&entries)[..8].to_owned();
    let saved_runs = suite.saved.as_deref().map(check_saved_runs).transpose()?.unwrap_or_default();

    Series::new(suite, options, &engine::SINGLE, entries, label)?.with_restarts(|series| {
        let cases = series.prepare_cases()?;
        let mut attempt = series.begin_attempt(cases)?;
        let Some(end) = attempt.perform(&|_| Coverage::default())? else { return Ok(None) };
        attempt.end(end, &saved_runs)?;
        report_on(&attempt, options).map(Some)
    })
}

/// Runs the night of this date, or the rest of an interrupted one.
///
/// # Errors
///
/// Fails if an entry or a committed file is invalid, or if a file cannot be written.
pub(crate) fn run_night(suite: &Suite, options: &SeriesOptions, date: &str) -> Result<SeriesOutput> {
    let entries = suite.entries_from_seed(journal::first_seed(date)?);
    let saved = suite.saved.as_deref().unwrap_or(Path::new(failures::DIRECTORY));
    // The directory of the committed files may be missing unless the suite names it.
    let has_saved = suite.saved.is_some() || saved.exists();
    let saved_runs = if has_saved { check_saved_runs(saved)? } else { Vec::new() };
    night::require_known_formats(options.results.join(&suite.name))?;

    Series::new(suite, options, &night::NIGHT, entries, date.to_owned())?.with_restarts(|series| {
        let cases = series.prepare_cases()?;

        // What people have accepted and closed, and what earlier nights have found and covered.
        let committed = night::read_committed(saved, options)?;
        let earlier = NightlyState::find(&options.nightly, &options.results, date)?;
        let mut attempt = series.begin_attempt(cases)?;
        night::replace_killed_nights(&mut attempt.journal)?;
        night::inherit(&attempt.journal, committed, &earlier)?;

        // Replays the regression scenarios and the open failures, searches, and shrinks what fails.
        let Some(end) = attempt.perform(&|case| earlier.coverage(case))? else { return Ok(None) };
        attempt.end(end, &saved_runs)?;

        // The report groups the journal's occurrences into failures, and stores them for the next night.
        report_on(&attempt, options).map(Some)
    })
}

/// Checks the saved runs in a directory again, and returns the errors for the report. Only the run of a newer
/// version keeps the series from starting.
fn check_saved_runs(directory: &Path) -> Result<Vec<String>> {
    match saved::check_all(directory) {
        Err(error) if error.origin != ErrorOrigin::NewerVersion => Ok(vec![error.message]),
        checked => checked,
    }
}

fn report_on(attempt: &Attempt<'_, '_>, options: &SeriesOptions) -> Result<SeriesOutput> {
    let directory = &attempt.journal.directory;
    report::write(std::slice::from_ref(directory), Some(directory), &options.results, &options.nightly)
}

/// Whether the name of a directory ends like that of a shard, as in `2026-12-22-2of8`.
pub(crate) fn is_named_as_shard(directory: &Path) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    name.rsplit_once('-').is_some_and(|(_, shard)| Shard::parse(&shard.replace("of", "/")).is_ok())
}
