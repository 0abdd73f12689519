//! What the journals of a series say about failures: the inputs of [`crate::failures`], and the results of
//! replays.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::encode::digest;
use crate::failures::{self, Failure, FaultNames, Occurrence, Regression, Repetition, Saved, shared};
use crate::reproduce::replay::{Replay, Replays};

/// A line of the journal about failures.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Observation {
    /// A night begins or resumes with these committed files, on a machine that can inject these faults.
    Start { saved: Saved, faults: FaultNames },
    /// An occurrence from the nightly state, or from a series that was killed before its report.
    Earlier(Box<Occurrence>),
    /// A run has failed. Shrinking writes the occurrence again, with its smallest scenario.
    Occurred(Box<Occurrence>),
    /// A run has failed in the same way as the occurrence with this ID.
    Repeated { id: String, repetition: Repetition },
    /// A replay of the occurrence with this [name](Occurrence::own_name), or of a
    /// [regression scenario](regression_name).
    Replayed { name: String, replay: Replay },
    /// No entry of the night runs this system.
    Retired(String),
    /// A note for the report about the occurrence with this ID.
    Remark { id: String, text: String },
    /// The result of replaying the record of the occurrence with this ID, as text for the report.
    Compared { id: String, text: String },
    /// The time that replays and shrinking have used so far.
    Spent(Duration),
}

/// The sum of some observations.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    pub saved: Saved,
    /// The faults that every machine of the night could inject.
    pub injectable: Option<FaultNames>,
    /// The occurrences by their ID. None is in both maps.
    pub earlier: BTreeMap<String, Occurrence>,
    pub new: BTreeMap<String, Occurrence>,
    pub replays: BTreeMap<String, Replays>,
    /// The systems that have failures or regression scenarios, but no entry.
    pub retired: BTreeSet<String>,
    /// The same for a night of selected entries, which cannot tell whether a system has left the suite.
    pub unselected: BTreeSet<String>,
    pub remarks: BTreeMap<String, String>,
    pub comparisons: BTreeMap<String, String>,
    pub spent: Duration,
}

impl Observations {
    pub(crate) fn add(&mut self, observation: Observation) {
        match observation {
            Observation::Start { saved, faults } => {
                self.saved = saved;
                self.injectable = Some(self.injectable.as_ref().unwrap_or(&faults) & &faults);
            }
            // After the first report of a night, the nightly state has its occurrences too, with their names.
            Observation::Earlier(occurrence) => {
                match self.new.get_mut(&occurrence.id).or(self.earlier.get_mut(&occurrence.id)) {
                    Some(known) => known.take_names(&occurrence),
                    None => drop(self.earlier.insert(occurrence.id.clone(), *occurrence)),
                }
            }
            Observation::Occurred(mut occurrence) => {
                occurrence.despite = self.saved.closed();
                if let Some(known) = self.earlier.remove(&occurrence.id).or(self.new.remove(&occurrence.id)) {
                    occurrence.take_names(&known);
                    occurrence.despite = known.despite;
                    occurrence.repetitions = known.repetitions;
                }
                self.new.insert(occurrence.id.clone(), *occurrence);
            }
            Observation::Repeated { id, repetition } => {
                if let Some(first) = self.new.get_mut(&id) {
                    Arc::make_mut(&mut first.repetitions).push(repetition);
                }
            }
            Observation::Retired(system) => drop(self.retired.insert(system)),
            Observation::Replayed { name, replay } => self.replays.entry(name).or_default().0.push(replay),
            Observation::Remark { id, text } => drop(self.remarks.insert(id, text)),
            Observation::Compared { id, text } => drop(self.comparisons.insert(id, text)),
            Observation::Spent(time) => self.spent = self.spent.max(time),
        }
    }

    pub(crate) fn failures(&self, tonight: &str) -> Vec<Failure> {
        let mut all = failures::failures(&self.saved, self.earlier.values(), self.new.values(), tonight);
        for Failure { example, .. } in &mut all {
            example.reproduction.retired |= self.retired.contains(&example.system);
        }
        all
    }

    /// The occurrences of shared runs whose tests have not all run alone, as far as is known here.
    pub(crate) fn unsettled(&self, tonight: &str) -> Vec<Occurrence> {
        let all = || self.earlier.values().chain(self.new.values());
        let shared = all().filter(|occurrence| !occurrence.awaits.is_empty() && !occurrence.is_explained);
        shared.map(|occurrence| shared::remainder(occurrence, all(), &self.saved, tonight)).collect()
    }

    /// Makes final what the lone runs have shown about shared ones, so that no later run can explain them.
    pub(crate) fn settle(&mut self, tonight: &str, has_run: &dyn Fn(&str) -> bool) {
        for mut occurrence in self.unsettled(tonight) {
            if occurrence.is_explained || occurrence.awaits.iter().all(|case| has_run(case)) {
                occurrence.awaits.clear();
                let map =
                    if self.new.contains_key(&occurrence.id) { &mut self.new } else { &mut self.earlier };
                map.insert(occurrence.id.clone(), occurrence);
            }
        }
    }

    /// The replays of an open failure. Shrinking may have given it another example since.
    pub(crate) fn replays_of_failure(&self, failure: &Failure) -> Replays {
        Replays(
            failure.earlier.iter().flat_map(|occurrence| self.replays_of(&occurrence.own_name()).0).collect(),
        )
    }

    pub(crate) fn replays_of(&self, name: &str) -> Replays {
        self.replays.get(name).cloned().unwrap_or_default()
    }
}

/// The name under which the runs of a regression scenario are journaled. A file that is edited before its
/// night resumes gets another, and so runs again.
pub(crate) fn regression_name(file: &str, regression: &Regression) -> String {
    format!("{file} {:.8}", digest(regression))
}
