//! Reads the committed acceptances and regression scenarios, and decides from them whether a violation is
//! open, accepted or closed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use systems::error::{Error, Result, UPGRADING};

use super::acceptance::Acceptance;
use super::occurrence::{Occurrence, SavedViolation};
use super::regression::{self, Regression};
use crate::formats::{self, Number};
use crate::os::untrusted;

/// The default directory. It belongs to the checkout, so `--results` does not move it.
pub(crate) const DIRECTORY: &str = "results/saved";

/// The state of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum State {
    /// No commit has dealt with it, so the night is red.
    Open,
    /// An acceptance matches it.
    Accepted,
    /// A regression scenario matches it, and its run did not have that file yet.
    Closed,
}

/// The committed files. Acceptances and scenarios come with the name of their file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Saved {
    #[serde(rename = "rules")]
    pub acceptances: Vec<(String, Acceptance)>,
    pub regressions: BTreeMap<String, Regression>,
    /// The paths of the other files, which their author probably expects a night to read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignored: Vec<String>,
}

/// One file. The other tables of a regression file are its scenario.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct SavedFile {
    pub accept: Vec<Acceptance>,
    pub regression: Option<Regression>,
    #[serde(skip)]
    pub text: String,
}

/// The format numbers of one file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Numbers {
    accept: Vec<Number>,
    regression: Option<Number>,
    /// A newer format may have other tables.
    #[serde(flatten)]
    whole: Number,
}

impl Saved {
    /// Reads all TOML files in a directory, which need not exist. Fails if one has a mistake.
    pub(crate) fn read(directory: &Path) -> Result<Self> {
        let mut saved = Self::default();
        for path in untrusted::list(directory)? {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let is_saved_run = path.join("plan.json").exists();
            if is_toml(&path) {
                let file = SavedFile::read(&path)?;
                saved
                    .acceptances
                    .extend(file.accept.into_iter().map(|acceptance| (name.clone(), acceptance)));
                saved.regressions.extend(file.regression.map(|regression| (name, regression)));
            } else if !(is_saved_run || name.starts_with('.') || name.ends_with(".md")) {
                saved.ignored.push(path.display().to_string());
            }
        }
        Ok(saved)
    }

    /// Returns the state of one violation in the night `tonight`.
    pub(crate) fn state(&self, occurrence: &Occurrence, violation: &SavedViolation, tonight: &str) -> State {
        let matches = |(_, acceptance): &(_, Acceptance)| {
            acceptance.mismatches(occurrence, violation, tonight).is_empty()
        };
        if self.regressions.values().any(|regression| regression.closes(occurrence, violation)) {
            State::Closed
        } else if self.acceptances.iter().any(matches) {
            State::Accepted
        } else {
            State::Open
        }
    }

    /// The names of the failures that these files close.
    pub(crate) fn closed(&self) -> BTreeSet<String> {
        self.regressions.values().map(|regression| regression.failure.clone()).collect()
    }

    /// The names of kinds, faults and settings that this build does not know, each with its file. They would
    /// match nothing.
    pub(crate) fn unknown_names(&self) -> Vec<(&String, &String)> {
        let mut unknown = Vec::new();
        for (file, acceptance) in &self.acceptances {
            unknown.extend(acceptance.unknown_names().into_iter().map(|name| (file, name)));
        }
        let kinds = super::SymptomKey::kinds();
        for (file, regression) in &self.regressions {
            let names = regression.signature.symptoms.iter().map(|symptom| &symptom.kind);
            unknown.extend(names.filter(|name| !kinds.contains(name)).map(|name| (file, name)));
        }
        unknown
    }
}

impl SavedFile {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let refuse = |reason: &str| {
            Error::usage(format!("{}: {reason}", path.display())).help(format!(
                "correct or delete it; `harness list docs nightly.md` describes the format\n{UPGRADING}"
            ))
        };

        let text = untrusted::read_text(&path.with_file_name(""), path)?;
        let numbers: Numbers = toml::from_str(&text).unwrap_or_default();
        for number in numbers.accept.iter().chain(&numbers.regression).chain([&numbers.whole]) {
            formats::COMMITTED.require(number, path)?;
        }

        let mut file: Self = toml::from_str(&text).map_err(|error| refuse(&error.to_string()))?;
        let tables: toml::Table = text.parse().unwrap_or_default();

        // A file whose last acceptance was deleted has no table, which is fine.
        let is_mixed = match file.regression {
            Some(_) => tables.contains_key("accept"),
            None => tables.keys().any(|name| name != "accept"),
        };
        if is_mixed {
            return Err(refuse("a saved file has either [[accept]] tables, or [regression] and a scenario"));
        }
        if file
            .accept
            .iter()
            .any(|acceptance| acceptance.kinds.is_empty() || acceptance.reason.trim().is_empty())
        {
            return Err(refuse("an acceptance needs at least one kind, and a reason"));
        }

        if let Some(regression) = &mut file.regression {
            // Serde cannot refuse unknown fields beside flattened ones.
            let mut fields = tables["regression"].as_table().into_iter().flat_map(toml::Table::keys);
            if let Some(field) =
                fields.find(|field| *field != "format" && !regression::FIELDS.contains(&field.as_str()))
            {
                return Err(refuse(&format!("[regression] has no field `{field}`")));
            }
            if regression.signature.symptoms.is_empty() {
                return Err(refuse("a regression scenario needs at least one violation to look for"));
            }
            regression.reproduction.scenario.clone_from(&text);
        }

        Ok(Self { text, ..file })
    }

    pub(super) fn read_if_exists(path: &Path) -> Result<Self> {
        if path.exists() { Self::read(path) } else { Ok(Self::default()) }
    }
}

impl Regression {
    /// Reads a regression file.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let message = format!("{} has acceptances, and no scenario", path.display());
        SavedFile::read(path)?.regression.ok_or_else(|| Error::usage(message).help("name the failure"))
    }
}

/// Whether a path names a TOML file, and not a run.
pub(crate) fn is_toml(path: &Path) -> bool {
    path.extension() == Some("toml".as_ref())
}
