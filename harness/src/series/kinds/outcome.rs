//! The outcome of a case.

use serde::Serialize;

use crate::failures::SeriesVerdict;

/// What the runs of a case say about its expectation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CaseOutcome {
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
    /// Not an error: its tests are skipped or not staged. Their promise decides whether that matters.
    NoTestPassed,
}

impl CaseOutcome {
    pub(crate) fn verdict(self) -> SeriesVerdict {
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
    pub(crate) fn or_worse(self, other: Self) -> Self {
        if other.verdict() > self.verdict() { other } else { self }
    }
}
