//! The directory in which a night leaves what the next one needs.
//!
//! ```text
//! 2026-12-22.json       the numbers of one night, for the trend, and what its searches have covered
//! failures/NAME.toml    the record of each failure, open or fixed
//! faults.txt            the faults that the machines of all nights so far could inject
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::os::record;
use crate::reproduce::failure::FaultNames;
use crate::reproduce::record::FailureRecord;
use crate::search::Coverage;

pub(super) const FAULTS: &str = "faults.txt";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Night {
    /// The date, for example `2026-12-22`.
    pub night: String,
    /// The number of runs of each case, without those that show nothing about the system.
    pub runs: BTreeMap<String, u64>,
    /// The names of the failures that were red.
    pub failures: Vec<String>,
    /// What each case that is a search has covered.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub coverage: BTreeMap<String, Coverage>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub directory: PathBuf,
    /// Oldest first.
    pub nights: Vec<Night>,
    pub records: Vec<FailureRecord>,
    pub faults: FaultNames,
}

impl History {
    /// A missing directory is an empty history, but a damaged file is an error.
    pub(super) fn read(directory: &Path) -> Result<Self> {
        let mut history = Self { directory: directory.to_owned(), ..Self::default() };
        history.records = FailureRecord::all(&directory.join("failures"))?;
        for record in &mut history.records {
            // Only a committed file speaks for a person.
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

    /// What a case has covered in all nights before this one. A night that is repeated or continued thus gets the same queue.
    pub(super) fn coverage_before(&self, night: &str, case: &str) -> Coverage {
        let mut sum = Coverage::default();
        for earlier in self.nights.iter().filter(|earlier| *earlier.night < *night) {
            earlier.coverage.get(case).into_iter().for_each(|coverage| sum.add(coverage));
        }
        sum
    }

    /// Adds a night. If an old night is reported again, it does not replace the records of later ones.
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
                // An occurrence counts against an earlier fix or acceptance, however late it is reported.
                let has_occurred = new.last == night.night && new.fixed.is_none();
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
