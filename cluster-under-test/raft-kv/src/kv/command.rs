//! The transactions that clients send to the state machine, and their results.
//!
//! Every request to the store is a transaction. For example, a put is a transaction with one operation and no
//! conditions. Numbers are `i64`, as in etcd's API.

use serde::{Deserialize, Serialize};

use super::KeyValue;

/// An atomic transaction. If all conditions in `compares` hold, the operations in `success` are executed,
/// otherwise the operations in `failure`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// The conditions that decide between `success` and `failure`.
    pub(crate) compares: Vec<Compare>,
    /// The operations that are executed if all conditions hold.
    pub(crate) success: Vec<TxnOp>,
    /// The operations that are executed if a condition does not hold.
    pub(crate) failure: Vec<TxnOp>,
}

/// A condition on the keys of a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Compare {
    /// The keys for which the condition must hold.
    pub keys: KeyRange,
    /// The field of each key to compare, and the value to compare the field with.
    pub target: CompareTarget,
    /// How the key's field must relate to the given value.
    pub relation: Relation,
}

/// A field of a key, and the value to compare the field with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CompareTarget {
    /// The number of puts since the key was created.
    Version(i64),
    /// The revision that created the key.
    Create(i64),
    /// The revision that last changed the key.
    Mod(i64),
    /// The lease of the key, which is always 0, because this store has no leases.
    Lease(i64),
    /// The value of the key.
    Value(Vec<u8>),
}

/// The relation between the key's field and the given value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Relation {
    /// The key's field is equal to the given value.
    Equal,
    /// The key's field is greater than the given value.
    Greater,
    /// The key's field is less than the given value.
    Less,
    /// The key's field is not equal to the given value.
    NotEqual,
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TxnOp {
    /// Sets a key.
    Put {
        /// The key.
        key: Vec<u8>,
        /// The new value of the key.
        value: Vec<u8>,
        /// Whether to return the previous value.
        prev_kv: bool,
    },
    /// Reads keys.
    Range {
        /// The keys to read.
        keys: KeyRange,
        /// Maximum number of returned keys, or 0 for no limit.
        limit: usize,
        /// Whether to omit the values.
        keys_only: bool,
        /// Whether to return only the number of keys.
        count_only: bool,
    },
    /// Removes keys.
    DeleteRange {
        /// The keys to remove.
        keys: KeyRange,
        /// Whether to return the removed keys and values.
        prev_kv: bool,
    },
}

/// A range of keys in byte order, in etcd's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRange {
    /// The first key of the range.
    pub key: Vec<u8>,
    /// The end of the range (exclusive). If `range_end` is empty, the range contains only `key`. If
    /// `range_end` is one zero byte, the range contains all keys from `key` on.
    pub range_end: Vec<u8>,
}

/// A key with its value and revisions.
pub(crate) type Pair = (Vec<u8>, KeyValue);

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TxnOutcome {
    /// The revision after the transaction.
    pub revision: i64,
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The results of the operations that were executed, in order.
    pub results: Vec<OpResult>,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OpResult {
    /// The result of a put.
    Put {
        /// The previous value, if requested.
        prev: Option<Pair>,
    },
    /// The result of a range read.
    Range {
        /// The keys and values, in order.
        kvs: Vec<Pair>,
        /// The number of keys in the range, regardless of the limit.
        count: usize,
        /// Whether the limit has excluded keys from the result.
        more: bool,
    },
    /// The result of a deletion.
    DeleteRange {
        /// The number of removed keys.
        deleted: usize,
        /// The removed keys and values, if requested.
        prev: Vec<Pair>,
    },
}

impl Txn {
    /// Returns a transaction without conditions and with one operation.
    pub(crate) fn only(op: TxnOp) -> Self {
        Self { success: vec![op], ..Self::default() }
    }

    /// Whether the transaction only reads keys, so that it needs no log entry.
    pub(crate) fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| match op {
            TxnOp::Range { .. } => true,
            TxnOp::Put { .. } | TxnOp::DeleteRange { .. } => false,
        })
    }

    /// Encodes the transaction as the command of a log entry.
    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("a transaction encodes into memory")
    }

    /// Decodes the bytes that [`Txn::encode`] returned.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, crate::PostcardError> {
        postcard::from_bytes(bytes)
    }
}

impl KeyRange {
    /// Whether the range contains `key`.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match self.range_end.as_slice() {
            [] => key == self.key,
            [0] => key >= self.key.as_slice(),
            end => self.key.as_slice() <= key && key < end,
        }
    }
}
