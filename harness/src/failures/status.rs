//! The verdict and the exit status of a series.

use checkers::Verdict;
use serde::Serialize;

use super::failure::Failure;
use super::saved::State;
use crate::exit::Exit;

/// The result of a series, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum SeriesVerdict {
    Valid,
    /// There are failures, but all of them are accepted.
    Known,
    Unknown,
    Invalid,
}

/// Everything that the status of a series depends on.
#[derive(Default)]
pub(crate) struct Facts<'a> {
    pub failures: &'a [Failure],
    /// The committed files that have had no effect, such as a scenario that has not run with its faults.
    pub overlooked_files: usize,
    /// Whether too few tests have passed, or a case has too few conclusive runs, or has missed the violation
    /// that it expects.
    pub has_tested_too_little: bool,
    /// For a whole night, the number of its inconclusive runs and that of all.
    pub noise: Option<(u64, u64)>,
    /// Whether the series was interrupted, a shard is missing, or the harness has failed.
    pub is_incomplete: bool,
    /// Whether a mistake in the command or in a file has kept one of its systems from running.
    pub has_usage_error: bool,
}

/// Whether more than a third of the runs are inconclusive, or there is none. A healthy night has a few
/// percent.
pub(crate) fn is_too_noisy((inconclusive, runs): (u64, u64)) -> bool {
    3 * inconclusive > runs || runs == 0
}

/// Returns the verdict and the exit status.
pub(crate) fn status(facts: &Facts<'_>) -> (SeriesVerdict, Exit) {
    let with = |state| facts.failures.iter().filter(move |failure| failure.state == state);
    let worst_open = with(State::Open).map(|failure| failure.example.verdict()).max();
    let has_gap =
        facts.overlooked_files > 0 || facts.has_tested_too_little || facts.noise.is_some_and(is_too_noisy);
    if worst_open == Some(Verdict::Invalid) {
        (SeriesVerdict::Invalid, Exit::Invalid)
    } else if facts.has_usage_error {
        (SeriesVerdict::Unknown, Exit::Usage)
    } else if facts.is_incomplete {
        (SeriesVerdict::Unknown, Exit::Error)
    } else if worst_open.is_some() || has_gap {
        (SeriesVerdict::Unknown, Exit::Unknown)
    } else if with(State::Accepted).next().is_some() {
        (SeriesVerdict::Known, Exit::Success)
    } else {
        (SeriesVerdict::Valid, Exit::Success)
    }
}
