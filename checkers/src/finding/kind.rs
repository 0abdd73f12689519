//! The kinds of violations. Rules, suites and saved failures compare kinds, never texts.

use std::fmt;
use std::str::FromStr;

use evidence::text::ParseError;
use serde::de::IntoDeserializer;
use serde::{Deserialize, Serialize};

/// A kind of violation. Its name in files and on the command line is the variant in kebab case: `stale-read`.
/// To reword a title, change [`ViolationKind::title`] and keep the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::VariantArray)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the name of each variant is its description")]
#[non_exhaustive]
pub enum ViolationKind {
    // Damaged state: the rules of Raft, which the traces of the nodes show.
    RequestAppliedTwice,
    DifferentStatesAfterTheSameIndex,
    VoteWithoutACandidate,
    VoteForAnOutdatedLog,
    LeaderWithoutAMajority,
    DifferentEntriesAppliedAtTheSameIndex,
    EntriesOfDifferentTermsCommittedAtTheSameIndex,
    AppliedOutOfOrder,
    ElectedTwiceInOneTerm,
    TwoLeadersInOneTerm,
    LatestConfigurationNotInUse,
    MoreThanOneVoterChangedAtOnce,
    MembershipChangedBeforeThePreviousChangeWasCommitted,
    MembershipChangedBeforeAnEntryOfTheTermWasCommitted,
    RemovedConfigurationStillInUse,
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
    CommittedEntryRemoved,
    EntryRemovedWithoutAConflict,
    ReplacedEntriesKeptAfterASnapshot,
    EntryAppendedAtTheWrongPlace,
    TermsDecreaseInALog,
    DifferentEntriesWithTheSameIndexAndTerm,
    LogsDifferBeforeACommonEntry,
    LeaderWithoutACommittedEntry,
    MembershipChangeUndone,
    DifferentMembers,
    WrongMembers,
    JointConfigurationNeverLeft,
    DifferentSettings,
    TermLostAtARestart,
    VoteLostAtARestart,
    VoteForgotten,
    VoteThatWasNotCast,
    VoteSentBeforeItWasDurable,
    TwoVotesInOneTerm,

    // Damaged state: the data, as clients see it.
    LostWrite,
    LostUpdate,
    LostElement,
    LostAddition,
    DuplicateElement,
    UpdatesNotLinearizable,
    OperationRepeatedInTheLog,
    IncompatibleOrder,

    // Wrong answers: the rules of Raft for reads.
    NewLeaderAppendedNoNoOp,
    ReadBeforeAnEntryOfTheTermWasCommitted,
    ReadOfAnOlderStateAfterARestart,
    LeaseReadAfterALeadershipTransfer,
    ReadWithoutAQuorum,
    LeaseForgottenAtARestart,

    // Wrong answers: registers, lists and other objects.
    StaleRead,
    StaleReadOrLostWrite,
    ValueFromNowhere,
    AbortedRead,
    ReadFromTheFuture,
    NotLinearizable,
    NotSequential,
    ReadTooOld,
    ImpossibleRead,
    TwoLeadersAtTheSameTime,
    LeaseEndedEarly,
    FailedOperationInTheLog,
    RejectedRequestAcknowledgedLater,
    AcknowledgementContradictedLater,

    // Wrong answers: sets, counters and queues.
    FailedAddition,
    ElementFromNowhere,
    ContradictingReads,
    AdditionsOutOfOrder,
    ValueTooLow,
    ValueTooHigh,
    ImpossibleValue,
    DequeueFromTheFuture,
    FailedEnqueue,
    WrongOrder,
    QueueNotEmpty,

    // Wrong answers: transactions. The cycles have the names of Adya and of Elle.
    InternalInconsistency,
    FutureRead,
    IntermediateRead,
    ReorderedAppends,
    G0,
    G1c,
    GSingle,
    GNonadjacent,
    G2Item,

    // Wrong answers: a user's own workload. The identity of the violation has the kind that their checker has
    // named.
    BrokenPromise,

    // The events of watches.
    LostEvent,
    DuplicatedEvent,
    EventsOutOfOrder,
    EventBeforeTheRequestedRevision,
    DifferentEventsAtOneRevision,
    EventWithoutAnUpdate,

    // Timers, and other rules on which safety does not depend.
    LeaderWithoutAQuorum,
    TransferToANodeThatIsBehind,
    TermWithoutACandidate,
    TermWithoutAMajority,
    CampaignWithoutPreVote,
    CampaignWithStalePreVotes,
    CampaignWithoutAPreVoteMajority,
    PreVoteGrantedDespiteALeader,
    PreVoteRefusedWithoutALeader,
    PreVoteResetsTheElectionTimer,
    PreCandidateMissesANewerTerm,

    // Needless elections.
    TermJump,
    StepDownWithoutACause,
    ElectionTimeoutWithoutACause,
    CampaignAgainstAWorkingLeader,
    LeaderDeposedByAReturningNode,

    // Crashes. An exit without a crash only makes the verdict unknown.
    NodePanicked,
    NodeCrashed,
    NodeSpins,
    NodeExitedWithoutACrash,

    // A node that lags.
    FollowerDoesNotCatchUp,
    NodeDidNotRecover,
    NodeDidNotRecoverInTime,
    NodeIsStuck,

    // Outages.
    WritesDidNotRecover,
    WritesDidNotRecoverInTime,
    NoServiceByAConnectedMajority,
    UnavailableForTooLong,
    RequestsNeverAnswered,

    // The bounds of a scenario.
    OutOfBounds,

    // The details of a verdict that is unknown.
    Undecided,
    WhatTheRunExercised,
}

impl ViolationKind {
    /// All kinds.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// Returns false for the details of an unknown verdict.
    pub fn is_violation(self) -> bool {
        !matches!(self, Self::Undecided | Self::NodeExitedWithoutACrash | Self::WhatTheRunExercised)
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

impl fmt::Display for ViolationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl FromStr for ViolationKind {
    type Err = ParseError;

    fn from_str(name: &str) -> Result<Self, ParseError> {
        Self::deserialize(name.into_deserializer()).map_err(|_: serde::de::value::Error| {
            ParseError(format!("there is no kind of violation `{name}`; the field `kind` in findings.json names it, for example stale-read"))
        })
    }
}
