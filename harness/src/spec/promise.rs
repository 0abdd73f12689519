//! The promises of a Raft store, in the words of its users. Each built-in test belongs to one.

use serde::{Deserialize, Serialize};

/// A promise. Files and acceptances have its short name, such as `one-leader`.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::EnumString,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
#[expect(missing_docs, reason = "`statement` says what each means")]
pub enum Promise {
    OneLeader,
    KeptWrites,
    SameLogs,
    FreshReads,
    DurableVotes,
    DurableWrites,
    Snapshots,
    Elections,
    Members,
    JointConsensus,
    InFlight,
    NoDisruption,
    NoStandstill,
    StepDown,
}

impl Promise {
    /// The short name of the promise.
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }

    /// What a report calls the promise.
    pub fn statement(self) -> &'static str {
        match self {
            Self::OneLeader => "one leader per term",
            Self::KeptWrites => "acknowledged writes survive a change of leader",
            Self::SameLogs => "all nodes apply the same entries",
            Self::FreshReads => "reads are never stale",
            Self::DurableVotes => "votes survive a crash",
            Self::DurableWrites => "acknowledged writes survive a crash",
            Self::Snapshots => "snapshots lose nothing",
            Self::Elections => "elections happen when needed, and only then",
            Self::Members => "members change safely",
            Self::JointConsensus => "voters are replaced safely, by joint consensus",
            Self::InFlight => "an interrupted request takes effect once or never",
            Self::NoDisruption => "PreVote keeps a returning node from deposing the leader",
            Self::NoStandstill => "PreVote prevents no needed election",
            Self::StepDown => "a leader lasts as long as its majority",
        }
    }

    /// Whether the promise is about PreVote. A user who runs such tests outside of a night wants to validate
    /// PreVote, so a store without PreVote does not pass.
    pub(crate) fn is_of_pre_vote(self) -> bool {
        matches!(self, Self::NoDisruption | Self::NoStandstill)
    }
}
