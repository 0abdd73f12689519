//! Compares the failure of a run that several tests have shared with the lone runs of those tests.
//!
//! A lone run tells a shorter story, and has the same name whatever the neighbours of its test were. So it
//! takes the place of the shared run, but only for the violations that the same test has had in both. The
//! others may need a history that no single test has, and stay a failure of their own.

use super::occurrence::{Occurrence, SavedViolation};
use super::saved::{Saved, State};

impl Occurrence {
    /// Returns what is left of it beside the `others`. Only one that [awaits](Self::awaits) lone runs
    /// changes.
    pub(crate) fn beside<'a>(
        &self,
        others: impl Iterator<Item = &'a Self>,
        saved: &Saved,
        tonight: &str,
    ) -> Self {
        if self.awaits.is_empty() {
            return self.clone();
        }
        let lone: Vec<_> = others.filter(|other| self.may_be_shown_by(other)).collect();

        let mut left = Vec::new();
        let mut is_explained = true;
        for violation in &self.violations {
            let state = lone.iter().find_map(|run| run.shows(violation, saved, tonight));
            is_explained &= state.is_some();
            // An open violation stays, so that its consequences can join the failure of the lone run.
            if matches!(state, None | Some(State::Open)) {
                left.push(violation.clone());
            }
        }
        if is_explained { Self { is_explained, ..self.clone() } } else { self.with(left) }
    }

    /// An earlier night may have had the same symptom from a bug that has been fixed since.
    fn may_be_shown_by(&self, other: &Self) -> bool {
        !other.is_shared && other.system == self.system && other.night >= self.night
    }

    /// Returns the state of its violation that is like this one of a shared run, if it has such a violation.
    /// The committed files must not tell the two apart.
    fn shows(&self, shared: &SavedViolation, saved: &Saved, tonight: &str) -> Option<State> {
        if !shared.suspects.iter().any(|case| self.is_of_test_in(case)) {
            return None;
        }
        let state = saved.state(self, shared, tonight);
        let is_alike = |own: &SavedViolation| {
            own.symptom.is_same_damage(&shared.symptom) && saved.state(self, own, tonight) == state
        };
        self.violations.iter().any(is_alike).then_some(state)
    }
}
