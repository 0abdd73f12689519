//! Compares the failure of a run that several tests have shared with the lone runs of those tests.
//!
//! A lone run tells a shorter story, and has the same name whatever the neighbours of its test were. So it
//! takes the place of the shared run, but only for the violations that the same test has had in both. The
//! others may need a history that no single test has, and stay a failure of their own.

use super::occurrence::{Occurrence, SavedViolation};
use super::saved::{Saved, State};

/// Returns an occurrence without the violations that the `others` explain. Only an occurrence that
/// [awaits](Occurrence::awaits) lone runs can change.
pub(crate) fn remainder<'a>(
    occurrence: &Occurrence,
    others: impl Iterator<Item = &'a Occurrence>,
    saved: &Saved,
    tonight: &str,
) -> Occurrence {
    if occurrence.awaits.is_empty() {
        return occurrence.clone();
    }
    let lone: Vec<_> = others.filter(|other| may_be_shown_by(occurrence, other)).collect();

    let mut left = Vec::new();
    let mut is_explained = true;
    for violation in &occurrence.violations {
        let state = lone.iter().find_map(|run| shows(run, violation, saved, tonight));
        is_explained &= state.is_some();
        // An open violation stays, so that its consequences can join the failure of the lone run.
        if matches!(state, None | Some(State::Open)) {
            left.push(violation.clone());
        }
    }
    if is_explained { Occurrence { is_explained, ..occurrence.clone() } } else { occurrence.with(left) }
}

/// An earlier night may have had the same symptom from a bug that has been fixed since.
fn may_be_shown_by(occurrence: &Occurrence, other: &Occurrence) -> bool {
    !other.is_shared && other.system == occurrence.system && other.night >= occurrence.night
}

/// Looks in the occurrence of a lone run for a violation like the `shared` one, and returns its state. Two
/// violations are alike only if the committed files give them the same state.
fn shows(occurrence: &Occurrence, shared: &SavedViolation, saved: &Saved, tonight: &str) -> Option<State> {
    if !shared.suspects.iter().any(|case| occurrence.is_of_test_in(case)) {
        return None;
    }
    let state = saved.state(occurrence, shared, tonight);
    let is_alike = |own: &SavedViolation| {
        own.symptom.is_same_damage(&shared.symptom) && saved.state(occurrence, own, tonight) == state
    };
    occurrence.violations.iter().any(is_alike).then_some(state)
}
