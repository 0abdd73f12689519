//! What a report says about each promise.

use evidence::text::count;

use super::system_name;
use super::test_results::{by_state, table_of};
use crate::failures::SeriesVerdict;
use crate::report::series::{Labelled, PromiseItem};
use crate::series::kinds::{PromiseResult, PromiseState};
use crate::series::report::summary::SeriesSummary;

impl SeriesSummary {
    /// The promises for the page, each with its tests.
    pub(super) fn promise_items(&self) -> Vec<PromiseItem> {
        let item = |promise: &PromiseResult| {
            let (label, verdict) = match promise.state {
                PromiseState::Held => ("held", Some(SeriesVerdict::Valid)),
                PromiseState::Broken => ("broken", Some(SeriesVerdict::Invalid)),
                PromiseState::NotTested => ("not tested", Some(SeriesVerdict::Unknown)),
                PromiseState::NotApplicable => ("not applicable", None),
            };
            let tests = table_of(promise.tests.iter().map(|test| (&*test.case, &test.row)));
            PromiseItem { label, verdict, statement: self.statement(promise), note: note(promise), tests }
        };
        self.promises.iter().map(item).collect()
    }

    /// The promises for a terminal. A user's test that is a promise of its own has a line only if that
    /// explains the verdict. Beside failures and in a night, the promises that have held are only counted.
    pub(super) fn promise_lines(&self) -> Vec<Labelled> {
        let is_brief = self.header.is_night() || !self.failures.is_empty();
        let mut lines = Vec::new();
        let mut held = 0;
        for promise in &self.promises {
            let is_gap = self.promise_gaps().any(|gap| std::ptr::eq(gap, promise));
            let label = match promise.state {
                PromiseState::NotTested if self.is_among_failures(promise) => continue,
                PromiseState::NotTested => "untested",
                PromiseState::NotApplicable if is_gap || (promise.promise.is_some() && !is_brief) => "n/a",
                _ if promise.promise.is_none() => continue,
                PromiseState::NotApplicable => continue,
                PromiseState::Broken => "broken",
                PromiseState::Held if is_brief && promise.unselected == 0 => {
                    held += 1;
                    continue;
                }
                PromiseState::Held => "held",
            };
            // Many promises can have one reason, which the line about their tests gives once.
            let note = if self.header.is_night() { note(promise) } else { without_reason(promise) };
            lines.push((label, format!("{} · {note}", self.statement(promise))));
        }
        lines.extend((held > 0).then(|| ("held", count(held, "promise"))));
        lines
    }

    /// One sentence for each promise that keeps a suite from passing.
    pub(super) fn promise_errors(&self) -> impl Iterator<Item = String> {
        self.promise_gaps().map(|gap| format!("“{}” was not tested: {}", self.statement(gap), note(gap)))
    }

    fn is_among_failures(&self, promise: &PromiseResult) -> bool {
        self.failures.iter().any(|failure| {
            let example = &failure.example;
            example.lead().symptom.is_untested_promise()
                && promise.obstacle().is_some_and(|test| test.case == example.case)
        })
    }

    /// Adds the system if the series tests several.
    fn statement(&self, promise: &PromiseResult) -> String {
        if self.promises.iter().all(|other| other.system == promise.system) {
            return promise.statement.clone();
        }
        format!("{}, on {}", promise.statement, system_name(&promise.system))
    }
}

/// What the tests and the control of a promise have shown, or why they have shown nothing.
fn note(promise: &PromiseResult) -> String {
    match (promise.state, promise.obstacle()) {
        (PromiseState::NotApplicable, Some(test)) => test.row.result.reason.clone() + &unselected(promise),
        (PromiseState::NotTested, Some(test)) => {
            format!("{}: {}", without_reason(promise), test.row.result.reason)
        }
        _ => without_reason(promise),
    }
}

fn without_reason(promise: &PromiseResult) -> String {
    let mut parts = Vec::new();
    match (promise.state, promise.obstacle()) {
        (PromiseState::NotTested, Some(test)) if test.is_excused => {
            parts.push(format!("{} was ended by the violation of another promise", test.case));
        }
        (PromiseState::NotTested, Some(test)) => {
            parts.push(format!("{} was {}", test.case, test.row.result.state));
        }
        _ => {
            let (excused, others): (Vec<_>, Vec<_>) = promise.tests.iter().partition(|test| test.is_excused);
            let mut counts = vec![by_state(&others.iter().map(|test| &test.row).collect::<Vec<_>>())];
            if !excused.is_empty() {
                counts.push(format!("{} ended by the violation of another promise", excused.len()));
            }
            counts.retain(|text| !text.is_empty());
            parts.extend((!counts.is_empty()).then(|| counts.join(", ")));
        }
    }

    if promise.state == PromiseState::Held {
        parts.extend(promise.control.map(|outcome| format!("control {outcome}")));
        parts.extend(promise.is_without_syncs().then(|| "without syncs".to_owned()));
    }
    if promise.state != promise.state_by_tests {
        parts.extend(promise.violated_in.iter().map(|case| format!("violated in a run of {case}")));
    }
    parts.join(" · ") + &unselected(promise)
}

fn unselected(promise: &PromiseResult) -> String {
    match promise.unselected {
        0 => String::new(),
        number => format!(" · {} not selected", count(number, "more test")),
    }
}
