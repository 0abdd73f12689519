//! The [`Policy`] of a night, which keeps its failures for the nights after it.

use std::time::Duration;

use systems::error::Result;

use super::state::NightlyState;
use super::{log_sample, retention};
use crate::failures::{Occurrence, State};
use crate::results::run_dir::RunDir;
use crate::run::warn;
use crate::series::engine::{Policy, SINGLE, SeriesOptions};
use crate::series::journal::observations::Observation;
use crate::series::journal::{Inheritance, SeriesHeader, SeriesJournal};

/// The policy of `harness nightly`.
pub(crate) const NIGHT: Policy = Policy {
    // A failure stays open until a commit closes it.
    inheritance: Inheritance::All,
    record: record_for_later_nights,
    errors_are_failures: true,
    keeps_unknown_runs: true,
    runs_per_symptom: retention::RUNS_MAX,
    triage_share: 0.25,
    shrink_time: Duration::from_mins(2),
    checks_exactness: true,
    replays_failures: true,
};

/// Returns the policy under which a journal was written, for a report that has only the journal.
pub(crate) fn policy_of(header: &SeriesHeader) -> &'static Policy {
    if header.is_night() { &NIGHT } else { &SINGLE }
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
