//! Evaluates the results of the reads: which version each read returned, and what is certain about the order of the
//! versions of each key. The module also finds results that no order of the transactions can explain.

mod lists;
mod registers;

use evidence::level::Isolation;

use super::transaction::{CommitOutcome, Key, TransactionId, Transactions, Value};

/// The position of a version in [`Observations::versions`].
pub(super) type VersionId = usize;
/// The position of a read in [`Observations::reads`].
pub(super) type ReadId = usize;

/// The result of evaluating the reads.
#[derive(Debug, Default)]
pub(super) struct Observations {
    pub(super) versions: Vec<Version>,
    /// The versions of each key.
    pub(super) keys: Vec<Versions>,
    /// The reads of committed transactions, except reads of the transaction's own writes. The reads of one transaction
    /// follow each other in their order.
    pub(super) reads: Vec<VersionRead>,
    /// For each transaction, whether it took effect.
    pub(super) effects: Vec<Effect>,
    /// Anomalies that the results of reads prove without a cycle of transactions.
    pub(super) anomalies: Vec<ReadAnomaly>,
    /// Elements that were appended to the same list more than once. The order of a list with repeated elements is
    /// unknown, so the list is left out.
    pub(super) repeated: Vec<(Key, Value)>,
}

/// A state of a key that a transaction installed: the last value that it wrote to a register, or an element that it
/// appended to a list.
#[derive(Clone, Copy, Debug)]
pub(super) struct Version {
    pub(super) key: Key,
    pub(super) writer: TransactionId,
    pub(super) value: Value,
}

/// The versions of one key, except the initial version, which comes before all others.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions {
    /// The versions whose order is certain. They come before all other versions.
    pub(super) ordered: Vec<VersionId>,
    /// The versions whose order must be determined. Each transaction has at most one of them.
    pub(super) unordered: Vec<VersionId>,
}

/// A read of a version that another transaction installed, or of the initial version.
#[derive(Clone, Debug)]
pub(super) struct VersionRead {
    pub(super) reader: TransactionId,
    /// The position of the read among the steps of its transaction.
    pub(super) step: usize,
    pub(super) key: Key,
    /// The versions that the read can have returned; `None` is the initial version. There are several if several
    /// transactions wrote the same value.
    pub(super) sources: Vec<Option<VersionId>>,
}

/// Whether a transaction took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Yes,
    /// The transaction failed, or its outcome is unknown and no read can have returned its writes. In the second case,
    /// the transaction can be left out: without it, there are fewer dependencies.
    No,
    /// The outcome of the transaction is unknown, and other transactions wrote the same values. The transaction took
    /// effect if a read returned its version.
    IfRead,
}

/// A result of a read that no order of the transactions can explain.
#[derive(Clone, Debug)]
pub(super) struct ReadAnomaly {
    pub(super) kind: ReadAnomalyKind,
    /// The transaction that contains the read.
    pub(super) reader: TransactionId,
    /// The other transaction that the anomaly concerns, if there is one.
    pub(super) other: Option<TransactionId>,
    pub(super) key: Key,
    pub(super) seen: ReadValue,
    /// The wrong value or element, or the first element that differs from the other result.
    pub(super) value: Option<Value>,
    /// The correct result, or the result of the other transaction.
    pub(super) expected: Vec<Value>,
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReadValue {
    List(Vec<Value>),
    Register(Value),
}

/// The kinds of read anomalies, the most obvious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReadAnomalyKind {
    /// A read returned a value that no transaction wrote.
    FromNowhere,
    /// A read returned an element twice.
    Duplicate,
    /// A read contradicts earlier steps of its own transaction.
    Internal,
    /// A read returned a value that the same transaction wrote after the read.
    FutureRead,
    /// G1a: a read from an aborted transaction.
    AbortedRead,
    /// G1b: a read of an intermediate state of another transaction.
    IntermediateRead,
    /// Two reads of a list returned its elements in different orders.
    IncompatibleOrder,
    /// A read returned the appends of a transaction in a different order, or returned a later append without an earlier
    /// append.
    Reordered,
}

impl Observations {
    pub(super) fn of(transactions: &Transactions, isolation: Isolation) -> Observations {
        let effect = |outcome| if outcome == CommitOutcome::Committed { Effect::Yes } else { Effect::No };
        let mut observed = Observations {
            keys: vec![Versions::default(); transactions.keys.len()],
            effects: transactions.list.iter().map(|transaction| effect(transaction.outcome)).collect(),
            ..Observations::default()
        };
        let writes = Writes::of(transactions);
        let rules = ReadRules::of(isolation);
        lists::observe(&mut observed, transactions, &writes, rules);
        registers::observe(&mut observed, transactions, &writes, rules);
        observed.reads.sort_by_key(|read| (read.reader, read.step));
        observed.anomalies.sort_by_key(|anomaly| (anomaly.kind, anomaly.reader));
        observed
    }
}

/// The rules for single reads, which depend on the isolation level.
#[derive(Clone, Copy)]
struct ReadRules {
    /// Whether reads may return writes of aborted transactions and intermediate states.
    dirty: bool,
    /// Whether two reads of a key in the same transaction must return the same version.
    repeatable: bool,
}

impl ReadRules {
    fn of(isolation: Isolation) -> ReadRules {
        let dirty = isolation == Isolation::ReadUncommitted;
        let is_weak = matches!(isolation, Isolation::ReadCommitted | Isolation::MonotonicAtomicView);
        ReadRules { dirty, repeatable: !dirty && !is_weak }
    }
}

/// One write or append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TxnWrite {
    key: Key,
    value: Value,
    /// Whether the transaction failed. Other transactions come first.
    aborted: bool,
    transaction: TransactionId,
    /// Whether this was the last write of the transaction to the key.
    is_last: bool,
}

/// All writes and appends, sorted by key and value.
struct Writes(Vec<TxnWrite>);

impl Writes {
    fn of(transactions: &Transactions) -> Writes {
        use super::transaction::TxnStep;
        let mut writes: Vec<TxnWrite> = Vec::new();
        for (index, transaction) in transactions.list.iter().enumerate() {
            let first = writes.len();
            let aborted = transaction.outcome == CommitOutcome::Aborted;
            for step in &transaction.steps {
                if let &(TxnStep::Append { key, value } | TxnStep::Write { key, value }) = step {
                    writes.push(TxnWrite { key, value, aborted, transaction: index, is_last: true });
                }
            }
            // Transactions are short, except in histories that consist of one long transaction.
            let mut last = rustc_hash::FxHashSet::default();
            for write in writes[first..].iter_mut().rev() {
                write.is_last = last.insert(write.key);
            }
        }
        writes.sort_unstable();
        Writes(writes)
    }

    /// Returns all writes of a value to a key.
    fn of_value(&self, key: Key, value: Value) -> &[TxnWrite] {
        let start = self.0.partition_point(|write| (write.key, write.value) < (key, value));
        let count =
            self.0[start..].iter().take_while(|write| (write.key, write.value) == (key, value)).count();
        &self.0[start..start + count]
    }
}
