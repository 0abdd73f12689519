//! Arranges violations into the failures that a report lists.
//!
//! One bug fails many runs, and breaks several rules in each. Listing them together is a guess, but it cannot change a status:
//! each violation has its state before, and joins only others with the same state.

use std::cmp::Reverse;
use std::iter::repeat;

use super::occurrence::Occurrence;
use super::rule::Acceptance;
use super::saved::{Saved, State};

/// Occurrences with the same state, and with symptoms in common.
#[derive(Debug)]
pub(crate) struct Failure {
    pub state: State,
    /// The occurrence whose cause is known best, with the violations of all others, and with the night of the last.
    pub example: Occurrence,
    /// Its occurrences in earlier series, and in this one, each with only its violations that have this state.
    pub earlier: Vec<Occurrence>,
    pub new: Vec<Occurrence>,
}

/// Returns the failures among the occurrences of earlier series and of this one, the open ones first.
pub(crate) fn failures<'a>(
    saved: &Saved,
    earlier: impl Iterator<Item = &'a Occurrence>,
    new: impl Iterator<Item = &'a Occurrence>,
    tonight: &str,
) -> Vec<Failure> {
    let mut parts = Vec::new();
    for (whole, is_new) in earlier.zip(repeat(false)).chain(new.zip(repeat(true))) {
        for state in [State::Open, State::Accepted, State::Closed] {
            let mut violations = whole.violations.clone();
            violations.retain(|violation| saved.state(whole, violation, tonight) == state);
            let Some(lead) = violations.first() else { continue };
            let shrunk = whole.shrunk.clone().filter(|shrunk| shrunk.symptom == lead.symptom);
            parts.push((state, is_new, Occurrence { violations, shrunk, ..whole.clone() }));
        }
    }
    // The first occurrence of a failure becomes its example. The order does not depend on that of the shards.
    parts.sort_by_cached_key(|(state, _, part)| {
        let untested = part.shrunk.as_ref().map_or(usize::MAX, |shrunk| shrunk.untested.len());
        (
            *state,
            !part.is_shrunk(),
            untested,
            Reverse(part.violations.len()),
            part.faults.len(),
            part.night.clone(),
            part.seed,
        )
    });
    let mut failures = Vec::<Failure>::new();
    for (state, is_new, part) in parts {
        let position = failures.iter().position(|failure| failure.state == state && failure.takes(&part));
        let position = position.unwrap_or_else(|| {
            failures.push(Failure { state, example: part.clone(), earlier: Vec::new(), new: Vec::new() });
            failures.len() - 1
        });
        let Failure { example, earlier, new, .. } = &mut failures[position];
        example.add_violations(&part);
        example.night = example.night.clone().max(part.night.clone());
        if is_new { new.push(part) } else { earlier.push(part) }
    }
    failures
}

impl Failure {
    pub(crate) fn name(&self) -> String {
        self.example.name()
    }

    pub(crate) fn occurrences(&self) -> impl Iterator<Item = &Occurrence> {
        self.new.iter().chain(&self.earlier)
    }

    /// Whether an occurrence begins with one of its symptoms. If it came without a fault that the example needs, it has another
    /// cause, and gets its own scenario and its own rule.
    fn takes(&self, other: &Occurrence) -> bool {
        let (example, lead) = (&self.example, other.lead());
        example.system == other.system
            && example.symptoms().iter().any(|symptom| symptom.is_like(&lead.symptom))
            && (lead.is_named_by_message || example.needed().is_subset(&lead.faults))
    }

    /// The number of its occurrences that would stay open under the rules that `--accept` writes for the example.
    pub(crate) fn beyond_draft(&self) -> usize {
        let rules = Acceptance::drafts(&self.example, "").into_iter().map(|rule| (String::new(), rule));
        let drafted = Saved { rules: rules.collect(), ..Saved::default() };
        let stays_open = |own: &&Occurrence| {
            own.violations.iter().any(|violation| drafted.state(own, violation, "") == State::Open)
        };
        self.occurrences().filter(stays_open).count()
    }
}
