//! Derives from the runs of a test the result of each of its rules, and the outcome of its case.
//!
//! [`crate::failures`] decides on each failure, whichever run had it, and [`super::promises`] on whether the
//! tests have shown enough.

use serde::Serialize;

use super::control::{SEEDS, is_exhausted};
use crate::series::journal::tally::Tally;
use crate::series::journal::test_result::{ControlOutcome, TestResult, TestResults, TestState};
use crate::series::kinds::CaseOutcome;
use crate::series::suite::Test;
use crate::spec::test_file::Rule;

/// A rule with its result in one case. Reports count each as a test.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RuleResult {
    #[serde(flatten)]
    pub rule: Rule,
    #[serde(flatten)]
    pub result: TestResult,
    /// Whether the assertion that measures the rule was violated.
    pub is_rule_broken: bool,
    /// Whether its test has a control, and what that has shown.
    #[serde(skip)]
    pub has_control: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub control: Option<ControlOutcome>,
    /// Whether it has passed, but so has its control with every seed.
    #[serde(skip)]
    pub is_powerless: bool,
    /// The name of its test, such as `raft/in-flight`, and whether it is one of several combinations of that.
    #[serde(skip)]
    pub test: String,
    #[serde(skip)]
    pub is_combination: bool,
    /// The seeds with which it has missed its aim.
    #[serde(skip)]
    pub misses: u64,
}

impl RuleResult {
    pub(super) fn new(test: &Test, rule: &Rule, tally: &Tally) -> Self {
        let result = tally.test_results.get(&rule.statement).cloned();
        let mut result = result.unwrap_or_else(|| TestState::NotRun.because("no run of it has ended"));
        let why_powerless = test.why_powerless(&tally.control).filter(|_| result.state == TestState::Passed);
        if let Some(reason) = why_powerless {
            let state = if is_exhausted(&tally.control) { TestState::NotStaged } else { TestState::NotRun };
            result = state.because(reason);
        }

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
        Self {
            rule: shown,
            result,
            is_rule_broken,
            has_control: test.control.is_some(),
            control: tally.control.outcome,
            is_powerless: why_powerless.is_some() && tally.control.in_vain >= SEEDS,
            test: test.test.clone(),
            is_combination: test.combination.is_some(),
            misses: tally.attempts.len() as u64 + tally.control.in_vain,
        }
    }
}

impl Test {
    /// The results of its rules if all pass that are not `skipped`.
    pub(crate) fn results_at_best(&self, skipped: &TestResults) -> Vec<RuleResult> {
        let mut tally = Tally { test_results: skipped.clone(), ..Tally::default() };
        tally.control.outcome = Some(ControlOutcome::Caught);
        for rule in &self.rules {
            tally.test_results.entry(rule.statement.clone()).or_insert(TestState::Passed.because(""));
        }
        self.results_of(&tally)
    }

    /// The results of its rules in a case with these runs.
    pub(crate) fn results_of(&self, tally: &Tally) -> Vec<RuleResult> {
        self.rules.iter().map(|rule| RuleResult::new(self, rule, tally)).collect()
    }
}

/// The outcome of a case with these results. There are none if another shard performs it.
pub(super) fn outcome(
    rows: &[RuleResult],
    has_run: bool,
    is_unfinished: bool,
    is_night: bool,
) -> CaseOutcome {
    if rows.is_empty() {
        return CaseOutcome::Undecided;
    }

    // A night has to try each test, but other seeds follow tomorrow.
    let needs_runs = rows.iter().any(|row| row.result.state != TestState::Skipped);
    if needs_runs && if is_night { !has_run } else { is_unfinished } {
        CaseOutcome::Untested
    } else if rows.iter().any(|row| row.result.state == TestState::Passed) {
        CaseOutcome::AsExpected
    } else {
        CaseOutcome::NoTestPassed
    }
}
