//! Tests whether a violation belongs to a failure. Reports use this test to separate failures, and a
//! regression scenario closes only the violations that match.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::occurrence::{FaultNames, Occurrence, SavedViolation};
use super::symptom::SymptomKey;
use crate::plan::SettingSet;

/// What is known about a failure that sets it apart from others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Signature {
    pub system: String,
    #[serde(rename = "violations")]
    pub symptoms: BTreeSet<SymptomKey>,
    /// The faults that shrinking has shown to be necessary.
    #[serde(default, skip_serializing_if = "FaultNames::is_empty")]
    pub faults: FaultNames,
    /// The settings that its entry fixes.
    #[serde(default, skip_serializing_if = "SettingSet::is_empty")]
    pub settings: SettingSet,
}

impl Signature {
    /// Returns the signature of the failure that has this example.
    pub(crate) fn from_example(example: &Occurrence) -> Self {
        Self {
            system: example.system.clone(),
            symptoms: example.symptoms(),
            // Shrinking may have replaced a fault by a simpler one, which the original run did not have.
            faults: &example.needed() & &example.lead().faults,
            settings: example.fixed.clone(),
        }
    }

    /// Whether a violation has one of these symptoms, and meets the conditions.
    pub(crate) fn matches(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        self.has_symptom(&violation.symptom) && self.has_conditions_met(occurrence, violation)
    }

    fn has_symptom(&self, symptom: &SymptomKey) -> bool {
        for known in &self.symptoms {
            // "Stale read or lost write" resembles both. Once the failure is known to be one of the two, that
            // must not let the other join it.
            let has_definite_form =
                self.symptoms.iter().any(|other| other != known && other.forms().contains(known));
            if !has_definite_form && known.is_same_damage(symptom) {
                return true;
            }
        }
        false
    }

    /// Whether a violation has come with this system, these faults and these settings, whatever its symptom.
    /// A lost write without a necessary fault is another bug. A panic needs only the system, because it is
    /// known by its message.
    pub(super) fn has_conditions_met(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        let has_conditions =
            self.faults.is_subset(&violation.faults) && self.settings.is_subset(&occurrence.settings);
        self.system == occurrence.system && (violation.is_named_by_message || has_conditions)
    }
}
