//! A failure as a scenario file: what nights replay, and what a person commits to close it.
//!
//! ```toml
//! [regression]
//! failure = "lost-write-3fa2c1"
//! system = "mykv"
//! violations = ["lost-write"]
//! faults = ["kill"]
//! reason = "fixed in 4f2a9c1"
//! programs = { system = "./mykv.toml" }
//! seed = 7
//!
//! [restart-1]
//! steps = "kill leader"
//! ```

use serde::{Deserialize, Deserializer, Serialize, de};

use super::occurrence::{Occurrence, SavedViolation};
use super::reproduction::Reproduction;
use super::signature::Signature;
use crate::spec::scenario::REGRESSION;

/// The fields of `[regression]`, in their order in the file.
pub(super) const FIELDS: [&str; 12] = [
    "failure",
    "system",
    "violations",
    "faults",
    "settings",
    "reason",
    "programs",
    "seed",
    "optional-faults",
    "excuses-disruption",
    "rate",
    "retired",
];

/// A committed scenario, which closes one failure and is replayed every night.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Regression {
    /// The name of that failure. It also identifies this file, which may be renamed and edited.
    pub failure: String,
    #[serde(flatten)]
    pub signature: Signature,
    pub reason: String,
    #[serde(flatten)]
    pub reproduction: Reproduction,
}

impl Regression {
    /// Whether it closes a violation. No date decides that: the fix comes with this file, so a run that had
    /// the file also had the fix.
    ///
    /// A violation that a report has listed goes by its name. The signature may lack its symptom, if this
    /// file was written from the history of another run of the same failure.
    pub(super) fn closes(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        let is_meant = match &violation.failure {
            Some(name) => *name == self.failure,
            None => self.signature.matches(occurrence, violation),
        };
        is_meant && !occurrence.despite.contains(&self.failure)
    }

    pub(super) fn to_toml(&self) -> String {
        format!("[{REGRESSION}]\n{}\n{}", lines(self, &FIELDS), self.reproduction.scenario)
    }
}

/// Writes the number of the format and these fields of a table as TOML, each on one line.
pub(super) fn lines(table: &impl Serialize, names: &[&str]) -> String {
    let fields = serde_json::json!(table);
    let mut text = format!("format = {}\n", crate::formats::COMMITTED.number);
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
