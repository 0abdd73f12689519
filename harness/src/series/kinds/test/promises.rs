//! Sums up the tests and the failures of a series by [promise](Promise), for each system.
//!
//! A promise is broken if a violation [counts against it](super::blame). It has held only if a test has
//! passed that could have shown it broken. So it needs a pass, a pass of each test marked `must-stage`, and a
//! pass of a test with a control, if it has such tests. Only a feature that the store lacks excuses a test.
//! No control may have gone undetected, because the faults then miss a part of the state.

use serde::Serialize;

use super::RuleResult;
use super::blame::{contradicted, counts_against};
use crate::failures::{Failure, Occurrence, State};
use crate::series::journal::test_result::{ControlOutcome, Feature, TestState};
use crate::series::suite::Case;
use crate::spec::RunSpec;
use crate::spec::promise::Promise;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PromiseState {
    Held,
    Broken,
    #[default]
    NotTested,
    /// The store lacks a feature for each of the tests.
    NotApplicable,
}

/// What a series has shown about one promise of one system.
#[derive(Clone, Debug, Default, Serialize)]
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
    /// The strongest outcome among the controls of the promise's tests.
    pub control: Option<ControlOutcome>,
    /// The number of the promise's tests that the command line has left out.
    pub unselected: usize,
    #[serde(skip)]
    pub tests: Vec<PromiseTest>,
    /// What these tests alone have shown.
    #[serde(skip)]
    pub state_by_tests: PromiseState,
    /// The case of the first failure that contradicts the promise, and whether any such failure is open.
    #[serde(skip)]
    pub violated_in: Option<String>,
    #[serde(skip)]
    pub has_open_failure: bool,
    /// The position of the test that shows best why the promise was not tested, or does not apply.
    #[serde(skip)]
    obstacle: Option<usize>,
}

/// One rule of a promise.
#[derive(Clone, Debug)]
pub(crate) struct PromiseTest {
    pub case: String,
    pub row: RuleResult,
    /// Whether the test has failed only for violations that another rule or promise explains.
    pub is_excused: bool,
}

/// Returns the promises of these cases, each of which comes with the results of its rules. Those of one
/// system are adjacent. `system_of` finds the system in which a failure has occurred.
pub(crate) fn promises(
    cases: &[(&Case, Vec<RuleResult>)],
    failures: &[Failure],
    system_of: &dyn Fn(&Occurrence) -> Option<RunSpec>,
) -> Vec<PromiseResult> {
    // A promise that has held in its own tests cannot explain the failure of another test. So a first pass
    // finds those promises.
    let first_pass = by_tests(cases, failures, &[]);
    let mut all = by_tests(cases, failures, &first_pass);

    let systems: Vec<_> = all.iter().map(|result| result.system.clone()).collect();
    for failure in failures.iter().filter(|failure| failure.state != State::Closed) {
        for occurrence in failure.occurrences_in_cases() {
            let Some(system) = system_of(occurrence).filter(|system| systems.contains(system)) else {
                continue;
            };
            for promise in
                occurrence.violations.iter().filter_map(|violation| contradicted(violation, failure))
            {
                let result = find_or_add(
                    &mut all,
                    system.clone(),
                    Some(promise),
                    (promise.name(), promise.statement()),
                );
                result.state = PromiseState::Broken;
                result.violated_in.get_or_insert_with(|| occurrence.case.clone());
                result.has_open_failure |= failure.state == State::Open;
            }
        }
    }

    all.sort_by_key(|result| {
        (systems.iter().position(|system| *system == result.system), result.promise.is_none(), result.promise)
    });
    for result in all.iter().filter(|result| result.state == PromiseState::Held) {
        let has_pass = result.tests.iter().any(|test| test.row.result.state == TestState::Passed);
        assert!(
            has_pass && result.violated_in.is_none(),
            "a promise holds only with a pass and no violation"
        );
    }
    all
}

/// What the tests alone show about each promise, given the results of an `earlier` pass.
fn by_tests(
    cases: &[(&Case, Vec<RuleResult>)],
    failures: &[Failure],
    earlier: &[PromiseResult],
) -> Vec<PromiseResult> {
    let mut all = Vec::new();
    for (case, rows) in cases {
        let system = case.system();
        let held =
            earlier.iter().filter(|result| result.state == PromiseState::Held && result.system == system);
        let held: Vec<_> = held.filter_map(|result| result.promise).collect();
        for row in rows {
            let is_excused =
                row.result.state == TestState::Failed && is_excused(case, row, rows, failures, &held);
            let own = (&*row.test, &*row.rule.statement);
            let names = row.rule.promise.map_or(own, |promise| (promise.name(), promise.statement()));
            let test = PromiseTest { case: case.name.clone(), row: row.clone(), is_excused };
            find_or_add(&mut all, system.clone(), row.rule.promise, names).tests.push(test);
        }
    }

    for result in &mut all {
        result.control = result.tests.iter().filter_map(|test| test.row.control).max();
        (result.state, result.obstacle) = decide(&result.tests);
        result.state_by_tests = result.state;
    }
    all
}

fn find_or_add<'a>(
    all: &'a mut Vec<PromiseResult>,
    system: RunSpec,
    promise: Option<Promise>,
    (name, statement): (&str, &str),
) -> &'a mut PromiseResult {
    if let Some(position) = all.iter().position(|known| known.name == name && known.system == system) {
        return &mut all[position];
    }
    let (name, statement) = (name.to_owned(), statement.to_owned());
    all.push_mut(PromiseResult { system, name, statement, promise, ..PromiseResult::default() })
}

/// Whether the case of a failed rule has violations, and none of them counts against that rule.
fn is_excused(
    case: &Case,
    row: &RuleResult,
    rows: &[RuleResult],
    failures: &[Failure],
    held: &[Promise],
) -> bool {
    let rules: Vec<_> = rows.iter().map(|row| row.rule.clone()).collect();
    let mut blames = Vec::new();
    for failure in failures {
        for occurrence in failure.new.iter().filter(|own| own.is_of_test_in(&case.name) && !own.is_shared) {
            let violations = occurrence.violations.iter().filter(|violation| !violation.is_doubt);
            blames.extend(
                violations.map(|violation| counts_against(&row.rule, &rules, violation, failure, held)),
            );
        }
    }
    !blames.is_empty() && !blames.contains(&true)
}

/// Returns the state of a promise with these tests, and the position of its obstacle.
fn decide(tests: &[PromiseTest]) -> (PromiseState, Option<usize>) {
    if tests.iter().any(|test| test.row.result.state == TestState::Failed && !test.is_excused) {
        return (PromiseState::Broken, None);
    }

    // Each of these groups of positions needs a pass. An essential test is a group by itself.
    let mut groups = Vec::new();
    let mut controlled = Vec::new();
    let mut applicable = Vec::new();
    for (position, PromiseTest { row, .. }) in tests.iter().enumerate() {
        // Events that the description does not show are no feature that the store lacks.
        if !matches!(row.result.lacks, None | Some(Feature::Events(_))) {
            continue;
        }
        applicable.push(position);
        if row.needs_control {
            controlled.push(position);
        }
        if row.rule.must_stage || row.is_powerless {
            groups.push(vec![position]);
        }
    }
    if applicable.is_empty() {
        return (PromiseState::NotApplicable, Some(0));
    }
    groups.extend([controlled, applicable]);

    let state = |position: usize| tests[position].row.result.state;
    for group in groups.into_iter().filter(|group| !group.is_empty()) {
        if group.iter().all(|&test| state(test) != TestState::Passed) {
            // A test that has run says more than one that was skipped.
            let obstacle =
                group.into_iter().min_by_key(|&test| (state(test) == TestState::Skipped, state(test)));
            return (PromiseState::NotTested, obstacle);
        }
    }
    (PromiseState::Held, None)
}

impl PromiseResult {
    /// The test that shows best why the promise was not tested, or does not apply.
    pub(crate) fn obstacle(&self) -> Option<&PromiseTest> {
        self.tests.get(self.obstacle?)
    }

    /// Whether kills have replaced the power losses of a test that has passed.
    pub(crate) fn is_without_syncs(&self) -> bool {
        let mut results = self.tests.iter().map(|test| &test.row.result);
        results.any(|result| result.state == TestState::Passed && result.is_without_syncs)
    }

    /// Whether the promise's own tests have run and have shown something.
    pub(crate) fn is_tested(&self) -> bool {
        matches!(self.state_by_tests, PromiseState::Held | PromiseState::Broken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::series::journal::tally::Tally;
    use crate::series::kinds::{Skip, verdict};
    use crate::series::suite::Test;
    use crate::spec::test_file::{Control, Rule};

    /// Returns a test from a word of the table below. `!` marks `must-stage`, `+` a control that was caught,
    /// and `-` one that went undetected.
    fn test(word: &str) -> PromiseTest {
        let result = match word.trim_end_matches(['!', '+', '-']) {
            "passed" => TestState::Passed.because(word),
            "failed" | "excused" => TestState::Failed.because(word),
            "unstaged" => TestState::NotStaged.because(word),
            "ruled-out" => Skip::NoFaultyDisk.to_result(),
            "unseen" => Skip::NoEvidence(String::new()).to_result(),
            "no-lease" => Skip::NoLease { is_measured: true }.to_result(),
            _ => panic!("there is no test `{word}`"),
        };
        let mut tally = Tally { test_results: [(String::new(), result)].into(), ..Tally::default() };
        tally.control.runs = 12;
        tally.control.outcome = word.ends_with('+').then_some(ControlOutcome::Caught);
        let control = word.ends_with(['+', '-']).then(|| Control::ForgetsAt(String::new()));
        let rule = Rule { must_stage: word.ends_with('!'), ..Rule::default() };
        let row =
            verdict::results_of(&Test { control, rules: vec![rule], ..Test::default() }, &tally).remove(0);
        PromiseTest { case: String::new(), row, is_excused: word.starts_with("excused") }
    }

    #[test]
    fn a_promise_holds_only_by_tests_that_could_have_failed() {
        use PromiseState::{Broken, Held, NotApplicable, NotTested};
        for (words, expected) in [
            ("passed unstaged unstaged ruled-out", (Held, None)),
            ("passed failed unstaged!", (Broken, None)),
            ("passed excused", (Held, None)),
            ("passed excused!", (NotTested, Some(1))),
            ("ruled-out excused", (NotTested, Some(1))),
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
            let tests: Vec<_> = words.split(' ').map(test).collect();
            assert_eq!(decide(&tests), expected, "{words}");
        }
    }
}
