//! Derives from the results of its tests whether a suite may pass.
//!
//! A failure needs no rule here: [`crate::failures`] decides on each one, whichever run had it. What remains
//! is whether the tests have shown enough. Only [`judge_tests`] decides that.

use serde::Serialize;

use super::rules::{Test, TestResult, TestState};
use super::tally::Tally;
use crate::failures::SeriesVerdict;

/// What the runs of a case say about its expectation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum CaseOutcome {
    AsExpected,
    /// The case has only accepted failures.
    Known,
    /// A run has a violation that the case does not allow.
    Violated,
    /// A run is unknown.
    Unknown,
    /// No run has shown the expected violation.
    Missed,
    /// The case has too few runs with a result.
    Untested,
    /// Not an error: this is one shard, and the others may show the expected violation.
    Undecided,
    /// Not an error: the system lacks a switch or an action that the case needs.
    DoesNotApply,
    /// Not an error: its tests are skipped or not staged. The suite as a whole limits their share.
    NoTestPassed,
}

impl CaseOutcome {
    pub(super) fn verdict(self) -> SeriesVerdict {
        match self {
            Self::AsExpected | Self::Undecided | Self::DoesNotApply | Self::NoTestPassed => {
                SeriesVerdict::Valid
            }
            Self::Known => SeriesVerdict::Known,
            Self::Unknown | Self::Missed | Self::Untested => SeriesVerdict::Unknown,
            Self::Violated => SeriesVerdict::Invalid,
        }
    }

    /// Returns `other` if its verdict is worse.
    pub(super) fn or_worse(self, other: Self) -> Self {
        if other.verdict() > self.verdict() { other } else { self }
    }
}

/// A test with its result in one case.
#[derive(Debug, Serialize)]
pub(super) struct TestRow {
    #[serde(flatten)]
    pub test: Test,
    #[serde(flatten)]
    pub result: TestResult,
    /// Whether the assertion that measures its rule was violated.
    pub is_rule_broken: bool,
}

impl TestRow {
    pub(super) fn new(test: &Test, tally: &Tally) -> Self {
        let result = tally.test_results.get(&test.rule).cloned();
        let result = result.unwrap_or_else(|| TestState::NotRun.because("no run of it has ended"));

        // A report shows only the rule that was really tested.
        let mut shown = Test { rule_without_syncs: None, ..test.clone() };
        if result.is_without_syncs
            && let Some(weaker) = &test.rule_without_syncs
        {
            shown.rule.clone_from(weaker);
        }

        let mut symptoms = tally.failures.iter().map(|group| &group.id.symptom);
        let is_rule_broken = symptoms
            .any(|symptom| symptom.is_assertion() && test.measured_by.as_ref() == Some(&symptom.identity));
        Self { test: shown, result, is_rule_broken }
    }

    /// Whether the suite cannot pass, because a correct store would have reached the situation.
    pub(super) fn is_missing(&self) -> bool {
        self.test.must_stage && matches!(self.result.state, TestState::NotRun | TestState::NotStaged)
    }
}

/// How much a series must show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// A whole suite. Half of its tests must pass, and so must each test that any correct store stages.
    Suite,
    /// One shard of a suite, which may leave that half to the other shards.
    Shard,
    /// A whole night. It has to try each test, but to stage only one, because other seeds follow tomorrow.
    Night,
    /// One shard of a night, which may leave that one to the other shards.
    ShardOfNight,
}

/// The tests that share the runs of one case.
pub(super) struct TestedCase<'a> {
    /// Empty if another shard performs them.
    pub tests: &'a [TestRow],
    pub has_run: bool,
    /// Whether the case needed more runs when the series ended.
    pub is_unfinished: bool,
}

/// The suite may pass if no outcome is [`CaseOutcome::Untested`], and the passes are not too few.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TestsVerdict {
    /// One for each case, in their order.
    pub outcomes: Vec<CaseOutcome>,
    pub too_few_passes: Option<Passes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Passes {
    pub passed: usize,
    pub needed: usize,
}

pub(super) fn judge_tests(cases: &[TestedCase<'_>], scope: Scope) -> TestsVerdict {
    let outcomes = cases.iter().map(|case| outcome(case, scope)).collect();

    let results: Vec<_> = cases.iter().flat_map(|case| case.tests).map(|row| &row.result).collect();
    let passed = results.iter().filter(|result| result.state == TestState::Passed).count();
    let counted = results.iter().filter(|result| !is_optional(result, &results)).count();
    let has = |state| results.iter().any(|result| result.state == state);
    let needed = match scope {
        Scope::Suite if !results.is_empty() => counted.div_ceil(2).max(1),
        // A test that fails was staged, and its failure may be accepted.
        Scope::Night => usize::from(has(TestState::NotStaged) && !has(TestState::Failed)),
        Scope::Suite | Scope::Shard | Scope::ShardOfNight => 0,
    };

    let too_few_passes = (passed < needed).then_some(Passes { passed, needed });
    TestsVerdict { outcomes, too_few_passes }
}

fn outcome(case: &TestedCase<'_>, scope: Scope) -> CaseOutcome {
    if case.tests.is_empty() {
        return CaseOutcome::Undecided;
    }

    let needs_runs = case.tests.iter().any(|row| row.result.state != TestState::Skipped);
    let is_untested = match scope {
        Scope::Night | Scope::ShardOfNight => needs_runs && !case.has_run,
        Scope::Suite | Scope::Shard => {
            (needs_runs && case.is_unfinished) || case.tests.iter().any(TestRow::is_missing)
        }
    };

    if is_untested {
        CaseOutcome::Untested
    } else if case.tests.iter().any(|row| row.result.state == TestState::Passed) {
        CaseOutcome::AsExpected
    } else {
        CaseOutcome::NoTestPassed
    }
}

/// Whether a test is [skipped](super::skip) for a feature that a store may do without. A feature that most of
/// the tests need is the subject of the suite instead, as PreVote is that of the suite `pre-vote`.
fn is_optional(result: &TestResult, all: &[&TestResult]) -> bool {
    let for_same_reason = all.iter().filter(|other| **other == result).count();
    result.lacks_feature && 2 * for_same_reason <= all.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a test from one word of the table below.
    fn row(word: &str) -> TestRow {
        let state = match word {
            "passed" => TestState::Passed,
            "unstaged" | "must-stage" => TestState::NotStaged,
            "not-run" => TestState::NotRun,
            "ruled-out" | "no-lease" | "no-pre-vote" => TestState::Skipped,
            _ => panic!("there is no test `{word}`"),
        };
        TestRow {
            test: Test { must_stage: word == "must-stage", ..Test::default() },
            result: TestResult { lacks_feature: word.starts_with("no-"), ..state.because(word) },
            is_rule_broken: false,
        }
    }

    fn may_pass(scope: Scope, words: &str) -> bool {
        let rows: Vec<_> = words.split(' ').map(row).collect();
        let mut cases = Vec::new();
        for row in &rows {
            let state = row.result.state;
            cases.push(TestedCase {
                tests: std::slice::from_ref(row),
                has_run: !matches!(state, TestState::NotRun | TestState::Skipped),
                is_unfinished: state == TestState::NotRun,
            });
        }

        let verdict = judge_tests(&cases, scope);
        verdict.too_few_passes.is_none() && !verdict.outcomes.contains(&CaseOutcome::Untested)
    }

    #[test]
    fn missing_evidence_keeps_a_suite_from_passing() {
        // The tests, and whether they suffice for a suite, for a shard and for a night.
        let table = [
            ("passed", [true, true, true]),
            ("passed unstaged", [true, true, true]),
            ("passed unstaged unstaged", [false, true, true]),
            ("passed passed must-stage", [false, false, true]),
            ("passed passed not-run", [false, false, false]),
            // An option or the machine has ruled these out, so they count.
            ("passed ruled-out ruled-out", [false, true, true]),
            // A lacking feature does not count, unless most tests need it.
            ("passed unstaged no-lease no-pre-vote", [true, true, true]),
            ("passed no-lease no-lease no-pre-vote", [true, true, true]),
            ("passed no-pre-vote no-pre-vote", [false, true, true]),
            ("no-lease no-pre-vote", [false, true, true]),
            ("unstaged unstaged no-lease ruled-out", [false, true, false]),
        ];

        for (words, expected) in table {
            let results = [Scope::Suite, Scope::Shard, Scope::Night].map(|scope| may_pass(scope, words));
            assert_eq!(results, expected, "{words}");
        }
        assert!(may_pass(Scope::ShardOfNight, "unstaged unstaged"));
    }
}
