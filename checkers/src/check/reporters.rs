//! Whether a run could have shown a violation. A test of a suite and a replay pass only if it could.
//!
//! A valid run says nothing about a bug that no checker has looked for. That can happen silently: a setting
//! such as `--pre-vote off` switches a checker or an assertion off, a description can lose a log pattern, and
//! an exception can excuse the very event.

use evidence::{Evidence, Exception, MajorityService, Observable, Tolerance};

use crate::finding::{Checker, Finding, Occasions, ViolationForm, ViolationKind, exceptions};
use crate::{client, coverage, linearizable, liveness, raft};

/// The violations that a run must have been able to show.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The checker that must have had an opportunity to find one. With `None`, it is enough that a checker of
    /// `kind` has looked for opportunities: a fix often removes them, such as a long outage, with the bug.
    pub checker: Option<&'static Checker>,
    /// Their kind; `None` for any that `checker` reports.
    pub kind: Option<ViolationKind>,
    /// The [identity](crate::finding::Violation::identity), such as the counter of an assertion.
    pub identity: &'a str,
}

impl Checker {
    /// Returns the function that finds the times of the checker's opportunities. A test needs them to tell
    /// its own opportunities from those of other tests in the run. `None` if this checker cannot do that.
    pub fn occasions(&self) -> Option<Occasions> {
        if self.needs_reads { Some(client::observable_writes) } else { self.occasions }
    }
}

impl Target<'_> {
    /// Returns whether a violation that this `checker` has reported is one of them.
    pub fn includes(&self, checker: &str, kind: ViolationKind, identity: &str) -> bool {
        self.checker.is_none_or(|own| own.name == checker)
            && self.kind.is_none_or(|own| own == kind)
            && (self.identity.is_empty() || self.identity == identity)
    }

    /// Like [`includes`](Self::includes), for a violation whose checker is not known.
    pub fn may_include(&self, kind: ViolationKind, identity: &str) -> bool {
        reporters(kind).iter().any(|checker| self.includes(checker.name, kind, identity))
    }
}

/// Returns why a run with these findings could not have shown such a violation; `None` if it could.
pub fn why_unreportable(target: Target<'_>, evidence: &Evidence, findings: &[Finding]) -> Option<String> {
    if let Some(kind) = target.kind
        && let Some(reason) = obstacle_to_rule(kind, target.identity, evidence)
    {
        let name = reporters(kind)[0].name;
        return Some(format!("the check {name} did not look for “{}”: {reason}", kind.title()));
    }

    // One mistake with a timer shows in several checkers, so it does not matter which has used the exception.
    if target.kind.is_none_or(ViolationKind::depends_on_timers)
        && exceptions(findings).contains_key(&Exception::Load)
    {
        return Some("a possible violation was ignored, because load can cause it in real time; a stepped run decides that".to_owned());
    }

    if let Some(checker) = target.checker {
        return lack_of_opportunity(checker, evidence, findings);
    }

    // One checker that has run, or that could run, is enough. Otherwise, the obstacle of the first checker is
    // the reason.
    let mut first = None;
    for checker in reporters(target.kind?) {
        if findings.iter().any(|finding| finding.checker == checker.name) {
            return None;
        }
        let reason = checker.obstacle(evidence)?;
        first.get_or_insert(format!("the check {} did not run: {reason}", checker.name));
    }
    first
}

fn lack_of_opportunity(checker: &Checker, evidence: &Evidence, findings: &[Finding]) -> Option<String> {
    let name = checker.name;
    let Some(finding) = findings.iter().find(|finding| finding.checker == name) else {
        let unchecked =
            findings.iter().flat_map(|finding| &finding.not_checked).find(|item| item.checker == name);
        let reason = unchecked.map(|item| item.missing.clone()).or_else(|| checker.obstacle(evidence));
        let reason = reason.as_deref().unwrap_or("the run gave it no opportunity to fail");
        return Some(format!("the check {name} had no evidence: {reason}"));
    };
    // Other quirks excuse a single event of one form, but these excuse any outage in their situation.
    let is_excused =
        checker.violation_form == ViolationForm::Outage && finding.exceptions.contains_key(&Exception::Quirk);
    is_excused
        .then(|| "an outage was ignored, because `[exceptions]` in the description allows it".to_owned())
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
        CampaignAgainstAWorkingLeader if !expected.raft.is_some_and(|raft| raft.pre_vote) => {
            lacks(Observable::PreVoteRefused)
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
        MembershipChangeUndone => &[&raft::lasting_members::CHECKER],
        DifferentMembers | WrongMembers | JointConfigurationNeverLeft | DifferentSettings => {
            &[&raft::same_configuration::CHECKER]
        }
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
