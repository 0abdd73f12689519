//! What a night keeps track of: the failures that it has inherited, the effect of each committed file, and
//! the entry that it adds to the nightly state.
//!
//! A series that is no night has neither a state nor committed files, so its books are nearly empty.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use systems::error::Result;

use super::state::{Night, NightlyState};
use super::untested;
use crate::failures::{Acceptance, Failure, FaultNames, Occurrence, RunPurpose, State};
use crate::reproduce::replay::Replays;
use crate::series::journal::observations::{Observation, Observations, regression_name};
use crate::series::journal::{SeriesHeader, Shard};
use crate::series::kinds::{PromiseResult, PromiseState};

/// For this many nights, the report mentions a fault that the machine can no longer inject.
const LOST_FAULT_NIGHTS: usize = 30;

/// A committed acceptance, with the number of tonight's runs in which it has accepted a violation.
#[derive(Debug, Serialize)]
pub(crate) struct AcceptanceResult {
    pub file: String,
    #[serde(flatten)]
    pub acceptance: Acceptance,
    pub matches: usize,
}

/// Why a committed file has not had its effect.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Overlooked {
    /// It is not a TOML file in the right directory.
    File,
    /// It has this name of a kind, fault or setting, which does not exist.
    Name(String),
    /// No entry runs this system, which its scenario needs.
    System(String),
    /// Its scenario has not run with its faults in effect.
    Scenario,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Books {
    pub acceptances: Vec<AcceptanceResult>,
    /// The runs of each regression scenario, by its file. A single shard has only its own.
    pub regressions: BTreeMap<String, Replays>,
    /// The committed files that have not had their effect.
    pub overlooked: Vec<(String, Overlooked)>,
    /// The faults that earlier nights could inject, but some machine of this one cannot.
    pub lost_faults: FaultNames,
    /// The state that earlier nights have left.
    #[serde(skip)]
    pub earlier: NightlyState,
    /// What this series adds to that state.
    #[serde(skip)]
    pub tonight: Night,
}

impl Books {
    /// Opens the books, and returns the failures, which include the untested promises.
    pub(crate) fn open(
        header: &SeriesHeader,
        earlier: NightlyState,
        promises: &[PromiseResult],
        observations: &mut Observations,
    ) -> (Self, Vec<Failure>) {
        for promise in promises.iter().filter(|_| header.is_night()) {
            let closed = observations.saved.closed();
            if let Some(occurrence) = untested::occurrence(header, promise, promises, &earlier.nights, closed)
            {
                observations.add(Observation::Occurred(occurrence.into()));
            }
        }

        let mut failures = observations.failures(&header.label);
        // The state has only some occurrences of a frequent failure, and perhaps not the last one.
        for Failure { name, example, .. } in &mut failures {
            if let Some(last) = earlier.nights.iter().rfind(|night| night.hits.contains_key(name)) {
                example.night = last.night.clone().max(example.night.clone());
            }
        }

        // A few selected tests must not excuse the next whole night.
        let applicable = promises
            .iter()
            .filter(|promise| {
                promise.state_by_tests != PromiseState::NotApplicable && !promise.tests.is_empty()
            })
            .filter(|promise| promise.unselected == 0 || !promise.is_tested());
        let promises =
            applicable.map(|promise| (untested::key(header, promise), promise.is_tested())).collect();
        let tonight = Night { night: header.label.clone(), promises, ..Night::default() };
        let mut books = Self { earlier, tonight, ..Self::default() };
        books.add_failures(&failures, observations);
        books.add_faults(observations);
        books.add_committed(observations, header.shard == Shard::WHOLE);
        (books, failures)
    }

    fn add_failures(&mut self, failures: &[Failure], observations: &Observations) {
        for failure in failures.iter().filter(|failure| failure.state == State::Open) {
            self.tonight.failures.insert(failure.name.clone(), failure.example.id.clone());
            let passes = observations.replays_of_failure(failure).passes();
            self.tonight.passes.insert(failure.name.clone(), passes);
            if !failure.new.is_empty() {
                self.tonight.hits.insert(failure.name.clone(), hits(failure));
            }
        }
    }

    fn add_faults(&mut self, observations: &Observations) {
        self.tonight.faults = observations.injectable.clone().unwrap_or_default();
        for earlier in self.earlier.nights.iter().rev().take(LOST_FAULT_NIGHTS) {
            self.lost_faults.extend(&earlier.faults - &self.tonight.faults);
        }
        self.lost_faults.retain(|name| nemesis::faults::FAULTS.iter().any(|fault| fault.name == name));
    }

    /// Adds what tonight has shown about each acceptance and each regression scenario.
    fn add_committed(&mut self, observations: &Observations, is_whole: bool) {
        let Observations { saved, new, earlier, retired, unselected, .. } = observations;
        for (file, acceptance) in &saved.acceptances {
            let is_matched = |occurrence: &&Occurrence| {
                occurrence.violations.iter().any(|violation| {
                    acceptance.mismatches(occurrence, violation, &self.tonight.night).is_empty()
                })
            };
            let matches =
                count_runs(new.values().filter(|occurrence| !occurrence.is_explained).filter(is_matched));
            self.acceptances.push(AcceptanceResult {
                file: file.clone(),
                acceptance: acceptance.clone(),
                matches,
            });
        }

        for (file, regression) in &saved.regressions {
            let replays = observations.replays_of(&regression_name(file, regression));
            let system = &regression.signature.system;
            if replays.0.is_empty() && (regression.reproduction.retired || unselected.contains(system)) {
                continue;
            }
            if replays.0.is_empty() && retired.contains(system) {
                self.overlooked.push((file.clone(), Overlooked::System(system.clone())));
            } else if is_whole || !replays.0.is_empty() {
                if !replays.is_conclusive() {
                    self.overlooked.push((file.clone(), Overlooked::Scenario));
                }
                self.regressions.insert(file.clone(), replays);
            }
        }

        self.overlooked.extend(saved.ignored.iter().map(|file| (file.clone(), Overlooked::File)));
        // The nightly state may have kinds and faults from another version of the harness.
        let violations: Vec<_> = earlier.values().flat_map(|occurrence| &occurrence.violations).collect();
        for (file, name) in saved.unknown_names() {
            if !violations
                .iter()
                .any(|violation| violation.symptom.kind == *name || violation.faults.contains(name))
            {
                self.overlooked.push((file.clone(), Overlooked::Name(name.clone())));
            }
        }
    }

    /// Stores the failures of the night, and if that `is_whole`, its summary.
    pub(crate) fn store(
        &self,
        failures: &[Failure],
        observations: &Observations,
        is_whole: bool,
    ) -> Result<()> {
        let mut occurrences = BTreeMap::new();
        let recovered = self.earlier.recovered.iter().map(|occurrence| &occurrence.id);
        for id in failures.iter().flat_map(|failure| self.earlier.worth_storing(failure)).chain(recovered) {
            let whole = observations.new.get(id).or(observations.earlier.get(id));
            occurrences.extend(whole.map(|whole| (id, whole.clone())));
        }

        // Shards would name one failure differently, and the counts of one would overwrite those of the
        // others.
        if is_whole {
            for part in failures.iter().flat_map(Failure::occurrences) {
                if let Some(whole) = occurrences.get_mut(&part.id) {
                    whole.take_names(part);
                }
            }
        }
        occurrences.values().try_for_each(|occurrence| self.earlier.write(occurrence))?;
        // The state has got the failures of shared runs at once. The summary of an earlier night may name
        // one.
        for explained in observations.new.values().filter(|occurrence| occurrence.is_explained) {
            self.earlier.remove(explained)?;
        }
        for explained in observations.earlier.values().filter(|occurrence| occurrence.is_explained) {
            self.earlier.write(explained)?;
        }
        if is_whole { self.earlier.write_night(&self.tonight) } else { Ok(()) }
    }
}

/// The number of runs from which some occurrences come.
pub(crate) fn count_runs<'a>(occurrences: impl Iterator<Item = &'a Occurrence>) -> usize {
    let runs = occurrences.flat_map(|occurrence| occurrence.runs().map(|(seed, _)| (&occurrence.case, seed)));
    runs.collect::<BTreeSet<_>>().len()
}

/// The number of ordinary runs of this series that have a failure.
pub(crate) fn hits(failure: &Failure) -> usize {
    count_runs(failure.new.iter().filter(|occurrence| occurrence.source == RunPurpose::Ordinary))
}
