//! Evaluates the reads of lists. A read returns the elements in the order in which they were appended, so the
//! longest result shows the order of the versions. Elements that no read returned come after all others,
//! because a list only grows.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rustc_hash::FxHashSet;

use super::{
    Observations, ReadRules, ReadViolation, ReadViolationKind, TxnWrite, Version, VersionId, VersionRead,
    Writes,
};
use crate::client::transactions::transaction::{Key, TransactionId, Transactions, TxnMicroOp, Value};

/// The result of a read. It is a copy only if elements were left out.
type Elements<'a> = Cow<'a, [Value]>;

/// A read of a list that agrees with the transaction's own earlier appends.
struct ListRead<'a> {
    reader: TransactionId,
    micro_op: usize,
    seen: Elements<'a>,
    /// The number of elements that other transactions appended. The transaction's own elements come after
    /// them.
    external: usize,
}

pub(super) fn observe(
    observed: &mut Observations,
    transactions: &Transactions,
    writes: &Writes,
    rules: ReadRules,
) {
    let mut lists = Lists { observed, transactions, writes, rules };
    let repeated = lists.repeated();
    let mut reads: BTreeMap<Key, Vec<ListRead<'_>>> = BTreeMap::new();
    for (reader, transaction) in transactions.list.iter().enumerate() {
        if transaction.has_committed() {
            lists.own_reads(reader, &repeated, &mut reads);
        }
    }
    // The appends to all other lists become versions in `add_unseen`.
    let mut judged = FxHashSet::default();
    for (key, reads) in reads {
        if lists.add_list(key, &reads) {
            judged.insert(key);
        }
    }
    lists.add_unseen(&judged, &repeated);
}

struct Lists<'a> {
    observed: &'a mut Observations,
    transactions: &'a Transactions,
    writes: &'a Writes,
    rules: ReadRules,
}

impl<'a> Lists<'a> {
    /// Returns the lists to which an element was appended more than once.
    fn repeated(&mut self) -> FxHashSet<Key> {
        let mut keys = FxHashSet::default();
        for pair in self.writes.0.windows(2) {
            let is_same = (pair[0].key, pair[0].value) == (pair[1].key, pair[1].value);
            // A failed append had no effect, so the element belongs to the other transaction.
            if is_same && !pair[1].aborted {
                self.observed.repeated.push((pair[0].key, pair[0].value));
                keys.insert(pair[0].key);
            }
        }
        keys
    }

    fn writer(&self, key: Key, value: Value) -> Option<TxnWrite> {
        self.writes.of_value(key, value).first().copied()
    }

    /// Collects the reads of a transaction that agree with its own earlier appends, and reports the others.
    fn own_reads(
        &mut self,
        reader: TransactionId,
        repeated: &FxHashSet<Key>,
        reads: &mut BTreeMap<Key, Vec<ListRead<'a>>>,
    ) {
        // For each list, the result of the last read without the transaction's own appends, and the own
        // appends.
        let mut known: BTreeMap<Key, (Option<Elements<'a>>, Vec<Value>)> = BTreeMap::new();
        for (position, micro_op) in self.transactions.list[reader].micro_ops.iter().enumerate() {
            match micro_op {
                TxnMicroOp::Append { key, value } => known.entry(*key).or_default().1.push(*value),
                TxnMicroOp::ReadList { key, elements: Some(elements) } if !repeated.contains(key) => {
                    let (before, own) = known.entry(*key).or_default();
                    let seen: Elements<'a> = if self.rules.dirty {
                        elements.iter().copied().filter(|&element| self.is_committed(*key, element)).collect()
                    } else {
                        elements.into()
                    };

                    let mut internal = |value, expected| {
                        self.observed.violations.push(ReadViolation {
                            kind: ReadViolationKind::Internal,
                            reader,
                            other: None,
                            key: *key,
                            seen: elements.clone(),
                            value,
                            expected,
                        });
                    };

                    if !seen.ends_with(own) {
                        internal(Some(own[0]), own.clone());
                        continue;
                    }

                    let external = seen.len() - own.len();
                    let is_same = before.as_ref().is_some_and(|before| **before == seen[..external]);
                    // The read shows nothing new, unless the transaction has appended in the meantime.
                    if is_same && own.is_empty() && self.rules.repeatable {
                        continue;
                    }
                    if let (Some(before), false, true) = (&before, is_same, self.rules.repeatable) {
                        internal(None, [&**before, own].concat());
                    }

                    *before = Some(match &seen {
                        Cow::Borrowed(all) => all[..external].into(),
                        Cow::Owned(all) => all[..external].to_vec().into(),
                    });
                    reads.entry(*key).or_default().push(ListRead {
                        reader,
                        micro_op: position,
                        seen,
                        external,
                    });
                }
                TxnMicroOp::ReadList { .. } => {}
            }
        }
    }

    /// Returns whether an element may stay in the result of a dirty read. Elements without a writer stay,
    /// because they are reported later.
    fn is_committed(&self, key: Key, element: Value) -> bool {
        let writer = self.writer(key, element);
        writer.is_none_or(|writer| self.transactions.list[writer.transaction].has_committed())
    }

    /// Determines the order of a list. Returns false if the reads contradict each other.
    fn add_list(&mut self, key: Key, reads: &[ListRead<'_>]) -> bool {
        // Of several results with the maximum length, take the first one, so that the text is deterministic.
        let longest = reads.iter().rev().max_by_key(|read| read.seen.len());
        let longest = longest.expect("a list is here because it was read");

        let before = self.observed.violations.len();
        self.judge_elements(key, longest);
        let is_clean = self.observed.violations.len() == before;
        let writers: Option<Vec<TxnWrite>> =
            longest.seen.iter().map(|&element| self.writer(key, element)).collect();

        let mut agree = longest.seen.iter().collect::<FxHashSet<_>>().len() == longest.seen.len();
        for read in reads {
            let is_prefix = longest.seen.starts_with(&read.seen);
            match &writers {
                // Every element was already judged, except for the position of the read in its own
                // transaction.
                Some(writers) if is_clean && is_prefix => self.judge_end(key, read, writers),
                _ if std::ptr::eq(read, longest) => {}
                _ => self.judge_elements(key, read),
            }

            if !is_prefix {
                agree = false;
                let differing = read.seen.iter().zip(longest.seen.iter()).find(|(a, b)| a != b);
                self.report(
                    ReadViolationKind::IncompatibleOrder,
                    key,
                    read,
                    differing.map(|(a, _)| *a),
                    Some(longest.reader),
                    longest.seen.to_vec(),
                );
            }
        }

        let Some(writers) = writers else { return false };
        if !agree || !self.appends_are_in_order(key, longest, &writers) {
            return false;
        }
        self.add_versions(key, reads, &longest.seen, &writers);
        true
    }

    fn add_versions(&mut self, key: Key, reads: &[ListRead<'_>], elements: &[Value], writers: &[TxnWrite]) {
        let first: VersionId = self.observed.versions.len();
        for (&value, writer) in elements.iter().zip(writers) {
            self.observed.versions.push(Version { key, writer: writer.transaction, value });
        }
        self.observed.keys[key].ordered = (first..first + elements.len()).collect();
        for read in reads {
            let source = read.external.checked_sub(1).map(|last| first + last);
            self.observed.reads.push(VersionRead {
                reader: read.reader,
                micro_op: read.micro_op,
                key,
                source,
            });
        }
    }

    /// Checks all elements in the result of a read.
    fn judge_elements(&mut self, key: Key, read: &ListRead<'_>) {
        use ReadViolationKind as Kind;
        let mut once = FxHashSet::default();
        for (position, &value) in read.seen.iter().enumerate() {
            let writer = self.writer(key, value);
            let mut report = |kind, other| self.report(kind, key, read, Some(value), other, Vec::new());
            if !once.insert(value) {
                report(Kind::Duplicate, None);
            }
            match writer {
                None => report(Kind::FromNowhere, None),
                Some(writer) if writer.transaction == read.reader => {
                    if position < read.external {
                        report(Kind::FutureRead, None);
                    }
                }
                Some(writer) if writer.aborted => report(Kind::AbortedRead, Some(writer.transaction)),
                Some(writer) => self.observed.took_effect[writer.transaction] = true,
            }
        }
        if let Some(last) = read.external.checked_sub(1).and_then(|last| self.writer(key, read.seen[last])) {
            self.judge_last(key, read, last);
        }
    }

    /// Checks a read whose elements were all checked as part of a longer result.
    fn judge_end(&mut self, key: Key, read: &ListRead<'_>, writers: &[TxnWrite]) {
        let others = &read.seen[..read.external];
        for micro_op in &self.transactions.list[read.reader].micro_ops {
            if let TxnMicroOp::Append { key: appended_to, value } = micro_op
                && *appended_to == key
                && others.contains(value)
            {
                self.report(ReadViolationKind::FutureRead, key, read, Some(*value), None, Vec::new());
            }
        }
        if let Some(last) = read.external.checked_sub(1) {
            self.judge_last(key, read, writers[last]);
        }
    }

    /// Reports a read that returned an intermediate state of the transaction that appended the last element.
    fn judge_last(&mut self, key: Key, read: &ListRead<'_>, last: TxnWrite) {
        if !self.rules.dirty && !last.is_last && !last.aborted && last.transaction != read.reader {
            let kind = ReadViolationKind::IntermediateRead;
            let other = Some(last.transaction);
            self.report(kind, key, read, Some(last.value), other, Vec::new());
        }
    }

    /// Checks that the appends of each transaction are in the order in which it made them. If only the last
    /// appends of a transaction are missing, they are not reordered: either the read returned an intermediate
    /// state, or the transaction itself read the list before its last append.
    fn appends_are_in_order(&mut self, key: Key, longest: &ListRead<'_>, writers: &[TxnWrite]) -> bool {
        let mut shown: BTreeMap<TransactionId, Vec<Value>> = BTreeMap::new();
        for writer in writers {
            shown.entry(writer.transaction).or_default().push(writer.value);
        }
        let mut in_order = true;
        for (writer, shown) in shown {
            let own = appends(self.transactions, writer, key);
            if !own.starts_with(&shown) {
                in_order = false;
                self.report(ReadViolationKind::Reordered, key, longest, None, Some(writer), own);
            }
        }
        in_order
    }

    /// Adds the appends that took effect but whose elements no read returned.
    fn add_unseen(&mut self, judged: &FxHashSet<Key>, repeated: &FxHashSet<Key>) {
        let Observations { versions, keys, took_effect, violations, .. } = &mut *self.observed;
        let seen: FxHashSet<(Key, Value)> =
            versions.iter().map(|version| (version.key, version.value)).collect();
        let mut contradictory: FxHashSet<Key> = violations.iter().map(|violation| violation.key).collect();
        contradictory.retain(|key| !judged.contains(key));
        for (writer, transaction) in self.transactions.list.iter().enumerate() {
            if !took_effect[writer] {
                continue;
            }
            for micro_op in &transaction.micro_ops {
                let &TxnMicroOp::Append { key, value } = micro_op else { continue };
                let is_known = seen.contains(&(key, value))
                    || keys[key].unordered.last().is_some_and(|&last| versions[last].writer == writer);
                if !is_known && !repeated.contains(&key) && !contradictory.contains(&key) {
                    keys[key].unordered.push(versions.len());
                    versions.push(Version { key, writer, value });
                }
            }
        }
    }

    fn report(
        &mut self,
        kind: ReadViolationKind,
        key: Key,
        read: &ListRead<'_>,
        value: Option<Value>,
        other: Option<TransactionId>,
        expected: Vec<Value>,
    ) {
        let seen = read.seen.to_vec();
        let reader = read.reader;
        self.observed.violations.push(ReadViolation { kind, reader, other, key, seen, value, expected });
    }
}

/// Returns the elements that a transaction appended to a list, in order.
fn appends(transactions: &Transactions, transaction: TransactionId, key: Key) -> Vec<Value> {
    let appended = transactions.list[transaction].micro_ops.iter().filter_map(|micro_op| match micro_op {
        TxnMicroOp::Append { key: appended_to, value } if *appended_to == key => Some(*value),
        _ => None,
    });
    appended.collect()
}
