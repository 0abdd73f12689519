//! What a night does differently from a single series.
//!
//! A person starts a single series, waits for it, and reads all of its output. A night has hundreds of runs
//! and no one watching, so it must keep more evidence and tolerate some noise, and it can leave work to the
//! next night. Each passes its [`Policy`] to the engine.

use std::time::Duration;

use systems::error::Result;

use super::options::SeriesOptions;
use crate::failures::Occurrence;
use crate::results::run_dir::RunDir;
use crate::series::journal::observations::Observation;
use crate::series::journal::{Inheritance, SeriesJournal};

/// The choices that depend on whether a series is a night.
pub(crate) struct Policy {
    /// The failures that a new journal takes over from the one that it replaces.
    pub inheritance: Inheritance,
    /// Writes the occurrences of one run to the journal. Returns whether one of them needs that run.
    pub record: fn(&SeriesJournal, &SeriesOptions, Vec<Occurrence>, run: Option<&RunDir>) -> Result<bool>,
    /// Whether a run that ends with an error is a failure, which a person can accept. Otherwise it is an
    /// error of the whole series.
    pub errors_are_failures: bool,
    /// Whether the directory of a run with an unknown verdict is kept.
    pub keeps_unknown_runs: bool,
    /// The number of runs that a case keeps for each allowed violation, and for each kind of noise.
    pub runs_per_symptom: usize,
    /// The share of the budget that replays and shrinking may use.
    pub triage_share: f64,
    /// The time limit for shrinking one failure, if there is neither a budget nor a search.
    pub shrink_time: Duration,
    /// Whether each new failure is replayed once, to see whether it repeats exactly.
    pub checks_exactness: bool,
    /// Whether the series replays earlier failures. A shard then needs the plans of all tests, and not only
    /// its own.
    pub replays_failures: bool,
}

/// The policy of `harness suite`, `compare` and `test --runs`.
pub(crate) const SINGLE: Policy = Policy {
    inheritance: Inheritance::Unreported,
    record: record_as_found,
    errors_are_failures: false,
    keeps_unknown_runs: false,
    runs_per_symptom: usize::MAX,
    // There is no next night, in which shrinking could continue.
    triage_share: 0.5,
    shrink_time: Duration::ZERO,
    checks_exactness: false,
    replays_failures: false,
};

fn record_as_found(
    journal: &SeriesJournal,
    _: &SeriesOptions,
    occurrences: Vec<Occurrence>,
    _: Option<&RunDir>,
) -> Result<bool> {
    let needs_run = !occurrences.is_empty();
    for occurrence in occurrences {
        journal.observe(Observation::Occurred(occurrence.into()))?;
    }
    Ok(needs_run)
}
