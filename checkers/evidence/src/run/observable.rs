//! What a system without a trace can show through its log and its responses.

use serde::{Deserialize, Serialize};

use super::{Expectations, TraceCoverage};

/// A kind of event that a description can make visible. Each kind is named after the field that does so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the manual describes the field of each variant")]
pub enum Observable {
    Candidate,
    PreCandidate,
    VoteReceived,
    PreVoteGranted,
    PreVoteRefused,
    PreVoteOutdated,
    Truncation,
    SnapshotTaken,
    SnapshotInstalled,
    Transfer,
    Voters,
    LastIndex,
    Status,
    Digest,
    Members,
    Log,
}

impl Observable {
    /// The field of a description that makes this visible.
    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::Candidate => "leader.candidate",
            Self::PreCandidate => "leader.pre_candidate",
            Self::VoteReceived => "leader.vote_received",
            Self::PreVoteGranted => "leader.pre_vote_granted",
            Self::PreVoteRefused => "leader.pre_vote_refused",
            Self::PreVoteOutdated => "leader.pre_vote_outdated",
            Self::Truncation => "leader.truncation",
            Self::SnapshotTaken => "leader.snapshot_taken",
            Self::SnapshotInstalled => "leader.snapshot_installed",
            Self::Transfer => "leader.transfer",
            Self::Voters => "leader.voters",
            Self::LastIndex => "leader.last_index",
            Self::Status => "actions.status",
            Self::Digest => "actions.digest",
            Self::Members => "actions.members",
            Self::Log => "log.command",
        }
    }
}

impl Expectations {
    /// Returns whether the trace or the log shows this kind of event.
    pub fn shows(&self, observable: Observable) -> bool {
        self.lacks(TraceCoverage::Nothing, &[observable]).is_none()
    }

    /// Returns what a description must add, so that runs have this coverage and show these observables; `None` if they
    /// already do.
    pub fn lacks(&self, coverage: TraceCoverage, observables: &[Observable]) -> Option<String> {
        let is_traced = |observable: &Observable| {
            self.trace_coverage.is_everything()
                && !matches!(observable, Observable::Digest | Observable::Members | Observable::Log)
        };
        let missing =
            observables.iter().filter(|wanted| !is_traced(wanted) && !self.observables.contains(wanted));
        let fields = missing.map(|observable| format!("`{}`", observable.field())).collect::<Vec<_>>();
        match self.trace_coverage {
            has if has.covers(coverage) => (!fields.is_empty()).then(|| fields.join(" and ")),
            _ if coverage.is_everything() => Some("a trace (`{trace}`)".to_owned()),
            TraceCoverage::Nothing => Some("`library`, or patterns for its log in `[leader]`".to_owned()),
            _ => Some("`leader.term` and `leader.candidate`".to_owned()),
        }
    }
}
