//! What a night does differently from a single series.
//!
//! A person starts a single series, waits for it, and reads all of its output. A night has hundreds of runs
//! and no one watching, so it must keep more evidence and tolerate some noise, and it can leave work to the
//! next night. Each passes its [`Policy`] to the stages that they share.

use std::time::Duration;

use systems::error::Result;

use super::journal::{Inheritance, SeriesHeader, SeriesJournal};
use super::log_sample;
use super::nightly_state::NightlyState;
use super::observations::Observation;
use super::options::SeriesOptions;
use super::retention;
use crate::failures::{Occurrence, State};
use crate::results::run_dir::RunDir;
use crate::run::warn;

/// The choices that depend on the kind of a series.
pub(super) struct Policy {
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
    /// Whether inconclusive runs are only limited to a share of all runs, and tests need not pass. Otherwise
    /// each case must have enough results of its own.
    pub tolerates_noise: bool,
    /// Whether the built-in tests get no run on a system that is not Raft, or that cannot be stepped.
    pub skips_unsuited_tests: bool,
    /// The share of the budget that replays and shrinking may use.
    pub triage_share: f64,
    /// The time limit for shrinking one failure, if there is neither a budget nor a search.
    pub shrink_time: Duration,
    /// Whether each new failure is replayed once, to see whether it repeats exactly.
    pub checks_exactness: bool,
}

/// The policy of `harness suite`, `compare` and `test --runs`.
pub(super) const SINGLE: Policy = Policy {
    inheritance: Inheritance::Unreported,
    record: record_as_found,
    errors_are_failures: false,
    keeps_unknown_runs: false,
    runs_per_symptom: usize::MAX,
    tolerates_noise: false,
    skips_unsuited_tests: false,
    // There is no next night, in which shrinking could continue.
    triage_share: 0.5,
    shrink_time: Duration::ZERO,
    checks_exactness: false,
};

/// The policy of `harness nightly`.
pub(super) const NIGHT: Policy = Policy {
    // A failure stays open until a commit closes it.
    inheritance: Inheritance::All,
    record: record_for_later_nights,
    errors_are_failures: true,
    keeps_unknown_runs: true,
    runs_per_symptom: retention::RUNS_MAX,
    tolerates_noise: true,
    skips_unsuited_tests: true,
    triage_share: 0.25,
    shrink_time: Duration::from_mins(2),
    checks_exactness: true,
};

impl Policy {
    /// Returns the policy under which a journal was written, for a report that has only the journal.
    pub(super) fn from_header(header: &SeriesHeader) -> &'static Self {
        if header.is_night() { &NIGHT } else { &SINGLE }
    }
}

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

/// Also gives each occurrence the date and a sample of the logs, because it will outlive its run.
fn record_for_later_nights(
    journal: &SeriesJournal,
    options: &SeriesOptions,
    occurrences: Vec<Occurrence>,
    run: Option<&RunDir>,
) -> Result<bool> {
    if occurrences.is_empty() {
        return Ok(false);
    }
    let saved = journal.observations().saved.clone();
    let log = run.map(|run| log_sample::of_run(run, &saved)).unwrap_or_default();

    let mut needs_run = false;
    for occurrence in occurrences {
        let id = occurrence.id.clone();
        let dated = Occurrence { night: journal.header.label.clone(), log: log.clone(), ..occurrence };
        let observation = if options.keeps_runs {
            Observation::Occurred(dated.into())
        } else {
            retention::observation(&journal.observations(), dated)
        };
        needs_run |= matches!(&observation, Observation::Occurred(kept) if kept.run.is_some());
        journal.observe(observation)?;
        store_early(journal, options, &id);
    }
    Ok(needs_run)
}

/// Stores the occurrence that was just journaled in the nightly state, if it is open and of a new kind. A
/// night may be killed before its report, and that state may be all that the next one gets.
fn store_early(journal: &SeriesJournal, options: &SeriesOptions, id: &str) {
    let observed = journal.observations();
    let Some(occurrence) = observed.new.get(id) else { return };
    let is_open = |known: &Occurrence| {
        let state = |violation| observed.saved.state(known, violation, &occurrence.night);
        known.violations.iter().any(|violation| state(violation) == State::Open)
    };
    let mut others = observed.new.values().chain(observed.earlier.values()).filter(|other| other.id != id);
    let is_redundant = others.any(|other| other.makes_redundant(occurrence) && is_open(other));
    if is_open(occurrence) && !is_redundant {
        warn(NightlyState::at(&options.nightly.directory(&options.results)).write(occurrence));
    }
}
