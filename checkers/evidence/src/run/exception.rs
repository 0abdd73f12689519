//! Exceptions: the conditions under which something that looks like a violation is excused.
//!
//! Every exception could hide a real bug. So each is limited to the node, the period and the system that need
//! it, and findings count how often it was used. The tables in `docs/exceptions.md` are generated from this
//! file.

use serde::{Deserialize, Serialize};

/// A reason to excuse something. Its name in files and reports is the variant in kebab case.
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
    strum::Display,
    strum::VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
#[expect(missing_docs, reason = "`about` describes each variant")]
pub enum Exception {
    UnhealthyPeriod,
    FailedElections,
    Load,
    ExpectedExit,
    OptionalStep,
    Quirk,
    Overload,
    Shortage,
    FailedHeal,
    UnfinishedRun,
    AmbiguousEvidence,
}

impl Exception {
    /// All exceptions.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// Names one use of it in plain words, for reports.
    pub fn phrase(self) -> &'static str {
        match self {
            Self::UnhealthyPeriod => "side effect of a fault, such as a delay or an election",
            Self::FailedElections => "outage that elections without a winner have prolonged",
            Self::Load => "timing deviation that machine load can explain",
            Self::ExpectedExit => "expected exit of a node",
            Self::OptionalStep => "optional fault or wait that did not happen",
            Self::Quirk => "declared deviation from Raft, or event without a log pattern",
            Self::Overload => "possible violation on a machine that may have been too slow",
            Self::Shortage => "exit or delay after the machine ran out of a resource",
            Self::FailedHeal => "delay after a heal that failed",
            Self::UnfinishedRun => "possible violation in a run that did not finish",
            Self::AmbiguousEvidence => "possible violation that the description could also explain",
        }
    }

    /// Describes what is excused, and within which limits.
    pub fn about(self) -> &'static str {
        match self {
            Self::UnhealthyPeriod => {
                "an outage, a late or early timer, a campaign or a missing line in a log, while a fault that can cause it acts on the nodes or links concerned; a wrong time of day does not count as one"
            }
            Self::FailedElections => {
                "the longest election timeout is added to the limit of an outage for each of its terms that no node has won, up to three times the limit"
            }
            Self::Load => {
                "unless the run is stepped: a delay within the longer time limits of an overloaded machine; or a timer that is late or early fewer than three times, or on at most two thirds of its occasions, which load can explain"
            }
            Self::ExpectedExit => {
                "a node exits on purpose: after a fault on its own disk, after its removal, or to retry its boot or its join"
            }
            Self::OptionalStep => {
                "a fault did not take effect, or a wait or a step command did not succeed, and the plan does not require it"
            }
            Self::Quirk => {
                "a deviation from Raft that the description or the preset of its library declares, or the absence of an event for which neither has a log pattern"
            }
            Self::Overload => {
                "the verdict is unknown instead of invalid, unless the run is stepped: an outage, a missed bound or undeclared errors during a measured overload; a missed recovery during a severe one; a leader that falls at the return of a node, when too few writes show that it was on time"
            }
            Self::Shortage => {
                "the verdict is unknown instead of invalid: a node that fails when the machine has run out of a resource, and any later delay"
            }
            Self::FailedHeal => {
                "the verdict is unknown instead of invalid: a delay or an election in a run in which the harness could not undo a fault, or the outage of a member that the system has refused to add again"
            }
            Self::UnfinishedRun => {
                "the verdict is unknown instead of invalid: a busy node or missing writes when the run ended before their time limit; an asserted minimum when a fault of the scenario did not take effect"
            }
            Self::AmbiguousEvidence => {
                "the verdict is unknown instead of invalid: a lower term after a restart, if nothing shows that the higher one had to be stored; a term in a log line without a role, if it may be that of another node's request; a violation that may rest on a log that cannot be read reliably; an outage during which the nodes gave responses that the client cannot read; digests that never become comparable; a takeover that may have been a transfer; a write that needed an election while `until rejoined` paused other nodes; a long outage without PreVote, if no terms are visible"
            }
        }
    }
}

/// A way in which one system, or its log, differs from Raft. It is excused only if `[exceptions]` in its
/// description, or in the preset of its library, declares it.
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
    strum::Display,
    strum::VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
#[expect(missing_docs, reason = "`about` describes each variant")]
pub enum Quirk {
    PartialPartition,
    FaultyDisk,
    TimeOfDay,
    LateFounder,
    TermAfterResignation,
    ResumedLeader,
    LateStepDown,
    SampledLog,
}

impl Quirk {
    /// All quirks.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// Describes what is excused, and within which limits.
    pub fn about(self) -> &'static str {
        match self {
            Self::PartialPartition => {
                "an outage while two nodes are cut off from each other, and a third is connected with both; outside of named scenarios, turning PreVote or CheckQuorum off declares it"
            }
            Self::FaultyDisk => "an outage while the disk of a leader or a candidate hangs or fails",
            Self::TimeOfDay => {
                "a late or early timer while the time of day of its node is wrong; after a step back, for the size of the step; the limit for the final recovery still applies"
            }
            Self::LateFounder => {
                "an initial member that is initialized after the others serve campaigns for term 1 without PreVotes"
            }
            Self::TermAfterResignation => {
                "a leader that has stepped down enters the next term without a campaign"
            }
            Self::ResumedLeader => "a restarted leader leads its own term again without a campaign",
            Self::LateStepDown => {
                "the log of a leader shows a truncation before its step-down, and another log shows a newer leader within 2 s; or a candidate logs a refused PreVote just before it becomes a follower"
            }
            Self::SampledLog => {
                "the log of a candidate lacks a received PreVote during the fault `hold`, which packs many elections into one second of a node's clock and so exceeds its logger's rate limit"
            }
        }
    }
}
