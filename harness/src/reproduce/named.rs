//! Finds the failure that a user names in the argument of `replay`, `shrink`, `accept` and `close`.
//!
//! | argument | has a run | has a scenario |
//! |---|---|---|
//! | a run or its history | yes | no |
//! | the example of a series | if the failure occurred in that series | yes |
//! | `failure.toml`, the directory of `shrink`, or a regression file | no | yes |

use std::path::Path;

use import::CheckOptions;
use systems::error::{Error, Result};

use super::failure::RunOccurrence;
use crate::failures::{Occurrence, Regression, SavedViolation, SymptomKey, is_toml};
use crate::formats::{self, Number};
use crate::os::untrusted::read_text;
use crate::results::argument::Record;
use crate::results::findings::example_of;
use crate::results::locate::FAILURE;
use crate::results::run_dir::RunDir;
use crate::results::symptom::Symptom;

/// The file of an occurrence, in an example and beside a shrunk scenario.
pub(crate) const FILE: &str = FAILURE;

/// What a path contains.
#[derive(Default)]
pub(crate) struct Named {
    pub record: Option<Record>,
    /// The failures of that record, violations first. In an example, only the one that it stands for.
    pub failures: Vec<RunOccurrence>,
    /// The contents of the file of a failure.
    pub stored: Option<Occurrence>,
}

impl Named {
    /// Opens a path that has been [located](crate::results::locate::locate).
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let file = if is_toml(path) { path.to_owned() } else { path.join(FILE) };
        let stored = (is_toml(path) || file.exists()).then(|| read(&file)).transpose()?;
        if stored.is_some() && RunDir::open(path).is_err() {
            return Ok(Self { stored, ..Self::default() });
        }
        let record = Record::open(path, &CheckOptions::default())?;
        let findings = record.findings_of_run()?;
        let meant = example_of(path);
        let counts = |symptom: &Symptom| meant.as_ref().is_none_or(|meant| meant == symptom);
        let mut failures = RunOccurrence::in_record(&record, &findings, &counts)?;
        // Among violations, a failed `assert` of a scenario comes last, because it cannot be shrunk.
        failures.sort_by_key(|failure| (failure.occurrence.lead().is_doubt, failure.symptom.is_assertion()));
        Ok(Self { record: Some(record), failures, stored })
    }

    /// The failure that is meant.
    pub(crate) fn occurrence(&self) -> Option<&Occurrence> {
        self.stored.as_ref().or(self.failures.first().map(|failure| &failure.occurrence))
    }
}

/// Reads the file of an occurrence, or a regression file as the occurrence that it has closed.
pub(crate) fn read(path: &Path) -> Result<Occurrence> {
    let text = read_text(&path.with_file_name(""), path)?;
    let damaged = |error: toml::de::Error| {
        Error::usage(format!("{}: not the file of a failure: {}", path.display(), error.message()))
    };
    let number: Number = toml::from_str(&text).map_err(damaged)?;
    // A regression file has its number in a table.
    if number.format.is_some() {
        formats::FAILURE.require(&number, path)?;
    }

    let occurrence: Occurrence = toml::from_str(&text).map_err(damaged)?;
    if !occurrence.violations.is_empty() {
        return formats::FAILURE.require(&number, path).map(|()| occurrence);
    }
    let Regression { failure, signature, reproduction, .. } = Regression::read(path)?;
    let violation = |symptom: SymptomKey| SavedViolation {
        title: symptom.to_string(),
        symptom,
        failure: Some(failure.clone()),
        faults: signature.faults.clone(),
        ..SavedViolation::default()
    };
    let violations = signature.symptoms.iter().cloned().map(violation).collect();
    Ok(Occurrence { system: signature.system, violations, reproduction, ..Occurrence::default() })
}

/// Writes the file of an occurrence.
pub(crate) fn write(path: &Path, occurrence: &Occurrence) -> Result<()> {
    let text = toml::to_string(&Occurrence { run: None, ..occurrence.clone() }).map_err(Error::harness)?;
    let comment = "# A failure that harness has found. `harness replay FILE` runs its scenario.";
    crate::os::write(path, &format!("{comment}\nformat = {}\n{text}", formats::FAILURE.number))
}

/// The error for a record in which a command needs a failure.
pub(crate) fn no_failure(path: &Path) -> Error {
    Error::usage(format!("{} has no failure", path.display())).help("`harness check` shows its verdict")
}
