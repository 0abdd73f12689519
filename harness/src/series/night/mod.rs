//! A night: a series that takes its seeds from the date, and inherits the failures and the coverage of the
//! nights before it.
//!
//! This module has what a night does before and after the engine's runs. `state` is what it passes on,
//! `books` what it reports about that, and `retention` limits what it keeps of a frequent failure.

pub(crate) mod books;
mod log_sample;
mod policy;
mod retention;
mod state;
mod untested;

use std::fs;
use std::path::{Path, PathBuf};

use nemesis::faults::FAULTS;
use systems::error::Result;

use crate::failures::{self, Saved, State};
use crate::formats::unless_damaged;
use crate::os::untrusted;
use crate::results::locate::folders;
use crate::series::engine::SeriesOptions;
use crate::series::journal::observations::Observation;
use crate::series::journal::{SeriesJournal, Shard, first_seed, require_format, was_killed};
use crate::spec::faults::check_machine;
pub(crate) use policy::{NIGHT, policy_of};
pub(crate) use state::NightlyState;

/// Fails if a killed night in this directory is of a newer version. Tonight may take over its failures, and
/// so must be able to read them.
pub(crate) fn require_known_formats(nights: PathBuf) -> Result<()> {
    for killed in folders(nights).filter(|directory| was_killed(directory)) {
        unless_damaged(require_format(&killed))?;
    }
    Ok(())
}

/// Reads the acceptances and regression scenarios of a night.
pub(crate) fn read_committed(directory: &Path, options: &SeriesOptions) -> Result<Saved> {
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
pub(crate) fn replace_killed_nights(journal: &mut SeriesJournal) -> Result<()> {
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
pub(crate) fn inherit(journal: &SeriesJournal, saved: Saved, nightly_state: &NightlyState) -> Result<()> {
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
