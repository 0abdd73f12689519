//! The outcome of a case, and how much a series must show for a good one.

use serde::Serialize;

use crate::failures::SeriesVerdict;
use crate::series::journal::{SeriesHeader, Shard};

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
    /// Not an error: its tests are skipped or not staged. The suite as a whole limits their share.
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

/// How much a series must show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// A whole suite. Half of its tests must pass, and so must each test that any correct store stages.
    Suite,
    /// One shard of a suite, which may leave that half to the other shards.
    Shard,
    /// A whole night. It has to try each test, but to stage only one, because other seeds follow tomorrow.
    Night,
    /// One shard of a night, which may leave that one to the other shards.
    ShardOfNight,
}

impl Scope {
    pub(crate) fn of(header: &SeriesHeader) -> Self {
        match (header.is_night(), header.shard == Shard::WHOLE) {
            (true, true) => Self::Night,
            (true, false) => Self::ShardOfNight,
            (false, true) => Self::Suite,
            (false, false) => Self::Shard,
        }
    }
}
