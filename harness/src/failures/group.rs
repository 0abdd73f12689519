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

use systems::names::is_plain_name;

use super::occurrence::{Occurrence, SavedViolation};
use super::saved::{Saved, State};
use super::signature::Signature;

/// Violations that have the same state, and fit one signature.
#[derive(Debug)]
pub(crate) struct Failure {
    /// Such as `lost-write-3fa2c1`. It is safe as a file name. During grouping, a new failure has an empty one.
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
    let mut parts = Vec::new();
    for occurrence in earlier {
        parts.extend(split_by_state(occurrence, false, saved, tonight));
    }
    for occurrence in new {
        parts.extend(split_by_state(occurrence, true, saved, tonight));
    }

    // First rebuild the failures that earlier reports have listed, so that tonight's violations cannot widen
    // their signatures. A violation that matches one of those takes its name.
    let listed = group(parts.iter().filter_map(OccurrencePart::listed).collect());
    for part in &mut parts {
        if part.state != State::Closed {
            part.take_listed_names(&listed);
        }
    }

    // Then group all violations. Those that still have no name form the new failures.
    let mut failures = group(parts);
    give_names(&mut failures, saved.closed());
    failures
}

fn split_by_state(whole: &Occurrence, is_new: bool, saved: &Saved, tonight: &str) -> Vec<OccurrencePart> {
    let closed = saved.closed();
    let mut parts = Vec::new();
    for state in [State::Open, State::Accepted, State::Closed] {
        let mut violations = whole.violations.clone();
        violations.retain(|violation| saved.state(whole, violation, tonight) == state);
        if state != State::Closed {
            // What outlives the closing of its failure is another failure, and needs another name.
            for violation in &mut violations {
                violation.failure.take_if(|name| closed.contains(name) || !is_plain_name(name));
            }
        }
        if !violations.is_empty() {
            parts.push(OccurrencePart { state, is_new, occurrence: whole.with(violations) });
        }
    }
    parts
}

/// The violations of one occurrence that have the same state.
struct OccurrencePart {
    state: State,
    is_new: bool,
    occurrence: Occurrence,
}

impl OccurrencePart {
    /// Returns its violations that have a name, if there are any.
    fn listed(&self) -> Option<Self> {
        let mut violations = self.occurrence.violations.clone();
        violations.retain(|violation| violation.failure.is_some());
        (!violations.is_empty()).then(|| Self { occurrence: self.occurrence.with(violations), ..*self })
    }

    /// Gives each violation without a name that of the first `listed` failure which it matches.
    fn take_listed_names(&mut self, listed: &[Failure]) {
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
fn group(mut parts: Vec<OccurrencePart>) -> Vec<Failure> {
    parts.sort_by_cached_key(|part| (part.state, rank_as_example(&part.occurrence)));
    let mut failures = Vec::<Failure>::new();
    for OccurrencePart { state, is_new, occurrence: mut rest } in parts {
        // Each round places a lead with its consequences. The first violation that is left is the next lead.
        while !rest.violations.is_empty() {
            let known =
                failures.iter_mut().find(|failure| failure.state == state && failure.takes_lead(&rest));
            if let Some(failure) = known {
                rest = failure.add(&rest, is_new);
            } else {
                let mut failure = Failure::new(state, &rest);
                rest = failure.add(&rest, is_new);
                failures.push(failure);
            }
        }
    }
    failures
}

/// The least occurrence is the best example.
fn rank_as_example(own: &Occurrence) -> impl Ord + use<> {
    let untested = own.shrunk.as_ref().map_or(usize::MAX, |shrunk| shrunk.untested.len());
    (
        // Its cause is known best.
        (!own.is_shrunk(), untested),
        // Others can join it: it fixes few settings, and shows the return of a closed failure if any does.
        (own.fixed.len(), own.lead().regression.is_none()),
        // It shows the most, with the fewest faults.
        (own.is_cut_short, Reverse(own.violations.len()), own.faults.len()),
        // The order must not depend on that of the shards.
        (own.night.clone(), own.seed),
    )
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
    /// A failure without occurrences, whose example is the lead of this one.
    fn new(state: State, occurrence: &Occurrence) -> Self {
        let lead = occurrence.lead();
        let name = lead.failure.clone().unwrap_or_default();
        Self {
            name,
            state,
            example: occurrence.with(vec![lead.clone()]),
            earlier: Vec::new(),
            new: Vec::new(),
        }
    }

    pub(crate) fn occurrences(&self) -> impl Iterator<Item = &Occurrence> {
        self.new.iter().chain(&self.earlier)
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

    /// Whether a violation matches its signature. The name of the violation plays no part.
    fn matches(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        Signature::of(&self.example).matches(occurrence, violation) && !self.would_hide_regression(violation)
    }

    /// The return of a closed failure must not hide among the violations of another.
    fn would_hide_regression(&self, violation: &SavedViolation) -> bool {
        let mut known = self.occurrences().flat_map(|occurrence| &occurrence.violations);
        violation.regression.is_some() && known.all(|earlier| earlier.regression != violation.regression)
    }

    fn takes_lead(&self, occurrence: &Occurrence) -> bool {
        let lead = occurrence.lead();
        match &lead.failure {
            // It leaves its failure only if shrinking has since found a condition that it does not meet.
            Some(name) => {
                *name == self.name && Signature::of(&self.example).has_conditions_met(occurrence, lead)
            }
            None => self.name.is_empty() && self.matches(occurrence, lead),
        }
    }

    /// Whether a violation follows a lead that this failure has taken.
    fn takes_consequence(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        if !Signature::of(&self.example).has_conditions_met(occurrence, violation) {
            return false;
        }
        match &violation.failure {
            Some(name) => *name == self.name,
            // A failure that has a name gets no new symptom.
            None if !self.name.is_empty() => false,
            None => occurrence.id == self.example.id || !self.would_hide_regression(violation),
        }
    }

    /// Adds the first violation of an occurrence and its possible consequences. Returns the rest.
    fn add(&mut self, occurrence: &Occurrence, is_new: bool) -> Occurrence {
        let (lead, others) = occurrence.violations.split_at(1);
        let (consequences, rest): (Vec<_>, _) =
            others.iter().cloned().partition(|other| self.takes_consequence(occurrence, other));
        let taken = [lead, &consequences].concat();
        let part = occurrence.with(taken);
        self.example.add_violations(&part);
        self.example.night = self.example.night.clone().max(part.night.clone());
        if is_new { &mut self.new } else { &mut self.earlier }.push(part);
        occurrence.with(rest)
    }

    fn has_given_its_name(&self) -> bool {
        self.occurrences().any(|occurrence| {
            occurrence.violations.iter().any(|violation| occurrence.name_for(violation, 0) == self.name)
        })
    }
}
