//! Decides what follows a run that has not staged its test: another seed, another election timeout, or
//! nothing.

use std::collections::BTreeMap;

use evidence::history::script::FailureCause;

use crate::plan::Timeout;
use crate::series::journal::test_result::{Attempt, Remedy};

/// A test gets no further seeds after this number of runs that have failed at the same step, if these are
/// most of its runs. By then, it has had each timeout that may help.
const SAME_STEP_MAX: usize = 3;

/// Returns what the harness tries after a step has failed for this cause, and what a user can do if that does
/// not help either.
pub(super) fn remedy(cause: FailureCause) -> (Remedy, &'static str) {
    use Remedy::{AnotherSeed, LongerTimeout, Nothing, ShorterTimeout};
    match cause {
        FailureCause::OtherCampaign => (
            AnotherSeed,
            "a timeout by chance can do that, so try more seeds with --runs; if all fail alike, the store's timers rule this out",
        ),
        FailureCause::NothingSent => (
            LongerTimeout,
            "if the node dials again only after a back-off, keep that far below the election timeout",
        ),
        FailureCause::Unanswered => (
            LongerTimeout,
            "if nodes ignore such a request, that is their right; if they must dial to answer, shorten their back-off",
        ),
        FailureCause::CallExpired => {
            (ShorterTimeout, "give calls a deadline of several election timeouts for this test")
        }
        FailureCause::VotesRefused => (
            LongerTimeout,
            "see in the report's logs whether a voter had a longer log, a later term or a recent leader; \
             if it abstains after a restart, run the whole promise, whose other tests allow for that",
        ),
        FailureCause::WritesRefused => {
            (AnotherSeed, "this test needs a leader that takes writes before a majority has answered")
        }
        FailureCause::NotForwarded | FailureCause::NoLeader => (
            LongerTimeout,
            "if the leader had stepped down because its followers dial again slowly, shorten their back-off",
        ),
        FailureCause::NoCommit => {
            (LongerTimeout, "if the leader goes back by one entry per heartbeat, let it retry at once")
        }
        FailureCause::NoNewTerm => (
            LongerTimeout,
            "check that `leader.term` matches a line of each new candidate, and no term of a message",
        ),
        FailureCause::NoSnapshot => {
            (LongerTimeout, "keep at most {snapshot_entries} entries, and take snapshots on no slow timer")
        }
        FailureCause::NodeDown => (LongerTimeout, "see in its log why it exited, or logged no role"),
        FailureCause::StatusHung => {
            (AnotherSeed, "answer that request at once, or describe the roles with log patterns")
        }
        FailureCause::TimedOut | FailureCause::NoTarget | FailureCause::Unrecorded => {
            (LongerTimeout, "the story of the run says what the nodes did instead")
        }
        FailureCause::SyncRefused => (AnotherSeed, "sync before the fault of that disk"),
        FailureCause::NotHeld => (Nothing, "send Raft's messages over TCP"),
        FailureCause::NotStepped => (Nothing, "`harness doctor` says what keeps a store from being stepped"),
    }
}

/// Whether these attempts show that no other run will stage their test.
pub(super) fn are_hopeless(attempts: &[Attempt]) -> bool {
    let mut runs_by_step = BTreeMap::new();
    for step in attempts.iter().filter_map(|attempt| attempt.step) {
        *runs_by_step.entry(step).or_insert(0) += 1;
    }
    let runs = runs_by_step.into_values().max().unwrap_or(0);
    let fails_at_one_step = runs >= SAME_STEP_MAX && 2 * runs > attempts.len();
    fails_at_one_step || attempts.iter().any(|attempt| attempt.remedy == Remedy::Nothing)
}

/// The timeout of the next run: the one at which the fewest runs have failed for a cause that calls for
/// another. Among equals, each gets two seeds in turn, because a back-off can also look like chance.
pub(super) fn next_timeout(attempts: &[Attempt]) -> Timeout {
    let mut timeouts = vec![Timeout::Usual, Timeout::Long];
    if attempts.iter().any(|attempt| attempt.remedy == Remedy::ShorterTimeout) {
        timeouts.insert(0, Timeout::Short);
    }

    let rank = |&timeout: &Timeout| {
        let mut runs = 0;
        let mut in_vain = 0;
        for attempt in attempts.iter().filter(|attempt| attempt.timeout == timeout) {
            runs += 1;
            in_vain += usize::from(attempt.step.is_some() && attempt.remedy != Remedy::AnotherSeed);
        }
        (in_vain, runs / 2)
    };
    timeouts.into_iter().min_by_key(rank).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The timeouts of up to six runs that all fail like this.
    fn course(cause: FailureCause, step: Option<u64>) -> Vec<Timeout> {
        let mut attempts = Vec::new();
        while attempts.len() < 6 && !are_hopeless(&attempts) {
            attempts.push(Attempt { remedy: remedy(cause).0, step, timeout: next_timeout(&attempts) });
        }
        attempts.iter().map(|attempt| attempt.timeout).collect()
    }

    #[test]
    fn the_cause_of_a_failed_step_decides_the_next_runs() {
        use Timeout::{Long, Short, Usual};
        assert_eq!(course(FailureCause::CallExpired, Some(7)), [Usual, Short, Long]);
        assert_eq!(course(FailureCause::NothingSent, Some(7)), [Usual, Long, Usual]);
        assert_eq!(course(FailureCause::TimedOut, Some(7)), [Usual, Long, Usual]);
        assert_eq!(course(FailureCause::OtherCampaign, None), [Usual, Usual, Long, Long, Usual, Usual]);
        assert_eq!(course(FailureCause::NotStepped, Some(1)), [Usual]);
    }
}
