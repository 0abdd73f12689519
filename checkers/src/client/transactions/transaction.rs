//! Transactions over lists.

use evidence::history::{History, MicroOp, Op, Operation, Reply, Time};
use rustc_hash::FxHashMap;

pub(super) use evidence::history::Value;

/// The position of a transaction in [`Transactions::list`].
pub(super) type TransactionId = usize;
/// The position of a key in [`Transactions::keys`].
pub(super) type Key = usize;

/// The transactions of a history, in the order of their invocations.
#[derive(Clone, Debug, Default)]
pub(super) struct Transactions {
    pub(super) list: Vec<Transaction>,
    pub(super) keys: Vec<String>,
}

/// One transaction.
#[derive(Clone, Debug)]
pub(super) struct Transaction {
    /// The index of the operation in the history.
    pub(super) operation: usize,
    pub(super) process: u32,
    pub(super) invoked: Time,
    /// The time when the client received the reply or gave up.
    pub(super) completed: Option<Time>,
    pub(super) outcome: CommitOutcome,
    pub(super) micro_ops: Vec<TxnMicroOp>,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommitOutcome {
    Committed,
    Aborted,
    /// The client does not know whether the transaction took effect.
    Unknown,
}

/// One micro-operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TxnMicroOp {
    Append {
        key: Key,
        value: Value,
    },
    /// A read of a list. The elements are `None` if the transaction did not commit.
    ReadList {
        key: Key,
        elements: Option<Vec<Value>>,
    },
}

impl Transaction {
    pub(super) fn has_committed(&self) -> bool {
        self.outcome == CommitOutcome::Committed
    }

    pub(super) fn writes(&self) -> bool {
        self.micro_ops.iter().any(|micro_op| matches!(micro_op, TxnMicroOp::Append { .. }))
    }

    /// Returns a copy that has only the appends.
    pub(super) fn without_reads(&self) -> Transaction {
        let appends = self.micro_ops.iter().filter(|micro_op| matches!(micro_op, TxnMicroOp::Append { .. }));
        Transaction { micro_ops: appends.cloned().collect(), ..*self }
    }

    /// Returns the time after which the transaction has no further effect. `None` if its outcome is unknown,
    /// because it can then take effect at any later time.
    pub(super) fn returned(&self) -> Option<Time> {
        if self.outcome == CommitOutcome::Unknown { None } else { self.completed }
    }
}

impl Transactions {
    /// Reads the transactions of a history.
    ///
    /// # Errors
    ///
    /// Fails with the reason if the history is not about lists.
    pub(super) fn from_history(history: &History) -> Result<Transactions, String> {
        let list = Vec::with_capacity(history.operations().len());
        let mut found = Transactions { list, keys: Vec::new() };
        let mut numbers: FxHashMap<&str, Key> = FxHashMap::default();

        for operation in history.operations() {
            let mut number = |name| {
                *numbers.entry(name).or_insert_with(|| {
                    found.keys.push(name.to_owned());
                    found.keys.len() - 1
                })
            };
            let Some(micro_ops) = micro_ops(operation, &mut number) else {
                if operation.failed() || matches!(operation.op, Op::Watch { .. }) {
                    continue;
                }
                return Err(format!(
                    "line {}: `{}` is not an operation on lists; for the isolation levels of registers, \
                     export the history with --export-edn and use Elle (elle-cli)",
                    history.line(operation.invoke_event),
                    history.values().request(&operation.op)
                ));
            };

            let outcome = match operation.reply() {
                Some(_) => CommitOutcome::Committed,
                None if operation.failed() => CommitOutcome::Aborted,
                None => CommitOutcome::Unknown,
            };
            let Operation { index, process, invoked_at: invoked, completed_at: completed, .. } = *operation;
            found.list.push(Transaction {
                operation: index,
                process: process.0,
                invoked,
                completed,
                outcome,
                micro_ops,
            });
        }

        Ok(found)
    }
}

/// Returns the micro-operations of an operation on lists; `None` for another operation.
fn micro_ops<'h>(
    operation: &'h Operation,
    number: &mut impl FnMut(&'h str) -> Key,
) -> Option<Vec<TxnMicroOp>> {
    if let (Op::Txn { .. }, Some(Reply::Txn { ops })) | (Op::Txn { ops }, _) =
        (&operation.op, operation.reply())
    {
        let micro_op = |op: &'h MicroOp| match (number(op.key()), op) {
            (key, &MicroOp::Append { value, .. }) => TxnMicroOp::Append { key, value },
            (key, MicroOp::Read { values, .. }) => TxnMicroOp::ReadList { key, elements: values.clone() },
        };
        return Some(ops.iter().map(micro_op).collect());
    }
    let key = number(operation.op.key()?);
    Some(match (&operation.op, operation.reply()) {
        (&Op::Append { value, .. }, _) => vec![TxnMicroOp::Append { key, value }],
        (Op::Read { .. }, Some(Reply::ReadList { values })) => {
            vec![TxnMicroOp::ReadList { key, elements: Some(values.clone()) }]
        }
        (Op::Read { .. }, None) => Vec::new(),
        _ => return None,
    })
}
