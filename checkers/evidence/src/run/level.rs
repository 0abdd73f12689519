//! The consistency levels that a history of transactions can be checked for.
//!
//! # Terms
//!
//! Each committed transaction that writes to a key installs a *version* of this key. Dependencies order
//! transactions:
//!
//! - `ww`: both transactions wrote the same key, the earlier version first,
//! - `wr`: the later transaction read the version that the earlier one had installed,
//! - `rw` (anti-dependency): the earlier transaction read a version that is older than the version of the
//!   later one,
//! - `so`: one process invoked both transactions, the earlier one first,
//! - `rt`: the earlier transaction completed before the later one was invoked.
//!
//! # Definitions
//!
//! A history satisfies a level if there are outcomes for all transactions with an unknown outcome, a writer
//! for each value that was read, and an order of the versions of each key, such that the following holds.
//! `order` stands for nothing, for `so` in levels with the prefix `strong-session-`, and for `so` and `rt` in
//! levels with the prefix `strong-`.
//!
//! | level | condition | source |
//! |---|---|---|
//! | read uncommitted | `ww ∪ order` has no cycle (no G0) | Adya, PL-1 |
//! | read committed | no G1a, no G1b; `ww ∪ wr ∪ order` has no cycle (no G1c) | Adya, PL-2 |
//! | monotonic atomic view | read committed, and monotonic (see below) | Bailis et al.; Biswas and Enea |
//! | read atomic | read committed; no cycle `(wr ∪ order); rw` | Cerone et al. 2015; Biswas and Enea, RA |
//! | causal | read committed with `so`; no cycle `(wr ∪ so)+; rw` | Biswas and Enea, CC |
//! | parallel snapshot isolation | no cycle with fewer than two `rw` | Adya, PL-2+; Cerone and Gotsman, PSI |
//! | prefix | `((wr ∪ order); rw?) ∪ ww` has no cycle | Cerone and Gotsman, PC |
//! | snapshot isolation | no cycle without two adjacent `rw` | Cerone and Gotsman 2016, SI |
//! | serializable | `ww ∪ wr ∪ rw ∪ order` has no cycle | Adya, PL-3 |
//!
//! A transaction is monotonic if, after a read from T, none of its later reads misses a write of T.
//!
//! The histories contain no predicate reads. Without them, Adya's repeatable read (PL-2.99) and
//! serializability are the same condition, so `repeatable-read` is another name of `serializable`.
//!
//! The session guarantees are those of Terry et al. 1994. A transaction *sees* other transactions: at least
//! those that it read from. Each read returns the latest version among the transactions that are seen, as in
//! read atomic, and a transaction is committed after those that it sees.
//!
//! | guarantee | a transaction also sees |
//! |---|---|
//! | read your writes | the earlier transactions of its process |
//! | monotonic reads | what the earlier transactions of its process saw |
//! | monotonic writes | for each transaction that it sees, the earlier writes of the same process |
//! | writes follow reads | for each transaction that it sees, what that process had seen by its end |
//! | PRAM | the first three together |
//!
//! With monotonic writes, the writes of a process are committed in their order. With writes follow reads, a
//! write is committed after everything that its process saw before. All guarantees together are causal
//! consistency. In every level, a transaction reads its own writes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::text::ParseError;

/// A consistency level: an isolation level, and the order of transactions that it must respect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Level {
    /// The conditions on dependencies.
    pub isolation: Isolation,
    /// The additional order.
    pub order: Order,
}

/// The conditions on the dependencies between transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "`ISOLATIONS` describes each level")]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    MonotonicAtomicView,
    ReadYourWrites,
    MonotonicReads,
    MonotonicWrites,
    WritesFollowReads,
    Pram,
    ReadAtomic,
    Causal,
    ParallelSnapshot,
    Prefix,
    Snapshot,
    Serializable,
}

/// The order between transactions that a level must respect in addition to the dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Order {
    /// No additional order.
    None,
    /// The order of the transactions of each process.
    Session,
    /// The order of each process, and the real-time order of all transactions.
    RealTime,
}

/// The isolation levels from weak to strong, with their names, other names, and descriptions.
const ISOLATIONS: &[(Isolation, &str, &[&str], &str)] = &[
    (
        Isolation::ReadUncommitted,
        "read-uncommitted",
        &["PL-1"],
        "writes of different transactions never interleave",
    ),
    (
        Isolation::ReadCommitted,
        "read-committed",
        &["PL-2"],
        "transactions read only final writes of committed transactions",
    ),
    (
        Isolation::MonotonicAtomicView,
        "monotonic-atomic-view",
        &[],
        "after a transaction has seen one write of another transaction, it sees all of them",
    ),
    (
        Isolation::MonotonicReads,
        "monotonic-reads",
        &[],
        "a process keeps seeing the transactions that it has seen",
    ),
    (
        Isolation::MonotonicWrites,
        "monotonic-writes",
        &[],
        "the transactions of a process become visible in their order",
    ),
    (Isolation::ReadYourWrites, "read-your-writes", &[], "a process sees its own earlier transactions"),
    (
        Isolation::WritesFollowReads,
        "writes-follow-reads",
        &[],
        "a transaction becomes visible after the transactions that its process saw before",
    ),
    (Isolation::Pram, "pram", &["PRAM"], "monotonic reads, monotonic writes and read your writes together"),
    (
        Isolation::ReadAtomic,
        "read-atomic",
        &[],
        "a transaction sees all writes of another transaction, or none",
    ),
    (
        Isolation::Causal,
        "causal",
        &["causal-consistency", "causal-cerone"],
        "a transaction sees everything that happened before the transactions that it sees",
    ),
    (
        Isolation::ParallelSnapshot,
        "parallel-snapshot-isolation",
        &["consistent-view", "PL-2+"],
        "snapshots without lost updates, which may disagree about the order of independent writes",
    ),
    (
        Isolation::Prefix,
        "prefix",
        &["prefix-consistency"],
        "transactions read from a snapshot, but updates may be lost",
    ),
    (
        Isolation::Snapshot,
        "snapshot-isolation",
        &["PL-SI"],
        "transactions read from a snapshot, and concurrent transactions never write the same key",
    ),
    (
        Isolation::Serializable,
        "serializable",
        &["PL-3", "conflict-serializable", "view-serializable", "repeatable-read", "PL-2.99"],
        "transactions happen one at a time, in some order",
    ),
];

/// Other names of levels that do not follow the pattern `strong-` and the name of an isolation level.
const ALIASES: &[(&str, Level)] = &[
    ("strict-serializable", Level::STRICT_SERIALIZABLE),
    ("PL-SS", Level::STRICT_SERIALIZABLE),
    ("strict-1SR", Level::STRICT_SERIALIZABLE),
];

impl Level {
    /// Transactions happen one at a time, in an order that respects real time.
    pub const STRICT_SERIALIZABLE: Level =
        Level { isolation: Isolation::Serializable, order: Order::RealTime };
    /// Transactions happen one at a time, in an order that respects the order of each process.
    pub const STRONG_SESSION_SERIALIZABLE: Level =
        Level { isolation: Isolation::Serializable, order: Order::Session };

    /// Returns all levels, the weak ones first.
    pub fn all() -> impl Iterator<Item = Level> {
        ISOLATIONS.iter().flat_map(|&(isolation, ..)| {
            isolation.orders().iter().map(move |&order| Level { isolation, order })
        })
    }

    /// Returns the name, as on the command line.
    pub fn name(self) -> String {
        if self == Level::STRICT_SERIALIZABLE {
            return "strict-serializable".to_owned();
        }
        format!("{}{}", self.prefix(), self.isolation.entry().1)
    }

    /// Returns a one-line description.
    pub fn about(self) -> String {
        let about = self.isolation.entry().3;
        match (self.prefix(), self.order) {
            ("", _) | (_, Order::None) => about.to_owned(),
            (_, Order::Session) => format!("{about}; the order of each process is respected"),
            (_, Order::RealTime) => format!("{about}; the real-time order is respected"),
        }
    }

    /// Returns whether every history that satisfies this level also satisfies the `other` level.
    pub fn implies(self, other: Level) -> bool {
        self == other || self.weaker().into_iter().any(|weaker| weaker.implies(other))
    }

    /// Returns the next weaker levels.
    fn weaker(self) -> Vec<Level> {
        use Isolation as I;
        let isolations: &[Isolation] = match self.isolation {
            I::ReadUncommitted => &[],
            I::ReadCommitted => &[I::ReadUncommitted],
            I::MonotonicAtomicView | I::ReadAtomic => &[I::ReadCommitted],
            I::ReadYourWrites | I::MonotonicReads | I::MonotonicWrites | I::WritesFollowReads => &[],
            I::Pram => &[I::ReadYourWrites, I::MonotonicReads, I::MonotonicWrites],
            I::Causal => &[I::Pram, I::WritesFollowReads, I::ReadAtomic],
            I::ParallelSnapshot | I::Prefix => &[I::ReadAtomic],
            I::Snapshot => &[I::ParallelSnapshot, I::Prefix],
            I::Serializable => &[I::Snapshot],
        };
        let same_order = isolations.iter().map(|&isolation| Level { isolation, ..self });
        let mut weaker: Vec<Level> = same_order.collect();

        // Some weaker levels are not in the table above, because they depend on the order.
        match (self.isolation, self.order) {
            (I::ReadAtomic, Order::None) => {
                weaker.push(Level { isolation: I::MonotonicAtomicView, order: Order::None });
            }
            (I::ReadAtomic, Order::Session) => {
                weaker.push(Level { isolation: I::ReadYourWrites, order: Order::Session });
            }
            (I::ParallelSnapshot | I::Prefix, Order::Session) => {
                weaker.push(Level { isolation: I::Causal, order: Order::Session });
            }
            (I::ReadYourWrites | I::MonotonicReads | I::MonotonicWrites | I::WritesFollowReads, _) => {
                weaker.push(Level { isolation: I::ReadAtomic, order: Order::None });
            }
            _ => {}
        }

        // The same isolation is weaker with a weaker order.
        match self.order {
            Order::RealTime => weaker.push(Level { order: Order::Session, ..self }),
            Order::Session if self.isolation.orders().contains(&Order::None) => {
                weaker.push(Level { order: Order::None, ..self });
            }
            Order::Session | Order::None => {}
        }
        weaker
    }

    /// Returns whether the level is a session guarantee, which other levels include.
    pub fn is_guarantee(self) -> bool {
        use Isolation as I;
        matches!(
            self.isolation,
            I::MonotonicReads | I::MonotonicWrites | I::ReadYourWrites | I::WritesFollowReads | I::Pram
        )
    }

    fn prefix(self) -> &'static str {
        match self.order {
            // These levels exist only with the order of each process, so their names do not mention it.
            _ if self.isolation.orders().len() == 1 => "",
            Order::None => "",
            Order::Session => "strong-session-",
            Order::RealTime => "strong-",
        }
    }
}

impl Isolation {
    fn entry(self) -> &'static (Isolation, &'static str, &'static [&'static str], &'static str) {
        let found = ISOLATIONS.iter().find(|(isolation, ..)| *isolation == self);
        found.expect("every isolation level is in the list")
    }

    /// Returns the orders for which the combination with this isolation level is defined.
    fn orders(self) -> &'static [Order] {
        match self {
            Isolation::MonotonicAtomicView => &[Order::None],
            Isolation::ReadYourWrites
            | Isolation::MonotonicReads
            | Isolation::MonotonicWrites
            | Isolation::WritesFollowReads
            | Isolation::Pram
            | Isolation::Causal => &[Order::Session],
            Isolation::ReadUncommitted
            | Isolation::ReadCommitted
            | Isolation::ReadAtomic
            | Isolation::ParallelSnapshot
            | Isolation::Prefix
            | Isolation::Snapshot
            | Isolation::Serializable => &[Order::None, Order::Session, Order::RealTime],
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.name())
    }
}

impl FromStr for Level {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let is = |name: &str| name.eq_ignore_ascii_case(text);
        let named = |level: &Level| {
            let aliases = level.isolation.entry().2.iter();
            is(&level.name())
                || is(&format!("{}{}", level.prefix(), level.isolation.entry().1))
                || aliases.into_iter().any(|alias| is(&format!("{}{alias}", level.prefix())))
        };
        let alias = ALIASES.iter().find(|(name, _)| is(name)).map(|&(_, level)| level);
        alias.or_else(|| Level::all().find(named)).ok_or_else(|| {
            let names: Vec<&str> = ISOLATIONS.iter().map(|&(_, name, ..)| name).collect();
            ParseError(format!(
                "`{text}` is not a consistency level; expected strict-serializable, {}; some levels also exist with the \
                 prefix strong-session- or strong-, for example strong-session-serializable",
                names.join(", ")
            ))
        })
    }
}

impl From<Level> for String {
    fn from(level: Level) -> String {
        level.name()
    }
}

impl TryFrom<String> for Level {
    type Error = ParseError;

    fn try_from(name: String) -> Result<Level, ParseError> {
        name.parse()
    }
}
