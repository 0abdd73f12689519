//! A failure: the occurrences that a report lists under one name.

use super::occurrence::{Occurrence, RunPurpose};
use super::saved::State;

/// Violations that have the same state, and fit one signature.
#[derive(Debug)]
pub(crate) struct Failure {
    /// Such as `lost-write-3fa2c1`. It is safe as a file name. A closed failure that no report has listed has
    /// an empty one.
    pub name: String,
    pub state: State,
    /// A test's occurrence, or else the one whose cause is known best. It has the violations of all others,
    /// and the night of the last.
    pub example: Occurrence,
    /// Its occurrences in earlier series and in this one, each with only the violations that belong here.
    pub earlier: Vec<Occurrence>,
    pub new: Vec<Occurrence>,
}

impl Failure {
    pub(crate) fn occurrences(&self) -> impl Iterator<Item = &Occurrence> {
        self.new.iter().chain(&self.earlier)
    }

    /// The occurrences that say in which cases it shows. A calibration only borrows the options of a case, so
    /// it counts only if nothing else has the failure.
    pub(crate) fn occurrences_in_cases(&self) -> impl Iterator<Item = &Occurrence> {
        let is_only_in_calibration = self.is_only_in_calibration();
        self.occurrences().filter(move |it| is_only_in_calibration || it.source != RunPurpose::Calibration)
    }

    pub(crate) fn is_only_in_calibration(&self) -> bool {
        self.occurrences().all(|occurrence| occurrence.source == RunPurpose::Calibration)
    }

    /// Its occurrences without those that another one [makes redundant](Occurrence::makes_redundant).
    pub(crate) fn distinct(&self) -> Vec<&Occurrence> {
        let mut distinct = Vec::<&Occurrence>::new();
        for occurrence in self.earlier.iter().chain(&self.new) {
            if !distinct.iter().any(|other| other.makes_redundant(occurrence)) {
                distinct.push(occurrence);
            }
        }
        distinct
    }
}
