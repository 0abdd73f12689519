//! Translates the definition of each level into edges between the *start* and the *commit* of transactions.
//!
//! A transaction starts before it commits. The versions that it read were committed before its start, and its
//! own versions are installed by its commit. A level is violated if the edges form a cycle. For example,
//! snapshot isolation allows a transaction T to miss a concurrent write of U, which gives only the edge from
//! T's start to U's commit:
//!
//! | dependency | snapshot isolation | prefix | others |
//! |---|---|---|---|
//! | `ww` | commit → start | commit → commit | commit → commit |
//! | `wr`, order | commit → start | commit → start | commit → start |
//! | `rw` | start → commit | start → commit | only serializability |
//!
//! In serializable histories, start and commit are one point. In the levels between read committed and
//! snapshot isolation, a transaction *sees* others. The edges through which it sees them are marked as
//! visible. These levels are also violated if a read returned a version although the transaction sees a later
//! version.

use evidence::level::{Isolation, Level, Order};

/// The edges of a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LevelRules {
    /// Whether start and commit are one point.
    pub(super) one_point: bool,
    /// Whether a read comes after the commit of the version that it returned.
    pub(super) reads: bool,
    /// Whether transactions that write the same key never overlap.
    pub(super) separate_writers: bool,
    /// Whether a read comes before the commit of the next version.
    pub(super) anti_dependencies: bool,
    pub(super) sees: Visibility,
    pub(super) sessions: SessionRule,
    /// Whether a transaction starts after those that completed before its invocation, and sees them.
    pub(super) real_time: bool,
}

/// The transactions that a transaction sees through a read. No read may return an older version than theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visibility {
    /// The level has no such condition.
    Nothing,
    /// For each read, the writers of the versions that earlier reads of the transaction returned.
    EarlierReads,
    /// The writers of all versions that the transaction read.
    Writers,
    /// In addition, everything that these writers saw.
    History,
    /// In addition, the writers of earlier versions of the keys that these writers wrote.
    HistoryAndVersions,
}

/// The effects of the order of transactions in a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionRule {
    /// A transaction starts after the earlier transactions of its process, and sees them.
    pub(super) own_writes: bool,
    /// A transaction sees what the earlier transactions of its process saw.
    pub(super) own_reads: bool,
    /// Whoever sees a transaction also sees the earlier writes of the same process.
    pub(super) writes_in_order: bool,
    /// Whoever sees a transaction also sees what the earlier transactions of the same process saw.
    pub(super) writes_after_reads: bool,
}

impl LevelRules {
    pub(super) fn from_level(level: Level) -> LevelRules {
        use Isolation as I;
        let sees = match level.isolation {
            I::MonotonicAtomicView => Visibility::EarlierReads,
            I::ReadAtomic | I::ReadYourWrites | I::MonotonicReads | I::MonotonicWrites | I::Pram => {
                Visibility::Writers
            }
            I::WritesFollowReads | I::Causal => Visibility::History,
            I::ParallelSnapshot => Visibility::HistoryAndVersions,
            I::ReadUncommitted | I::ReadCommitted | I::Prefix | I::Snapshot | I::Serializable => {
                Visibility::Nothing
            }
        };

        let none = SessionRule::default();
        let sessions = match level.isolation {
            I::MonotonicReads => SessionRule { own_reads: true, ..none },
            I::MonotonicWrites => SessionRule { writes_in_order: true, ..none },
            I::WritesFollowReads => SessionRule { writes_after_reads: true, ..none },
            I::Pram => SessionRule { own_writes: true, own_reads: true, writes_in_order: true, ..none },
            _ => SessionRule { own_writes: level.order >= Order::Session, ..none },
        };

        LevelRules {
            one_point: matches!(level.isolation, I::ReadUncommitted | I::ReadCommitted | I::Serializable),
            reads: level.isolation != I::ReadUncommitted,
            separate_writers: matches!(level.isolation, I::Snapshot | I::ParallelSnapshot),
            anti_dependencies: matches!(level.isolation, I::Prefix | I::Snapshot | I::Serializable),
            sees,
            sessions,
            real_time: level.order == Order::RealTime,
        }
    }
}
