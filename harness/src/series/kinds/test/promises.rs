//! Sums up the results of the tests by [promise](Promise), for each system.
//!
//! The invariant: a promise has held only if a test has passed that could have shown it broken. So it needs a
//! pass, a pass of each test that any correct store stages, and if some of its tests have controls, a pass of
//! one of those. Only a feature that the store lacks takes a test out of that. No control may have run in
//! vain, because then the faults miss a part of the state, whatever the other controls have shown.

use checkers::finding::ViolationKind;
use serde::Serialize;

use super::RuleResult;
use crate::series::journal::test_result::{ControlOutcome, Feature, TestState};
use crate::series::suite::Case;
use crate::spec::RunSpec;
use crate::spec::promise::Promise;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PromiseState {
    Held,
    /// One of its tests has failed, or another run has violated it.
    Broken,
    NotTested,
    /// The store lacks a feature for each of its tests.
    NotApplicable,
}

/// What the tests of one promise have shown about one system.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PromiseResult {
    /// The options that select the system.
    #[serde(rename = "options")]
    pub system: RunSpec,
    /// The short name of the promise, or else that of the test that is a promise of its own.
    pub name: String,
    pub statement: String,
    #[serde(skip)]
    pub promise: Option<Promise>,
    pub state: PromiseState,
    /// The strongest outcome of its controls.
    pub control: Option<ControlOutcome>,
    /// Its rules, each with the name of its case.
    #[serde(skip)]
    pub tests: Vec<(String, RuleResult)>,
    /// The position among these of the test that shows best why it was not tested, or does not apply.
    #[serde(skip)]
    obstacle: Option<usize>,
}

/// Returns the promises of these cases, each of which comes with the results of its rules. Those of one
/// system are adjacent.
pub(crate) fn promises<'a>(cases: impl Iterator<Item = (&'a Case, &'a [RuleResult])>) -> Vec<PromiseResult> {
    let mut all = Vec::<PromiseResult>::new();
    let mut systems = Vec::new();
    for (case, rules) in cases {
        let system = case.system();
        for row in rules {
            let name = row.rule.promise.map_or(&*row.test, |promise| <&str>::from(promise));
            let known = all.iter().position(|known| known.name == name && known.system == system);
            let position = known.unwrap_or_else(|| {
                all.push(PromiseResult::new(&system, name, row));
                all.len() - 1
            });
            all[position].tests.push((case.name.clone(), row.clone()));
        }
        systems.push(system);
    }

    all.iter_mut().for_each(PromiseResult::decide);
    all.sort_by_key(|result| {
        (systems.iter().position(|system| *system == result.system), result.promise.is_none(), result.promise)
    });
    all
}

impl PromiseResult {
    fn new(system: &RunSpec, name: &str, first: &RuleResult) -> Self {
        let promise = first.rule.promise;
        Self {
            system: system.clone(),
            name: name.to_owned(),
            statement: promise.map_or(&*first.rule.statement, |promise| promise.statement()).to_owned(),
            promise,
            state: PromiseState::NotTested,
            control: None,
            tests: Vec::new(),
            obstacle: None,
        }
    }

    fn decide(&mut self) {
        let rows: Vec<_> = self.tests.iter().map(|(_, row)| row).collect();
        self.control = rows.iter().filter_map(|row| row.control).max();
        (self.state, self.obstacle) = decide(&rows);
    }

    /// Takes account of a violation in any run of this case.
    pub(crate) fn note_violation(&mut self, case: &Case, kind: ViolationKind) {
        let is_violated = self.promise.is_some_and(|promise| promise.rules_out(kind));
        if is_violated && self.state == PromiseState::Held && self.system == case.system() {
            self.state = PromiseState::Broken;
        }
    }

    /// Whether it is broken although none of its own tests has failed.
    pub(crate) fn is_broken_elsewhere(&self) -> bool {
        self.state == PromiseState::Broken
            && self.tests.iter().all(|(_, row)| row.result.state != TestState::Failed)
    }

    /// The test that shows best why the promise was not tested, or does not apply, with the name of its case.
    pub(crate) fn obstacle(&self) -> Option<&(String, RuleResult)> {
        self.tests.get(self.obstacle?)
    }

    /// Whether kills have replaced the power losses of a test that has passed.
    pub(crate) fn is_without_syncs(&self) -> bool {
        self.tests.iter().any(|(_, row)| row.result.state == TestState::Passed && row.result.is_without_syncs)
    }

    /// Whether its tests have run and have shown something.
    pub(crate) fn is_tested(&self) -> bool {
        matches!(self.state, PromiseState::Held | PromiseState::Broken)
    }
}

/// Returns the state of a promise with these rules, and the position of its obstacle.
fn decide(rows: &[&RuleResult]) -> (PromiseState, Option<usize>) {
    let state = |position: usize| rows[position].result.state;
    if (0..rows.len()).any(|position| state(position) == TestState::Failed) {
        return (PromiseState::Broken, None);
    }

    let applies = |&position: &usize| matches!(rows[position].result.lacks, None | Some(Feature::Events(_)));
    let applicable: Vec<_> = (0..rows.len()).filter(applies).collect();
    if applicable.is_empty() {
        return (PromiseState::NotApplicable, Some(0));
    }

    let controlled: Vec<_> =
        applicable.iter().copied().filter(|&position| rows[position].has_control).collect();
    let essential = applicable.iter().filter(|&&it| rows[it].rule.must_stage || rows[it].is_powerless);
    let mut groups = essential.map(std::slice::from_ref).chain([&controlled[..], &applicable]);
    let without_pass =
        groups.find(|group| !group.is_empty() && group.iter().all(|&it| state(it) != TestState::Passed));
    match without_pass {
        // A test that has run says more than one that was skipped.
        Some(group) => {
            (PromiseState::NotTested, group.iter().copied().min_by_key(|&position| state(position)))
        }
        None => (PromiseState::Held, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::series::journal::tally::Tally;
    use crate::series::kinds::Skip;
    use crate::series::suite::Test;
    use crate::spec::test_file::{Control, Rule};

    /// Returns a test from a word of the table below. `!` marks `must-stage`, `+` a control that was caught,
    /// and `-` one that has run in vain.
    fn row(word: &str) -> RuleResult {
        let result = match word.trim_end_matches(['!', '+', '-']) {
            "passed" => TestState::Passed.because(word),
            "failed" => TestState::Failed.because(word),
            "unstaged" => TestState::NotStaged.because(word),
            "ruled-out" => Skip::NoFaultyDisk.to_result(),
            "unseen" => Skip::NoEvidence(String::new()).to_result(),
            "no-lease" => Skip::NoLease { is_measured: true }.to_result(),
            _ => panic!("there is no test `{word}`"),
        };
        let mut tally = Tally { test_results: [(String::new(), result)].into(), ..Tally::default() };
        tally.control.in_vain = 3;
        tally.control.outcome = word.ends_with('+').then_some(ControlOutcome::Caught);
        let control = word.ends_with(['+', '-']).then(|| Control::ForgetsAt(String::new()));
        let rule = Rule { must_stage: word.ends_with('!'), ..Rule::default() };
        RuleResult::new(&Test { control, ..Test::default() }, &rule, &tally)
    }

    #[test]
    fn a_promise_holds_only_by_tests_that_could_have_failed() {
        use PromiseState::{Broken, Held, NotApplicable, NotTested};
        for (words, expected) in [
            ("passed unstaged unstaged ruled-out", (Held, None)),
            ("passed failed unstaged!", (Broken, None)),
            ("ruled-out unstaged", (NotTested, Some(1))),
            ("passed passed unstaged!", (NotTested, Some(2))),
            ("passed ruled-out!", (NotTested, Some(1))),
            ("passed no-lease!", (Held, None)),
            ("no-lease no-lease-", (NotApplicable, Some(0))),
            ("no-lease unseen", (NotTested, Some(1))),
            ("passed passed-", (NotTested, Some(1))),
            ("passed unstaged-", (NotTested, Some(1))),
            ("passed- passed+", (NotTested, Some(0))),
            ("unstaged- passed+", (Held, None)),
            ("passed no-lease-", (Held, None)),
        ] {
            let rows: Vec<_> = words.split(' ').map(row).collect();
            assert_eq!(decide(&rows.iter().collect::<Vec<_>>()), expected, "{words}");
        }
    }
}
