//! A rule that accepts violations: when it matches, and how one is drafted from a failure.
//!
//! ```toml
//! [[accept]]
//! system = "mykv"
//! kinds = ["lost-write"]
//! faults = ["power-loss"]
//! reason = "issue 1234"
//! ```
//!
//! A rule describes symptoms. It also hides any other bug that has them, so a draft is as narrow as the failure allows.

use nemesis::faults::FAULTS;
use regex::Regex;
use serde::{Deserialize, Serialize};

use super::occurrence::{FaultNames, Occurrence, SavedViolation};
use super::regression::{Date, lines};
use super::symptom::SavedSymptom;

/// A rule matches a violation that meets all its conditions. A misspelled field would drop one, so it is an error.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Acceptance {
    pub system: String,
    pub kinds: Vec<String>,
    /// Must be found in the symptom's message.
    pub message: Option<Pattern>,
    /// Must be found in a line that some node has logged in the run.
    pub log: Option<Pattern>,
    /// All must have taken effect before the violation.
    #[serde(default, skip_serializing_if = "FaultNames::is_empty")]
    pub faults: FaultNames,
    /// The last night in which the rule holds.
    pub expires: Option<Date>,
    pub reason: String,
}

/// A condition of a rule that a violation does not meet.
#[derive(Debug, PartialEq)]
pub(crate) enum Mismatch {
    System,
    Kind,
    Message,
    Log,
    /// These faults had not taken effect.
    Faults(FaultNames),
    /// The last night of the rule.
    Expired(String),
}

impl Acceptance {
    /// Returns the conditions that a violation does not meet; none if the rule accepts it.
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
        unmet.extend(self.expired(tonight).map(|date| Mismatch::Expired(date.to_owned())));
        unmet
    }

    /// Its last night, if that is over.
    pub(crate) fn expired(&self, tonight: &str) -> Option<&str> {
        self.expires.as_ref().map(|date| &*date.0).filter(|date| *date < tonight)
    }

    /// The kinds and faults that this build does not know. They are no error: they can only make the rule match less, and the
    /// nightly state may have names from another version.
    pub(crate) fn unknown_names(&self) -> Vec<&String> {
        let kinds = SavedSymptom::kinds();
        let mut unknown = Vec::from_iter(self.kinds.iter().filter(|kind| !kinds.contains(kind)));
        unknown.extend(self.faults.iter().filter(|name| FAULTS.iter().all(|fault| fault.name != *name)));
        unknown
    }

    /// Returns rules that together match all violations of an occurrence.
    pub(super) fn drafts(occurrence: &Occurrence, reason: &str) -> Vec<Self> {
        let mut rules = Vec::<Self>::new();
        for violation in &occurrence.violations {
            let rule = Self::draft(occurrence, violation, reason);
            match rules
                .iter_mut()
                .find(|known| (&known.message, &known.faults) == (&rule.message, &rule.faults))
            {
                Some(known) => {
                    known.kinds.extend(rule.kinds);
                    known.kinds.sort();
                    known.kinds.dedup();
                }
                None => rules.push(rule),
            }
        }
        rules
    }

    /// Returns a rule that matches one violation.
    pub(super) fn draft(occurrence: &Occurrence, violation: &SavedViolation, reason: &str) -> Self {
        let symptom = &violation.symptom;
        let faults = if violation.is_named_by_message {
            // Many faults can bring about the state in which a node panics.
            FaultNames::new()
        } else if occurrence.faults.is_subset(&violation.faults) {
            occurrence.faults.clone()
        } else {
            violation.faults.clone()
        };
        let exact = format!("^{}$", regex::escape(&symptom.message));
        Self {
            system: occurrence.system.clone(),
            kinds: symptom.forms().into_iter().map(|form| form.kind).collect(),
            message: Pattern::try_from(exact).ok().filter(|_| !symptom.message.is_empty()),
            log: None,
            faults,
            expires: None,
            reason: reason.to_owned(),
        }
    }

    pub(super) fn to_toml(&self) -> String {
        format!("[[accept]]\n{}", lines(self, &["system", "kinds", "message", "faults", "reason"]))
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
