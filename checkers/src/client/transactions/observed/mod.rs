//! Evaluates the results of the reads: which version each read returned, and what is certain about the order
//! of the versions of each key. The module also finds results that no order of the transactions can explain.

mod lists;

use evidence::level::Isolation;

use super::transaction::{CommitOutcome, Key, Transaction, TransactionId, Transactions, Value};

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
    /// The reads of committed transactions, except reads of the transaction's own writes. The reads of one
    /// transaction follow each other in their order.
    pub(super) reads: Vec<VersionRead>,
    /// For each transaction, whether it committed or a read returned one of its elements. Other transactions
    /// with an unknown outcome are left out: without them, there are fewer dependencies.
    pub(super) took_effect: Vec<bool>,
    /// Violations that the results of reads prove without a cycle of transactions.
    pub(super) violations: Vec<ReadViolation>,
    /// Elements that were appended to the same list more than once. The order of a list with repeated
    /// elements is unknown, so the list is left out.
    pub(super) repeated: Vec<(Key, Value)>,
}

/// A state of a list that a transaction installed by appending an element.
#[derive(Clone, Copy, Debug)]
pub(super) struct Version {
    pub(super) key: Key,
    pub(super) writer: TransactionId,
    pub(super) value: Value,
}

/// The versions of one key, except the initial version, which comes before all others.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions {
    /// The versions that reads returned, in their order. Their ids are consecutive, and lower than those of
    /// the others.
    pub(super) ordered: Vec<VersionId>,
    /// The later versions, which no read returned. Each transaction has at most one of them.
    pub(super) unordered: Vec<VersionId>,
}

/// A read of a version that another transaction installed, or of the initial version.
#[derive(Clone, Debug)]
pub(super) struct VersionRead {
    pub(super) reader: TransactionId,
    /// The position of the read among the micro-operations of its transaction.
    pub(super) micro_op: usize,
    pub(super) key: Key,
    /// The version that the read returned; `None` is the empty list.
    pub(super) source: Option<VersionId>,
}

/// A result of a read that no order of the transactions can explain.
#[derive(Clone, Debug)]
pub(super) struct ReadViolation {
    pub(super) kind: ReadViolationKind,
    /// The transaction that contains the read.
    pub(super) reader: TransactionId,
    /// The other transaction that the violation concerns, if there is one.
    pub(super) other: Option<TransactionId>,
    pub(super) key: Key,
    pub(super) seen: Vec<Value>,
    /// The wrong element, or the first element that differs from the other result.
    pub(super) value: Option<Value>,
    /// The correct result, or the result of the other transaction.
    pub(super) expected: Vec<Value>,
}

/// The kinds of read violations, the most obvious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReadViolationKind {
    /// A read returned a value that no transaction wrote.
    FromNowhere,
    /// A read returned an element twice.
    Duplicate,
    /// A read contradicts earlier micro-operations of its own transaction.
    Internal,
    /// A read returned a value that the same transaction wrote after the read.
    FutureRead,
    /// G1a: a read from an aborted transaction.
    AbortedRead,
    /// G1b: a read of an intermediate state of another transaction.
    IntermediateRead,
    /// Two reads of a list returned its elements in different orders.
    IncompatibleOrder,
    /// A read returned the appends of a transaction in a different order, or returned a later append without
    /// an earlier append.
    Reordered,
}

impl Observations {
    pub(super) fn new(transactions: &Transactions, isolation: Isolation) -> Observations {
        let mut observed = Observations {
            keys: vec![Versions::default(); transactions.keys.len()],
            took_effect: transactions.list.iter().map(Transaction::has_committed).collect(),
            ..Observations::default()
        };
        let writes = Writes::from_transactions(transactions);
        let rules = ReadRules::from_isolation(isolation);
        lists::observe(&mut observed, transactions, &writes, rules);
        observed.reads.sort_by_key(|read| (read.reader, read.micro_op));
        observed.violations.sort_by_key(|violation| (violation.kind, violation.reader));
        observed
    }

    /// Returns whether a read returned the element of a version.
    pub(super) fn was_read(&self, version: VersionId) -> bool {
        self.keys[self.versions[version].key].ordered.binary_search(&version).is_ok()
    }
}

/// The rules for single reads, which depend on the isolation level.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ReadRules {
    /// Whether reads may return writes of aborted transactions and intermediate states.
    dirty: bool,
    /// Whether two reads of a key in the same transaction must return the same version.
    repeatable: bool,
}

impl ReadRules {
    pub(super) fn from_isolation(isolation: Isolation) -> ReadRules {
        let dirty = isolation == Isolation::ReadUncommitted;
        let is_weak = matches!(isolation, Isolation::ReadCommitted | Isolation::MonotonicAtomicView);
        ReadRules { dirty, repeatable: !dirty && !is_weak }
    }
}

/// One append.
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

/// All appends, sorted by key and value.
struct Writes(Vec<TxnWrite>);

impl Writes {
    fn from_transactions(transactions: &Transactions) -> Writes {
        use super::transaction::TxnMicroOp;
        let mut writes: Vec<TxnWrite> = Vec::new();
        for (index, transaction) in transactions.list.iter().enumerate() {
            let first = writes.len();
            let aborted = transaction.outcome == CommitOutcome::Aborted;
            for micro_op in &transaction.micro_ops {
                if let &TxnMicroOp::Append { key, value } = micro_op {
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
