//! Evaluates the reads of registers. A read returns only the last value, so it shows which transaction wrote this value,
//! but not the order of the versions.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};

use super::{
    Effect, Observations, ReadAnomaly, ReadAnomalyKind, ReadRules, ReadValue, Version, VersionId,
    VersionRead, Writes,
};
use crate::client::transactions::transaction::{
    CommitOutcome, Key, TransactionId, Transactions, TxnStep, Value,
};

/// A read of a register before the first write of its transaction to the same register.
struct RegisterRead {
    reader: TransactionId,
    step: usize,
    key: Key,
    value: Value,
}

pub(super) fn observe(
    observed: &mut Observations,
    transactions: &Transactions,
    writes: &Writes,
    rules: ReadRules,
) {
    let mut reads = Vec::new();
    for (reader, transaction) in transactions.list.iter().enumerate() {
        if transaction.has_committed() {
            own_reads(observed, transactions, reader, rules, &mut reads);
        }
    }
    let read_values: FxHashSet<(Key, Value)> = reads.iter().map(|read| (read.key, read.value)).collect();
    // If a transaction with an unknown outcome took effect, all of its writes did.
    let can_be_read: FxHashSet<TransactionId> = (writes.0.iter())
        .filter(|write| !rules.dirty && write.is_last && read_values.contains(&(write.key, write.value)))
        .map(|write| write.transaction)
        .collect();
    add_versions(observed, transactions, writes, &can_be_read);
    let mut versions: FxHashMap<(Key, Value), Vec<VersionId>> = FxHashMap::default();
    for key in (0..transactions.keys.len()).filter(|key| observed.keys[*key].ordered.is_empty()) {
        for &version in &observed.keys[key].unordered {
            versions.entry((key, observed.versions[version].value)).or_default().push(version);
        }
    }
    for read in reads {
        let same_value = versions.get(&(read.key, read.value)).map_or(&[][..], Vec::as_slice);
        let others = same_value.iter().filter(|version| observed.versions[**version].writer != read.reader);
        let mut sources: Vec<Option<VersionId>> = others.copied().map(Some).collect();
        if transactions.initial == read.value {
            sources.push(None);
        }
        if let [Some(only)] = sources[..] {
            observed.effects[observed.versions[only].writer] = Effect::Yes;
        }
        if sources.is_empty() {
            report(observed, &read, writes, rules);
        } else if !rules.dirty {
            let RegisterRead { reader, step, key, .. } = read;
            observed.reads.push(VersionRead { reader, step, key, sources });
        }
    }
}

/// Collects the reads of a transaction that return values of other transactions. Reports reads that contradict the
/// transaction's own writes.
fn own_reads(
    observed: &mut Observations,
    transactions: &Transactions,
    reader: TransactionId,
    rules: ReadRules,
    reads: &mut Vec<RegisterRead>,
) {
    // For each register, the value that the transaction expects, and whether the transaction wrote this value.
    let mut known: BTreeMap<Key, (Value, bool)> = BTreeMap::new();
    for (position, step) in transactions.list[reader].steps.iter().enumerate() {
        match *step {
            TxnStep::Write { key, value } => {
                known.insert(key, (value, true));
            }
            TxnStep::Read { key, value: Some(value) } => {
                let before = known.get(&key).copied();
                let is_own = before.is_some_and(|(_, is_own)| is_own);
                let is_expected = before.is_some_and(|(expected, _)| expected == value);
                if is_expected && (is_own || rules.repeatable) {
                    continue;
                }
                if let (Some((expected, _)), true) = (before, is_own || rules.repeatable) {
                    observed.anomalies.push(ReadAnomaly {
                        kind: ReadAnomalyKind::Internal,
                        reader,
                        other: None,
                        key,
                        seen: ReadValue::Register(value),
                        value: is_own.then_some(expected),
                        expected: vec![expected],
                    });
                }
                if !is_own {
                    known.insert(key, (value, false));
                    reads.push(RegisterRead { reader, step: position, key, value });
                }
            }
            TxnStep::Read { value: None, .. } | TxnStep::Append { .. } | TxnStep::ReadList { .. } => {}
        }
    }
}

/// Adds the last value that each transaction wrote to each register. Of the transactions with an unknown outcome, adds
/// only those in `can_be_read`.
fn add_versions(
    observed: &mut Observations,
    transactions: &Transactions,
    writes: &Writes,
    can_be_read: &FxHashSet<TransactionId>,
) {
    let mut last_writes: Vec<_> = writes.0.iter().filter(|write| write.is_last && !write.aborted).collect();
    last_writes.sort_unstable_by_key(|write| (write.transaction, write.key));
    for write in last_writes {
        let transaction = &transactions.list[write.transaction];
        let version = Version { key: write.key, writer: write.transaction, value: write.value };
        let is_register = transaction.steps.contains(&TxnStep::Write { key: write.key, value: write.value });
        let is_unknown = transaction.outcome == CommitOutcome::Unknown;
        if !is_register || (is_unknown && !can_be_read.contains(&write.transaction)) {
            continue;
        }
        if is_unknown && observed.effects[write.transaction] == Effect::No {
            observed.effects[write.transaction] = Effect::IfRead;
        }
        observed.keys[write.key].unordered.push(observed.versions.len());
        observed.versions.push(version);
    }
}

/// Reports a read whose value no other transaction can have written.
fn report(observed: &mut Observations, read: &RegisterRead, writes: &Writes, rules: ReadRules) {
    let same_value = writes.of_value(read.key, read.value);
    let own = same_value.iter().find(|write| write.transaction == read.reader);
    let aborted = same_value.iter().find(|write| write.aborted);
    let other = same_value.iter().find(|write| write.transaction != read.reader);
    let (kind, other) = match (own, other, aborted) {
        (_, Some(_), _) if rules.dirty => return,
        (_, Some(other), _) if !other.aborted => (ReadAnomalyKind::IntermediateRead, Some(other.transaction)),
        (Some(_), _, _) => (ReadAnomalyKind::FutureRead, None),
        (_, _, Some(aborted)) => (ReadAnomalyKind::AbortedRead, Some(aborted.transaction)),
        (None, _, None) => (ReadAnomalyKind::FromNowhere, None),
    };
    observed.anomalies.push(ReadAnomaly {
        kind,
        reader: read.reader,
        other,
        key: read.key,
        seen: ReadValue::Register(read.value),
        value: Some(read.value),
        expected: Vec::new(),
    });
}
