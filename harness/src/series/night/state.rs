//! The nightly state (`--history`), through which a night passes its failures and its coverage on to the
//! next.
//!
//! A rare failure does not occur every night. Without this state, the next night would pass although nothing
//! was fixed.
//!
//! ```text
//! 2026-12-22.json     one night: its runs, its open failures, and what its searches have covered
//! failures/ID.toml    one occurrence, with the names under which its violations were listed
//! ANY.json            {"lost": "REASON"}, from a CI job that could not restore the state
//! ```
//!
//! The state contains facts and no conclusions, so nights can be reported twice or out of order. It is often
//! a cache that cannot be edited. So a file that is missing or unreadable does not stop a night, but becomes
//! a failure of its own, which a commit closes like any other. Only the file of a newer version is an error.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};

use crate::failures::{
    Failure, FaultNames, Occurrence, Reproduction, SavedViolation, State, SymptomKey, is_toml,
};
use crate::formats::{self, unless_damaged};
use crate::os::untrusted;
use crate::reproduce::listing::Listing;
use crate::reproduce::named;
use crate::results::locate::reports_in;
use crate::search::Coverage;
use crate::series::engine::NightlyOptions;
use crate::series::journal::encode::{digest, json};
use crate::series::journal::observations::{Observation, Observations};
use crate::series::suite::NIGHTLY;

/// All nights together store this many occurrences of a failure, and beyond them only distinct ones of an
/// open failure. A broken build can fail thousands of runs in each night.
const OCCURRENCES_MAX: usize = 30;

/// The summary of one night.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Night {
    /// The date, for example `2026-12-22`.
    pub night: String,
    /// The number of conclusive runs of each case.
    pub runs: BTreeMap<String, u64>,
    /// The names of its open failures, each with the ID of one occurrence.
    pub failures: BTreeMap<String, String>,
    /// The open failures that have occurred in it, each with the number of its ordinary runs that have
    /// failed.
    #[serde(default)]
    pub hits: BTreeMap<String, usize>,
    /// The number of replays that each open failure has passed, by its name.
    pub passes: BTreeMap<String, u32>,
    /// The faults that all its machines could inject.
    pub faults: FaultNames,
    /// For each promise that applies, whether the night has tested it. The key has the names of the system
    /// and the promise.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub promises: BTreeMap<String, bool>,
    /// What each case that is a search has covered.
    pub coverage: BTreeMap<String, Coverage>,
}

/// The note of a CI job that earlier nights have left a state, which it could not restore.
#[derive(Deserialize)]
struct Lost {
    lost: String,
}

/// The nightly state, as one night sees it.
#[derive(Debug, Default)]
pub(crate) struct NightlyState {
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
    /// Reads what earlier nights have left in the place of these `options`.
    ///
    /// Fails if a directory cannot be listed, because tonight's failures could not be stored there either.
    pub(crate) fn find(options: &NightlyOptions, results: &Path, tonight: &str) -> Result<Self> {
        let directory = &*options.directory(results);
        let mut state = Self::at(directory);
        for folder in [directory, &directory.join("failures")] {
            let help =
                "make it a directory that this user can read and write, or choose another with --history";
            for path in untrusted::list(folder).map_err(|error| error.help(help))? {
                if unless_damaged(state.add_file(&path))?.is_none() {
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
        for (report, night, is_whole) in reports_in(&results.join(NIGHTLY.0)) {
            if !state.losses.is_empty() || state.nights.iter().all(|known| known.night != night) {
                state.recover(&report, is_whole)?;
            }
        }

        // Only tonight's tests say whether a promise is untested.
        state.occurrences.retain(|_, occurrence| !occurrence.lead().symptom.is_untested_promise());
        state.recovered.retain(|occurrence| !occurrence.lead().symptom.is_untested_promise());

        // A night that is repeated has written its own summary before.
        state.nights.retain(|night| *night.night < *tonight);
        Ok(state)
    }

    /// An empty state that is stored in this directory.
    pub(crate) fn at(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), ..Self::default() }
    }

    fn add_file(&mut self, path: &Path) -> Result<()> {
        if is_toml(path) {
            let occurrence = named::read(path)?;
            self.occurrences.insert(occurrence.id.clone(), Occurrence { run: None, ..occurrence });
        } else if path.extension() == Some("json".as_ref()) {
            let text = untrusted::read_text(&self.directory, path)?;
            match serde_json::from_str(&text) {
                Ok(Lost { lost }) => drop(self.losses.insert(path.to_owned(), lost)),
                Err(_) => self.nights.push(formats::NIGHT.parse(&text, path)?),
            }
        }
        Ok(())
    }

    /// Takes the failures that this state lacks from a report. That saves them if the state was deleted, or
    /// `--history` names a new directory.
    fn recover(&mut self, report: &Path, is_whole: bool) -> Result<()> {
        let Some(listing) = unless_damaged(Listing::read(report))? else { return Ok(()) };
        for failure in &listing.failures {
            let Some(mut example) = unless_damaged(listing.example(failure))? else { continue };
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
        Ok(())
    }

    pub(crate) fn has_losses(&self) -> bool {
        !self.losses.is_empty()
    }

    /// Adds the open failures to those of a series, whose shards on other machines may have lacked them.
    pub(crate) fn add_to(&self, observations: &mut Observations, tonight: &str) {
        for occurrence in self.occurrences.values().chain(&self.recovered) {
            observations.add(Observation::Earlier(occurrence.clone().into()));
        }
        for loss in self.new_losses(tonight) {
            observations.add(Observation::Occurred(loss.into()));
        }
    }

    /// Returns an occurrence for each loss that no earlier night has noticed.
    fn new_losses(&self, tonight: &str) -> Vec<Occurrence> {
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
    pub(crate) fn coverage(&self, case: &str) -> Coverage {
        let mut sum = Coverage::default();
        for coverage in self.nights.iter().filter_map(|night| night.coverage.get(case)) {
            sum.add(&coverage.clone().with_present_names());
        }
        sum
    }

    fn file_of(&self, id: &str) -> PathBuf {
        self.directory.join(format!("failures/{:.16}.toml", digest(&id)))
    }

    pub(crate) fn write_night(&self, night: &Night) -> Result<()> {
        let path = self.directory.join(format!("{}.json", night.night));
        crate::os::write(&path, &json(&formats::NIGHT.stamp(night)))
    }

    /// Stores an occurrence, unless it is stored like this already.
    pub(crate) fn write(&self, occurrence: &Occurrence) -> Result<()> {
        let occurrence = Occurrence { run: None, ..occurrence.clone() };
        if self.occurrences.get(&occurrence.id) == Some(&occurrence) {
            return Ok(());
        }
        named::write(&self.file_of(&occurrence.id), &occurrence)
    }

    pub(crate) fn remove(&self, occurrence: &Occurrence) -> Result<()> {
        let path = self.file_of(&occurrence.id);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::io("delete", &path, &error)),
            _ => Ok(()),
        }
    }

    /// Returns the IDs of the occurrences of a failure that this state must have. An accepted failure keeps
    /// its name that way, and opens when its acceptance goes.
    pub(crate) fn worth_storing<'f>(&self, failure: &'f Failure) -> Vec<&'f String> {
        let (stored, others): (Vec<_>, Vec<_>) =
            failure.occurrences().partition(|occurrence| self.occurrences.contains_key(&occurrence.id));
        let room = OCCURRENCES_MAX.saturating_sub(stored.len());
        let mut chosen = stored;
        match failure.state {
            State::Open => {
                chosen.push(&failure.example);
                chosen.extend(failure.distinct());
                chosen.extend(others.into_iter().take(room));
            }
            State::Accepted if room > 0 => {
                chosen.push(&failure.example);
                chosen.extend(failure.distinct().into_iter().take(room));
            }
            State::Accepted | State::Closed => {}
        }
        chosen.into_iter().map(|occurrence| &occurrence.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn coverage_under_the_former_name_of_a_scenario_counts_for_its_test() {
        let night = |name: &str| {
            let visits = json!({ "attempts": 2, "occurred": 1, "covered": 1, "cpu_ms": 9 });
            let covered = serde_json::from_value(json!({ "combinations": { name: visits } })).expect("valid");
            Night { coverage: [("guided".to_owned(), covered)].into(), ..Night::default() }
        };
        let state =
            NightlyState { nights: vec![night("two-of-four"), night("raft/half")], ..Default::default() };
        let sum = state.coverage("guided").combinations;
        assert_eq!((sum.len(), sum["raft/half"].attempts), (1, 4));
    }
}
