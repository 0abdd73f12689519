//! Which checkers can report each kind of violation, and whether one of them could have done so in a run.
//!
//! A valid run says nothing about a bug whose checker has not run. That can happen silently: a setting such
//! as `--pre-vote off` switches a checker off, and a description can lose the log pattern that it needs.

use evidence::{Evidence, MajorityService, Observable, Tolerance};

use crate::finding::{Checker, Finding, ViolationKind};
use crate::{client, coverage, linearizable, liveness, raft};

/// Returns why no checker could have reported this violation in a run with these findings, as a clause that
/// names a checker; `None` if one could. `identity` is that of the [`Violation`](crate::finding::Violation).
///
/// A checker that merely had no opportunity counts as having run, because a fix often removes the
/// opportunity, such as a long outage, together with the violation.
pub fn why_unreportable(
    kind: ViolationKind,
    identity: &str,
    evidence: &Evidence,
    findings: &[Finding],
) -> Option<String> {
    let checkers = reporters(kind);
    if let Some(reason) = obstacle_to_rule(kind, identity, evidence) {
        let name = checkers[0].name;
        return Some(format!("the check {name} did not look for “{}”: {reason}", kind.title()));
    }
    let mut first = None;
    for checker in checkers {
        if findings.iter().any(|finding| finding.checker == checker.name) {
            return None;
        }
        let reason = checker.obstacle(evidence)?;
        first.get_or_insert(format!("the check {} did not run: {reason}", checker.name));
    }
    first
}

/// Returns what a run lacks for one rule of a checker, which may still have judged its other rules.
fn obstacle_to_rule(kind: ViolationKind, identity: &str, evidence: &Evidence) -> Option<String> {
    use ViolationKind::*;

    let expected = &evidence.expectations;
    let lacks = |needed| {
        let fields = if evidence.is_traced() { None } else { expected.shown.lacks(&[needed]) };
        fields.map(|fields| format!("it needs {fields} in a description"))
    };
    match kind {
        PreVoteGrantedDespiteALeader
        | PreVoteRefusedWithoutALeader
        | PreVoteResetsTheElectionTimer
        | PreCandidateMissesANewerTerm
        | CampaignWithStalePreVotes => lacks(Observable::PreVoteGranted),
        LeaderWithoutAMajority => lacks(Observable::VoteReceived),
        // Without a status, only reads that may be stale show how far a follower has come.
        FollowerDoesNotCatchUp if expected.settling_ms() == 0 => lacks(Observable::Status),
        TermJump | StepDownWithoutACause | ElectionTimeoutWithoutACause
            if expected.tolerance == Tolerance::Load =>
        {
            Some("it needs a stepped run".to_owned())
        }
        CampaignAgainstAWorkingLeader if !expected.raft.is_some_and(|raft| raft.check_quorum) => {
            Some("it needs CheckQuorum".to_owned())
        }
        NoServiceByAConnectedMajority => match &expected.majority_service {
            MajorityService::Required(_) => None,
            MajorityService::NotJudged(reason) => Some(reason.clone()),
        },
        UnavailableForTooLong if expected.unavailable_max_ms.is_none() => {
            Some("it needs --unavailable-max".to_owned())
        }
        OutOfBounds
            if !expected.bounds.iter().any(|bound| bound.is_asserted && bound.counter == identity) =>
        {
            Some(format!("the scenario asserts nothing about {identity} with these settings"))
        }
        _ => None,
    }
}

/// Returns the checkers that can report this kind, the usual one first.
fn reporters(kind: ViolationKind) -> &'static [&'static Checker] {
    use ViolationKind::*;

    match kind {
        RequestAppliedTwice => &[&raft::at_most_once::CHECKER],
        DifferentStatesAfterTheSameIndex => {
            &[&raft::same_states::CHECKER, &raft::state_machine_safety::CHECKER]
        }
        VoteWithoutACandidate
        | VoteForAnOutdatedLog
        | LeaderWithoutAMajority
        | VoteThatWasNotCast
        | TransferToANodeThatIsBehind => &[&raft::elections::CHECKER],
        TermWithoutACandidate => &[&raft::pre_vote::CHECKER, &raft::elections::CHECKER],
        DifferentEntriesAppliedAtTheSameIndex
        | EntriesOfDifferentTermsCommittedAtTheSameIndex
        | AppliedOutOfOrder => &[&raft::state_machine_safety::CHECKER],
        ElectedTwiceInOneTerm | TwoLeadersInOneTerm => &[&raft::election_safety::CHECKER],
        LatestConfigurationNotInUse
        | MoreThanOneVoterChangedAtOnce
        | MembershipChangedBeforeThePreviousChangeWasCommitted
        | MembershipChangedBeforeAnEntryOfTheTermWasCommitted
        | RemovedConfigurationStillInUse => &[&raft::membership::CHECKER],
        CommittedBeforeAMajorityHadItOnDisk
        | LeaderCommittedAnEntryOfAnEarlierTerm
        | FollowerCommittedAnEntryThatNoLeaderHadCommitted
        | AcknowledgementOfAnEarlierTermCounted => &[&raft::durable_commit::CHECKER],
        SnapshotOfEntriesThatWereNotApplied
        | SnapshotWithAWrongLastTerm
        | SnapshotWithAWrongMembership
        | DifferentSnapshotsUpToTheSameIndex
        | SnapshotWithAWrongState => &[&raft::snapshot_matches_log::CHECKER],
        ALeaderChangedItsLog => &[&raft::leader_append_only::CHECKER],
        TermDecreased | CommitIndexDecreased | DurableEntriesLost | DurableSnapshotLost => {
            &[&raft::monotone::CHECKER]
        }
        TermLostAtARestart => &[&raft::monotone::CHECKER, &raft::durable_votes::CHECKER],
        VoteLostAtARestart | VoteForgotten | VoteSentBeforeItWasDurable | TwoVotesInOneTerm => {
            &[&raft::durable_votes::CHECKER]
        }
        CommittedEntryRemoved
        | EntryRemovedWithoutAConflict
        | ReplacedEntriesKeptAfterASnapshot
        | EntryAppendedAtTheWrongPlace
        | TermsDecreaseInALog
        | DifferentEntriesWithTheSameIndexAndTerm
        | LogsDifferBeforeACommonEntry => &[&raft::log_matching::CHECKER],
        LeaderWithoutACommittedEntry => &[&raft::leader_completeness::CHECKER],
        DifferentMembers | WrongMembers | DifferentSettings => &[&raft::same_configuration::CHECKER],
        NewLeaderAppendedNoNoOp
        | ReadBeforeAnEntryOfTheTermWasCommitted
        | ReadOfAnOlderStateAfterARestart
        | LeaseReadAfterALeadershipTransfer => &[&raft::reads::CHECKER],
        ReadWithoutAQuorum | LeaseForgottenAtARestart => &[&raft::read_quorum::CHECKER],

        StaleRead | StaleReadOrLostWrite | NotLinearizable => &[&linearizable::CHECKER],
        LostWrite => &[&client::lost_writes::CHECKER, &linearizable::CHECKER],
        // Several consistency models forbid these.
        LostUpdate | LostElement | LostAddition | DuplicateElement | ValueFromNowhere | AbortedRead
        | ReadFromTheFuture | FailedAddition | ElementFromNowhere | ContradictingReads
        | AdditionsOutOfOrder | ValueTooLow | ValueTooHigh | ImpossibleValue | DequeueFromTheFuture
        | FailedEnqueue | WrongOrder | QueueNotEmpty => &[
            &linearizable::CHECKER,
            &client::sequential::CHECKER,
            &client::staleness::CHECKER,
            &client::transactions::CHECKER,
            &client::DELIVERY,
        ],
        NotSequential => &[&client::sequential::CHECKER, &linearizable::CHECKER],
        ReadTooOld | ImpossibleRead | UpdatesNotLinearizable => {
            &[&client::staleness::CHECKER, &linearizable::CHECKER]
        }
        IncompatibleOrder
        | InternalInconsistency
        | FutureRead
        | IntermediateRead
        | ReorderedAppends
        | G0
        | G1c
        | GSingle
        | GNonadjacent
        | G2Item => &[&client::transactions::CHECKER, &linearizable::CHECKER],
        OperationRepeatedInTheLog | FailedOperationInTheLog => &[&client::logged_once::CHECKER],
        RejectedRequestAcknowledgedLater | AcknowledgementContradictedLater => {
            &[&client::one_response::CHECKER]
        }
        TwoLeadersAtTheSameTime => &[&client::exclusion::CHECKER],
        LeaseEndedEarly => &[&client::leases::CHECKER],
        BrokenPromise => &[&client::workload::CHECKER],
        LostEvent
        | DuplicatedEvent
        | EventsOutOfOrder
        | EventBeforeTheRequestedRevision
        | DifferentEventsAtOneRevision
        | EventWithoutAnUpdate => &[&client::watch::CHECKER],

        LeaderWithoutAQuorum => &[&raft::check_quorum::CHECKER],
        TermWithoutAMajority | LeaderDeposedByAReturningNode => &[&raft::returning_node::CHECKER],
        CampaignWithoutPreVote
        | CampaignWithStalePreVotes
        | CampaignWithoutAPreVoteMajority
        | PreVoteGrantedDespiteALeader
        | PreVoteRefusedWithoutALeader
        | PreVoteResetsTheElectionTimer
        | PreCandidateMissesANewerTerm => &[&raft::pre_vote::CHECKER],
        TermJump | StepDownWithoutACause | ElectionTimeoutWithoutACause | CampaignAgainstAWorkingLeader => {
            &[&raft::stable_leader::CHECKER]
        }

        NodePanicked | NodeCrashed | NodeSpins | NodeExitedWithoutACrash => &[&liveness::crashes::CHECKER],
        FollowerDoesNotCatchUp => &[&raft::replication::CHECKER, &client::lost_writes::CHECKER],
        NodeDidNotRecover
        | NodeDidNotRecoverInTime
        | NodeIsStuck
        | WritesDidNotRecover
        | WritesDidNotRecoverInTime => &[&liveness::recovery::CHECKER],
        NoServiceByAConnectedMajority | UnavailableForTooLong | RequestsNeverAnswered => {
            &[&liveness::availability::CHECKER]
        }
        OutOfBounds => &[&liveness::bounds::CHECKER],
        Undecided | WhatTheRunExercised => &[&coverage::CHECKER],
    }
}
