//! Whether the clients could have noticed a wrong result at all.
//!
//! If no write is ever read, every order of the operations is valid. A consistency checker finds no violation
//! in such a history, whatever the system did, so its verdict is unknown.
//!
//! A *read* is any operation whose reply depends on earlier ones. That includes a compare-and-set, a dequeue,
//! and the acquisition of a lock.

use evidence::Evidence;
use evidence::history::{History, MicroOp, Op, Operation, Recorded, Reply, Time, is_write};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::finding::{Doubt, Finding, UnknownReason, Verdict};

/// Makes a valid finding about consistency unknown if no read could have seen a write. If it rests on a
/// minority of the keys, its summary says so.
pub fn unless_unobserved(history: &History, mut finding: Finding) -> Finding {
    if finding.verdict() != Verdict::Valid {
        return finding;
    }
    if has_read_after_write(history) && shows_a_write(history) {
        let (dead, all) = dead_keys(history);
        if 2 * dead > all {
            finding.summary += &format!("; no operation succeeded on {dead} of {all} keys");
        }
        return finding;
    }
    let text = "no read could have seen a write, so there is nothing to check; \
                a read must succeed after a write of the same key has begun, and some write must take effect";
    finding.doubting([Doubt::new(UnknownReason::NotExercised, text)])
}

/// Returns the number of keys on which no operation has succeeded, and that of all keys.
fn dead_keys(history: &History) -> (usize, usize) {
    let mut has_succeeded = FxHashMap::<&str, bool>::default();
    for operation in history.operations() {
        for key in operation.op.keys() {
            *has_succeeded.entry(key).or_default() |= operation.reply().is_some();
        }
    }
    (has_succeeded.values().filter(|&&is_alive| !is_alive).count(), has_succeeded.len())
}

/// Returns when those writes began whose key was read afterwards.
pub(crate) fn observable_writes(evidence: &Evidence) -> Vec<Time> {
    let mut times = Vec::new();
    let mut read_later = FxHashSet::default();
    for operation in evidence.history.operations().iter().rev() {
        if written_keys(operation).iter().any(|key| read_later.contains(key)) {
            times.push(operation.invoked_at);
        }
        read_later.extend(read_keys(operation));
    }
    times
}

/// Whether a write was acknowledged or seen. Otherwise, a store that drops every write has the same history.
fn shows_a_write(history: &History) -> bool {
    history.operations().iter().any(|operation| match operation.reply() {
        _ if is_write(operation) => true,
        None | Some(Reply::Read { value: None }) => false,
        Some(Reply::ReadList { values }) => !values.is_empty(),
        Some(Reply::Txn { ops }) => ops
            .iter()
            .any(|op| matches!(op, MicroOp::Read { values: Some(values), .. } if !values.is_empty())),
        Some(_) => true,
    })
}

fn has_read_after_write(history: &History) -> bool {
    // The number of writes that have begun, by key.
    let mut writes = FxHashMap::<&str, usize>::default();
    for (_, recorded) in history.recorded() {
        match recorded {
            Recorded::Invoke(operation) => {
                for key in written_keys(operation) {
                    *writes.entry(key).or_default() += 1;
                }
            }
            Recorded::Complete(operation, _) => {
                // An operation that both reads and writes needs another write.
                let own = written_keys(operation);
                let has_other = |key: &str| {
                    writes.get(key).copied().unwrap_or(0)
                        > own.iter().filter(|written| **written == key).count()
                };
                let is_watch = matches!(operation.reply(), Some(Reply::Events { .. }));
                if read_keys(operation).into_iter().any(has_other) || (is_watch && !writes.is_empty()) {
                    return true;
                }
            }
            Recorded::Incident(_) => {}
        }
    }
    false
}

/// Returns the keys that the operation has changed, or may have changed.
fn written_keys(operation: &Operation) -> Vec<&str> {
    if !is_write(operation) && !operation.is_uncertain() {
        return Vec::new();
    }
    match &operation.op {
        Op::Txn { ops } => {
            ops.iter().filter(|op| matches!(op, MicroOp::Append { .. })).map(MicroOp::key).collect()
        }
        op if op.is_read() => Vec::new(),
        op => op.key().into_iter().collect::<Vec<_>>(),
    }
}

/// Returns the keys on whose state the reply depends.
fn read_keys(operation: &Operation) -> Vec<&str> {
    match operation.reply() {
        None | Some(Reply::Write | Reply::Delete | Reply::Append | Reply::Add | Reply::Enqueue) => Vec::new(),
        Some(Reply::Txn { ops }) => {
            ops.iter().filter(|op| matches!(op, MicroOp::Read { .. })).map(MicroOp::key).collect()
        }
        Some(_) => operation.op.key().into_iter().collect::<Vec<_>>(),
    }
}
