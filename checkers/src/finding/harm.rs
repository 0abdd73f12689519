//! Ranks violations by their harm, which decides what a report says first.
//!
//! The first broken rule, such as a campaign without a PreVote majority, tells a developer where to look. But what a reader must
//! not miss is that writes were lost. The rank only orders a report, and never changes a verdict.

use super::{AnomalyKind, DamageKind};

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

impl AnomalyKind {
    /// Whether it breaks a rule that exists to prevent the other kind, as a read without a quorum does for a stale read.
    pub fn breaks_rule_against(self, other: Self) -> bool {
        self.harm() == Harm::BrokenRule
            && other.harm() < Harm::BrokenRule
            && self.damage_kind() == other.damage_kind()
    }

    /// Returns the harm of this kind of violation.
    pub fn harm(self) -> Harm {
        match self {
            _ if !self.is_violation() => Harm::Doubt,
            Self::LostWrite
            | Self::LostUpdate
            | Self::LostElement
            | Self::LostAddition
            | Self::WriteMissingAfterARestoration => Harm::LostWrites,
            Self::TwoLeadersInOneTerm | Self::TwoLeadersAtTheSameTime => Harm::TwoLeaders,
            Self::CommittedEntryRemoved
            | Self::LeaderWithoutACommittedEntry
            | Self::DifferentEntriesAppliedAtTheSameIndex
            | Self::EntriesOfDifferentTermsCommittedAtTheSameIndex => Harm::LostCommits,
            Self::RequestAppliedTwice | Self::DifferentStatesAfterTheSameIndex => Harm::WrongData,
            // These two sections of the kinds begin with the rules of Raft, and continue with what clients see.
            _ => match self.damage_kind() {
                DamageKind::State if self >= Self::LostWrite => Harm::WrongData,
                DamageKind::Answer if self >= Self::StaleRead => Harm::WrongData,
                DamageKind::Events => Harm::WrongData,
                DamageKind::Crash => Harm::Crash,
                DamageKind::Lag | DamageKind::Outage => Harm::NoService,
                DamageKind::State
                | DamageKind::Answer
                | DamageKind::Timer
                | DamageKind::Election
                | DamageKind::Bound => Harm::BrokenRule,
            },
        }
    }
}
