//! A failure as a scenario file: what nights replay, and what a person commits to close it.
//!
//! ```toml
//! [regression]
//! system = "mykv"
//! violations = ["lost-write"]
//! closed = "2027-01-03"
//! reason = "fixed in 4f2a9c1"
//! programs = { system = "./mykv.toml" }
//! seed = 7
//!
//! [restart-1]
//! steps = "kill leader"
//! ```

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize, de};

use super::rate::Rate;
use super::symptom::SavedSymptom;
use crate::spec::RunSpec;
use crate::spec::scenario::REGRESSION;

/// All that is needed to provoke a failure again. Unlike a plan, it holds for any build, machine and checkout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Reproduction {
    /// The options that a scenario cannot have: `system`, `binary`, `other-version` and `bug`.
    pub programs: RunSpec,
    pub seed: u64,
    /// The faults of the scenario that need not take effect, because the failure occurred without them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub optional_faults: BTreeSet<String>,
    /// Whether outages that Raft has without PreVote or CheckQuorum are excused, as in the search that drew these faults.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub excuses_disruption: bool,
    /// How often the scenario has failed with new randomness, if shrinking has measured that.
    pub rate: Option<Rate>,
    /// The text of a scenario file, with the other options.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scenario: String,
}

/// A committed scenario, which closes the occurrences of its violations up to one night, and runs in every later one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Regression {
    pub system: String,
    pub violations: BTreeSet<SavedSymptom>,
    pub closed: Date,
    /// The ID of the occurrence from which it was made.
    #[serde(default)]
    pub occurrence: String,
    pub reason: String,
    #[serde(flatten)]
    pub reproduction: Reproduction,
}

impl Regression {
    pub(super) fn to_toml(&self) -> String {
        let mut header = self.clone();
        let scenario = std::mem::take(&mut header.reproduction.scenario);
        let order = [
            "system",
            "violations",
            "closed",
            "occurrence",
            "reason",
            "programs",
            "seed",
            "optional-faults",
            "excuses-disruption",
            "rate",
        ];
        format!("[{REGRESSION}]\n{}\n{scenario}", lines(&header, &order))
    }
}

/// Writes these fields of a table as TOML, each on one line.
pub(super) fn lines(table: &impl Serialize, names: &[&str]) -> String {
    let fields = serde_json::json!(table);
    let mut text = String::new();
    for &name in names {
        // A field that is not set has no value in TOML.
        if let Ok(value) = toml::Value::try_from(&fields[name]) {
            text += &format!("{name} = {value}\n");
        }
    }
    text
}

/// A day such as `2026-12-22`, with or without quotes. Its text sorts like the days.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Date(pub String);

impl<'de> Deserialize<'de> for Date {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        let text = match toml::Value::deserialize(value)? {
            toml::Value::String(text) => text,
            toml::Value::Datetime(date) => date.to_string(),
            _ => String::new(),
        };
        if crate::results::run_dir::start_of_day(&text).is_none() {
            return Err(de::Error::custom("write a date such as 2026-12-22"));
        }
        Ok(Self(text))
    }
}
