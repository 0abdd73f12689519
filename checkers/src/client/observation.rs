//! Whether the clients could have noticed a wrong result at all.
//!
//! If no write is ever read, every order of the operations is valid. A consistency checker finds no violation
//! in such a history, whatever the system did, so its verdict is unknown.
//!
//! A *read* is any operation whose reply depends on earlier ones. That includes a compare-and-set, a dequeue,
//! and the acquisition of a lock.

use evidence::history::{History, MicroOp, Op, Operation, Recorded, Reply, is_write};
use rustc_hash::FxHashMap;

use crate::finding::{Doubt, Finding, UnknownReason, Verdict};

/// Makes a valid finding about consistency unknown if no read could have seen a write.
pub fn unless_unobserved(history: &History, finding: Finding) -> Finding {
    if finding.verdict() != Verdict::Valid || (has_read_after_write(history) && shows_a_write(history)) {
        return finding;
    }
    let text = "no read could have seen a write, so there is nothing to check; \
                a read must succeed after a write of the same key has begun, and some write must take effect";
    finding.doubting([Doubt::new(UnknownReason::NotExercised, text)])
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
