//! The directory in which people commit their rules and regression scenarios, and the state that these give to a violation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::occurrence::{Occurrence, SavedViolation};
use super::regression::{Date, Regression};
use super::rule::Acceptance;
use crate::error::{Error, Result};
use crate::os::record;

/// The default directory, inside that of the results.
pub(crate) const DIRECTORY: &str = "saved";

/// The state of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum State {
    /// No commit has dealt with it, so the night is red.
    Open,
    /// A rule matches it.
    Accepted,
    /// A regression scenario that was committed after it names its symptom, and its night or a later one.
    Closed,
}

/// The committed files. Rules and scenarios come with the name of their file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub rules: Vec<(String, Acceptance)>,
    pub regressions: BTreeMap<String, Regression>,
}

/// One file. The other tables of a regression file are its scenario.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SavedFile {
    accept: Vec<Acceptance>,
    regression: Option<Regression>,
    #[serde(skip)]
    text: String,
}

impl Saved {
    /// Reads all TOML files in a directory, which need not exist. Fails if one has a mistake.
    pub(crate) fn read(directory: &Path) -> Result<Self> {
        let mut saved = Self::default();
        for path in record::list(directory)?.iter().filter(|path| is_toml(path)) {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let file = SavedFile::read(path)?;
            saved.rules.extend(file.accept.into_iter().map(|rule| (name.clone(), rule)));
            saved.regressions.extend(file.regression.map(|regression| (name, regression)));
        }
        Ok(saved)
    }

    /// Returns the state of one violation in the night `tonight`.
    pub(crate) fn state(&self, occurrence: &Occurrence, violation: &SavedViolation, tonight: &str) -> State {
        let closes = |(_, regression): (&String, &Regression)| {
            occurrence.night <= regression.closed.0 && !occurrence.despite.contains(&closure(regression))
        };
        if self.regressions_of(occurrence, violation).any(closes) {
            State::Closed
        } else if self
            .rules
            .iter()
            .any(|(_, rule)| rule.mismatches(occurrence, violation, tonight).is_empty())
        {
            State::Accepted
        } else {
            State::Open
        }
    }

    /// The commits that have closed a symptom of this occurrence. A date alone cannot tell whether an occurrence came before a fix:
    /// a night is often repeated on the day of the fix.
    pub(crate) fn closures(&self, occurrence: &Occurrence) -> BTreeSet<String> {
        let regressions = occurrence.violations.iter().flat_map(|own| self.regressions_of(occurrence, own));
        regressions.map(|(_, regression)| closure(regression)).collect()
    }

    /// The regression scenarios that name the symptom of a violation.
    pub(crate) fn regressions_of(
        &self,
        occurrence: &Occurrence,
        violation: &SavedViolation,
    ) -> impl Iterator<Item = (&String, &Regression)> {
        self.regressions
            .iter()
            .filter(|(_, own)| own.system == occurrence.system && own.violations.contains(&violation.symptom))
    }
}

/// Names the act of closing. A new file name or reason is not a new one.
fn closure(regression: &Regression) -> String {
    format!("{} {}", regression.closed.0, regression.occurrence)
}

impl SavedFile {
    fn read(path: &Path) -> Result<Self> {
        let refuse = |reason: &str| {
            Error::usage(format!("{}: {reason}", path.display()))
                .help("correct or delete it; docs/nightly.md describes the format")
        };
        let text = record::read_text(&path.with_file_name(""), path)?;
        let mut file: Self = toml::from_str(&text).map_err(|error| refuse(&error.to_string()))?;
        // A scenario without its header would never run. A file whose last rule was deleted is no mistake.
        let is_blank = text.parse::<toml::Table>().is_ok_and(|tables| tables.is_empty());
        if !is_blank && file.accept.is_empty() == file.regression.is_none() {
            return Err(refuse("a saved file has either [[accept]] rules, or [regression] and a scenario"));
        }
        if file.accept.iter().any(|rule| rule.kinds.is_empty() || rule.reason.trim().is_empty()) {
            return Err(refuse("a rule needs at least one kind, and a reason"));
        }
        if let Some(regression) = &mut file.regression {
            regression.reproduction.scenario.clone_from(&text);
        }
        Ok(Self { text, ..file })
    }

    fn read_if_exists(path: &Path) -> Result<Self> {
        if path.exists() { Self::read(path) } else { Ok(Self::default()) }
    }
}

impl Regression {
    /// Reads a regression file.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let message = format!("{} has rules, and no scenario", path.display());
        SavedFile::read(path)?
            .regression
            .ok_or_else(|| Error::usage(message).help("name the example of the failure"))
    }
}

/// Adds rules for all violations of an occurrence to a file, and returns their text.
///
/// Fails if neither a message nor a fault would limit a rule, unless the user `allows_whole_kind`.
pub(crate) fn accept(
    path: &Path,
    occurrence: &Occurrence,
    reason: &str,
    allows_whole_kind: bool,
) -> Result<String> {
    for violation in occurrence.violations.iter().filter(|own| !own.is_named_by_message && !own.is_doubt) {
        if !allows_whole_kind && Acceptance::draft(occurrence, violation, reason).faults.is_empty() {
            let message = format!(
                "no fault limits this failure, so its rule would accept every `{}` of {}",
                violation.symptom, occurrence.system
            );
            return Err(Error::usage(message).help(
                "if you want that, add --whole-kind; `log` or `expires` in the file can then limit the rule",
            ));
        }
    }
    let mut file = SavedFile::read_if_exists(path)?;
    if file.regression.is_some() {
        return Err(is_taken(path));
    }
    let mut texts = Vec::new();
    for rule in Acceptance::drafts(occurrence, reason) {
        if !file.accept.contains(&rule) {
            file.text += &format!("\n{}", rule.to_toml());
        }
        texts.push(rule.to_toml());
    }
    crate::os::write(path, file.text.trim_start())?;
    Ok(texts.join("\n"))
}

/// Writes the regression file that closes the violations of an occurrence up to its night.
pub(crate) fn close(path: &Path, occurrence: &Occurrence, reason: &str) -> Result<Regression> {
    let mut regression = Regression {
        system: occurrence.system.clone(),
        violations: occurrence.symptoms(),
        closed: Date(occurrence.night.clone()),
        occurrence: occurrence.id.clone(),
        reason: reason.to_owned(),
        reproduction: occurrence.reproduction.clone(),
    };
    // A program outside the checkout is elsewhere on the next machine. A night then takes the entry with the same system.
    let programs = &mut regression.reproduction.programs;
    for option in [&mut programs.cluster.system, &mut programs.cluster.binary, &mut programs.other_version] {
        option.take_if(|path| Path::new(path).is_absolute());
    }
    let file = SavedFile::read_if_exists(path)?;
    let is_superseded =
        |old: Regression| old.system == regression.system && old.violations.is_subset(&regression.violations);
    if !file.accept.is_empty() || !file.regression.is_none_or(is_superseded) {
        return Err(is_taken(path));
    }
    crate::os::write(path, &regression.to_toml()).map(|()| regression)
}

fn is_taken(path: &Path) -> Error {
    Error::usage(format!("{} exists, and has another purpose", path.display()))
        .help("choose another name, or delete it")
}

/// Whether a path names a TOML file, and not a run.
pub(crate) fn is_toml(path: &Path) -> bool {
    path.extension() == Some("toml".as_ref())
}
