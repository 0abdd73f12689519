//! Limits what a night keeps of a frequent failure.
//!
//! A broken build or an accepted bug can fail thousands of runs, each of several megabytes. After the first
//! few, a further one teaches nothing. So an occurrence is kept in one of three forms:
//!
//! - With its run, if its failure has few runs so far, or only it can be the example, or it has a new symptom
//!   or test.
//! - As a repetition, which has little more than a seed, if whatever accepts or closes an earlier occurrence
//!   also settles this one.
//! - Otherwise whole, but without its run.
//!
//! The invariant: the form of an occurrence changes neither the status of the night nor its counts.

use std::collections::{BTreeMap, BTreeSet};

use crate::failures::{self, Failure, Occurrence, Repetition, Saved};
use crate::series::journal::observations::{Observation, Observations};

/// The number of runs that a night keeps of one failure, and of each other symptom of a case.
pub(crate) const RUNS_MAX: usize = 10;

/// Returns what the journal gets of a new occurrence. Its run is needed only if that names the run.
pub(crate) fn observation(observed: &Observations, occurrence: Occurrence) -> Observation {
    let occurrence = Occurrence { despite: observed.saved.closed(), is_surplus: true, ..occurrence };
    if needs_run(observed, &occurrence) {
        return Observation::Occurred(Occurrence { is_surplus: false, ..occurrence }.into());
    }

    match observed.new.values().find(|first| is_repetition(&observed.saved, first, &occurrence)) {
        Some(first) => {
            let repetition = Repetition { seed: occurrence.seed, combinations: occurrence.combinations };
            Observation::Repeated { id: first.id.clone(), repetition }
        }
        None => Observation::Occurred(Occurrence { run: None, ..occurrence }.into()),
    }
}

/// Whether one of the failures to which an occurrence belongs would lack something without its run.
fn needs_run(observed: &Observations, occurrence: &Occurrence) -> bool {
    if let Some(known) = observed.new.get(&occurrence.id) {
        return !known.is_surplus;
    }

    // Only these are grouped, so the work does not grow with the number of failed runs.
    let with_runs = observed.new.values().filter(|other| other.run.is_some()).chain([occurrence]);
    let listed = failures::failures(&observed.saved, observed.earlier.values(), with_runs, &occurrence.night);

    listed.iter().any(|Failure { example, new, .. }| {
        let (own, others): (Vec<_>, Vec<_>) = new.iter().partition(|part| part.id == occurrence.id);
        let Some(part) = own.first() else { return false };
        let known: BTreeSet<_> = others.iter().flat_map(|other| other.symptoms()).collect();
        others.len() < RUNS_MAX
            || example.id == part.id
            || !part.symptoms().is_subset(&known)
            || others.iter().all(|other| other.test() != part.test())
    })
}

/// Whether a report may count the `later` occurrence as another run of the `first`.
fn is_repetition(saved: &Saved, first: &Occurrence, later: &Occurrence) -> bool {
    if (&first.case, first.source, &first.despite) != (&later.case, later.source, &later.despite) {
        return false;
    }
    let violations = with_acceptances(saved, later);
    // An accepted violation needs no further commit, so its faults do not matter.
    let is_accepted = violations.values().all(|matching| !matching.is_empty());
    (is_accepted || first.makes_redundant(later)) && with_acceptances(saved, first) == violations
}

/// The symptoms of an occurrence, each with the positions of the acceptances that match it.
fn with_acceptances(saved: &Saved, occurrence: &Occurrence) -> BTreeMap<String, Vec<usize>> {
    let mut violations = BTreeMap::new();
    for violation in &occurrence.violations {
        let matches = |&acceptance: &usize| {
            saved.acceptances[acceptance].1.mismatches(occurrence, violation, &occurrence.night).is_empty()
        };
        violations
            .insert(violation.symptom.to_string(), (0..saved.acceptances.len()).filter(matches).collect());
    }
    violations
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};
    use rand_pcg::Pcg64Mcg;

    use super::*;
    use crate::failures::State;
    use crate::failures::tests::occurrence;

    const TONIGHT: &str = "2027-01-05";
    const RUNS: u64 = 150;

    fn draw(seed: u64, rng: &mut Pcg64Mcg) -> Occurrence {
        let symptoms: [&[&str]; 3] =
            [&["lost-write"], &["lost-write", "aborted-read"], &["node-crashed: panic"]];
        // The rare symptom must not vanish among the frequent ones.
        let symptoms = if seed == RUNS - 1 {
            &["lost-write", "term-decreased"]
        } else {
            *symptoms.choose(rng).expect("one")
        };
        let mut faults = vec!["kill"];
        faults.extend(["pause", "partition", "power-loss"].into_iter().filter(|_| rng.random()));
        Occurrence {
            id: seed.to_string(),
            seed,
            run: Some("a run".into()),
            ..occurrence(TONIGHT, symptoms, &faults)
        }
    }

    fn is_open(saved: &Saved, occurrence: &Occurrence) -> bool {
        occurrence
            .violations
            .iter()
            .any(|violation| saved.state(occurrence, violation, TONIGHT) == State::Open)
    }

    #[test]
    fn few_runs_are_kept_but_all_are_counted_and_none_hides_behind_an_acceptance() {
        for seed in 0..5 {
            let rng = &mut Pcg64Mcg::seed_from_u64(seed);
            let directory = tempfile::tempdir().expect("a temporary directory");
            let accept = |occurrences: &[Occurrence]| {
                failures::accept(directory.path(), occurrences, "known", false).expect("it has faults");
                Saved::read(directory.path()).expect("our own files")
            };

            let saved = accept(&[occurrence(TONIGHT, &["lost-write"], &["kill", "pause"])]);
            let mut observed = Observations { saved, ..Observations::default() };
            let all: Vec<_> = (0..RUNS).map(|seed| draw(seed, rng)).collect();
            for occurrence in &all {
                observed.add(observation(&observed, occurrence.clone()));
            }

            let counted = observed.new.values().flat_map(Occurrence::runs).count();
            let open = observed.new.values().filter(|known| is_open(&observed.saved, known));
            assert_eq!(counted, all.len());
            assert_eq!(
                open.flat_map(Occurrence::runs).count(),
                all.iter().filter(|occurrence| is_open(&observed.saved, occurrence)).count()
            );

            let listed = observed.failures(TONIGHT);
            assert!(observed.new[&(RUNS - 1).to_string()].run.is_some());
            assert!(
                observed.new.values().filter(|known| known.run.is_some()).count()
                    <= listed.len() * (RUNS_MAX + 1)
            );
            assert!(
                observed.new.len() < all.len() / 2
                    && listed.iter().all(|failure| !failure.example.is_surplus)
            );

            // What settles the listed occurrences must settle their repetitions too.
            let mut saved = observed.saved.clone();
            for failure in listed.iter().filter(|failure| failure.state == State::Open) {
                saved = accept(&failure.distinct().into_iter().cloned().collect::<Vec<_>>());
            }
            assert!(all.iter().all(|occurrence| !is_open(&saved, occurrence)));
        }
    }
}
