//! Exceptions: the conditions under which something that looks like a violation is excused.
//!
//! Every exception could hide a real bug. So each is limited to the node, the time and the system that need it, and a
//! finding counts each use. The table in `docs/exceptions.md` is generated from this file.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A condition that excuses something. Its name in files and reports is the variant in kebab case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::VariantArray)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "`about` describes each variant")]
pub enum Exception {
    // Nodes that end by themselves.
    StopAfterDiskError,
    StopOnClockSkew,
    ExitDuringBoot,
    ExitAfterRemoval,
    JoinRetry,

    // Steps of the schedule.
    SkippedStep,
    ExpiredWait,

    // Outages.
    PartialPartition,
    FaultyDisk,
    FaultyLeader,
    FaultyMajority,
    UncertainMembers,
    ConstrainedElection,
    LongerFailover,
    RecoveryUnderOverload,
    OnlyLeaderWrites,

    // Elections and leases.
    LeaseUnderSkewedClock,
    RequestedTransfer,
    UnloggedTransfer,
    LateFounder,
    TermAfterResignation,
    UnrepeatedViolation,
    DelayedPreVote,
    SampledLog,
    UnsteadyLeader,
    LateStepDown,
    VoteBeforeExit,
    RestoredVote,
    ResumedLeader,
    TermAfterReset,
}

impl Exception {
    /// All exceptions.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// Describes what is excused, and within which limits.
    pub fn about(self) -> &'static str {
        match self {
            Self::StopAfterDiskError => {
                "a node stops within 5 s after its own disk has returned an error, or exits without a crash while a bit on that disk is flipped"
            }
            Self::StopOnClockSkew => {
                "a node stops with the declared message, while its own clock or those of half of the nodes are skewed, or within 5 s afterwards"
            }
            Self::ExitDuringBoot => {
                "a node with `node.restart` exits without a crash before the cluster serves; its tenth exit ends the boot"
            }
            Self::ExitAfterRemoval => {
                "a node that can return only with an empty disk exits without a panic, a signal or an unrelated fatal error, between its removal and its next start"
            }
            Self::JoinRetry => {
                "a node exits with the last line `node.retry`, at most 10 times between two steps of the nemesis"
            }

            Self::SkippedStep => {
                "an injection was skipped or has no proof; except in the dense schedules of the simulation, at least half of all injections must be installed, and in a named scenario every kill, pause and partition"
            }
            Self::ExpiredWait => "a script continued although the event for which it waited did not occur",

            Self::PartialPartition => {
                "an outage while two nodes are cut off from each other, and a third is connected with both; outside of named scenarios, turning PreVote or CheckQuorum off declares it"
            }
            Self::FaultyDisk => "an outage while the disk of a running node hangs or fails",
            Self::FaultyLeader => {
                "an outage while the majority hears a leader or candidate with a skewed clock, a slow disk or processor, or bad links; delays of up to a twentieth of the election timeout excuse nothing, and bad links excuse no leader that lacks a majority"
            }
            Self::FaultyMajority => "an outage while every majority contains such a node or link",
            Self::UncertainMembers => {
                "an outage while it depends on a change of members with an unknown outcome whether a majority is connected"
            }
            Self::ConstrainedElection => "an outage while only nodes with outdated logs reach a majority",
            Self::LongerFailover => {
                "an outage exceeds its limit by no more than the rest of the boot of a restarted node of the majority, a packet delay that has just ended, five round trips of a slight delay, and five times the lateness of the clients' own timers"
            }
            Self::RecoveryUnderOverload => {
                "a node recovers within the limit only because overloaded time counts one fifth"
            }
            Self::OnlyLeaderWrites => {
                "followers need only read after the heal, if they refused writes before the first fault, and no node that never led has accepted one"
            }

            Self::RequestedTransfer => {
                "a campaign is not judged, because the leader of the term just before it was asked to hand over, and no log names the successor"
            }
            Self::UnloggedTransfer => {
                "a campaign lacks a PreVote round, but another node could reach the candidate, and the description has no `leader.transfer`"
            }
            Self::LateFounder => "a node campaigns for term 1 without PreVotes after the boot",
            Self::TermAfterResignation => {
                "a leader that has stepped down enters the next term without a campaign"
            }
            Self::UnrepeatedViolation => {
                "on real processes, a rule of PreVote or leader stickiness is broken fewer than three times, or at most twice as often as there are signs of load or of correct behaviour"
            }
            Self::DelayedPreVote => {
                "a campaign counts an old PreVote that a fault on this link may have held back"
            }
            Self::SampledLog => {
                "the log of a candidate lacks a received PreVote during a `hold`, in which the time of day hardly moves, so that a logger with a limit per second drops lines"
            }
            Self::UnsteadyLeader => {
                "a leader without a majority stays too long, but the machine stood still, or another fault may have delayed it or its messages"
            }
            Self::LateStepDown => {
                "the log of a leader shows a truncation before its step-down, and another log shows a newer leader within 2 s"
            }
            Self::VoteBeforeExit => {
                "the log of a node lacks a vote that arrived within 1 s of the end of this node"
            }
            Self::RestoredVote => {
                "a node shows a vote without a campaign, before the first election of a cluster that was restored from a backup"
            }
            Self::ResumedLeader => "a restarted leader leads its own term again without a campaign",
            Self::TermAfterReset => {
                "a node that has discarded its state (`leader.reset`, or a wiped disk) leads a term whose earlier leader no longer leads"
            }
            Self::LeaseUnderSkewedClock => {
                "a lease ends early, and a clock was skewed since its last renewal"
            }
        }
    }

    /// Returns whether the exception holds only for systems whose description lists it in `[exceptions]`.
    pub fn must_be_declared(self) -> bool {
        matches!(
            self,
            Self::StopOnClockSkew | Self::TermAfterResignation | Self::PartialPartition | Self::FaultyDisk
        )
    }
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
