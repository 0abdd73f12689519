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

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use evidence::Observable;
use serde::{Deserialize, Serialize};

use crate::plan::Timeout;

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
    /// A lease that tolerates a slow clock. Only older journals have this.
    ClockDrift,
    SmallCluster,
    Snapshots,
    /// Followers that pass writes on to their leader.
    Forwarding,
    /// Support for the fault with this name.
    Fault(String),
    /// Patterns for these kinds of events. Only older journals have this, which excuses no promise.
    Events(Vec<Observable>),
    /// The promise of the checker with this name.
    Check(String),
    /// One that an older journal has only described. This is a digest of those words.
    Unnamed(String),
}

/// A run that has not staged its test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub remedy: Remedy,
    /// The number of the step that has failed; `None` if none has, or if chance may have decided that.
    pub step: Option<u64>,
    pub timeout: Timeout,
}

/// What the runs of a test's control have shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ControlTally {
    pub runs: u64,
    /// What the runs have shown about the first rule of the test.
    pub outcome: Option<ControlOutcome>,
    /// The statements of the other rules whose checks have reported the planted bug.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub also_caught: BTreeSet<String>,
}

/// How a control has shown that its test has power on a store, the weakest way first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum ControlOutcome {
    /// The damage is proven, but the node has refused to start, or has done no harm until it was repaired.
    Defended,
    /// A checker of the test has reported the violation.
    Caught,
}

impl ControlTally {
    pub(crate) fn is_empty(&self) -> bool {
        self.runs == 0
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.runs += other.runs;
        self.also_caught.extend(other.also_caught.iter().cloned());
        self.outcome = self.outcome.max(other.outcome);
    }
}

/// What may help after a run has not staged its test, the most hopeful first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Remedy {
    AnotherSeed,
    LongerTimeout,
    ShorterTimeout,
    /// The cause is a property of the store or its description, such as the directory of its log.
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum TestState {
    /// The series has ended before the first run of the test, or its system could not start.
    #[strum(to_string = "not run")]
    NotRun,
    /// The test has passed, but the series has ended before its control. Only reports have this state.
    #[strum(to_string = "awaiting a control")]
    AwaitsControl,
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
