//! The kinds of anomalies. Signatures, suites and saved failures compare kinds, never texts.

use std::fmt;
use std::str::FromStr;

use evidence::text::ParseError;
use serde::de::IntoDeserializer;
use serde::{Deserialize, Serialize};

/// A kind of anomaly. Its name in files and on the command line is the variant in kebab case: `stale-read`. To reword a
/// title, change [`AnomalyKind::title`] and keep the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::VariantArray)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the name of each variant is its description")]
pub enum AnomalyKind {
    // The rules of Raft, which the traces of the nodes show.
    RequestAppliedTwice,
    DifferentStatesAfterTheSameIndex,
    VoteWithoutACandidate,
    TermWithoutACandidate,
    VoteForAnOutdatedLog,
    LeaderWithoutAMajority,
    TransferToANodeThatIsBehind,
    FollowerDoesNotCatchUp,
    DifferentEntriesAppliedAtTheSameIndex,
    EntriesOfDifferentTermsCommittedAtTheSameIndex,
    AppliedOutOfOrder,
    LeaderWithoutAQuorum,
    ElectedTwiceInOneTerm,
    TwoLeadersInOneTerm,
    LatestConfigurationNotInUse,
    MoreThanOneVoterChangedAtOnce,
    MembershipChangedBeforeThePreviousChangeWasCommitted,
    MembershipChangedBeforeAnEntryOfTheTermWasCommitted,
    RemovedConfigurationStillInUse,
    NewLeaderAppendedNoNoOp,
    ReadBeforeAnEntryOfTheTermWasCommitted,
    ReadOfAnOlderStateAfterARestart,
    LeaseReadAfterALeadershipTransfer,
    CommittedBeforeAMajorityHadItOnDisk,
    LeaderCommittedAnEntryOfAnEarlierTerm,
    FollowerCommittedAnEntryThatNoLeaderHadCommitted,
    AcknowledgementOfAnEarlierTermCounted,
    SnapshotOfEntriesThatWereNotApplied,
    SnapshotWithAWrongLastTerm,
    SnapshotWithAWrongMembership,
    DifferentSnapshotsUpToTheSameIndex,
    SnapshotWithAWrongState,
    ALeaderChangedItsLog,
    TermDecreased,
    CommitIndexDecreased,
    DurableEntriesLost,
    DurableSnapshotLost,
    ReadWithoutAQuorum,
    LeaseForgottenAtARestart,
    CommittedEntryRemoved,
    EntryRemovedWithoutAConflict,
    ReplacedEntriesKeptAfterASnapshot,
    EntryAppendedAtTheWrongPlace,
    TermsDecreaseInALog,
    DifferentEntriesWithTheSameIndexAndTerm,
    LogsDifferBeforeACommonEntry,
    CampaignWithoutPreVote,
    CampaignWithStalePreVotes,
    CampaignWithoutAPreVoteMajority,
    PreVoteGrantedDespiteALeader,
    PreVoteRefusedWithoutALeader,
    PreVoteResetsTheElectionTimer,
    PreCandidateMissesANewerTerm,
    TermJump,
    StepDownWithoutACause,
    ElectionTimeoutWithoutACause,
    CampaignAgainstAWorkingLeader,
    LeaderWithoutACommittedEntry,
    DifferentMembers,
    WrongMembers,
    DifferentSettings,
    TermLostAtARestart,
    VoteLostAtARestart,
    VoteForgotten,
    VoteThatWasNotCast,
    VoteSentBeforeItWasDurable,
    TwoVotesInOneTerm,

    // Registers, lists and other objects.
    StaleRead,
    LostWrite,
    StaleReadOrLostWrite,
    ValueFromNowhere,
    AbortedRead,
    ReadFromTheFuture,
    LostUpdate,
    NotLinearizable,
    NotSequential,
    UpdatesNotLinearizable,
    ReadTooOld,
    ImpossibleRead,
    WriteMissingAfterARestoration,
    TwoLeadersAtTheSameTime,
    LeaseEndedEarly,
    OperationRepeatedInTheLog,
    FailedOperationInTheLog,
    RejectedRequestAcknowledgedLater,
    AcknowledgementContradictedLater,

    // Sets, counters and queues.
    DuplicateElement,
    FailedAddition,
    ElementFromNowhere,
    LostElement,
    ContradictingReads,
    AdditionsOutOfOrder,
    ValueTooLow,
    ValueTooHigh,
    LostAddition,
    ImpossibleValue,
    DequeueFromTheFuture,
    FailedEnqueue,
    WrongOrder,
    QueueNotEmpty,

    // Watches.
    LostEvent,
    DuplicatedEvent,
    EventsOutOfOrder,
    EventBeforeTheRequestedRevision,
    DifferentEventsAtOneRevision,
    EventWithoutAnUpdate,

    // Transactions. The cycles have the names of Adya and of Elle.
    InternalInconsistency,
    FutureRead,
    IntermediateRead,
    IncompatibleOrder,
    ReorderedAppends,
    G0,
    G1c,
    GSingle,
    GNonadjacent,
    G2Item,

    // Liveness.
    NodePanicked,
    NodeCrashed,
    NodeSpins,

    NodeDidNotRecover,
    NodeDidNotRecoverInTime,
    WritesDidNotRecover,
    WritesDidNotRecoverInTime,
    NoServiceByAConnectedMajority,
    UnavailableForTooLong,
    OutOfBounds,

    // The details of a verdict that is unknown.
    Undecided,
    NodeExitedWithoutACrash,
    WhatTheRunExercised,
}

impl AnomalyKind {
    /// All kinds.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// Returns false for the details of an unknown verdict.
    pub fn is_violation(self) -> bool {
        !matches!(self, Self::Undecided | Self::NodeExitedWithoutACrash | Self::WhatTheRunExercised)
    }

    /// Returns whether a node or the cluster made no progress within a time limit.
    pub fn is_lack_of_progress(self) -> bool {
        matches!(
            self,
            Self::FollowerDoesNotCatchUp
                | Self::NodeSpins
                | Self::NodeDidNotRecover
                | Self::NodeDidNotRecoverInTime
                | Self::WritesDidNotRecover
                | Self::WritesDidNotRecoverInTime
                | Self::NoServiceByAConnectedMajority
                | Self::UnavailableForTooLong
        )
    }

    /// Returns the kind in a few words.
    pub fn title(self) -> String {
        let name = self.to_string();
        match self {
            Self::G0 | Self::G1c | Self::GSingle | Self::GNonadjacent | Self::G2Item => {
                name.replacen('g', "G", 1)
            }
            _ => TERMS.iter().fold(name.replace('-', " "), |title, (words, term)| title.replace(words, term)),
        }
    }
}

/// The terms that a name does not spell correctly.
const TERMS: [(&str, &str); 4] = [
    ("pre vote", "PreVote"),
    ("pre candidate", "pre-candidate"),
    ("no op", "no-op"),
    ("step down", "step-down"),
];

impl fmt::Display for AnomalyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl FromStr for AnomalyKind {
    type Err = ParseError;

    fn from_str(name: &str) -> Result<Self, ParseError> {
        Self::deserialize(name.into_deserializer()).map_err(|_: serde::de::value::Error| {
            ParseError(format!("there is no kind of anomaly `{name}`; the field `kind` in findings.json names it, for example stale-read"))
        })
    }
}
