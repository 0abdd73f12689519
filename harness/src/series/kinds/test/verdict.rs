//! Derives from the results of its tests whether a suite may pass.
//!
//! [`crate::failures`] decides on each failure, whichever run had it. What remains is whether the tests have
//! shown enough: each case by itself, and each system in all its tests together.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::series::journal::tally::Tally;
use crate::series::journal::test_result::{TestResult, TestState};
use crate::series::kinds::{CaseOutcome, Scope};
use crate::series::suite::{Case, Test};
use crate::spec::RunSpec;
use crate::spec::test_file::Rule;

/// A rule with its result in one case. Reports count each as a test.
#[derive(Debug, Serialize)]
pub(crate) struct RuleResult {
    #[serde(flatten)]
    pub rule: Rule,
    #[serde(flatten)]
    pub result: TestResult,
    /// Whether the assertion that measures the rule was violated.
    pub is_rule_broken: bool,
    /// The name of its test, if it is one of several combinations.
    #[serde(skip)]
    pub combination_of: Option<String>,
}

impl RuleResult {
    pub(super) fn new(test: &Test, rule: &Rule, tally: &Tally) -> Self {
        let result = tally.test_results.get(&rule.statement).cloned();
        let result = result.unwrap_or_else(|| TestState::NotRun.because("no run of it has ended"));

        // A report shows only the rule that was really tested.
        let mut shown = Rule { without_syncs: None, ..rule.clone() };
        if result.is_without_syncs
            && let Some(weaker) = &rule.without_syncs
        {
            shown.statement.clone_from(weaker);
        }

        let mut symptoms = tally.failures.iter().map(|group| &group.id.symptom);
        let is_rule_broken = symptoms
            .any(|symptom| symptom.is_assertion() && rule.measured_by.as_ref() == Some(&symptom.identity));
        let combination_of = test.combination.as_ref().map(|_| test.test.clone());
        Self { rule: shown, result, is_rule_broken, combination_of }
    }

    /// Whether the suite cannot pass, because a correct store would have reached the situation.
    pub(crate) fn is_missing(&self) -> bool {
        self.rule.must_stage && matches!(self.result.state, TestState::NotRun | TestState::NotStaged)
    }
}

/// The tests that one system has passed, if they are too few.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Passes {
    /// Its value of `--system`, and of `--binary`; `None` if no other system has tests.
    pub system: Option<String>,
    pub passed: usize,
    pub needed: usize,
}

/// The outcome of a case with these results. There are none if another shard performs it.
pub(super) fn outcome(rows: &[RuleResult], has_run: bool, is_unfinished: bool, scope: Scope) -> CaseOutcome {
    if rows.is_empty() {
        return CaseOutcome::Undecided;
    }

    let needs_runs = rows.iter().any(|row| row.result.state != TestState::Skipped);
    let is_untested = match scope {
        Scope::Night | Scope::ShardOfNight => needs_runs && !has_run,
        Scope::Suite | Scope::Shard => {
            (needs_runs && is_unfinished) || rows.iter().any(RuleResult::is_missing)
        }
    };

    if is_untested {
        CaseOutcome::Untested
    } else if rows.iter().any(|row| row.result.state == TestState::Passed) {
        CaseOutcome::AsExpected
    } else {
        CaseOutcome::NoTestPassed
    }
}

/// Returns the systems that have passed too few tests. Each of the `cases` of the series comes with the
/// results of its rules, and with its number of runs.
pub(crate) fn too_few_passes(cases: &[(&Case, &[RuleResult], u64)], scope: Scope) -> Vec<Passes> {
    let mut systems = Vec::<RunSpec>::new();
    for (case, rows, _) in cases {
        if !rows.is_empty() && !systems.contains(&case.system()) {
            systems.push(case.system());
        }
    }

    let mut too_few = Vec::new();
    for system in &systems {
        let own = cases.iter().filter(|(case, ..)| case.system() == *system);
        let results = one_per_test(own.clone().flat_map(|(_, rows, _)| *rows).collect());
        let passed = results.iter().filter(|result| result.state == TestState::Passed).count();

        // A night without any run is refused as a whole, but the runs of one system must not hide another.
        let is_idle = systems.len() > 1 && own.map(|(.., runs)| runs).sum::<u64>() == 0;
        let needed = needed_passes(&results, scope).max(usize::from(is_idle && scope == Scope::Night));
        if passed < needed {
            let names: Vec<_> = system.cluster.system.iter().chain(&system.cluster.binary).cloned().collect();
            too_few.push(Passes { system: (systems.len() > 1).then(|| names.join(" as ")), passed, needed });
        }
    }
    too_few
}

/// Keeps one result of the combinations of each test, so that they do not outweigh all others.
fn one_per_test(mut rows: Vec<&RuleResult>) -> Vec<&TestResult> {
    let order =
        [TestState::Failed, TestState::Passed, TestState::NotStaged, TestState::NotRun, TestState::Skipped];
    rows.sort_by_key(|row| order.iter().position(|state| *state == row.result.state));
    let mut seen = BTreeSet::new();
    rows.retain(|row| row.combination_of.as_ref().is_none_or(|test| seen.insert(test)));
    rows.into_iter().map(|row| &row.result).collect()
}

fn needed_passes(results: &[&TestResult], scope: Scope) -> usize {
    let has = |state| results.iter().any(|result| result.state == state);
    match scope {
        Scope::Suite => {
            results.iter().filter(|result| !is_optional(result, results)).count().div_ceil(2).max(1)
        }
        // A test that fails was staged, and its failure may be accepted.
        Scope::Night => usize::from(has(TestState::NotStaged) && !has(TestState::Failed)),
        Scope::Shard | Scope::ShardOfNight => 0,
    }
}

/// Whether a test is skipped for a feature that a store may do without. A feature that most of the tests need
/// is the subject of the suite instead, as PreVote is that of the suite `pre-vote`.
fn is_optional(result: &TestResult, all: &[&TestResult]) -> bool {
    let for_same_feature = all.iter().filter(|other| other.lacks == result.lacks).count();
    result.lacks.is_some() && 2 * for_same_feature <= all.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::series::kinds::Skip;
    use crate::series::suite::{Entry, cases};

    /// Returns a test from one word of the tables below.
    fn row(word: &str) -> RuleResult {
        let result = match word {
            "passed" => TestState::Passed.because(word),
            "unstaged" | "must-stage" => TestState::NotStaged.because(word),
            "not-run" => TestState::NotRun.because(word),
            "ruled-out" => Skip::NoFaultyDisk.to_result(),
            "no-lease" => Skip::NoLease { is_measured: true }.to_result(),
            "no-stated-lease" => Skip::NoLease { is_measured: false }.to_result(),
            "no-pre-vote" => {
                Skip::FixedSwitch { name: "PreVote", field: "pre_vote", is_on: false }.to_result()
            }
            _ => panic!("there is no test `{word}`"),
        };
        let rule = Rule { must_stage: word == "must-stage", ..Rule::default() };
        RuleResult { rule, result, is_rule_broken: false, combination_of: None }
    }

    /// A bar separates the tests of two systems.
    fn may_pass(scope: Scope, words: &str) -> bool {
        let vary = ["system=one", "system=another"].map(str::to_owned).into();
        let systems =
            cases(&[Entry { name: "a".to_owned(), vary, ..Entry::default() }]).expect("it is valid");
        let mut rows = Vec::new();
        for (case, own) in systems.iter().zip(words.split(" | ")) {
            rows.extend(own.split(' ').map(|word| (case, [row(word)])));
        }

        let mut tested = Vec::new();
        for (case, row) in &rows {
            let state = row[0].result.state;
            let has_run = !matches!(state, TestState::NotRun | TestState::Skipped);
            if outcome(row, has_run, state == TestState::NotRun, scope) == CaseOutcome::Untested {
                return false;
            }
            tested.push((*case, &row[..], u64::from(has_run)));
        }
        too_few_passes(&tested, scope).is_empty()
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
            // A lacking feature does not count, unless most tests need it, in whatever words.
            ("passed unstaged no-lease no-pre-vote", [true, true, true]),
            ("passed no-lease no-lease no-pre-vote", [true, true, true]),
            ("passed no-pre-vote no-pre-vote", [false, true, true]),
            ("passed no-lease no-stated-lease", [false, true, true]),
            ("no-lease no-pre-vote", [false, true, true]),
            ("unstaged unstaged no-lease ruled-out", [false, true, false]),
            // Each system must earn its own verdict.
            ("passed unstaged | passed no-lease", [true, true, true]),
            ("passed passed | no-pre-vote no-pre-vote", [false, true, false]),
            ("passed passed | unstaged unstaged", [false, true, false]),
            ("passed passed passed | passed unstaged unstaged", [false, true, true]),
        ];

        for (words, expected) in table {
            let results = [Scope::Suite, Scope::Shard, Scope::Night].map(|scope| may_pass(scope, words));
            assert_eq!(results, expected, "{words}");
        }
        assert!(may_pass(Scope::ShardOfNight, "unstaged unstaged"));
    }
}
