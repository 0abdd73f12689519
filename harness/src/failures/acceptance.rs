//! An acceptance of violations: when it matches, and how one is drafted from a failure.
//!
//! ```toml
//! [[accept]]
//! system = "mykv"
//! kinds = ["lost-write"]
//! faults = ["power-loss"]
//! settings = ["unsafe-no-fsync"]
//! reason = "issue 1234"
//! ```
//!
//! An acceptance describes symptoms. It also hides any other bug that has them, so a draft is as narrow as
//! the failure allows.
//!
//! The tests of a suite have nearly the same faults and the same few symptoms, so these cannot tell their
//! bugs apart. An acceptance therefore applies in a test only if its settings name that test, or if it knows
//! the bug by the system's own words: a crash message, or a line of the log.

use std::collections::BTreeSet;

use nemesis::faults::FAULTS;
use regex::Regex;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::occurrence::{FaultNames, Occurrence, SavedViolation};
use super::regression::{Date, lines};
use super::symptom::SymptomKey;
use crate::plan::{SettingSet, TEST_SETTING, is_setting};

/// An acceptance matches a violation that meets all its conditions. A misspelled field would drop one, so it
/// is an error.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Acceptance {
    /// The number of its format, which the reader of its file has checked.
    #[serde(default, skip_serializing)]
    pub format: IgnoredAny,
    /// The failure for which it was written, and whose closing removes it. It plays no part in matching.
    pub failure: Option<String>,
    pub system: String,
    pub kinds: Vec<String>,
    /// Must be found in the symptom's message.
    pub message: Option<Pattern>,
    /// Must be found in a line that some node has logged in the run.
    pub log: Option<Pattern>,
    /// All must have taken effect before the violation.
    #[serde(default, skip_serializing_if = "FaultNames::is_empty")]
    pub faults: FaultNames,
    /// The run must have all of them.
    #[serde(default, skip_serializing_if = "SettingSet::is_empty")]
    pub settings: SettingSet,
    /// The closed failures whose return it accepts. Any other regression scenario still fails a night.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub regressions: BTreeSet<String>,
    /// The last night in which the acceptance holds.
    pub expires: Option<Date>,
    pub reason: String,
}

/// A condition of an acceptance that a violation does not meet.
#[derive(Debug, PartialEq)]
pub(crate) enum Mismatch {
    System,
    Kind,
    Message,
    Log,
    /// These faults had not taken effect.
    Faults(FaultNames),
    /// The run did not have these settings.
    Settings(SettingSet),
    /// This test has found the violation.
    Test(String),
    /// The regression scenario of this failure has found the violation.
    Regression(String),
    /// The last night of the acceptance.
    Expired(String),
}

impl Acceptance {
    /// Returns the conditions that a violation does not meet; none if the acceptance accepts it.
    pub(crate) fn mismatches(
        &self,
        occurrence: &Occurrence,
        violation: &SavedViolation,
        tonight: &str,
    ) -> Vec<Mismatch> {
        let mut unmet = Vec::new();
        if self.system != occurrence.system {
            unmet.push(Mismatch::System);
        }
        if !self.kinds.contains(&violation.symptom.kind) {
            unmet.push(Mismatch::Kind);
        }

        if self.message.as_ref().is_some_and(|pattern| !pattern.0.is_match(&violation.symptom.message)) {
            unmet.push(Mismatch::Message);
        }
        if self
            .log
            .as_ref()
            .is_some_and(|pattern| !occurrence.log.iter().any(|line| pattern.0.is_match(line)))
        {
            unmet.push(Mismatch::Log);
        }

        if !self.faults.is_subset(&violation.faults) {
            unmet.push(Mismatch::Faults(&self.faults - &violation.faults));
        }
        if !self.settings.is_subset(&occurrence.settings) {
            unmet.push(Mismatch::Settings(&self.settings - &occurrence.settings));
        }
        if let Some(test) = occurrence.test()
            && !self.may_apply_in_tests(violation)
        {
            unmet.push(Mismatch::Test(test.to_owned()));
        }

        let returned = violation.regression.clone().filter(|name| !self.regressions.contains(name));
        unmet.extend(returned.map(Mismatch::Regression));
        unmet.extend(self.expired(tonight).map(|date| Mismatch::Expired(date.to_owned())));
        unmet
    }

    fn may_apply_in_tests(&self, violation: &SavedViolation) -> bool {
        let names_test = self.settings.iter().any(|setting| setting.starts_with(TEST_SETTING));
        let knows_message = violation.is_named_by_message && self.message.is_some();
        names_test || knows_message || self.log.is_some()
    }

    /// Its last night, if that is over.
    pub(crate) fn expired(&self, tonight: &str) -> Option<&str> {
        self.expires.as_ref().map(|date| &*date.0).filter(|date| *date < tonight)
    }

    /// The kinds, faults and settings that this build does not know.
    pub(super) fn unknown_names(&self) -> Vec<&String> {
        let kinds = SymptomKey::kinds();
        let mut unknown: Vec<_> = self.kinds.iter().filter(|kind| !kinds.contains(kind)).collect();
        unknown.extend(self.faults.iter().filter(|name| FAULTS.iter().all(|fault| fault.name != *name)));
        unknown.extend(self.settings.iter().filter(|setting| !is_setting(setting)));
        unknown
    }

    /// Returns an acceptance that matches one violation of the `failure` with this name.
    pub(super) fn draft(
        failure: &str,
        occurrence: &Occurrence,
        violation: &SavedViolation,
        reason: &str,
    ) -> Result<Self, regex::Error> {
        let symptom = &violation.symptom;
        let mut acceptance = Self {
            format: IgnoredAny,
            failure: Some(failure.to_owned()),
            system: occurrence.system.clone(),
            kinds: symptom.forms().into_iter().map(|form| form.kind).collect(),
            message: None,
            log: None,
            faults: FaultNames::new(),
            settings: SettingSet::new(),
            regressions: violation.regression.iter().cloned().collect(),
            expires: None,
            reason: reason.to_owned(),
        };

        if !symptom.message.is_empty() {
            acceptance.message = Some(Pattern::try_from(format!("^{}$", regex::escape(&symptom.message)))?);
        }
        // Many faults and settings can bring about the state in which a node panics, so its message suffices.
        if !violation.is_named_by_message {
            acceptance.settings.clone_from(&occurrence.fixed);
        }

        // The name of a test stands for its faults, of which another seed may need more or fewer.
        if let Some(test) = occurrence.test() {
            acceptance.settings.insert(format!("{TEST_SETTING}{test}"));
        } else if !violation.is_named_by_message {
            let were_in_effect = occurrence.faults.is_subset(&violation.faults);
            acceptance.faults.clone_from(if were_in_effect { &occurrence.faults } else { &violation.faults });
        }

        Ok(acceptance)
    }

    /// Adds this draft to others. One with the same message, faults and settings absorbs it.
    pub(super) fn add_to(self, drafts: &mut Vec<Self>) {
        let is_alike = |known: &&mut Self| {
            (&known.message, &known.faults, &known.settings) == (&self.message, &self.faults, &self.settings)
        };
        let Some(known) = drafts.iter_mut().find(is_alike) else { return drafts.push(self) };
        known.regressions.extend(self.regressions);
        known.kinds.extend(self.kinds);
        known.kinds.sort();
        known.kinds.dedup();
    }

    pub(super) fn to_toml(&self) -> String {
        let fields = [
            "failure",
            "system",
            "kinds",
            "message",
            "log",
            "faults",
            "settings",
            "regressions",
            "expires",
            "reason",
        ];
        format!("[[accept]]\n{}", lines(self, &fields))
    }
}

/// A regular expression.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Pattern(pub Regex);

impl TryFrom<String> for Pattern {
    type Error = regex::Error;

    fn try_from(text: String) -> Result<Self, regex::Error> {
        Regex::new(&text).map(Self)
    }
}

impl From<Pattern> for String {
    fn from(pattern: Pattern) -> Self {
        pattern.0.to_string()
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}
