//! Derives from the runs of a test the result of each of its rules, and the outcome of its case.
//!
//! [`crate::failures`] decides on each failure, whichever run had it, and [`super::promises`] on whether the
//! tests have shown enough.

use serde::Serialize;

use super::control;
use crate::series::journal::tally::Tally;
use crate::series::journal::test_result::{ControlOutcome, TestResult, TestResults, TestState};
use crate::series::kinds::CaseOutcome;
use crate::series::suite::Test;
use crate::spec::test_file::Rule;

/// After this number of undetected runs of a control, the store is a likelier cause than chance.
const SEEDS_FOR_ADVICE: u64 = 3;

/// A rule with its result in one case. Reports count each as a test.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RuleResult {
    #[serde(flatten)]
    pub rule: Rule,
    #[serde(flatten)]
    pub result: TestResult,
    /// Whether the assertion that measures the rule was violated.
    pub is_rule_broken: bool,
    /// What a control has shown about this rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub control: Option<ControlOutcome>,
    /// Whether a control aims at this rule. A control aims at the first rule of its test.
    #[serde(skip)]
    pub needs_control: bool,
    /// True if the test passed, but never detected the fault of its control.
    #[serde(skip)]
    pub is_powerless: bool,
    /// The name of the test, such as `raft/in-flight`, and whether this is one of its combinations.
    #[serde(skip)]
    pub test: String,
    #[serde(skip)]
    pub is_combination: bool,
    /// The number of runs that have not staged the test.
    #[serde(skip)]
    pub misses: u64,
}

/// The results of the rules if all pass that are not `skipped`.
pub(crate) fn results_at_best(test: &Test, skipped: &TestResults) -> Vec<RuleResult> {
    let mut tally = Tally { test_results: skipped.clone(), ..Tally::default() };
    tally.control.outcome = Some(ControlOutcome::Caught);
    for rule in &test.rules {
        tally.test_results.entry(rule.statement.clone()).or_insert(TestState::Passed.because(""));
    }
    results_of(test, &tally)
}

/// The results of the rules in a case with these runs.
pub(crate) fn results_of(test: &Test, tally: &Tally) -> Vec<RuleResult> {
    test.rules.iter().map(|rule| result_of(test, rule, tally)).collect()
}

fn result_of(test: &Test, rule: &Rule, tally: &Tally) -> RuleResult {
    let result = tally.test_results.get(&rule.statement).cloned();
    let mut result = result.unwrap_or_else(|| TestState::NotRun.because("no run of it has ended"));

    let own_control = test.control.as_ref().filter(|_| *rule == test.rules[0]);
    let control = match own_control {
        Some(_) => tally.control.outcome,
        None => tally.control.also_caught.contains(&rule.statement).then_some(ControlOutcome::Caught),
    };
    let undetected = own_control.filter(|_| control.is_none() && result.state == TestState::Passed);
    match undetected {
        Some(control) if tally.control.runs >= SEEDS_FOR_ADVICE => {
            result = TestState::NotStaged.because(control::advice(control));
        }
        Some(_) => {
            result = TestState::AwaitsControl.because("it has passed, but its control has not ended");
        }
        None => {}
    }

    // A report shows only the rule that was really tested.
    let weaker = rule.without_syncs.as_ref().filter(|_| result.is_without_syncs);
    let statement = weaker.unwrap_or(&rule.statement).clone();
    let mut symptoms = tally.failures.iter().map(|group| &group.id.symptom);
    let is_rule_broken = symptoms
        .any(|symptom| symptom.is_assertion() && rule.measured_by.as_ref() == Some(&symptom.identity));
    RuleResult {
        rule: Rule { statement, without_syncs: None, ..rule.clone() },
        result,
        is_rule_broken,
        control,
        needs_control: own_control.is_some(),
        is_powerless: undetected.is_some(),
        test: test.test.clone(),
        is_combination: test.combination.is_some(),
        misses: tally.attempts.len() as u64,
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
