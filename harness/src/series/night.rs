//! A night: a series that takes its seeds from the date, and inherits the failures and the coverage of the
//! nights before it.

use std::fs;
use std::path::Path;

use nemesis::faults::FAULTS;
use systems::error::Result;

use super::attempt::{Series, check_saved_runs, with_first_seed};
use super::journal::{SeriesJournal, Shard, first_seed, require_format, was_killed};
use super::nightly_state::NightlyState;
use super::observations::Observation;
use super::options::SeriesOptions;
use super::policy;
use super::report::SeriesOutput;
use super::suite::Suite;
use crate::failures::{self, Saved, State};
use crate::formats::unless_damaged;
use crate::os::untrusted;
use crate::results::locate::folders;
use crate::spec::faults::check_machine;

/// Runs the night of this date, or the rest of an interrupted one.
///
/// # Errors
///
/// Fails if an entry or a committed file is invalid, or if a file cannot be written.
pub(crate) fn run(suite: &Suite, options: &SeriesOptions, date: &str) -> Result<SeriesOutput> {
    let entries = with_first_seed(suite, first_seed(date)?);
    let saved = suite.saved.as_deref().unwrap_or(Path::new(failures::DIRECTORY));
    // The directory of the committed files may be missing unless the suite names it.
    let has_saved = suite.saved.is_some() || saved.exists();
    let saved_runs = if has_saved { check_saved_runs(saved)? } else { Vec::new() };
    // This night may take over the failures of a killed one, so it must be able to read them.
    for killed in folders(options.results.join(&suite.name)).filter(|directory| was_killed(directory)) {
        unless_damaged(require_format(&killed))?;
    }

    Series::new(suite, options, &policy::NIGHT, entries, date.to_owned())?.with_restarts(|series| {
        let cases = series.prepare_cases()?;

        // What people have accepted and closed, and what earlier nights have found and covered.
        let committed = read_committed(saved, options)?;
        let earlier = options.nightly.read_state(&options.results, date)?;
        let mut attempt = series.begin_attempt(cases)?;
        replace_killed_nights(&mut attempt.journal)?;
        inherit(&attempt.journal, committed, &earlier)?;

        // Replays the regression scenarios and the open failures, searches, and shrinks what fails.
        let Some(end) = attempt.perform(&earlier)? else { return Ok(None) };

        // The report passes the journal's occurrences to `failures::failures`, which groups them, and stores
        // the result for the next night.
        attempt.report(end, &saved_runs).map(Some)
    })
}

/// Reads the rules and regression scenarios of a night.
fn read_committed(directory: &Path, options: &SeriesOptions) -> Result<Saved> {
    let mut saved = Saved::read(directory)?;
    // Files stay behind there when `saved` is added to a suite.
    let former = options.results.join("saved");
    if former.canonicalize().ok() != directory.canonicalize().ok() {
        let files = untrusted::list(&former)?.into_iter().filter(|path| failures::is_toml(path));
        saved.ignored.extend(files.map(|path| path.display().to_string()));
    }
    Ok(saved)
}

/// Takes over the failures of earlier nights that were killed, and so have not stored all of them in the
/// nightly state. If the number of shards has changed, each old one still falls to exactly one new one.
pub(super) fn replace_killed_nights(journal: &mut SeriesJournal) -> Result<()> {
    let mut killed = Vec::new();
    for entry in fs::read_dir(journal.directory.with_file_name("")).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some((date, shard)) = name.rsplit_once('-') else { continue };
        let Ok(shard) = Shard::parse(&shard.replace("of", "/")) else { continue };
        let is_earlier = first_seed(date).is_ok() && *date < *journal.header.label;
        if is_earlier && journal.header.shard.has(0, shard.number - 1) && was_killed(&entry.path()) {
            killed.push(entry.path());
        }
    }
    killed.iter().try_for_each(|directory| journal.replace(directory))
}

/// Journals what a night begins with. The machine that merges the shards needs neither the committed files
/// nor the nightly state.
fn inherit(journal: &SeriesJournal, saved: Saved, nightly_state: &NightlyState) -> Result<()> {
    // `--history` may name a place in the checkout that Git does not ignore yet.
    if !nightly_state.directory.exists() {
        crate::os::write(&nightly_state.directory.join(".gitignore"), "*\n")?;
    }

    let mut observations = Vec::new();
    for occurrence in nightly_state.occurrences.values().chain(&nightly_state.recovered) {
        let is_closed =
            |violation| saved.state(occurrence, violation, &journal.header.label) == State::Closed;
        if !occurrence.violations.iter().all(is_closed) {
            observations.push(Observation::Earlier(occurrence.clone().into()));
        }
    }
    let faults =
        FAULTS.iter().filter(|fault| check_machine(fault).is_ok()).map(|fault| fault.name.to_owned());
    observations.push(Observation::Start { saved, faults: faults.collect() });
    journal.observe_all(observations)
}
