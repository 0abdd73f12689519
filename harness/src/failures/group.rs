//! Arranges violations into the failures that a report lists, and names these.
//!
//! One bug fails many runs, and breaks several properties in each. Listing them together is a guess, but it
//! cannot change tonight's status: each violation gets its state first, and joins only others with the same
//! state.
//!
//! Names are stored with the violations. Failures with different names are never merged, so each needs its
//! own commit. A failure can split, if shrinking shows that some of its violations have another cause. The
//! part with the violation that gave the name then keeps it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::iter::repeat;

use systems::names::is_plain_name;

use super::occurrence::{Occurrence, SavedViolation};
use super::saved::{Saved, State};
use super::signature::Signature;

/// Violations with the same state and signature.
#[derive(Debug)]
pub(crate) struct Failure {
    /// Such as `lost-write-3fa2c1`. It is safe as a file name.
    pub name: String,
    pub state: State,
    /// The occurrence whose cause is known best, with the violations of all others and the night of the last.
    pub example: Occurrence,
    /// Its occurrences in earlier series and in this one, each with only the violations that belong here.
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
    let closed = saved.closed();
    let mut parts = Vec::new();
    for (whole, is_new) in earlier.zip(repeat(false)).chain(new.zip(repeat(true))) {
        for state in [State::Open, State::Accepted, State::Closed] {
            let mut violations = whole.violations.clone();
            violations.retain(|violation| saved.state(whole, violation, tonight) == state);
            // What outlives the closing of its failure is another failure.
            for violation in violations.iter_mut().filter(|_| state != State::Closed) {
                violation.failure.take_if(|name| closed.contains(name) || !is_plain_name(name));
            }
            if !violations.is_empty() {
                parts.push((state, is_new, whole.with(violations)));
            }
        }
    }
    // The first occurrence of a failure becomes its example. The order does not depend on that of the shards.
    parts.sort_by_cached_key(|(state, _, part)| {
        let untested = part.shrunk.as_ref().map_or(usize::MAX, |shrunk| shrunk.untested.len());
        (
            (*state, !part.is_shrunk(), untested, part.fixed.len()),
            (Reverse(part.violations.len()), part.faults.len()),
            (part.night.clone(), part.seed),
        )
    });
    let mut failures = Vec::<Failure>::new();
    for (state, is_new, mut part) in parts {
        while let Some(lead) = part.violations.first() {
            let fitting = (0..failures.len())
                .filter(|&nth| failures[nth].state == state && failures[nth].takes(&part, lead));
            let has_other_name = |&nth: &usize| lead.failure.as_ref() != Some(&failures[nth].name);
            let position = fitting.min_by_key(has_other_name).unwrap_or_else(|| {
                let example = part.with(vec![lead.clone()]);
                failures.push(Failure { name: String::new(), state, example, earlier: vec![], new: vec![] });
                failures.len() - 1
            });
            part = failures[position].add(&part, is_new);
        }
    }
    give_names(&mut failures, closed);
    failures
}

/// Gives each failure that is not closed a name that no other has, and that is not `taken`.
fn give_names(failures: &mut [Failure], mut taken: BTreeSet<String>) {
    let mut listed = Vec::from_iter(failures.iter_mut().filter(|failure| failure.state != State::Closed));
    listed.sort_by_cached_key(|failure| (failure.name.is_empty(), !failure.has_given_its_name()));
    for Failure { name, example, earlier, new, .. } in listed {
        let mut attempt = 0;
        while name.is_empty() || !taken.insert(name.clone()) {
            *name = example.name_for(example.lead(), attempt);
            attempt += 1;
        }
        for occurrence in earlier.iter_mut().chain(new).chain([example]) {
            for violation in &mut occurrence.violations {
                violation.failure = Some(name.clone());
            }
        }
    }
}

impl Failure {
    pub(crate) fn occurrences(&self) -> impl Iterator<Item = &Occurrence> {
        self.new.iter().chain(&self.earlier)
    }

    /// Its occurrences without those that another one [implies](Occurrence::implies).
    pub(crate) fn distinct(&self) -> Vec<&Occurrence> {
        let mut distinct = Vec::<&Occurrence>::new();
        for occurrence in self.occurrences() {
            if !distinct.iter().any(|other| other.implies(occurrence)) {
                distinct.push(occurrence);
            }
        }
        distinct
    }

    /// Whether a violation belongs to this failure.
    fn takes(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        let was_listed_here = violation.failure.as_ref() == Some(&self.name);
        self.admits(occurrence, violation)
            && (was_listed_here || Signature::of(&self.example).matches(occurrence, violation))
    }

    /// Whether a violation may join it, as the consequence of another.
    fn admits(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        let has_other_name = violation.failure.as_ref().is_some_and(|name| *name != self.name);
        (self.name.is_empty() || !has_other_name)
            && Signature::of(&self.example).can_explain(occurrence, violation)
    }

    /// Adds the first violation of an occurrence and its possible consequences. Returns the rest.
    fn add(&mut self, occurrence: &Occurrence, is_new: bool) -> Occurrence {
        let (mut taken, mut rest) = (Vec::new(), Vec::new());
        for violation in occurrence.violations.iter().cloned() {
            if !taken.is_empty() && !self.admits(occurrence, &violation) {
                rest.push(violation);
                continue;
            }
            if let Some(name) = &violation.failure {
                self.name.clone_from(name);
            }
            taken.push(violation);
        }
        let part = occurrence.with(taken);
        self.example.add_violations(&part);
        self.example.night = self.example.night.clone().max(part.night.clone());
        if is_new { &mut self.new } else { &mut self.earlier }.push(part);
        occurrence.with(rest)
    }

    fn has_given_its_name(&self) -> bool {
        self.occurrences()
            .any(|own| own.violations.iter().any(|violation| own.name_for(violation, 0) == self.name))
    }
}
