//! Classifies violations in two ways. What a violation damages determines which others can follow from it.
//! How harmful it is determines where it appears in a report.
//!
//! The first broken rule, such as a campaign without a PreVote majority, shows a developer where to look. But
//! what a reader must not miss is that writes were lost. The rank only orders a report, and never changes a
//! verdict.

use super::ViolationKind;

/// What a violation means for the users of a system, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// Clients miss data that was acknowledged.
    LostWrites,
    /// Two nodes led the same term, or two clients the same election.
    TwoLeaders,
    /// The logs show that committed entries were lost or replaced, whether or not a client has noticed.
    LostCommits,
    /// A client got an answer that no correct system gives, or the replicas have different data.
    WrongData,
    /// A node panicked, crashed or spins.
    Crash,
    /// A node or the cluster did not serve.
    NoService,
    /// A rule of the protocol or of the scenario was broken, so far without any of the above.
    BrokenRule,
    /// It only makes the verdict unknown.
    Doubt,
}

/// What a kind of violation shows to be wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DamageKind {
    /// A term, a vote, a log, the members or the data are damaged or forgotten.
    State,
    /// A response is wrong or unsafe, but the state may be intact.
    Answer,
    /// The events of a watch are wrong.
    Events,
    /// A rule of PreVote or CheckQuorum is broken. Safety does not depend on them.
    Timer,
    /// An election was needless.
    Election,
    /// A node panics, dies or spins.
    Crash,
    /// A node makes no progress.
    Lag,
    /// The cluster makes no progress.
    Outage,
    /// A measure of the whole run is out of bounds.
    Bound,
}

impl ViolationKind {
    /// Returns whether it is a violation or an unexpected exit.
    pub fn is_symptom(self) -> bool {
        self.is_violation() || self == Self::NodeExitedWithoutACrash
    }

    /// Returns whether a node or the cluster made no progress within a time limit.
    pub fn is_lack_of_progress(self) -> bool {
        self == Self::NodeSpins || matches!(self.damage_kind(), DamageKind::Lag | DamageKind::Outage)
    }

    /// Whether nodes that are down or late are enough to cause it in a correct system.
    pub(crate) fn is_delay(self) -> bool {
        matches!(self.damage_kind(), DamageKind::Lag | DamageKind::Outage)
            || matches!(
                self,
                Self::OutOfBounds
                    | Self::LeaderWithoutAQuorum
                    | Self::PreVoteResetsTheElectionTimer
                    | Self::PreCandidateMissesANewerTerm
                    | Self::StepDownWithoutACause
                    | Self::ElectionTimeoutWithoutACause
                    | Self::LeaderDeposedByAReturningNode
                    | Self::CampaignAgainstAWorkingLeader
            )
    }

    /// Whether it concerns when nodes act, and not what they store or answer.
    pub fn depends_on_timers(self) -> bool {
        self.is_delay() || matches!(self.damage_kind(), DamageKind::Timer | DamageKind::Election)
    }

    /// Whether it breaks a rule that exists to prevent the other kind, as a read without a quorum does for a
    /// stale read.
    pub fn breaks_rule_against(self, other: Self) -> bool {
        self.harm() == Harm::BrokenRule
            && other.harm() < Harm::BrokenRule
            && self.damage_kind() == other.damage_kind()
    }

    /// Returns the harm of this kind of violation.
    pub fn harm(self) -> Harm {
        self.classify().1
    }

    pub(crate) fn damage_kind(self) -> DamageKind {
        self.classify().0
    }

    fn classify(self) -> (DamageKind, Harm) {
        match self {
            Self::RequestAppliedTwice
            | Self::DifferentStatesAfterTheSameIndex
            | Self::DuplicateElement
            | Self::UpdatesNotLinearizable
            | Self::OperationRepeatedInTheLog
            | Self::IncompatibleOrder => (DamageKind::State, Harm::WrongData),
            Self::VoteWithoutACandidate
            | Self::VoteForAnOutdatedLog
            | Self::LeaderWithoutAMajority
            | Self::AppliedOutOfOrder
            | Self::ElectedTwiceInOneTerm
            | Self::LatestConfigurationNotInUse
            | Self::MoreThanOneVoterChangedAtOnce
            | Self::MembershipChangedBeforeThePreviousChangeWasCommitted
            | Self::MembershipChangedBeforeAnEntryOfTheTermWasCommitted
            | Self::RemovedConfigurationStillInUse
            | Self::CommittedBeforeAMajorityHadItOnDisk
            | Self::LeaderCommittedAnEntryOfAnEarlierTerm
            | Self::FollowerCommittedAnEntryThatNoLeaderHadCommitted
            | Self::AcknowledgementOfAnEarlierTermCounted
            | Self::SnapshotOfEntriesThatWereNotApplied
            | Self::SnapshotWithAWrongLastTerm
            | Self::SnapshotWithAWrongMembership
            | Self::DifferentSnapshotsUpToTheSameIndex
            | Self::SnapshotWithAWrongState
            | Self::ALeaderChangedItsLog
            | Self::TermDecreased
            | Self::CommitIndexDecreased
            | Self::DurableEntriesLost
            | Self::DurableSnapshotLost
            | Self::EntryRemovedWithoutAConflict
            | Self::ReplacedEntriesKeptAfterASnapshot
            | Self::EntryAppendedAtTheWrongPlace
            | Self::TermsDecreaseInALog
            | Self::DifferentEntriesWithTheSameIndexAndTerm
            | Self::LogsDifferBeforeACommonEntry
            | Self::DifferentMembers
            | Self::WrongMembers
            | Self::JointConfigurationNeverLeft
            | Self::DifferentSettings
            | Self::TermLostAtARestart
            | Self::VoteLostAtARestart
            | Self::VoteForgotten
            | Self::VoteThatWasNotCast
            | Self::VoteSentBeforeItWasDurable
            | Self::TwoVotesInOneTerm => (DamageKind::State, Harm::BrokenRule),
            Self::DifferentEntriesAppliedAtTheSameIndex
            | Self::EntriesOfDifferentTermsCommittedAtTheSameIndex
            | Self::CommittedEntryRemoved
            | Self::MembershipChangeUndone
            | Self::LeaderWithoutACommittedEntry => (DamageKind::State, Harm::LostCommits),
            Self::TwoLeadersInOneTerm => (DamageKind::State, Harm::TwoLeaders),
            Self::LostWrite | Self::LostUpdate | Self::LostElement | Self::LostAddition => {
                (DamageKind::State, Harm::LostWrites)
            }
            Self::NewLeaderAppendedNoNoOp
            | Self::ReadBeforeAnEntryOfTheTermWasCommitted
            | Self::ReadOfAnOlderStateAfterARestart
            | Self::LeaseReadAfterALeadershipTransfer
            | Self::ReadWithoutAQuorum
            | Self::LeaseForgottenAtARestart => (DamageKind::Answer, Harm::BrokenRule),
            Self::StaleRead
            | Self::StaleReadOrLostWrite
            | Self::ValueFromNowhere
            | Self::AbortedRead
            | Self::ReadFromTheFuture
            | Self::NotLinearizable
            | Self::NotSequential
            | Self::ReadTooOld
            | Self::ImpossibleRead
            | Self::LeaseEndedEarly
            | Self::FailedOperationInTheLog
            | Self::RejectedRequestAcknowledgedLater
            | Self::AcknowledgementContradictedLater
            | Self::FailedAddition
            | Self::ElementFromNowhere
            | Self::ContradictingReads
            | Self::AdditionsOutOfOrder
            | Self::ValueTooLow
            | Self::ValueTooHigh
            | Self::ImpossibleValue
            | Self::DequeueFromTheFuture
            | Self::FailedEnqueue
            | Self::WrongOrder
            | Self::QueueNotEmpty
            | Self::InternalInconsistency
            | Self::FutureRead
            | Self::IntermediateRead
            | Self::ReorderedAppends
            | Self::G0
            | Self::G1c
            | Self::GSingle
            | Self::GNonadjacent
            | Self::G2Item
            | Self::BrokenPromise => (DamageKind::Answer, Harm::WrongData),
            Self::TwoLeadersAtTheSameTime => (DamageKind::Answer, Harm::TwoLeaders),
            Self::LostEvent
            | Self::DuplicatedEvent
            | Self::EventsOutOfOrder
            | Self::EventBeforeTheRequestedRevision
            | Self::DifferentEventsAtOneRevision
            | Self::EventWithoutAnUpdate => (DamageKind::Events, Harm::WrongData),
            Self::LeaderWithoutAQuorum
            | Self::TransferToANodeThatIsBehind
            | Self::TermWithoutACandidate
            | Self::CampaignWithoutPreVote
            | Self::TermWithoutAMajority
            | Self::CampaignWithStalePreVotes
            | Self::CampaignWithoutAPreVoteMajority
            | Self::PreVoteGrantedDespiteALeader
            | Self::PreVoteRefusedWithoutALeader
            | Self::PreVoteResetsTheElectionTimer
            | Self::PreCandidateMissesANewerTerm => (DamageKind::Timer, Harm::BrokenRule),
            Self::TermJump
            | Self::StepDownWithoutACause
            | Self::ElectionTimeoutWithoutACause
            | Self::LeaderDeposedByAReturningNode
            | Self::CampaignAgainstAWorkingLeader => (DamageKind::Election, Harm::BrokenRule),
            Self::NodePanicked | Self::NodeCrashed | Self::NodeSpins => (DamageKind::Crash, Harm::Crash),
            Self::NodeExitedWithoutACrash => (DamageKind::Crash, Harm::Doubt),
            Self::FollowerDoesNotCatchUp
            | Self::NodeDidNotRecover
            | Self::NodeDidNotRecoverInTime
            | Self::NodeIsStuck => (DamageKind::Lag, Harm::NoService),
            Self::WritesDidNotRecover
            | Self::WritesDidNotRecoverInTime
            | Self::NoServiceByAConnectedMajority
            | Self::UnavailableForTooLong
            | Self::RequestsNeverAnswered => (DamageKind::Outage, Harm::NoService),
            Self::OutOfBounds => (DamageKind::Bound, Harm::BrokenRule),
            Self::Undecided | Self::WhatTheRunExercised => (DamageKind::Bound, Harm::Doubt),
        }
    }
}
