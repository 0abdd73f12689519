//! The nightly state (`--history`), through which a night passes its open failures and its coverage on to the next one.
//!
//! A rare failure does not occur every night. Without the nightly state, the next night would pass although nothing was fixed.
//!
//! ```text
//! 2026-12-22.json     one night: its runs, its passed replays, and what its searches have covered
//! failures/ID.toml    one occurrence that was open in its night
//! ```
//!
//! It has only facts, and no conclusions, so nights can be reported twice or out of order. It is often a cache that cannot be edited,
//! so nothing in it stops a night: a file that cannot be read counts as lost, and the report says so.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::encode::{digest, json};
use crate::error::{Error, Result};
use crate::failures::{Failure, FaultNames, Occurrence, State, is_toml};
use crate::os::record;
use crate::reproduce::named;
use crate::search::Coverage;

/// A night stores this many occurrences of a failure, and beyond them only those that a rule could tell apart by their symptoms or
/// faults. A broken build can fail thousands of runs.
const OCCURRENCES_MAX: usize = 30;

/// The summary of one night.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Night {
    /// The date, for example `2026-12-22`.
    pub night: String,
    /// The number of conclusive runs of each case.
    pub runs: BTreeMap<String, u64>,
    /// The ID of one occurrence of each open failure.
    pub failures: Vec<String>,
    /// The number of replays that each open failure has passed, by its name.
    pub passes: BTreeMap<String, u32>,
    /// The faults that all its machines could inject.
    pub faults: FaultNames,
    /// What each case that is a search has covered.
    pub coverage: BTreeMap<String, Coverage>,
}

/// The nightly state, as one night sees it.
#[derive(Debug, Default)]
pub(super) struct NightlyState {
    pub directory: PathBuf,
    /// The nights before this one, oldest first. So a night starts from the same coverage when it is repeated or resumed.
    pub nights: Vec<Night>,
    /// The occurrences of all nights.
    pub occurrences: Vec<Occurrence>,
    /// What is missing or cannot be read.
    pub losses: Vec<String>,
}

impl NightlyState {
    pub(super) fn read(directory: &Path, tonight: &str) -> Self {
        let mut state = Self { directory: directory.to_owned(), ..Self::default() };
        for folder in [directory, &directory.join("failures")] {
            let paths = record::list(folder).inspect_err(|error| state.losses.push(error.message.clone()));
            for path in paths.unwrap_or_default() {
                if let Err(error) = state.add_file(&path) {
                    state.losses.extend(error.message.lines().next().map(str::to_owned));
                }
            }
        }
        // A night that is repeated has written its own list before.
        state.nights.retain(|night| *night.night <= *tonight);
        if let Some(last) = state.nights.last() {
            let stored = BTreeSet::from_iter(state.occurrences.iter().map(|occurrence| &occurrence.id));
            if last.failures.iter().any(|id| !stored.contains(id)) {
                state.losses.push(format!(
                    "a failure that was open on {} is missing; the report of that night has it",
                    last.night
                ));
            }
        }
        state.nights.retain(|night| night.night != tonight);
        state
    }

    fn add_file(&mut self, path: &Path) -> Result<()> {
        if is_toml(path) {
            self.occurrences.push(Occurrence { run: None, ..named::read(path)? });
        } else if path.extension() == Some("json".as_ref()) {
            let night = serde_json::from_str(&record::read_text(&self.directory, path)?);
            self.nights.push(night.map_err(|error| Error::usage(error).within(path.display()))?);
        }
        Ok(())
    }

    /// Returns what a case has covered in the earlier nights.
    pub(super) fn coverage(&self, case: &str) -> Coverage {
        let mut sum = Coverage::default();
        for coverage in self.nights.iter().filter_map(|night| night.coverage.get(case)) {
            sum.add(coverage);
        }
        sum
    }

    pub(super) fn write_night(&self, night: &Night) -> Result<()> {
        crate::os::write(&self.directory.join(format!("{}.json", night.night)), &json(night))
    }

    /// Stores the occurrences of the open failures. Accepted ones are left out: they would reopen the failure on another branch
    /// that shares the nightly state, and has the fix.
    pub(super) fn write_open(&self, failures: &[Failure]) -> Result<()> {
        let stored = BTreeSet::from_iter(self.occurrences.iter().map(|occurrence| &occurrence.id));
        for failure in failures.iter().filter(|failure| failure.state == State::Open) {
            let mut written = Vec::<&Occurrence>::new();
            let unstored = failure.earlier.iter().filter(|occurrence| !stored.contains(&occurrence.id));
            for occurrence in unstored.chain(&failure.new) {
                if written.len() < OCCURRENCES_MAX || !written.iter().any(|other| implies(other, occurrence))
                {
                    let name = format!("failures/{:.16}.toml", digest(&occurrence.id));
                    named::write(&self.directory.join(name), occurrence)?;
                    written.push(occurrence);
                }
            }
        }
        Ok(())
    }
}

/// Whether each commit that deals with one occurrence also deals with the other, unless it asks for a line in the log.
pub(super) fn implies(one: &Occurrence, other: &Occurrence) -> bool {
    one.system == other.system
        && one.night >= other.night
        && one.despite.is_superset(&other.despite)
        && other.violations.iter().all(|its| {
            one.violations.iter().any(|own| own.symptom == its.symptom && own.faults.is_subset(&its.faults))
        })
}
