//! The state directory (`--history`), through which a night passes its failures and its coverage on to the next one.
//!
//! The [parent module](super) defines the terms. A *series* is many runs with one report, a *night* is the nightly series of
//! one date, and a *failure* collects the *occurrences*, in single runs, of what seems to be one bug.
//!
//! A rare failure does not occur every night. Without this state, the next night would pass although nothing was fixed.
//!
//! ```text
//! 2026-12-22.json       one night: its number of runs, its unresolved failures, and what its searches have covered
//! failures/NAME.toml    the record of each failure, open or fixed
//! faults.txt            each fault that some night could inject on all its machines; losing one is an error
//! ```
//!
//! Nights may be reported twice or out of order, so writing never replaces a record by an older one, unless that reopens the
//! failure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::os::record;
use crate::reproduce::failure::FaultNames;
use crate::reproduce::record::FailureRecord;
use crate::search::Coverage;

pub(super) const FAULTS: &str = "faults.txt";

/// The summary of one night.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Night {
    /// The date, for example `2026-12-22`.
    pub night: String,
    /// The number of runs of each case, without those that show nothing about the system.
    pub runs: BTreeMap<String, u64>,
    /// The names of the failures that were unresolved.
    pub failures: Vec<String>,
    /// What each case that is a search has covered.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub coverage: BTreeMap<String, Coverage>,
}

/// The contents of the state directory.
#[derive(Debug, Default)]
pub(super) struct NightlyState {
    pub directory: PathBuf,
    /// Oldest first.
    pub nights: Vec<Night>,
    pub records: Vec<FailureRecord>,
    pub faults: FaultNames,
}

impl NightlyState {
    /// A missing directory is an empty state, but a damaged file is an error.
    pub(super) fn read(directory: &Path) -> Result<Self> {
        let mut history = Self { directory: directory.to_owned(), ..Self::default() };
        history.records = FailureRecord::all(&directory.join("failures"))?;
        for record in &mut history.records {
            // A failure is accepted or closed only through a saved file, so deleting that file withdraws the decision.
            record.decision = None;
        }
        for path in record::list(directory)? {
            let damaged = |error| {
                Error::usage(format!("{}: {error}", path.display())).help("restore or remove the file")
            };
            if path.extension() == Some("json".as_ref()) {
                history
                    .nights
                    .push(serde_json::from_str(&record::read_text(directory, &path)?).map_err(damaged)?);
            } else if path.ends_with(FAULTS) {
                history.faults.extend(record::read_text(directory, &path)?.lines().map(str::to_owned));
            }
        }
        Ok(history)
    }

    /// Returns what a case has covered in all nights before this one. The night itself is excluded, so that it starts from the
    /// same queue when it is repeated or resumed.
    pub(super) fn coverage_before(&self, night: &str, case: &str) -> Coverage {
        let mut sum = Coverage::default();
        for earlier in self.nights.iter().filter(|earlier| *earlier.night < *night) {
            earlier.coverage.get(case).into_iter().for_each(|coverage| sum.add(coverage));
        }
        sum
    }

    /// Stores a night and the records of its failures. Reporting an old night again does not overwrite what later nights wrote.
    pub(super) fn write<'a>(
        &self,
        night: &Night,
        records: impl Iterator<Item = &'a FailureRecord>,
    ) -> Result<()> {
        for record in records {
            let name = &record.failure.name;
            let mut record = record.clone();
            record.decision = None;
            if let Some(stored) = self.records.iter().find(|own| own.failure.name == *name) {
                let (stored, new) = (&stored.nights, &mut record.nights);
                // A newer stored record normally wins. The exception is an occurrence that ends a fix or an acceptance: it must
                // count even if its night is reported late.
                let has_occurred = new.last == night.night && new.fixed.is_none();
                // It ends a stored fix if it is not older than that fix. Without a stored fix, it counts if it has begun a new
                // episode.
                let reopens = has_occurred
                    && stored.fixed.as_ref().map_or(stored.episode < new.episode, |date| *date <= new.last);
                if !reopens && (stored.updated > new.updated || stored.episode > new.episode) {
                    continue;
                }
                new.episode = new.episode.max(stored.episode);
            }
            record.write(&self.directory.join(format!("failures/{name}.toml")))?;
        }
        let faults: String = self.faults.iter().map(|name| format!("{name}\n")).collect();
        crate::os::write(&self.directory.join(FAULTS), &faults)?;
        crate::os::write(&self.directory.join(format!("{}.json", night.night)), &super::encode::json(night))
    }
}
