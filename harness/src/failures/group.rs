//! Arranges violations into the failures that a report lists, and names them.
//!
//! One bug fails many runs, and breaks several properties in each. A report should list that bug once, under
//! the same name every night. Here are two nights:
//!
//! | night | violations of one run | listed as | by principle |
//! |---|---|---|---|
//! | Monday | a lost vote, then two leaders | both as `lost-vote-3fa2c1` | 1 |
//! | Tuesday | two leaders | `lost-vote-3fa2c1` | 2 |
//! | Tuesday | a lost vote, then a stale read | `lost-vote-3fa2c1` and `stale-read-77b0e4` | 2 |
//!
//! The first violation of a run is its *lead*. A failure's [`Signature`] has its symptoms, and its
//! *conditions*: the system, the faults that it needs, and settings of its suite entry such as `sync=off`.
//!
//! 1. A new failure takes a lead that matches its signature, and with that lead all later violations of the
//!    run that meet its conditions. They may be consequences, so their symptoms join the signature.
//! 2. Once a report has named a failure, it takes only violations that match its signature by themselves. So
//!    a name never comes to cover a new symptom, and failures with different names are never merged.
//! 3. A violation keeps its name while it meets the conditions. If shrinking shows that the lost vote needs a
//!    kill, the runs without one split off. The name stays with the violation from which it was derived.
//! 4. A violation that a regression scenario has found joins no failure that lacks one from that scenario,
//!    because it would hide there.
//! 5. A failure also answers to the name that each of its runs has by itself, because `harness close` may
//!    have got only the history of that run.
//!
//! All this is a guess about causes, but it cannot change tonight's status: each violation is first found to
//! be open, accepted or closed, and joins only others in the same [`State`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use systems::names::is_plain_name;

use super::failure::Failure;
use super::occurrence::{Occurrence, SavedViolation};
use super::saved::{Saved, State};
use super::shared;
use super::signature::Signature;

/// Returns the failures among the occurrences of earlier series and of this one, the open ones first.
pub(crate) fn failures<'a>(
    saved: &Saved,
    earlier: impl Iterator<Item = &'a Occurrence>,
    new: impl Iterator<Item = &'a Occurrence>,
    tonight: &str,
) -> Vec<Failure> {
    let mut recorded: Vec<_> = earlier.map(|occurrence| (occurrence, Origin::Earlier)).collect();
    recorded.extend(new.map(|occurrence| (occurrence, Origin::New)));

    let mut all = Vec::new();
    for &(occurrence, origin) in &recorded {
        let left = shared::remainder(occurrence, recorded.iter().map(|&(other, _)| other), saved, tonight);
        all.extend((!left.is_explained).then_some((left, origin)));
    }
    take_closed_names(&mut all, &saved.closed());

    let mut parts = Vec::new();
    for (occurrence, origin) in &all {
        parts.extend(split_by_state(occurrence, *origin, saved, tonight));
    }

    // Principle 2. Names are stored with the violations, so the named ones alone give the failures as earlier
    // reports have listed them.
    let listed = group(parts.iter().filter_map(Part::named_violations).collect());
    for part in parts.iter_mut().filter(|part| part.state != State::Closed) {
        part.take_names_from(&listed);
    }

    // Principle 1. The violations that still have no name form the new failures.
    let mut groups = group(parts);
    groups.iter_mut().for_each(Group::choose_simplest_test);
    assign_names(&mut groups, saved.closed());
    groups.into_iter().map(Group::into_failure).collect()
}

/// The series that an occurrence comes from.
#[derive(Clone, Copy)]
enum Origin {
    Earlier,
    New,
}

/// An occurrence with only those of its violations that have one state.
struct Part {
    state: State,
    origin: Origin,
    occurrence: Occurrence,
}

/// Principle 5. Renames each listed failure that was `closed` under the name of one of its runs.
fn take_closed_names(all: &mut [(Occurrence, Origin)], closed: &BTreeSet<String>) {
    let mut renamed = BTreeMap::new();
    for (occurrence, _) in all.iter() {
        for violation in &occurrence.violations {
            let Some(listed) = violation.failure.as_ref().filter(|name| !closed.contains(*name)) else {
                continue;
            };
            // A stepped run can repeat a closed one exactly, and then shows that the bug has returned.
            let own = occurrence.name_for(violation, 0);
            if closed.contains(&own) && !occurrence.despite.contains(&own) {
                renamed.insert(listed.clone(), own);
            }
        }
    }

    for violation in all.iter_mut().flat_map(|(occurrence, _)| &mut occurrence.violations) {
        if let Some(name) = violation.failure.as_ref().and_then(|listed| renamed.get(listed)) {
            violation.failure = Some(name.clone());
        }
    }
}

/// Divides an occurrence into its open, its accepted and its closed violations.
fn split_by_state(whole: &Occurrence, origin: Origin, saved: &Saved, tonight: &str) -> Vec<Part> {
    let closed_names = saved.closed();
    let mut parts = Vec::new();
    for state in [State::Open, State::Accepted, State::Closed] {
        let mut violations = whole.violations.clone();
        violations.retain(|violation| saved.state(whole, violation, tonight) == state);
        if state != State::Closed {
            // A violation that outlives the closing of its failure is another failure, and needs another
            // name. So does one from a forged file, whose name is not safe in a path.
            for violation in &mut violations {
                violation.failure.take_if(|name| closed_names.contains(name) || !is_plain_name(name));
            }
        }
        if !violations.is_empty() {
            parts.push(Part { state, origin, occurrence: whole.with(violations) });
        }
    }
    parts
}

impl Part {
    /// Returns a copy with only the violations that have a name; `None` if there are none.
    fn named_violations(&self) -> Option<Self> {
        let mut violations = self.occurrence.violations.clone();
        violations.retain(|violation| violation.failure.is_some());
        if violations.is_empty() {
            return None;
        }
        Some(Self { occurrence: self.occurrence.with(violations), ..*self })
    }

    /// Gives each unnamed violation the name of the first `listed` group that it matches. The occurrence
    /// then also takes the fixed settings of that group.
    fn take_names_from(&mut self, listed: &[Group]) {
        let Self { state, occurrence, .. } = self;
        for position in 0..occurrence.violations.len() {
            let violation = &occurrence.violations[position];
            if violation.failure.is_some() {
                continue;
            }
            let matches = |group: &&Group| group.state == *state && group.matches(occurrence, violation);
            let Some(group) = listed.iter().find(matches) else { continue };
            // Whichever entry has found the violation, the failure keeps the settings with which it was
            // listed.
            if !violation.is_named_by_message {
                occurrence.fixed.clone_from(&group.example.fixed);
            }
            occurrence.violations[position].failure.clone_from(&group.name);
        }
    }
}

/// Puts each violation into the first group that takes it, or else into a new one.
fn group(mut parts: Vec<Part>) -> Vec<Group> {
    // The first occurrence of a group becomes its example, and so defines its conditions.
    parts.sort_by_cached_key(|part| (part.state, rank_as_example(&part.occurrence)));
    let mut groups = Vec::<Group>::new();
    for Part { state, origin, occurrence: mut unplaced } in parts {
        // Each round places a lead with its consequences. The first violation that is left is the next lead.
        while !unplaced.violations.is_empty() {
            let taker = groups.iter().position(|group| group.state == state && group.takes_lead(&unplaced));
            let position = taker.unwrap_or_else(|| {
                groups.push(Group::new(state, &unplaced));
                groups.len() - 1
            });
            let (taken, left) = groups[position].divide(&unplaced);
            groups[position].add(taken, origin);
            unplaced = left;
        }
    }
    groups
}

/// The occurrence with the lowest rank is the best example.
fn rank_as_example(occurrence: &Occurrence) -> impl Ord + use<> {
    let untested = occurrence.shrunk.as_ref().map_or(usize::MAX, |shrunk| shrunk.untested.len());
    (
        // A test tells the clearest story. But it can join the return of a closed failure, and not the
        // other way round.
        (occurrence.lead().regression.is_none(), occurrence.is_shared, occurrence.test().is_none()),
        // Its cause is known best.
        (!occurrence.is_shrunk(), untested),
        // Others can join it, because it fixes few settings.
        occurrence.fixed.len(),
        // Its run can be studied.
        occurrence.is_surplus,
        // It shows the most, with the fewest faults.
        (occurrence.is_cut_short, Reverse(occurrence.violations.len()), occurrence.faults.len()),
        // The order must not depend on that of the shards.
        (occurrence.night.clone(), occurrence.seed),
    )
}

/// Gives each group that is not closed a name that no other has, and that is not `taken`.
fn assign_names(groups: &mut [Group], mut taken: BTreeSet<String>) {
    let mut unclosed: Vec<_> = groups.iter_mut().filter(|group| group.state != State::Closed).collect();
    // Principle 3. After a split, two groups have the same name, and the one that comes first here keeps it.
    unclosed.sort_by_cached_key(|group| (group.name.is_none(), !group.has_source_of_name()));
    for group in unclosed {
        let fresh = (0..).map(|attempt| group.example.name_for(group.example.lead(), attempt));
        let mut candidates = group.name.clone().into_iter().chain(fresh);
        let name = candidates.find(|name| !taken.contains(name)).expect("the candidates never end");
        group.set_name(&name);
        taken.insert(name);
    }
}

/// A [`Failure`] that is still collecting its violations.
struct Group {
    /// `None` if no report has listed it yet.
    name: Option<String>,
    state: State,
    example: Occurrence,
    earlier: Vec<Occurrence>,
    new: Vec<Occurrence>,
}

impl Group {
    /// Returns an empty group, whose example is the lead of this occurrence.
    fn new(state: State, occurrence: &Occurrence) -> Self {
        let lead = occurrence.lead();
        let example = occurrence.with(vec![lead.clone()]);
        Self { name: lead.failure.clone(), state, example, earlier: Vec::new(), new: Vec::new() }
    }

    fn occurrences(&self) -> impl Iterator<Item = &Occurrence> {
        self.new.iter().chain(&self.earlier)
    }

    /// Whether a violation has one of the symptoms of this group, and meets its conditions.
    fn matches(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        Signature::from_example(&self.example).matches(occurrence, violation)
            && !self.would_hide_regression(violation)
    }

    /// Principle 4.
    fn would_hide_regression(&self, violation: &SavedViolation) -> bool {
        let mut known = self.occurrences().flat_map(|occurrence| &occurrence.violations);
        violation.regression.is_some() && known.all(|earlier| earlier.regression != violation.regression)
    }

    /// Whether a violation has the same name as this group, or both have none, and meets its conditions.
    fn may_contain(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        violation.failure == self.name
            && Signature::from_example(&self.example).has_conditions_met(occurrence, violation)
    }

    /// Whether the lead of an occurrence belongs here.
    fn takes_lead(&self, occurrence: &Occurrence) -> bool {
        let lead = occurrence.lead();
        // A violation with a name has matched the signature when it got that name.
        let is_named = lead.failure.is_some();
        self.may_contain(occurrence, lead) && (is_named || self.matches(occurrence, lead))
    }

    /// Whether a later violation follows a lead that belongs here.
    fn takes_consequence(&self, occurrence: &Occurrence, violation: &SavedViolation) -> bool {
        let is_named = violation.failure.is_some();
        // The occurrence that founds a group has no others to hide among.
        let is_founder = occurrence.id == self.example.id;
        self.may_contain(occurrence, violation)
            && (is_named || is_founder || !self.would_hide_regression(violation))
    }

    /// Divides an occurrence into its lead with the consequences that follow it here, and the rest.
    fn divide(&self, occurrence: &Occurrence) -> (Occurrence, Occurrence) {
        let mut taken = vec![occurrence.lead().clone()];
        let mut left = Vec::new();
        for violation in &occurrence.violations[1..] {
            if self.takes_consequence(occurrence, violation) {
                taken.push(violation.clone());
            } else {
                left.push(violation.clone());
            }
        }
        (occurrence.with(taken), occurrence.with(left))
    }

    fn add(&mut self, occurrence: Occurrence, origin: Origin) {
        self.example.add_violations(&occurrence);
        if occurrence.night > self.example.night {
            self.example.night.clone_from(&occurrence.night);
        }
        match origin {
            Origin::Earlier => self.earlier.push(occurrence),
            Origin::New => self.new.push(occurrence),
        }
    }

    /// If several tests have shown the failure, makes the run that is easiest to understand the example,
    /// among those whose first symptom is like that of the present example.
    fn choose_simplest_test(&mut self) {
        if self.example.test().is_none() {
            return;
        }
        let symptom = self.example.lead().symptom.clone();
        let is_unfit = |occurrence: &Occurrence| {
            occurrence.test().is_none() || !occurrence.lead().symptom.is_same_damage(&symptom)
        };
        self.new.sort_by_key(|occurrence| {
            let flaws = (occurrence.is_shared, occurrence.is_surplus, occurrence.is_cut_short);
            (is_unfit(occurrence), flaws, occurrence.complexity())
        });

        if let Some(simplest) = self.new.first().filter(|simplest| !is_unfit(simplest)) {
            let former = std::mem::replace(&mut self.example, simplest.clone());
            self.example.add_violations(&former);
            // The other runs meet the conditions of the former example, but perhaps not those of this one.
            self.example.fixed = former.fixed;
        }
    }

    /// Whether it has the violation from which its name was derived.
    fn has_source_of_name(&self) -> bool {
        self.occurrences().any(|occurrence| {
            occurrence.violations.iter().any(|violation| Some(occurrence.name_for(violation, 0)) == self.name)
        })
    }

    /// Also stores the name with each violation, where the next night finds it.
    fn set_name(&mut self, name: &str) {
        self.name = Some(name.to_owned());
        for occurrence in self.earlier.iter_mut().chain(&mut self.new).chain([&mut self.example]) {
            for violation in &mut occurrence.violations {
                violation.failure.clone_from(&self.name);
            }
        }
    }

    fn into_failure(self) -> Failure {
        let Self { name, state, example, earlier, new } = self;
        Failure { name: name.unwrap_or_default(), state, example, earlier, new }
    }
}
