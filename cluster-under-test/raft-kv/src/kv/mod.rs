//! The state machine: a key-value store with etcd's revisions.
//!
//! The state depends only on the applied entries, not on a clock, a random number or the order of a hash map.
//! The state has a digest, so that a difference between two nodes is detected immediately and not only after
//! a failover. The cost of updating the digest depends on the size of the change, not on the size of the
//! state.
//!
//! A *revision* is the number of transactions that have changed the store, plus 1: the empty store has
//! revision 1. All changes of a transaction have the same revision. Each key stores the revision that created
//! it, the revision that last changed it, and its *version*: the number of puts since its creation. The store
//! does not keep the values of old revisions.

mod command;
mod pieces;
mod sessions;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;

use evidence::trace::Digest;
use serde::{Deserialize, Serialize};

use crate::hash::Hasher;
use crate::raft::RequestId;
use pieces::SharedPieces;
use sessions::Sessions;

pub(crate) use command::{
    Compare, CompareTarget, KeyRange, OpResult, Pair, Relation, Txn, TxnOp, TxnOutcome,
};

/// The version of the format in which the state is encoded.
const FORMAT: u8 = 1;

/// The value and the revisions of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyValue {
    /// The value of the key.
    pub value: Vec<u8>,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision that last changed the key.
    pub mod_revision: i64,
    /// The number of puts since the key was created.
    pub version: i64,
    /// A number that is always 0, unless a planted bug makes the state depend on the node. Replies to clients
    /// never contain the salt. The salt represents the parts of a real store that a read does not show
    /// (leases, indexes, counters).
    pub salt: u64,
}

/// The key-value store. Cloning the store is cheap, regardless of the number of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kv {
    revision: i64,
    keys: SharedPieces,
    /// The total size of all keys and values, in bytes.
    size_bytes: usize,
    /// The wrapping sum of the hashes of all keys. A change of a key subtracts the key's old hash and adds
    /// its new hash.
    sum: u64,
    sessions: Sessions,
}

impl Default for Kv {
    fn default() -> Self {
        let (keys, sessions) = Default::default();
        Self { revision: 1, keys, size_bytes: 0, sum: 0, sessions }
    }
}

/// The reason why bytes could not be decoded as a state.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are incomplete or malformed.
    #[error("unreadable state: {0}")]
    Unreadable(#[from] crate::PostcardError),
    /// Another version of this program encoded the state.
    #[error("state of format version {0}, this program reads version {FORMAT}")]
    Version(u8),
}

impl Kv {
    /// Returns the revision of the store, which starts at 1.
    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the total size of all keys and values, in bytes.
    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Records a request in the session table. Returns false if the request may have been executed before.
    pub(crate) fn admit(&mut self, request: RequestId) -> bool {
        self.sessions.admit(request)
    }

    /// Empties the session table. Only a planted bug uses this function.
    pub(crate) fn forget_sessions(&mut self) {
        self.sessions = Sessions::default();
    }

    /// Executes a transaction. Each key that is put stores `salt`, which is never sent to clients.
    pub(crate) fn apply(&mut self, txn: &Txn, salt: u64) -> TxnOutcome {
        let succeeded = self.holds(&txn.compares);
        let revision = self.revision + 1;
        let mut changed = false;

        let branch = if succeeded { &txn.success } else { &txn.failure };
        let results = branch
            .iter()
            .map(|op| match op {
                TxnOp::Put { key, value, prev_kv } => {
                    changed = true;
                    match self.put(key, value, revision, salt) {
                        Some(prev) if *prev_kv => OpResult::Put { prev: Some((key.clone(), prev)) },
                        _ => OpResult::Put { prev: None },
                    }
                }
                TxnOp::Range { .. } => self.range(op),
                TxnOp::DeleteRange { keys, prev_kv } => {
                    let removed = self.remove(keys);
                    changed |= !removed.is_empty();
                    let deleted = removed.len();
                    OpResult::DeleteRange { deleted, prev: if *prev_kv { removed } else { Vec::new() } }
                }
            })
            .collect();

        if changed {
            self.revision = revision;
        }
        TxnOutcome { revision: self.revision, succeeded, results }
    }

    /// Executes a read-only transaction.
    pub(crate) fn read(&self, txn: &Txn) -> TxnOutcome {
        assert!(txn.is_read_only(), "a transaction that may write must go through the log");
        let succeeded = self.holds(&txn.compares);
        let branch = if succeeded { &txn.success } else { &txn.failure };
        let results = branch.iter().map(|op| self.range(op)).collect();
        TxnOutcome { revision: self.revision, succeeded, results }
    }

    /// Returns the hash of the keys with their values and revisions.
    pub(crate) fn hash(&self) -> u64 {
        self.sum
    }

    /// Returns the digest of the whole state.
    pub(crate) fn digest(&self) -> Digest {
        Digest(
            Hasher::default()
                .number(self.revision.cast_unsigned())
                .number(self.sum ^ self.sessions.sum())
                .finish(),
        )
    }

    /// Encodes the state for a snapshot. Equal states give equal bytes.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let state = (FORMAT, self.revision, &self.keys);
        // Only nodes that retry writes have a session table.
        let encoded = match self.sessions.is_empty() {
            true => postcard::to_vec(&state),
            false => postcard::to_vec(&(state, &self.sessions)),
        };
        encoded.expect("a state encodes into memory")
    }

    /// Decodes the bytes that [`Kv::encode`] returned.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (format, rest) = postcard::take_from_bytes::<u8>(bytes)?;
        if format != FORMAT {
            return Err(DecodeError::Version(format));
        }
        let ((revision, keys), rest) = postcard::take_from_bytes::<(i64, BTreeMap<Vec<u8>, KeyValue>)>(rest)?;
        let sessions = if rest.is_empty() { Sessions::default() } else { postcard::from_bytes(rest)? };
        let sum = keys.iter().fold(0, |sum, (key, entry)| hash(key, entry).wrapping_add(sum));
        let size_bytes = keys.iter().map(|(key, entry)| key.len() + entry.value.len()).sum();
        Ok(Self { revision, keys: keys.into_iter().collect(), size_bytes, sum, sessions })
    }

    fn put(&mut self, key: &[u8], value: &[u8], revision: i64, salt: u64) -> Option<KeyValue> {
        let prev = self.keys.get(key);
        let entry = KeyValue {
            value: value.to_vec(),
            create_revision: prev.map_or(revision, |prev| prev.create_revision),
            mod_revision: revision,
            version: prev.map_or(1, |prev| prev.version + 1),
            salt,
        };
        self.sum = self.sum.wrapping_add(hash(key, &entry));
        self.size_bytes += key.len() + value.len();
        let prev = self.keys.insert(key.to_vec(), entry);
        if let Some(prev) = &prev {
            self.sum = self.sum.wrapping_sub(hash(key, prev));
            self.size_bytes -= key.len() + prev.value.len();
        }
        prev
    }

    fn remove(&mut self, keys: &KeyRange) -> Vec<Pair> {
        let matching: Vec<Vec<u8>> = self.pairs(keys).map(|(key, _)| key.clone()).collect();
        matching
            .into_iter()
            .map(|key| {
                let entry = self.keys.remove(&key).expect("the key exists, as found above");
                self.sum = self.sum.wrapping_sub(hash(&key, &entry));
                self.size_bytes -= key.len() + entry.value.len();
                (key, entry)
            })
            .collect()
    }

    fn range(&self, op: &TxnOp) -> OpResult {
        let TxnOp::Range { keys, limit, keys_only, count_only } = op else {
            unreachable!("the caller passes only Op::Range")
        };
        let count = self.pairs(keys).count();
        let most = match (count_only, limit) {
            (true, _) => 0,
            (false, 0) => usize::MAX,
            (false, limit) => *limit,
        };
        let kvs: Vec<Pair> = self
            .pairs(keys)
            .take(most)
            .map(|(key, entry)| {
                let value = if *keys_only { Vec::new() } else { entry.value.clone() };
                (key.clone(), KeyValue { value, ..*entry })
            })
            .collect();
        let more = !count_only && kvs.len() < count;
        OpResult::Range { kvs, count, more }
    }

    fn pairs(&self, keys: &KeyRange) -> impl Iterator<Item = (&Vec<u8>, &KeyValue)> {
        let first = keys.key.as_slice();
        let upper = match keys.range_end.as_slice() {
            [] => Bound::Included(first),
            [0] => Bound::Unbounded,
            // If the end of a range is before its start, the range is empty in etcd, but `BTreeMap` would
            // panic.
            end => Bound::Excluded(end.max(first)),
        };
        // `BTreeMap` accepts the range `[k, k)`, which is empty.
        self.keys.range(first, upper)
    }

    fn holds(&self, compares: &[Compare]) -> bool {
        compares.iter().all(|compare| {
            let mut pairs = self.pairs(&compare.keys).peekable();
            if pairs.peek().is_none() {
                // A missing key has version 0, revision 0 and lease 0, but no value, so every compare of its
                // value fails.
                let absent = KeyValue::default();
                return !matches!(compare.target, CompareTarget::Value(_)) && holds_for(compare, &absent);
            }
            pairs.all(|(_, entry)| holds_for(compare, entry))
        })
    }
}

fn holds_for(compare: &Compare, entry: &KeyValue) -> bool {
    let order = match &compare.target {
        CompareTarget::Version(version) => entry.version.cmp(version),
        CompareTarget::Create(revision) => entry.create_revision.cmp(revision),
        CompareTarget::Mod(revision) => entry.mod_revision.cmp(revision),
        CompareTarget::Lease(lease) => 0.cmp(lease),
        CompareTarget::Value(value) => entry.value.cmp(value),
    };
    match compare.relation {
        Relation::Equal => order == Ordering::Equal,
        Relation::Greater => order == Ordering::Greater,
        Relation::Less => order == Ordering::Less,
        Relation::NotEqual => order != Ordering::Equal,
    }
}

fn hash(key: &[u8], entry: &KeyValue) -> u64 {
    Hasher::default()
        .field(key)
        .field(&entry.value)
        .number(entry.create_revision.cast_unsigned())
        .number(entry.mod_revision.cast_unsigned())
        .number(entry.version.cast_unsigned())
        .number(entry.salt)
        .finish()
}

#[cfg(test)]
mod tests;
