//! The result of a test, as a journal stores it.
//!
//! A scenario shows whether harm follows a situation. It shows neither which rule is at fault, nor that a
//! rule holds. So a test claims no more than a unit test does:
//!
//! | result | meaning |
//! |---|---|
//! | failed | one of its runs has a violation, of whatever kind |
//! | passed | a valid run has reached the situation, and could have shown a violation |
//! | not staged | no run has done that |
//! | skipped | no run can |

use std::collections::BTreeMap;
use std::path::PathBuf;

use evidence::Observable;
use serde::{Deserialize, Serialize};

/// A test gets no further seeds after this number of runs that have failed at the same step, if these are
/// most of its runs. By then, it has also had a long timeout, if that is possible.
const SAME_STEP_MAX: usize = 3;

/// The result of a test, with its reason. Of the results of several runs, the greatest counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TestResult {
    pub state: TestState,
    /// Only for reports.
    pub reason: String,
    /// What the description lacks, if the test is skipped for something that a store may do without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<Feature>,
    /// Whether its run had kills in place of power losses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_without_syncs: bool,
    /// For a test that is not staged: the run that the reason is about, within the directory of the series.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<PathBuf>,
}

/// What a store or its description may lack without being wrong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Feature {
    /// Another value of the setting with this name, such as `pre_vote`.
    Switch(String),
    Lease,
    ReadsWithoutLease,
    /// A lease that tolerates a slow clock.
    ClockDrift,
    Snapshots,
    /// Support for the fault with this name.
    Fault(String),
    /// Patterns for these kinds of events.
    Events(Vec<Observable>),
    /// What the checker with this name needs.
    Check(String),
    /// One that an older journal has only described. This is a digest of those words.
    Unnamed(String),
}

/// What has kept one run from staging a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Obstacle {
    /// Something that another seed may well change, such as a node's timeout.
    Chance,
    /// The step command at this position of the script has failed.
    Step(u64),
    /// A property of the description, such as the directory of its log.
    Lasting,
}

impl Obstacle {
    /// Whether these obstacles of all runs of a test with this number of `rules` show that no other seed will
    /// stage it.
    pub(crate) fn rule_out_staging(all: &[Self], rules: usize) -> bool {
        let times = |wanted: &Self| all.iter().filter(|obstacle| *obstacle == wanted).count();
        let steps = all.iter().filter(|obstacle| matches!(obstacle, Self::Step(_)));
        let at_one_step = steps.map(times).max().unwrap_or(0);
        times(&Self::Lasting) >= rules
            || (at_one_step >= SAME_STEP_MAX * rules && 2 * at_one_step > all.len())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum TestState {
    /// The series has ended before the first run of the test, or its system could not start.
    #[strum(to_string = "not run")]
    NotRun,
    #[strum(to_string = "not staged")]
    NotStaged,
    Passed,
    Skipped,
    Failed,
}

/// The results of one case, by the statements of its rules.
pub(crate) type TestResults = BTreeMap<String, TestResult>;

impl TestState {
    pub(crate) fn because(self, reason: impl Into<String>) -> TestResult {
        TestResult { state: self, reason: reason.into(), lacks: None, is_without_syncs: false, run: None }
    }
}
