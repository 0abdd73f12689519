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
//! └─ suite entry        options of `harness test`, and the expected result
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
//! # The flow between the files
//!
//! ```text
//! suite ─▶ case ─▶ runner ─┬─▶ work ───┬─▶ journal ─▶ summary ─▶ report ─▶ nightly_state ─▶ the next night
//!                          └─▶ triage ─┘
//! ```
//!
//! [`run`] and [`night::run`] name the stages in order, and `attempt` has those that they share. Each of
//! the two passes in a `policy` with what differs.
//!
//! 1. `suite` parses the entries and expands them into cases. `set_up` finds the systems that cannot run, and
//!    `case` gives each other case a calibrated planner.
//! 2. `runner` decides which run starts next. `work` performs it, compares it with `expect`, and journals its
//!    `tally` and its `observations`. `retention` limits what a night keeps of a frequent failure.
//! 3. `triage` runs the regression scenarios, and replays and shrinks the open failures.
//! 4. `summary` adds up the journals, evaluates `compare` and `rules`, and derives the verdict. For tests,
//!    `verdict` says whether they have shown enough.
//! 5. `report` writes the result in the words of `wording`, copies the `examples`, and updates the
//!    `nightly_state`.
//!
//! The invariant: a report takes all results of its series from the journals, never from the memory of the
//! runner. An uninterrupted series, a resumed one and merged shards are therefore all judged by the same
//! code.

mod attempt;
mod case;
mod compare;
mod covered;
mod encode;
mod examples;
mod expect;
mod journal;
mod journal_format;
mod log_sample;
mod missing_faults;
pub(crate) mod night;
mod nightly_state;
mod observations;
mod options;
mod policy;
mod report;
mod retention;
mod rules;
mod runner;
mod set_up;
mod sides;
mod situations;
mod skip;
pub(crate) mod suite;
mod summary;
mod tally;
#[cfg(test)]
mod tests;
mod triage;
mod verdict;
mod wording;
mod work;

use std::path::Path;

use systems::error::Result;

use crate::run::calibrate::Calibrator;
use attempt::{Series, calibrate, check_saved_runs, with_first_seed};
use case::PreparedCase;
pub(crate) use compare::DECISIVE;
use encode::digest;
pub(crate) use journal::Shard;
use nightly_state::NightlyState;
pub(crate) use options::{NightlyOptions, SeriesOptions};
pub(crate) use report::{SeriesOutput, write as write_report};
pub(crate) use sides::Comparison;
use suite::Suite;

/// Runs a series that is not a night, or the rest of an interrupted one.
///
/// # Errors
///
/// Fails if an entry is invalid or a file cannot be written. An error of a single run is part of the result.
pub(crate) fn run(suite: &Suite, options: &SeriesOptions) -> Result<SeriesOutput> {
    let entries = with_first_seed(suite, 1);
    // The same command must find the same directory again, so that it can resume the journal in it.
    let label = digest(&entries)[..8].to_owned();
    let saved_runs = suite.saved.as_deref().map(check_saved_runs).transpose()?.unwrap_or_default();
    Series::new(suite, options, &policy::SINGLE, entries, label)?.with_restarts(|series| {
        let cases = series.prepare_cases()?;
        let mut attempt = series.begin_attempt(cases)?;
        let Some(end) = attempt.perform(&NightlyState::default())? else { return Ok(None) };
        attempt.report(end, &saved_runs).map(Some)
    })
}

/// Returns the options of each case as TOML, with all defaults. It starts no cluster, and so uses only stored
/// calibrations.
pub(crate) fn specifications(suite: &Suite, options: &SeriesOptions) -> Result<String> {
    let mut cases = PreparedCase::all(suite, &suite.entries, options)?;
    let calibrator = Calibrator::new(&options.results, &|| true);
    calibrate(&mut cases, &suite.entries, &calibrator, options, &policy::SINGLE)?;
    let text =
        |prepared: &PreparedCase| Ok(format!("# {}\n{}", prepared.case.name, prepared.planner()?.to_toml()));
    Ok(cases.iter().map(text).collect::<Result<Vec<_>>>()?.join("\n"))
}

/// Whether the name of a directory ends like that of a shard, as in `2026-12-22-2of8`.
pub(crate) fn is_named_as_shard(directory: &Path) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    name.rsplit_once('-').is_some_and(|(_, shard)| Shard::parse(&shard.replace("of", "/")).is_ok())
}
