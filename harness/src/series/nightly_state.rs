//! The nightly state (`--history`), through which a night passes its failures and its coverage on to the
//! next.
//!
//! A rare failure does not occur every night. Without this state, the next night would pass although nothing
//! was fixed.
//!
//! ```text
//! 2026-12-22.json     one night: its runs, its open failures, and what its searches have covered
//! failures/ID.toml    one occurrence, with the names under which its violations were listed
//! ```
//!
//! The state contains facts and no conclusions, so nights can be reported twice or out of order. It is often
//! a cache that cannot be edited. So a file that is missing or unreadable does not stop a night, but becomes
//! a failure of its own, which a commit closes like any other.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};

use super::encode::{digest, json};
use crate::failures::{
    Failure, FaultNames, Occurrence, Reproduction, SavedViolation, State, SymptomKey, is_toml,
};
use crate::os::untrusted;
use crate::reproduce::listing::Listing;
use crate::reproduce::named;
use crate::results::locate::reports_in;
use crate::search::Coverage;

/// A night stores this many occurrences of an open failure, and beyond them only distinct ones. A broken
/// build can fail thousands of runs.
const OCCURRENCES_MAX: usize = 30;

/// The summary of one night.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Night {
    /// The date, for example `2026-12-22`.
    pub night: String,
    /// The number of conclusive runs of each case.
    pub runs: BTreeMap<String, u64>,
    /// The names of its open failures, each with the ID of one occurrence.
    pub failures: BTreeMap<String, String>,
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
    /// The nights before this one, oldest first. So a night starts from the same coverage when it is
    /// repeated.
    pub nights: Vec<Night>,
    /// The occurrences of all nights, by their ID.
    pub occurrences: BTreeMap<String, Occurrence>,
    /// The failures that only a report still has.
    pub recovered: Vec<Occurrence>,
    /// The files that are missing or cannot be read, each with a line about it.
    losses: BTreeMap<PathBuf, String>,
}

impl NightlyState {
    /// Reads the state in `directory`. `reports` is the directory with the reports of the nights.
    ///
    /// Fails if a directory cannot be listed, because tonight's failures could not be stored there either.
    pub(super) fn read(directory: &Path, reports: &Path, tonight: &str) -> Result<Self> {
        let mut state = Self::at(directory);
        for folder in [directory, &directory.join("failures")] {
            let help =
                "make it a directory that this user can read and write, or choose another with --history";
            for path in untrusted::list(folder).map_err(|error| error.help(help))? {
                if state.add_file(&path).is_err() {
                    state.losses.insert(path.clone(), format!("{} is damaged or unreadable", path.display()));
                }
            }
        }

        for night in &state.nights {
            for (name, id) in night.failures.iter().filter(|(_, id)| !state.occurrences.contains_key(*id)) {
                let text =
                    format!("{name} was open on {}, but its record is missing or damaged", night.night);
                state.losses.insert(state.file_of(id), text);
            }
        }

        // The report of a night that this state does not know may have failures that it lacks.
        for (report, night, is_whole) in reports_in(reports) {
            if !state.losses.is_empty() || state.nights.iter().all(|known| known.night != night) {
                state.recover(&report, is_whole);
            }
        }

        // A night that is repeated has written its own summary before.
        state.nights.retain(|night| *night.night < *tonight);
        Ok(state)
    }

    /// An empty state that is stored in this directory.
    pub(super) fn at(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), ..Self::default() }
    }

    fn add_file(&mut self, path: &Path) -> Result<()> {
        if is_toml(path) {
            let occurrence = named::read(path)?;
            self.occurrences.insert(occurrence.id.clone(), Occurrence { run: None, ..occurrence });
        } else if path.extension() == Some("json".as_ref()) {
            let night = serde_json::from_str(&untrusted::read_text(&self.directory, path)?);
            self.nights.push(night.map_err(|error| Error::usage(error).within(path.display()))?);
        }
        Ok(())
    }

    /// Takes the failures that this state lacks from a report. That saves them if the state was deleted, or
    /// `--history` names a new directory.
    fn recover(&mut self, report: &Path, is_whole: bool) {
        let Ok(listing) = Listing::read(report) else { return };
        for mut example in listing.failures.iter().flat_map(|failure| listing.example(failure)) {
            if self.occurrences.contains_key(&example.id) {
                continue;
            }
            // Only the names of a whole night count.
            if !is_whole {
                for violation in &mut example.violations {
                    violation.failure = None;
                }
            }
            self.losses.remove(&self.file_of(&example.id));
            self.recovered.push(example);
        }
    }

    pub(super) fn has_losses(&self) -> bool {
        !self.losses.is_empty()
    }

    /// Returns an occurrence for each loss that no earlier night has noticed.
    pub(super) fn new_losses(&self, tonight: &str) -> Vec<Occurrence> {
        let mut losses = Vec::new();
        for (path, text) in &self.losses {
            let id = format!("lost {}", path.file_name().unwrap_or_default().display());
            if self.occurrences.contains_key(&id) {
                continue;
            }

            let violation = SavedViolation {
                symptom: SymptomKey::lost_history(),
                is_doubt: true,
                is_named_by_message: true,
                title: SymptomKey::lost_history().title(),
                summary: text.clone(),
                ..SavedViolation::default()
            };
            losses.push(Occurrence {
                history: id.clone(),
                id,
                system: "the history".to_owned(),
                night: tonight.to_owned(),
                violations: vec![violation],
                reproduction: Reproduction { retired: true, ..Reproduction::default() },
                ..Occurrence::default()
            });
        }
        losses
    }

    /// Returns what a case has covered in the earlier nights.
    pub(super) fn coverage(&self, case: &str) -> Coverage {
        let mut sum = Coverage::default();
        for coverage in self.nights.iter().filter_map(|night| night.coverage.get(case)) {
            sum.add(coverage);
        }
        sum
    }

    fn file_of(&self, id: &str) -> PathBuf {
        self.directory.join(format!("failures/{:.16}.toml", digest(&id)))
    }

    pub(super) fn write_night(&self, night: &Night) -> Result<()> {
        crate::os::write(&self.directory.join(format!("{}.json", night.night)), &json(night))
    }

    /// Stores an occurrence, unless it is stored like this already.
    pub(super) fn write(&self, occurrence: &Occurrence) -> Result<()> {
        let occurrence = Occurrence { run: None, ..occurrence.clone() };
        if self.occurrences.get(&occurrence.id) == Some(&occurrence) {
            return Ok(());
        }
        named::write(&self.file_of(&occurrence.id), &occurrence)
    }

    /// Returns the IDs of the occurrences of a failure that this state must have. An accepted failure keeps
    /// its name that way, and opens when its rule goes.
    pub(super) fn worth_storing<'f>(&self, failure: &'f Failure) -> Vec<&'f String> {
        let (stored, others): (Vec<_>, Vec<_>) =
            failure.occurrences().partition(|occurrence| self.occurrences.contains_key(&occurrence.id));
        let mut chosen = stored;
        match failure.state {
            State::Open => {
                chosen.push(&failure.example);
                chosen.extend(failure.distinct());
                chosen.extend(others.into_iter().take(OCCURRENCES_MAX));
            }
            // It may recur every night, so its limit is for all nights together.
            State::Accepted if chosen.len() < OCCURRENCES_MAX => {
                chosen.push(&failure.example);
                chosen.extend(failure.distinct().into_iter().take(OCCURRENCES_MAX));
            }
            State::Accepted | State::Closed => {}
        }
        chosen.into_iter().map(|occurrence| &occurrence.id).collect()
    }
}
