//! Arranges violations into the failures that a report lists, and names them.
//!
//! One bug fails many runs, and breaks several properties in each. Listing them together is a guess, but it
//! cannot change tonight's status: each violation gets its state first, and joins only others with the same
//! state.
//!
//! Names are stored with the violations, and a name never comes to cover more than it did at first. A later
//! violation gets the name only if it matches the failure's signature on its own, and failures with different
//! names are never merged. But a failure can split, if shrinking shows that some of its violations have
//! another cause. The part with the violation that gave the name then keeps it.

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
                parts.push(Part { state, is_new, occurrence: whole.with(violations) });
            }
        }
    }
    let listed = group(parts.iter().filter_map(Part::listed).collect());
    for part in parts.iter_mut().filter(|part| part.state != State::Closed) {
        part.join(&listed);
    }
    let mut failures = group(parts);
    give_names(&mut failures, closed);
    failures
}

/// The violations of one occurrence that have the same state.
struct Part {
    state: State,
    is_new: bool,
    occurrence: Occurrence,
}

impl Part {
    /// Returns its violations that have a name, if there are any.
    fn listed(&self) -> Option<Self> {
        let mut violations = self.occurrence.violations.clone();
        violations.retain(|violation| violation.failure.is_some());
        (!violations.is_empty()).then(|| Self { occurrence: self.occurrence.with(violations), ..*self })
    }

    /// Gives each violation without a name that of the first `listed` failure which it matches.
    fn join(&mut self, listed: &[Failure]) {
        let Self { state, occurrence, .. } = self;
        for position in 0..occurrence.violations.len() {
            let violation = &occurrence.violations[position];
            let matches =
                |failure: &&Failure| failure.state == *state && failure.matches(occurrence, violation);
            if violation.failure.is_none()
                && let Some(failure) = listed.iter().find(matches)
            {
                // Whichever entry has found it, the failure keeps the settings with which it was listed.
                if !violation.is_named_by_message {
                    occurrence.fixed.clone_from(&failure.example.fixed);
                }
                occurrence.violations[position].failure = Some(failure.name.clone());
            }
        }
    }
}

/// Groups violations that have the same name, or none. The first occurrence of a failure becomes its example.
fn group(mut parts: Vec<Part>) -> Vec<Failure> {
    // The order does not depend on that of the shards.
    parts.sort_by_cached_key(|Part { state, occurrence: own, .. }| {
        let untested = own.shrunk.as_ref().map_or(usize::MAX, |shrunk| shrunk.untested.len());
        (
            (*state, !own.is_shrunk(), untested, own.fixed.len(), own.lead().regression.is_none()),
            (own.is_cut_short, Reverse(own.violations.len()), own.faults.len()),
            (own.night.clone(), own.seed),
        )
    });
    let mut failures = Vec::<Failure>::new();
    for Part { state, is_new, occurrence: mut rest } in parts {
        while let Some(lead) = rest.violations.first() {
            let takes = |failure: &Failure| {
                failure.state == state
                    && failure.admits(&rest, lead)
                    && (lead.failure.is_some() || failure.matches(&rest, lead))
            };
            let position = failures.iter().position(takes).unwrap_or_else(|| {
                let (name, example) =
                    (lead.failure.clone().unwrap_or_default(), rest.with(vec![lead.clone()]));
                failures.push(Failure { name, state, example, earlier: Vec::new(), new: Vec::new() });
                failures.len() - 1
            });
            rest = failures[position].add(&rest, is_new);
        }
    }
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
        for occurrence in self.earlier.iter().chain(&self.new) {
            if !distinct.iter().any(|other| other.implies(occurrence)) {
                distinct.push(occurrence);
            }
        }
        distinct
    }

    /// Whether a violation looks like this failure, whatever name it has.
    fn matches(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        Signature::of(&self.example).matches(occurrence, violation) && self.has_regression_of(violation)
    }

    /// The return of a closed failure must not hide among the violations of another.
    fn has_regression_of(&self, violation: &SavedViolation) -> bool {
        let mut known = self.occurrences().flat_map(|own| &own.violations);
        violation.regression.is_none() || known.any(|own| own.regression == violation.regression)
    }

    /// Whether a violation may join it, perhaps as the consequence of another.
    fn admits(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        let is_known = violation.failure.is_some() || occurrence.id == self.example.id;
        violation.failure.as_deref().unwrap_or_default() == self.name
            && Signature::of(&self.example).can_explain(occurrence, violation)
            && (is_known || self.has_regression_of(violation))
    }

    /// Adds the first violation of an occurrence and its possible consequences. Returns the rest.
    fn add(&mut self, occurrence: &Occurrence, is_new: bool) -> Occurrence {
        let (lead, others) = occurrence.violations.split_at(1);
        let (consequences, rest): (Vec<_>, _) =
            others.iter().cloned().partition(|own| self.admits(occurrence, own));
        let taken = [lead, &consequences].concat();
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
