//! The tests of a suite that aim at the rules of a protocol, and their results.
//!
//! A scenario shows whether harm follows a situation. It shows neither which rule is at fault, nor that a
//! rule holds. So a test claims no more than a unit test does:
//!
//! | result | meaning |
//! |---|---|
//! | failed | one of its runs has a violation, of whatever kind |
//! | passed | a valid run has reached the situation, and could have shown a violation |
//! | not staged | no run has done that |
//! | skipped | no run can: see [`super::skip`] |

use std::collections::BTreeMap;
use std::path::PathBuf;

use checkers::finding::ViolationKind;
use checkers::{BOUNDS, COVERAGE, Finding, Target};
use evidence::history::Source;
use evidence::text::seconds;
use evidence::timeline::COUNTERS;
use evidence::{Evidence, Observable, receipts};
use nemesis::faults::POWER_LOSS;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use systems::names;

use super::expect::parse_kind;
use super::situations::{self, Situation, SteppedRun};

/// What checkers count among the things that they have examined, as far as a test can need it.
const SITUATIONS: [&str; 7] = [
    "compared replicas",
    "grants after a lost leader",
    "grants to former leaders",
    "rejoined nodes",
    "returns",
    "rounds after a lost campaign",
    "torn writes",
];

/// A test gets no further seeds after this number of runs that have failed at the same step, if these are
/// most of its runs. By then, it has also had a long timeout, if that is possible.
const SAME_STEP_MAX: usize = 3;

/// A test of one rule. The tests of a suite entry share its runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Test {
    /// The rule that it aims at, as a statement.
    pub rule: String,
    /// What is left of the rule if a kill takes the place of each power loss, as it does on a machine without
    /// faulty disks. A kill keeps what was written but not synced. Without this field, the test is skipped
    /// there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_without_syncs: Option<String>,
    /// Where the rule is stated or tested, such as a section of the Raft thesis.
    pub source: String,
    /// Checkers, or [kinds](super::expect::Expect) of violations, of which one must have had evidence.
    pub checks: Vec<String>,
    /// The counter of an `assert` that measures the rule itself. It counts as one of the checks, and only its
    /// violation shows that this rule is broken.
    pub measured_by: Option<String>,
    /// The events that must have occurred. Each is a counter, one of the [`SITUATIONS`], or a [`Situation`].
    pub needs: Vec<String>,
    /// The kinds of events that the logs must show, in addition to those of its checks and its counters.
    pub shows: Vec<Observable>,
    /// Whether any correct store reaches the situation, so that the suite cannot pass if it is not staged.
    pub must_stage: bool,
}

/// The result of a test, with its reason. Of the results of several runs, the greatest counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct TestResult {
    pub state: TestState,
    pub reason: String,
    /// Whether it is skipped because the description lacks the feature that it tests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_feature: bool,
    /// Whether its run had kills in place of power losses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_without_syncs: bool,
    /// For a test that is not staged: the run that the reason is about, within the directory of the series.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<PathBuf>,
}

/// What has kept one run from staging a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Obstacle {
    /// Something that another seed may well change, such as a node's timeout.
    Chance,
    /// The step command at this position of the script has failed.
    Step(u64),
    /// A property of the description, such as the directory of its log.
    Lasting,
}

impl Obstacle {
    /// Whether these obstacles of all runs of some `tests` show that no other seed will stage one of them.
    pub(super) fn rule_out_staging(all: &[Self], tests: usize) -> bool {
        let times = |wanted: &Self| all.iter().filter(|obstacle| *obstacle == wanted).count();
        let steps = all.iter().filter(|obstacle| matches!(obstacle, Self::Step(_)));
        let at_one_step = steps.map(times).max().unwrap_or(0);
        times(&Self::Lasting) >= tests
            || (at_one_step >= SAME_STEP_MAX * tests && 2 * at_one_step > all.len())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(super) enum TestState {
    /// The series has ended before the first run of the test, or its system could not start.
    #[strum(to_string = "not run")]
    NotRun,
    #[strum(to_string = "not staged")]
    NotStaged,
    Passed,
    Skipped,
    Failed,
}

/// The results of the tests of one case, by their rules.
pub(super) type TestResults = BTreeMap<String, TestResult>;

impl TestState {
    pub(super) fn because(self, reason: impl Into<String>) -> TestResult {
        TestResult {
            state: self,
            reason: reason.into(),
            lacks_feature: false,
            is_without_syncs: false,
            run: None,
        }
    }
}

impl Test {
    pub(super) fn validate(&self) -> Result<()> {
        if self.rule.is_empty() || (self.checks.is_empty() && self.measured_by.is_none()) {
            return Err(Error::usage("each test needs a `rule`, and `checks` or `measured-by`"));
        }
        if let Some(name) = &self.measured_by {
            names::find("counter", name, COUNTERS.iter(), |counter| counter.name)?;
        }
        for name in &self.needs {
            let stepped = situations::SITUATIONS.map(|situation| situation.name);
            let known = COUNTERS.iter().map(|counter| counter.name).chain(SITUATIONS).chain(stepped);
            names::find("counter", name, known, |known| known).map_err(|error| error.within("needs"))?;
        }
        self.checks.iter().try_for_each(|check| parse_kind(check).map(drop))
    }

    /// The violations of which a run must have been able to show one.
    pub(super) fn targets(&self) -> impl Iterator<Item = Target<'_>> {
        let kind = Some(ViolationKind::OutOfBounds);
        let assertion =
            self.measured_by.as_deref().map(|identity| Target { checker: Some(&BOUNDS), kind, identity });
        assertion.into_iter().chain(self.checks.iter().flat_map(|check| parse_kind(check)))
    }

    /// Returns the result of one run, which has these `counters`, and why it has not staged the test.
    pub(super) fn judge(
        &self,
        run: &SteppedRun<'_>,
        findings: &[Finding],
        counters: &BTreeMap<String, f64>,
    ) -> (TestResult, Option<Obstacle>) {
        let evidence = run.evidence;
        let mut result = self.result(evidence, findings, counters);
        let mut obstacle = None;
        if result.state == TestState::NotStaged {
            let first_failure = receipts::from_source(&evidence.history, Source::Expired).next();
            obstacle =
                Some(first_failure.and_then(|seen| seen.value).map_or(Obstacle::Chance, Obstacle::Step));
        }

        let mut situations = self.needs.iter().filter_map(|name| Situation::find(name));
        if result.state == TestState::Passed
            && let Some(absent) = situations.find(|situation| situation.is_absent(run))
        {
            result = TestState::NotStaged.because(absent.if_absent);
            obstacle = Some(if absent.is_lasting { Obstacle::Lasting } else { Obstacle::Chance });
        }

        let has_power_loss = evidence.expectations.faults.iter().any(|fault| fault.name == POWER_LOSS.name);
        result.is_without_syncs = self.rule_without_syncs.is_some() && !has_power_loss;
        (result, obstacle)
    }

    fn result(
        &self,
        evidence: &Evidence,
        findings: &[Finding],
        counters: &BTreeMap<String, f64>,
    ) -> TestResult {
        if let Some(violation) = findings.iter().flat_map(Finding::proven_violations).next() {
            return TestState::Failed.because(&violation.title);
        }
        if let Some(reason) = receipts::unheld_messages(evidence) {
            return TestState::Skipped.because(reason);
        }

        // `coverage` says where the run has left its script. Other doubts are often consequences.
        let coverage = findings.iter().filter(|finding| finding.checker == COVERAGE.name);
        if let Some(finding) = coverage.chain(findings).find(|finding| !finding.doubts.is_empty()) {
            return TestState::NotStaged.because(&finding.summary);
        }
        let obstacles: Option<Vec<_>> =
            self.targets().map(|target| checkers::why_unreportable(target, evidence, findings)).collect();
        if let Some(obstacles) = obstacles {
            return TestState::NotStaged.because(&obstacles[0]);
        }

        let mut seen = vec![format!("seed {}", evidence.history.header().seed)];
        for name in self.needs.iter().filter(|name| Situation::find(name).is_none()) {
            let examined = findings.iter().filter_map(|finding| finding.checked.get(name)).sum();
            match counters.get(name).map_or(examined, |&times| times as u64) {
                0 => {
                    return TestState::NotStaged
                        .because(format!("the run had no {}", name.replace('_', " ")));
                }
                times => seen.push(format!("{name}: {times}")),
            }
        }

        // A pass says only that the store was faster than this.
        let own = findings.iter().filter(|finding| self.checks.contains(&finding.checker));
        seen.extend(own.filter_map(|finding| Some(format!("limit: {}", seconds(finding.limit_ns?)))));
        TestState::Passed.because(seen.join(", "))
    }
}
